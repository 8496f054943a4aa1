//! The ages of the store's revisions, from which every automatic compaction is decided.

use crate::state::cluster::times::Times;
use std::collections::VecDeque;
use std::time::Duration;

/// The age below which no history is discarded for space, because watchers and paged lists still
/// read it. Ages up to this one are exact.
pub(super) const AGE_MIN: Duration = Duration::from_secs(10);
/// At a start, the time between two writes counts as at most this part of the retention.
const GAP_PART: u32 = 4;

/// Nanoseconds since the member's start; negative before it.
type Time = i128;

/// Revisions, each with a time at which the store had it. Both ascend.
///
/// Every member keeps this record, so that a new leader continues. Only ticks count, because they
/// never run faster than time.
#[derive(Debug, Default)]
pub(in crate::space) struct Ages {
    samples: VecDeque<(Time, i64)>,
    now: Time,
    thin_at: Time,
    /// A time at which a step ends.
    origin: Time,
    /// Whether the samples include those from before this member's start.
    has_resumed: bool,
}

impl Ages {
    /// Notes the store's revision at the time `now` since the start.
    pub(super) fn note(&mut self, now: Duration, revision: i64) {
        self.now = time(now);
        // A standby has discarded its copy.
        if self.samples.back().is_some_and(|(_, last)| revision < *last) {
            self.samples.clear();
        }
        if self.samples.back().is_none_or(|(_, last)| *last < revision) {
            self.samples.push_back((self.now, revision));
        }
    }

    /// Returns the newest revision that is known to have this age; 0 if there is none. The result
    /// changes only once in each `step`.
    pub(super) fn revision_aged(&self, age: Duration, step: Duration) -> i64 {
        let until = self.now - time(age);
        let until = until - (until - self.origin).rem_euclid(time(step).max(1));
        let count = self.samples.partition_point(|(at, _)| *at <= until);
        count.checked_sub(1).map_or(0, |last| self.samples[last].1)
    }

    /// Drops the samples beyond [`AGE_MIN`], except the last of each `step` that is not `compacted`.
    pub(super) fn thin(&mut self, step: Duration, compacted: i64) {
        if self.now < self.thin_at {
            return;
        }
        self.thin_at = self.now + time(AGE_MIN);
        let step_of = |at: Time| (at - 1 - self.origin).div_euclid(time(step).max(1));
        let mut kept = VecDeque::new();
        for (at, revision) in self.samples.drain(..) {
            let is_replaced = |last: &mut (Time, i64)| {
                at <= self.now - time(AGE_MIN)
                    && (step_of(last.0) == step_of(at) || last.1 <= compacted)
            };
            kept.pop_back_if(is_replaced);
            kept.push_back((at, revision));
        }
        self.samples = kept;
    }

    /// Takes the ages of earlier revisions from the replicated `times`, once, so that a restart does
    /// not begin a retention of this `period` again.
    ///
    /// A gap between two writes may be a step of a clock, or a time for which the cluster was down or
    /// lay in a backup. So ages count up to the last write, with each gap capped, and without the
    /// longest one.
    pub(super) fn resume(&mut self, times: &Times, period: Duration) {
        if std::mem::replace(&mut self.has_resumed, true) {
            return;
        }
        // A compaction that has become due is made at once, however often the member restarts.
        self.origin = self.now - time(period);
        let cap = i128::from((period / GAP_PART).as_secs().max(1));
        let (mut all, mut later) = (Vec::from(std::mem::take(&mut self.samples)), None);
        let (mut sum, mut longest, newest) = (0, 0, all.last().map_or(0, |it| it.1));
        for sample in times.iter().rev() {
            let next = later.replace(sample.second).unwrap_or(sample.second);
            let gap = (i128::from(next) - i128::from(sample.second)).clamp(-cap, cap);
            (sum, longest) = (sum + gap, longest.max(gap));
            let age = Duration::from_secs(u64::try_from(sum - longest).unwrap_or(0));
            all.push((self.now - time(age), sample.revision.0.min(newest)));
        }
        all.sort_unstable();
        all.dedup_by(|later, earlier| later.1 <= earlier.1);
        self.samples = all.into();
    }
}

fn time(duration: Duration) -> Time {
    duration.as_nanos().cast_signed()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::cluster::times::TimeSample;

    const EPOCH: u64 = 1_800_000_000;
    const SECOND: Duration = Duration::from_secs(1);

    /// Returns the revisions that are 100 s old at 0, 10 and 50 s after a start, where revision n was
    /// recorded at the nth of these seconds.
    fn resumed(seconds: &[u64]) -> [i64; 3] {
        let (mut times, mut ages) = (Times::default(), Ages::default());
        for (revision, second) in (1..).map(store::Revision).zip(seconds.iter().copied()) {
            times.record(TimeSample { second, revision });
        }
        [0, 10, 50].map(|at| {
            ages.note(at * SECOND, 99);
            ages.resume(&times, 100 * SECOND);
            ages.revision_aged(100 * SECOND, 10 * SECOND)
        })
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

    #[test]
    fn thinned_record_is_short_and_knows_the_same_ages() {
        let (mut ages, period, step) = (Ages::default(), 7200 * SECOND, 360 * SECOND);
        let mut retained = 0;
        for second in 0..20_000 {
            ages.note(second * SECOND, (second + 1).into());
            retained = ages.revision_aged(period, step).max(retained);
            let expected = second.checked_sub(7200).map_or(0, |at| at / 360 * 360 + 1);
            let young = (second + 1).saturating_sub(10);
            assert_eq!(retained, expected.into(), "at {second} s");
            assert_eq!(ages.revision_aged(AGE_MIN, Duration::ZERO), young.into(), "at {second} s");
            ages.thin(step, retained);
            assert!(ages.samples.len() < 45, "{} samples at {second} s", ages.samples.len());
        }
    }

    #[test]
    fn samples_are_dropped_when_the_revision_falls() {
        let mut ages = Ages::default();
        let aged = [(0, 500), (5, 1), (10, 600), (15, 700)].map(|(second, revision)| {
            ages.note(second * SECOND, revision);
            ages.revision_aged(AGE_MIN, SECOND)
        });
        assert_eq!(aged, [0, 0, 0, 1]);
    }
}
