//! The map from time to revision, which the leader extends by an entry for each second with writes.

use std::sync::Arc;
use store::Revision;

/// Maximum number of samples. Beyond it the older half is thinned, so the newest 32,768 seconds with
/// writes are always exact.
const SAMPLES_MAX: usize = if cfg!(test) { 256 } else { 1 << 16 };

/// Thinned samples are at most their age divided by this apart: five minutes after a week.
const AGE_PER_DISTANCE: u64 = SAMPLES_MAX as u64 / 32;

/// Number of new samples that are kept apart, so that a copy of the state does not copy the others.
const RECENT_MAX: usize = if cfg!(test) { 3 } else { 256 };

/// The revision that the store had when a second began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimeSample {
    /// The Unix time, by the clock of the leader of that time.
    pub second: u64,
    /// The revision.
    pub revision: Revision,
}

/// Samples in the order in which they were recorded. Their seconds may go back, because the clocks
/// of leaders differ.
#[derive(Clone, Debug, Default)]
pub struct Times {
    older: Arc<[TimeSample]>,
    recent: Vec<TimeSample>,
}

impl Times {
    /// Returns the sample with the latest second up to this one. So a leader with a wrong clock
    /// spoils only the seconds that it has recorded.
    pub fn at(&self, second: u64) -> Option<TimeSample> {
        self.iter().filter(|sample| sample.second <= second).max_by_key(|sample| sample.second)
    }

    /// Returns the second in which a revision was written, and whether it may have been an earlier
    /// one; `None` if that second has not been recorded yet.
    pub fn second_of(&self, revision: Revision) -> Option<(u64, bool)> {
        let before = |samples: &[TimeSample]| samples.partition_point(|it| it.revision < revision);
        let at = before(&self.older) + before(&self.recent);
        let sample =
            |at: usize| self.older.get(at).or_else(|| self.recent.get(at - self.older.len()));
        let second = sample(at)?.second.saturating_sub(1);
        let previous = at.checked_sub(1).and_then(sample);
        Some((second, previous.is_none_or(|it| self.may_be_thinned_after(*it))))
    }

    /// Iterates over all samples, in the order in which they were recorded.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = TimeSample> {
        self.older.iter().chain(&self.recent).copied()
    }

    /// Adds a sample, unless the last one has its revision.
    pub(crate) fn record(&mut self, sample: TimeSample) {
        if self.iter().next_back().is_some_and(|last| last.revision == sample.revision) {
            return;
        }
        self.recent.push(sample);
        if self.older.len() + self.recent.len() > SAMPLES_MAX {
            (self.older, self.recent) = (thinned(self.iter().collect(), sample.second), Vec::new());
        } else if self.recent.len() >= RECENT_MAX {
            (self.older, self.recent) = (self.iter().collect(), Vec::new());
        }
    }

    /// Returns whether a later sample may have been dropped that [`Times::at`] would return in
    /// place of this one.
    pub fn may_be_thinned_after(&self, sample: TimeSample) -> bool {
        let last_thinned = self.iter().nth_back(SAMPLES_MAX / 2);
        last_thinned.is_some_and(|last| sample.revision <= last.revision)
    }

    /// Returns the differences between consecutive seconds, and those between revisions.
    pub(crate) fn encode(&self) -> (Vec<i64>, Vec<i64>) {
        let before = std::iter::once(TimeSample::default()).chain(self.iter());
        let difference = |(sample, before): (TimeSample, TimeSample)| {
            let seconds = sample.second.wrapping_sub(before.second) as i64;
            (seconds, sample.revision.0.wrapping_sub(before.revision.0))
        };
        self.iter().zip(before).map(difference).unzip()
    }

    pub(crate) fn decode(seconds: &[i64], revisions: &[i64]) -> Times {
        let add = |sample: &mut TimeSample, (seconds, revisions): (&i64, &i64)| {
            sample.second = sample.second.wrapping_add_signed(*seconds);
            sample.revision.0 = sample.revision.0.wrapping_add(*revisions);
            Some(*sample)
        };
        let older = seconds.iter().zip(revisions).scan(TimeSample::default(), add).collect();
        Times { older, recent: Vec::new() }
    }
}

/// Drops samples of the older half that are close together for their age at the second `now`.
fn thinned(samples: Vec<TimeSample>, now: u64) -> Arc<[TimeSample]> {
    let exact_from = samples.len() - SAMPLES_MAX / 2;
    let mut kept: Vec<TimeSample> = Vec::new();
    for (sample, next) in samples[..exact_from].iter().zip(&samples[1..]) {
        let distance_max = now.saturating_sub(next.second) / AGE_PER_DISTANCE;
        if kept.last().is_none_or(|last| next.second.abs_diff(last.second) > distance_max) {
            kept.push(*sample);
        }
    }
    // Only years of writes, or clocks that jump back and forth, leave so many.
    let excess = kept.len().saturating_sub(SAMPLES_MAX / 8 * 3);
    kept[excess..].iter().chain(&samples[exact_from..]).copied().collect()
}

impl PartialEq for Times {
    fn eq(&self, other: &Times) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for Times {}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(second: u64, revision: i64) -> TimeSample {
        TimeSample { second, revision: Revision(revision) }
    }

    #[test]
    fn second_of_a_revision_precedes_the_first_sample_that_includes_it() {
        let mut times = Times::default();
        for (second, revision) in [(100, 5), (101, 6), (150, 9), (170, 10), (200, 12)] {
            times.record(TimeSample { second, revision: Revision(revision) });
        }
        let seconds = [2, 6, 7, 9, 12, 13].map(|revision| times.second_of(Revision(revision)));
        let exact = |second| Some((second, false));
        assert_eq!(
            seconds,
            [Some((99, true)), exact(100), exact(149), exact(149), exact(199), None]
        );
    }

    #[test]
    fn wrong_clock_spoils_only_its_own_samples() {
        let mut times = Times::default();
        for (second, revision) in [(100, 1), (105, 7), (106, 7), (9999, 8), (3, 9), (110, 12)] {
            times.record(sample(second, revision));
        }
        let at = |second| times.at(second).map(|sample| sample.revision.0);
        assert_eq!([2, 104, 105, 109, 110].map(at), [None, Some(1), Some(7), Some(7), Some(12)]);
        assert_eq!(times.at(107), Some(sample(105, 7)));
    }

    #[test]
    fn thinning_keeps_recent_samples_exact_and_old_ones_close_across_checkpoints() {
        let (mut running, mut restarted) = (Times::default(), Times::default());
        for n in 1..=10_000 {
            running.record(sample(n, n as i64));
            restarted.record(sample(n, n as i64));
            if n % 97 == 0 {
                let (seconds, revisions) = restarted.encode();
                restarted = Times::decode(&seconds, &revisions);
            }
        }
        assert!(running == restarted && running.iter().count() <= SAMPLES_MAX);
        for second in 1..=10_000 {
            let (found, age) = (running.at(second).unwrap(), 10_000 - second);
            assert!(second - found.second <= age / AGE_PER_DISTANCE, "{found:?} at {second}");
            assert!(found.second == second || running.may_be_thinned_after(found));
            assert!(age >= SAMPLES_MAX as u64 / 2 || !running.may_be_thinned_after(found));
        }
    }

    #[test]
    fn jumping_clocks_do_not_exceed_the_maximum() {
        let mut times = Times::default();
        (0..2000).for_each(|n| times.record(sample(n % 2 * 1_000_000, n as i64)));
        assert!(times.iter().count() <= SAMPLES_MAX);
    }
}
