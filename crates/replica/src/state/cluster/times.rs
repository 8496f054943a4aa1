//! The map from time to revision, which the leader extends by an entry for each second with writes.

use crate::state::revisions::SKIPPED_REVISIONS;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use store::Revision;

/// Maximum number of samples. Beyond it the older half is thinned, so the newest 32,768 seconds with
/// writes are always exact.
const SAMPLES_MAX: usize = if cfg!(test) { 256 } else { 1 << 16 };

/// Thinned samples are at most their age divided by this apart: five minutes after a week.
const AGE_PER_DISTANCE: u64 = SAMPLES_MAX as u64 / 32;

/// Number of new samples that are kept apart, so that a copy of the state does not copy the others.
const RECENT_MAX: usize = if cfg!(test) { 3 } else { 256 };

/// Maximum number of terms whose undated writes are remembered.
const UNDATED_MAX: usize = 256;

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
    /// The revisions at which terms ended before their last writes had a sample. The next sample
    /// may be much later than those writes.
    undated: Vec<i64>,
}

/// Returns the Unix times that a record can have, given the present one. Any other is that of a
/// clock which was never set, or which was more than a day ahead.
pub fn plausible_seconds(now: u64) -> RangeInclusive<u64> {
    const YEAR_2020: u64 = 1_577_836_800;
    (if now < YEAR_2020 { 1 } else { YEAR_2020 })..=now.saturating_add(24 * 3600)
}

impl Times {
    /// Returns the samples that may be the state at a second, given the present Unix time. Each
    /// sample lasts until the next one, so there are several only if a clock was wrong, a leader
    /// stopped before it had recorded its last writes, or a failover follows.
    pub fn at(&self, second: u64, now: u64) -> Vec<TimeSample> {
        let (plausible, mut found) = (plausible_seconds(now), Vec::new());
        // The last plausible sample if it is not later, and the last implausible one after it.
        let (mut current, mut undated) = (None, None);
        // The latest of those before it. That one lasts too, if the clock then went back.
        let mut highest = None::<TimeSample>;
        for sample in self.iter() {
            if !plausible.contains(&sample.second) {
                undated = current.filter(|it: &TimeSample| it.second < second).and(Some(sample));
            } else if sample.second <= second {
                highest = highest.filter(|it| it.second > sample.second).or(Some(sample));
                (current, undated) = (Some(sample), None);
            } else {
                found
                    .extend([highest.take(), current.take(), undated.take()].into_iter().flatten());
            }
        }
        found.extend([highest, current, undated].into_iter().flatten());
        found.dedup();
        if let [only] = found[..]
            && only.second < second
            && !self.may_be_thinned_after(only)
        {
            let next = self.iter().find(|it| it.revision > only.revision);
            let undated =
                self.undated.iter().map(|it| Revision(*it)).rfind(|it| {
                    only.revision < *it && next.is_none_or(|next| *it <= next.revision)
                });
            found.extend(
                undated.map(|revision| TimeSample {
                    second: next.map_or(now, |it| it.second),
                    revision,
                }),
            );
        }
        let first = self.iter().find(|it| plausible.contains(&it.second));
        first
            .filter(|it| second < it.second && !found.is_empty())
            .into_iter()
            .chain(found)
            .collect()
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

    /// Notes the failovers below feature level 22, which have left no trace but their jumps.
    pub(crate) fn note_earlier_failovers(&mut self) {
        let pairs = self.iter().zip(self.iter().skip(1)).map(|(a, b)| (a.revision.0, b.revision.0));
        let jumps =
            pairs.filter(|(before, after)| after.saturating_sub(*before) >= SKIPPED_REVISIONS);
        let all = BTreeSet::from_iter(jumps.map(|it| it.1).chain(self.undated.iter().copied()));
        self.undated = all.iter().copied().skip(all.len().saturating_sub(UNDATED_MAX)).collect();
    }

    /// Notes that a new leader has taken over at this revision, or that a failover has led to it.
    pub(crate) fn end_term(&mut self, revision: Revision) {
        if self.iter().next_back().is_some_and(|last| last.revision < revision)
            && self.undated.last() != Some(&revision.0)
        {
            self.undated.push(revision.0);
            self.undated.drain(..self.undated.len().saturating_sub(UNDATED_MAX));
        }
    }

    /// Returns whether a later sample may have been dropped that [`Times::at`] would return in
    /// place of this one.
    pub fn may_be_thinned_after(&self, sample: TimeSample) -> bool {
        let last_thinned = self.iter().nth_back(SAMPLES_MAX / 2);
        last_thinned.is_some_and(|last| sample.revision <= last.revision)
    }

    /// Returns the differences between consecutive seconds, those between revisions, and the
    /// undated revisions.
    pub(crate) fn encode(&self) -> (Vec<i64>, Vec<i64>, Vec<i64>) {
        let before = std::iter::once(TimeSample::default()).chain(self.iter());
        let difference = |(sample, before): (TimeSample, TimeSample)| {
            let seconds = sample.second.wrapping_sub(before.second) as i64;
            (seconds, sample.revision.0.wrapping_sub(before.revision.0))
        };
        let (seconds, revisions) = self.iter().zip(before).map(difference).unzip();
        (seconds, revisions, self.undated.clone())
    }

    pub(crate) fn decode(seconds: &[i64], revisions: &[i64], undated: &[i64]) -> Times {
        let add = |sample: &mut TimeSample, (seconds, revisions): (&i64, &i64)| {
            sample.second = sample.second.wrapping_add_signed(*seconds);
            sample.revision.0 = sample.revision.0.wrapping_add(*revisions);
            Some(*sample)
        };
        let older = seconds.iter().zip(revisions).scan(TimeSample::default(), add).collect();
        Times { older, recent: Vec::new(), undated: undated.to_vec() }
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
        self.iter().eq(other.iter()) && self.undated == other.undated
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
    fn sample_does_not_last_until_a_failover() {
        let (mut times, epoch) = (Times::default(), 1_700_000_000);
        let all = [sample(epoch, 2), sample(epoch + 20, 2 + crate::SKIPPED_REVISIONS)];
        all.into_iter().for_each(|it| times.record(it));
        assert_eq!(times.at(epoch + 10, epoch + 30), all[..1]);
        times.note_earlier_failovers();
        assert_eq!(times.at(epoch, epoch + 30), all[..1]);
        assert_eq!(times.at(epoch + 10, epoch + 30), all);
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
    fn time_that_a_wrong_clock_makes_ambiguous_has_all_candidates() {
        let (mut times, epoch) = (Times::default(), 1_700_000_000);
        for (second, revision) in [(100, 1), (111, 2), (103, 3), (116, 4), (999_999, 5), (130, 6)] {
            times.record(sample(epoch + second, revision));
        }
        times.record(sample(3, 7));
        times.record(sample(epoch + 140, 8));
        let cases: [(u64, &[i64]); 8] = [
            (99, &[]),
            (102, &[1]),
            (110, &[1, 3]),
            (112, &[2, 3]),
            (116, &[4]),
            (120, &[4, 5]),
            (135, &[6, 7]),
            (150, &[8]),
        ];
        for (second, expected) in cases {
            let found = times.at(epoch + second, epoch + 200);
            assert_eq!(Vec::from_iter(found.iter().map(|it| it.revision.0)), expected, "{second}");
        }
    }

    #[test]
    fn thinning_keeps_recent_samples_exact_and_old_ones_close_across_checkpoints() {
        let (mut running, mut restarted) = (Times::default(), Times::default());
        for n in 1..=10_000 {
            running.record(sample(n, n as i64));
            restarted.record(sample(n, n as i64));
            if n % 97 == 0 {
                let (seconds, revisions, undated) = restarted.encode();
                restarted = Times::decode(&seconds, &revisions, &undated);
            }
        }
        assert!(running == restarted && running.iter().count() <= SAMPLES_MAX);
        for second in 1..=10_000 {
            let (found, age) = (running.at(second, 10_000)[0], 10_000 - second);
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
