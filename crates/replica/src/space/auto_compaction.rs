//! Automatic compaction: the revision up to which the leader discards history, and when.

use crate::config::HistoryRetention;
use crate::state::cluster::times::Times;
use std::collections::VecDeque;
use std::time::Duration;

/// Interval between compactions that keep a number of revisions: etcd's. Each can cancel a slow
/// watcher or a paged list, so they are frequent only when space is short.
const REVISIONS_INTERVAL: Duration = Duration::from_secs(300);
/// The same while space is short.
const URGENT_INTERVAL: Duration = Duration::from_secs(1);
/// The revision is sampled this often per period, or per hour if the period is longer.
const SAMPLES: u32 = 10;
/// At a start, the time between two writes counts as at most this part of the period.
const GAP_PART: u32 = 4;
const HOUR: Duration = Duration::from_secs(3600);

/// The schedule of automatic compaction. Every member keeps it, so that a new leader continues.
#[derive(Debug)]
pub(crate) struct AutoCompaction {
    retention: Option<HistoryRetention>,
    /// Earlier revisions, each with the time at which it is a period old, in that order.
    samples: VecDeque<(Duration, i64)>,
    /// Whether the samples include those from before this member's start.
    has_resumed: bool,
    /// The time of the last sample, or of the last target by a number of revisions.
    last: Duration,
    target: i64,
    /// The revision at the last call. It falls when a standby discards its copy.
    revision: i64,
    /// The smallest size of the store since the last target, in bytes.
    lowest_bytes: u64,
}

impl AutoCompaction {
    pub(crate) fn new(retention: Option<HistoryRetention>) -> AutoCompaction {
        let (samples, has_resumed, last, target, revision) = Default::default();
        let lowest_bytes = u64::MAX;
        AutoCompaction { retention, samples, has_resumed, last, target, revision, lowest_bytes }
    }

    pub(crate) fn retention(&self) -> Option<HistoryRetention> {
        self.retention
    }

    /// Notes the store's size. Returns whether it has grown by half of the `free_bytes` since the last
    /// compaction. Otherwise the store is large because of its live keys, and a compaction frees little.
    pub(crate) fn has_grown(&mut self, store_bytes: u64, free_bytes: u64) -> bool {
        self.lowest_bytes = self.lowest_bytes.min(store_bytes);
        store_bytes - self.lowest_bytes > free_bytes / 2
    }

    /// Takes the ages of earlier revisions from the replicated `times`, once, so that a restart does
    /// not begin the period again. From here on only ticks count.
    ///
    /// A gap between two writes may be a step of a clock, or a time for which the cluster was down or
    /// lay in a backup. So ages count up to the last write, with each gap capped, and without the
    /// longest one.
    pub(crate) fn resume(&mut self, now: Duration, times: &Times) {
        let Some(HistoryRetention::Period(period)) = self.retention else { return };
        if std::mem::replace(&mut self.has_resumed, true) {
            return;
        }
        let cap = i128::from((period / GAP_PART).as_secs().max(1));
        let (mut earlier, mut later) = (Vec::<(Duration, i64)>::new(), None);
        let (mut sum, mut longest) = (0, 0);
        for sample in times.iter().rev() {
            let next = later.replace(sample.second).unwrap_or(sample.second);
            let gap = (i128::from(next) - i128::from(sample.second)).clamp(-cap, cap);
            (sum, longest) = (sum + gap, longest.max(gap));
            let age = Duration::from_secs(u64::try_from(sum - longest).unwrap_or(0));
            let left = period.saturating_sub(age).as_nanos();
            let steps = left.div_ceil(interval_of(period).as_nanos().max(1));
            let due = now + interval_of(period).saturating_mul(steps as u32);
            if earlier.last().is_none_or(|(at, _)| due < *at) {
                earlier.push((due, sample.revision.0));
            }
        }
        self.samples.extend(earlier);
        self.samples.make_contiguous().sort_unstable();
    }

    /// Notes the store's `revision` at the time `now` since the start. Returns the revision up to
    /// which the store should be compacted; 0 if none.
    pub(crate) fn target(&mut self, now: Duration, revision: i64, is_space_short: bool) -> i64 {
        if revision < std::mem::replace(&mut self.revision, revision) {
            self.samples.clear();
            self.target = 0;
        }
        match self.retention {
            None => {}
            Some(HistoryRetention::Period(period)) => {
                if self.samples.is_empty() || now >= self.last + interval_of(period) {
                    self.last = now;
                    self.samples.push_back((now + period, revision));
                }
                while let Some((_, old)) = self.samples.pop_front_if(|(due, _)| *due <= now) {
                    self.target = self.target.max(old.min(revision));
                }
            }
            Some(HistoryRetention::Revisions(kept)) => {
                let interval = if is_space_short { URGENT_INTERVAL } else { REVISIONS_INTERVAL };
                if now >= self.last + interval {
                    (self.last, self.target) = (now, revision.saturating_sub(kept).max(0));
                    self.lowest_bytes = u64::MAX;
                }
            }
        }
        self.target
    }
}

/// Returns the time between two compactions that keep this period.
fn interval_of(period: Duration) -> Duration {
    period.min(HOUR) / SAMPLES
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::cluster::times::TimeSample;

    const EPOCH: u64 = 1_800_000_000;

    /// Returns the targets at 0, 10 and 50 s after a start with a period of 100 s, where revision
    /// n + 1 was recorded at the nth of these seconds.
    fn resumed(seconds: &[u64]) -> [i64; 3] {
        let mut times = Times::default();
        for (revision, second) in (1..).map(store::Revision).zip(seconds.iter().copied()) {
            times.record(TimeSample { second, revision });
        }
        let period = HistoryRetention::Period(Duration::from_secs(100));
        let mut schedule = AutoCompaction::new(Some(period));
        schedule.resume(Duration::ZERO, &times);
        [0, 10, 50].map(|at| schedule.target(Duration::from_secs(at), 99, false))
    }

    #[test]
    fn period_continues_after_a_start_from_the_last_write() {
        assert_eq!(resumed(&Vec::from_iter((0..13).map(|n| EPOCH + 10 * n))), [2, 3, 7]);
        assert_eq!(resumed(&Vec::from_iter((0..8).map(|n| EPOCH + 9999 * n))), [3, 3, 5]);
    }

    #[test]
    fn wrong_clock_or_downtime_discards_no_history_at_a_start() {
        let [early, late] = [0, 30].map(|it| EPOCH + it);
        for wrong in [5, EPOCH - 9_999_999, EPOCH + 3600, EPOCH + 9_999_999] {
            assert_eq!(resumed(&[early, wrong, late]), [0; 3], "{wrong}");
            assert_eq!(resumed(&[early, late, wrong]), [0; 3], "{wrong}");
            assert_eq!(resumed(&[early, late, wrong, wrong + 1]), [0; 3], "{wrong}");
        }
    }

    /// Returns the seconds at which the target changes, while the revision rises by one a second.
    fn changes(retention: HistoryRetention, seconds: u64, is_short: bool) -> Vec<(u64, i64)> {
        let mut schedule = AutoCompaction::new(Some(retention));
        let target = |at| (at, schedule.target(Duration::from_secs(at), 1 + at as i64, is_short));
        let mut targets: Vec<_> = (0..=seconds).map(target).collect();
        targets.dedup_by_key(|(_, target)| *target);
        targets.split_off(1)
    }

    #[test]
    fn periodic_compaction_keeps_a_whole_period() {
        let period = |seconds| HistoryRetention::Period(Duration::from_secs(seconds));
        assert_eq!(changes(period(100), 125, true), [(100, 1), (110, 11), (120, 21)]);
        assert_eq!(changes(period(7200), 7600, false), [(7200, 1), (7560, 361)]);
    }

    #[test]
    fn samples_are_dropped_when_the_revision_falls() {
        let mut schedule = AutoCompaction::new(Some(HistoryRetention::Period(HOUR)));
        schedule.target(Duration::ZERO, 500, false);
        schedule.target(HOUR / 2, 1, false);
        assert_eq!(schedule.target(HOUR, 600, false), 0);
        assert_eq!(schedule.target(HOUR * 3 / 2, 700, false), 1);
    }

    #[test]
    fn only_growth_since_the_last_compaction_is_a_reason_to_hurry() {
        let mut schedule = AutoCompaction::new(Some(HistoryRetention::Revisions(50)));
        let mut hurries = |bytes| {
            let has_grown = schedule.has_grown(bytes, 100 - bytes);
            schedule.target(Duration::from_secs(bytes), 1000, has_grown);
            has_grown
        };
        let sizes = [55, 60, 70, 71, 72, 56, 70, 75];
        assert_eq!(sizes.map(&mut hurries), [false, false, false, true, false, false, false, true]);
    }

    #[test]
    fn compaction_by_revision_waits_five_minutes_unless_space_is_short() {
        let kept = HistoryRetention::Revisions(50);
        assert_eq!(changes(kept, 700, false), [(300, 251), (600, 551)]);
        assert_eq!(changes(kept, 51, true), [(50, 1), (51, 2)]);
    }
}
