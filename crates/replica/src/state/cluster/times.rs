//! The map from time to revision, which the leader extends by an entry for each second with writes.

use std::sync::Arc;
use store::Revision;

/// Maximum number of samples. Beyond it, every second one of the older half is dropped, so the
/// newest 32,768 seconds with writes are always exact.
const SAMPLES_MAX: usize = if cfg!(test) { 16 } else { 1 << 16 };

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
        let is_full = self.older.len() + self.recent.len() > SAMPLES_MAX;
        if is_full || self.recent.len() >= RECENT_MAX {
            let is_kept = |nth: usize| !is_full || nth.is_multiple_of(2) || nth >= SAMPLES_MAX / 2;
            let kept = self.iter().enumerate().filter(|(nth, _)| is_kept(*nth));
            self.older = kept.map(|(_, sample)| sample).collect();
            self.recent.clear();
        }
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
    fn thinning_keeps_the_first_and_the_newest_samples_across_checkpoints() {
        let (mut running, mut restarted) = (Times::default(), Times::default());
        for n in 1..200 {
            running.record(sample(1000 + n, n as i64));
            restarted.record(sample(1000 + n, n as i64));
            let (seconds, revisions) = restarted.encode();
            restarted = Times::decode(&seconds, &revisions);
            assert_eq!(running, restarted);
            assert!(running.iter().count() <= SAMPLES_MAX);
            assert_eq!(running.at(1001), Some(sample(1001, 1)));
            for exact in (1..=n).rev().take(SAMPLES_MAX / 2) {
                assert_eq!(running.at(1000 + exact), Some(sample(1000 + exact, exact as i64)));
            }
        }
    }
}
