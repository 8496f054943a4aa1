//! Finds the history that a member's log continues, and its end.

use super::member::{Member, discarded_at};
use crate::catalog::Segments;
use crate::history::{Archive, History, cluster_of};
use crate::names::{BaseName, SegmentName};
use raft::{Index, Mark};
use std::io;
use store::Revision;

/// The end of a history.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tail {
    /// The last entry that is uploaded, or that a base will cover.
    pub(super) index: Index,
    /// A lower bound of the revision after it.
    pub(super) revision: Revision,
    /// The second of the last time record up to it, if that is known.
    pub(super) recorded: Option<u64>,
    /// The entry after which the archive has all entries up to `index`.
    pub(super) unbroken_after: Index,
    /// The newest base.
    pub(super) base: Option<BaseName>,
    /// The newest segment. It ends after `index` while lost entries are uploaded again.
    pub(super) segment: Option<SegmentName>,
    /// The newest revision that could be restored when `unbroken_after` last passed the base.
    pub(super) revision_before_gap: Revision,
}

/// The relation of a history to a member's log.
pub(super) enum Listed {
    /// The history has no base and no segment.
    Empty,
    /// The log continues it.
    Own(Tail),
    /// After this entry, it has entries of another log. A cluster that was restored or copied, by
    /// whatever means, has other marks than its source.
    Foreign(Index),
    /// A standby has discarded that store since, so its revisions have begun again.
    Ended,
}

/// Returns the history that the member's log continues. Of several, it is the most complete one.
pub(super) async fn find(
    member: &dyn Member,
    archive: &Archive,
) -> io::Result<Option<(History, Tail)>> {
    let mut own = Vec::new();
    for name in archive.histories().await? {
        let history = archive.history(&name);
        if cluster_of(&name) == Some(member.cluster())
            && let Listed::Own(tail) = list(member, &history).await?
        {
            own.push((history, tail));
        }
    }
    Ok(own.into_iter().max_by_key(|(_, tail)| (tail.base.is_some(), tail.end())))
}

/// Lists a history from its newest base on, and compares it with the member's log.
pub(super) async fn list(member: &dyn Member, history: &History) -> io::Result<Listed> {
    let base = history.names::<BaseName>().await?.pop();
    let segments =
        history.segments_from(base.map_or(Index(0), |it| it.index), &mut |_, _, _| {}).await?;
    if let Some(fork) = history.recorded_fork().await? {
        return Ok(Listed::Foreign(fork));
    }
    if base.is_none() && segments.is_empty() {
        return Ok(Listed::Empty);
    }
    // After the listing, or the uploads of a newer leader could pass for another history.
    member.catch_up().await;
    let (applied, logs) = {
        let state = member.state();
        (state.status.applied, state.logs.clone())
    };
    let is_foreign = |index: Index, mark: Mark| {
        index > applied || logs.lineage.at(index).is_some_and(|own| own != mark)
    };
    let foreign_base = base.filter(|it| is_foreign(it.index, it.mark)).map(|it| it.index);
    let first_foreign =
        segments.iter().find(|(it, _)| is_foreign(it.last, it.mark)).map(|(it, _)| it.first);
    if let Some(first) = first_foreign.into_iter().chain(foreign_base).min() {
        return Ok(Listed::Foreign(first.prev()));
    }
    let start = base.map_or_else(|| segments[0].0.first.prev(), |it| it.index);
    if start < discarded_at(member) {
        return Ok(Listed::Ended);
    }
    let tail = Tail::of(member, base, &segments);
    // A mark that is too old to be known proves nothing.
    Ok(if logs.lineage.at(tail.end()).is_some() {
        Listed::Own(tail)
    } else {
        Listed::Foreign(tail.end())
    })
}

impl Tail {
    /// Returns the tail of a history whose entries begin after this state.
    pub(super) fn after(index: Index, revision: Revision) -> Tail {
        Tail { index, revision, unbroken_after: index, ..Tail::default() }
    }

    fn of(member: &dyn Member, base: Option<BaseName>, segments: &Segments) -> Tail {
        let names = segments.iter().map(|(name, _)| *name);
        let mut tail = match base {
            Some(base) => Tail::after(base.index, base.revision),
            None => Tail::after(segments[0].0.first.prev(), Revision(0)),
        };
        (tail.base, tail.segment) = (base, names.clone().max_by_key(|it| it.last));
        for segment in names {
            if segment.first > tail.index.next() {
                if member.files().has_entries_after(tail.index) {
                    break;
                }
                tail.break_at(segment.first.prev());
            }
            tail.extend(segment);
        }
        tail
    }

    pub(super) fn extend(&mut self, segment: SegmentName) {
        if segment.last >= self.index {
            (self.index, self.revision) = (segment.last, self.revision.max(segment.revision));
            self.recorded = Some(segment.recorded).filter(|it| *it != 0).or(self.recorded);
            self.segment = self.segment.into_iter().chain([segment]).max_by_key(|it| it.last);
        }
    }

    /// Returns the last entry that any object has; 0 if there is none.
    pub(super) fn end(&self) -> Index {
        self.segment.map(|it| it.last).max(self.base.map(|it| it.index)).unwrap_or_default()
    }

    /// Returns the newest base, if it leads to the entries that are being uploaded.
    pub(super) fn usable_base(&self) -> Option<BaseName> {
        self.base.filter(|base| base.index >= self.unbroken_after)
    }

    pub(super) fn restorable_revision(&self) -> Revision {
        if self.usable_base().is_some() { self.revision } else { self.revision_before_gap }
    }

    /// Notes that only a base at or after `index` makes the newest state restorable.
    pub(super) fn break_at(&mut self, index: Index) {
        self.revision_before_gap = self.restorable_revision();
        self.unbroken_after = self.unbroken_after.max(index);
    }
}
