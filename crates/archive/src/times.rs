//! Finds the state that a cluster had at a time.
//!
//! In the order of the log, a state lasts from its stamp to the next one. With right clocks, one
//! state thus holds each time. There are several candidates if the stamps run backwards, if a
//! leader stopped before it had stamped its last writes, or before a failover's jump of the revision.
//! No candidate is ever preferred.

use crate::catalog::{Bound, Catalog, Range, chain};
use crate::forks::begins_term;
use crate::format_time;
use crate::history::History;
use crate::keys::lacks_key;
use crate::objects::is_fault_of_object;
use raft::{Entry, Index};
use replica::{Times, changes_dataset, is_failover, plausible_seconds, time_record};
use std::io;
use std::ops::{ControlFlow, RangeInclusive};
use store::Revision;

/// A state that a time may name.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Candidate {
    /// A time record follows the time.
    Proven(Bound),
    /// No time record follows in the range, so the cluster may have had later writes by then.
    Last(Bound),
    /// Any state from the first to the second.
    Between(Bound, Bound),
    /// The first state, or any that another cluster had before the revision jumped to the second.
    Skipped(Bound, Bound),
    /// A state in the gap after this range, or else before the oldest one.
    Missing(Option<Range>),
}

/// A state, and the second that began next.
#[derive(Clone, Copy)]
struct Stamp {
    state: Bound,
    /// Whether it is a time record. Only that rules out further writes before its second.
    is_record: bool,
}

/// The facts about time in consecutive entries.
#[derive(Default)]
struct Window {
    stamps: Vec<Stamp>,
    /// The first and last entry of each run that may change the data.
    changes: Vec<(Index, Index)>,
    /// The entries from which on stamps tell nothing about earlier changes.
    breaks: Vec<Index>,
    /// The entries of failovers, before which another cluster may have had writes.
    failovers: Vec<Index>,
}

impl History {
    /// Returns the only candidate for the beginning of a second, given the present Unix time.
    pub(crate) async fn state_at(
        &self,
        catalog: &Catalog,
        second: u64,
        now: u64,
    ) -> io::Result<Candidate> {
        let (plausible, mut found) = (plausible_seconds(now), Vec::new());
        for (nth, &range) in catalog.ranges.iter().enumerate() {
            let previous = nth.checked_sub(1).map(|nth| catalog.ranges[nth]);
            let next = catalog.ranges.get(nth + 1).map(|it| it.first.second);
            for (after, closing) in spans(catalog, range, second, &plausible) {
                let last = closing.unwrap_or(range.last.index);
                let is_first = after == range.first.index;
                let is_at_end = closing.is_none() && next.is_none_or(|next| second < next);
                // Unless a clock was wrong, the time is in another range.
                let is_elsewhere = closing.is_none() && !is_at_end
                    || is_first && previous.is_some_and(|it| second <= it.last.second);
                let window = match self.read_window(catalog, range, after..=last, &plausible).await
                {
                    Err(error)
                        if is_elsewhere && (is_fault_of_object(&error) || lacks_key(&error)) =>
                    {
                        continue;
                    }
                    window => window?,
                };
                if is_first
                    && window.stamps.first().is_none_or(|it| second < it.state.second)
                    && previous.is_none_or(|it| it.last.second < second)
                {
                    found.push(Candidate::Missing(previous));
                }
                for candidate in window.candidates(second, is_at_end.then_some(range.last)) {
                    let is_in_gap = matches!(candidate, Candidate::Last(_))
                        && catalog.gap_after(range).is_some();
                    found.push(if is_in_gap { Candidate::Missing(Some(range)) } else { candidate });
                }
            }
        }
        found.dedup();
        match found[..] {
            [] => Ok(Candidate::Missing(None)),
            [only] => Ok(only),
            _ => Err(ambiguous(second, "the clock of a leader was wrong", &found)),
        }
    }

    /// Reads the entries after the first of `span` up to its last.
    async fn read_window(
        &self,
        catalog: &Catalog,
        range: Range,
        span: RangeInclusive<Index>,
        plausible: &RangeInclusive<u64>,
    ) -> io::Result<Window> {
        let mut window = Window { changes: vec![(Index(0), *span.start())], ..Window::default() };
        let note = |_, entries: &[Entry]| {
            entries.iter().for_each(|entry| window.note(entry, plausible));
            Ok(ControlFlow::Continue(()))
        };
        self.read_entries(catalog, *span.start(), *span.end(), note).await?;
        window.stamps.retain(|stamp| stamp.state.index >= range.first.index);
        let names = catalog.segments.iter().filter(|(it, _)| span.contains(&it.last));
        let mut named: Vec<_> = names
            .map(|(it, _)| Bound { index: it.last, revision: it.revision, second: it.until })
            .collect();
        named.extend(window.stamps.is_empty().then_some(range.first));
        named.sort_by_key(|it| (std::cmp::Reverse(it.index), it.second));
        named
            .iter()
            .filter(|it| plausible.contains(&it.second))
            .for_each(|it| window.add_named(*it));
        Ok(window)
    }
}

/// Returns the parts of a range in which the time records pass a second: the entry before each
/// part, and its last entry unless it reaches the end. The names suffice for this, because a segment
/// ends on both sides of a step backwards.
fn spans(
    catalog: &Catalog,
    range: Range,
    second: u64,
    plausible: &RangeInclusive<u64>,
) -> Vec<(Index, Option<Index>)> {
    let (mut spans, mut start) = (Vec::new(), Some(range.first.index));
    for (segment, _) in chain(&catalog.segments, range.first.index, range.last.index) {
        if !plausible.contains(&segment.recorded) || segment.last > range.last.index {
            continue;
        }
        if segment.recorded <= second {
            start = Some(segment.first.prev().max(range.first.index));
        } else {
            spans.extend(start.take().map(|after| (after, Some(segment.last))));
        }
    }
    spans.extend(start.map(|after| (after, None)));
    spans
}

impl Window {
    fn note(&mut self, entry: &Entry, plausible: &RangeInclusive<u64>) {
        let index = entry.at.index;
        self.failovers.extend(is_failover(entry).then_some(index));
        match (time_record(entry), self.changes.last_mut()) {
            (Some(record), _) if plausible.contains(&record.second) => {
                let (index, revision) = (index.min(Index(record.index)), Revision(record.revision));
                self.stamps.push(Stamp {
                    state: Bound { index, revision, second: record.second },
                    is_record: true,
                });
            }
            (Some(_), _) => self.breaks.push(index),
            _ if begins_term(entry) => self.breaks.push(index),
            _ if !changes_dataset(entry) => {}
            (_, Some((_, last))) if last.next() == index => *last = index,
            _ => self.changes.push((index, index)),
        }
    }

    /// Adds the stamp in a name if it fits between its neighbours. A deposed leader of an earlier
    /// release stamped its stale state with the time of the upload.
    fn add_named(&mut self, state: Bound) {
        let at = self.stamps.partition_point(|it| it.state.index <= state.index);
        let (before, after) = (self.stamps[..at].last(), self.stamps.get(at));
        if before.is_none_or(|it| it.state.index < state.index && it.state.second <= state.second)
            && after.is_none_or(|it| state.second <= it.state.second)
        {
            self.stamps.insert(at, Stamp { state, is_record: false });
        }
    }

    /// Returns the states that last over a second. The last stamp counts only if `end` follows it.
    fn candidates(&self, second: u64, end: Option<Bound>) -> impl Iterator<Item = Candidate> {
        self.stamps.iter().enumerate().filter_map(move |(nth, &Stamp { state, is_record })| {
            let later = &self.stamps[nth + 1..];
            let (next, undated_up_to) = match later.first().map(|it| it.state) {
                _ if second < state.second => return None,
                Some(next) if next.second <= second => return None,
                Some(next) => (next, self.breaks.iter().copied().rfind(|it| *it <= next.index)),
                None => (end?, Some(end?.index)),
            };
            let is_undated = |(first, last): &(Index, Index)| {
                state.index < *last && Some(*first) <= undated_up_to
            };
            let changed = later.iter().map(|it| it.state).find(|it| it.revision > state.revision);
            let jump = changed
                .filter(|it| self.failovers.iter().any(|at| state.index < *at && *at <= it.index));
            Some(if is_record && state.second == second {
                Candidate::Proven(state)
            } else if let Some(jump) = jump {
                Candidate::Skipped(state, jump)
            } else if self.changes.iter().any(is_undated) {
                Candidate::Between(state, next)
            } else if later.iter().any(|it| it.is_record) {
                Candidate::Proven(state)
            } else {
                Candidate::Last(state)
            })
        })
    }
}

/// Fails if the stamp that was found for a second is below one of the `earlier` records. The second may
/// then belong to a state before that step backwards, which the archive need not have any more.
pub(crate) fn refuse_overtaken(
    stamp: Bound,
    earlier: &Times,
    second: u64,
    now: u64,
) -> io::Result<()> {
    let records = earlier.iter().filter(|it| plausible_seconds(now).contains(&it.second));
    match records.max_by_key(|it| it.second).filter(|it| stamp.second < it.second) {
        Some(highest) if second < highest.second || highest.revision < stamp.revision => {
            Err(io::Error::other(format!(
                "{} is ambiguous, because the clock of a leader was wrong: it may be {stamp}, or an \
                 earlier state, because revision {} has the later time {}. Choose a revision",
                format_time(second),
                highest.revision,
                format_time(highest.second)
            )))
        }
        _ => Ok(()),
    }
}

/// Returns the error for a time with several candidates.
pub(crate) fn ambiguous(second: u64, cause: &str, candidates: &[Candidate]) -> io::Error {
    let describe = |candidate: &Candidate| match candidate {
        Candidate::Proven(state) | Candidate::Last(state) => state.to_string(),
        Candidate::Between(first, last) => format!("any state from {first} to {last}"),
        Candidate::Skipped(first, last) => {
            format!("{first}, or a state in the other cluster's archive up to {last}")
        }
        Candidate::Missing(_) => "a state that the archive lacks".to_owned(),
    };
    let candidates = candidates.iter().map(describe).collect::<Vec<_>>().join(", or ");
    io::Error::other(format!(
        "{} is ambiguous, because {cause}: it may be {candidates}. Choose a revision",
        format_time(second)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_does_not_last_until_a_failover() {
        let bound =
            |revision, second| Bound { index: Index(second), revision: Revision(revision), second };
        let (before, after) = (bound(2, 10), bound(2 + replica::SKIPPED_REVISIONS, 30));
        for (failover, second, expected) in [
            (10, 15, Candidate::Proven(before)),
            (31, 15, Candidate::Proven(before)),
            (30, 10, Candidate::Proven(before)),
            (30, 15, Candidate::Skipped(before, after)),
        ] {
            let stamps =
                [before, bound(2, 20), after].map(|state| Stamp { state, is_record: true });
            let failovers = vec![Index(failover)];
            let window = Window { stamps: stamps.into(), failovers, ..Window::default() };
            assert!(window.candidates(second, None).eq([expected]), "{second}");
        }
    }
}
