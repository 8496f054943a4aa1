//! Finds the entry after which two copies of a cluster have written to one history.
//!
//! A copy of a quiet cluster looks like a restart of it, and continues its history. A leader that
//! notices this records the fork. If none did, segments with different entries at the same index
//! show it.

use crate::catalog::Catalog;
use crate::history::History;
use crate::names::{ForkName, SegmentName};
use crate::objects::if_readable;
use raft::{Entry, EntryKind, Index, Mark};
use std::io;

impl History {
    /// Removes everything after a fork from a catalog.
    pub(crate) async fn up_to_fork(&self, catalog: Catalog) -> io::Result<Catalog> {
        let (mut fork, segments) = (self.recorded_fork().await?, &catalog.segments);
        for (nth, (one, _)) in segments.iter().enumerate() {
            let overlapping = segments[nth + 1..].iter().take_while(|(it, _)| it.first <= one.last);
            for (other, _) in overlapping.filter(|(other, _)| other.mark != one.mark) {
                let (shorter, longer) =
                    if one.last <= other.last { (one, other) } else { (other, one) };
                if fork.is_none_or(|fork| other.first <= fork)
                    && self
                        .mark_at(*longer, shorter.last, &catalog)
                        .await?
                        .is_some_and(|it| it != shorter.mark)
                {
                    fork = Some(other.first.prev());
                }
            }
        }
        Ok(Catalog { fork, ..catalog }.with_ranges())
    }

    pub(crate) async fn recorded_fork(&self) -> io::Result<Option<Index>> {
        Ok(self.names::<ForkName>().await?.first().map(|fork| fork.0))
    }

    /// Returns the mark in force at an entry of a segment, if it can be read.
    async fn mark_at(
        &self,
        name: SegmentName,
        index: Index,
        catalog: &Catalog,
    ) -> io::Result<Option<Mark>> {
        if index == name.last {
            return Ok(Some(name.mark));
        }
        let Some(mut noops) = if_readable(self.get_segment(name).await)? else { return Ok(None) };
        noops.retain(begins_term);
        let before = || catalog.segments.iter().find(|(it, _)| it.last.next() == name.first);
        Ok(match noops.iter().rfind(|entry| entry.at.index <= index) {
            Some(noop) => Mark::decode(&noop.payload),
            None if noops.is_empty() => Some(name.mark),
            None => before().map(|(it, _)| it.mark),
        })
    }
}

/// Returns whether an entry is a leader's first no-op, which has its mark.
pub(crate) fn begins_term(entry: &Entry) -> bool {
    entry.kind == EntryKind::Noop && Mark::decode(&entry.payload).is_some()
}
