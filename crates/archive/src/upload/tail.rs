//! Finds the history that a leader's log continues, and its end.

use super::{Head, Leader, POLL};
use crate::catalog::Catalog;
use crate::history::{History, cluster_of};
use crate::names::{BaseName, GapName, SegmentName};
use raft::{Index, Mark};
use std::io;
use store::Revision;
use tokio::time::sleep;

/// The time after which a checkpoint is requested again, as a multiple of [`POLL`].
const POLLS_PER_REQUEST: u32 = 50;

/// The end of a history.
#[derive(Clone, Debug)]
pub(super) struct Tail {
    pub(super) history: History,
    /// Whether the history was empty when it was listed.
    pub(super) is_new: bool,
    /// The last entry that is uploaded, or that a base will cover.
    pub(super) index: Index,
    /// A lower bound of the revision after it.
    pub(super) revision: Revision,
    /// The entry after which the archive has all entries up to `index`.
    pub(super) unbroken_after: Index,
    /// The newest base.
    pub(super) base: Option<BaseName>,
    /// The newest segment.
    pub(super) segment: Option<SegmentName>,
    /// The newest revision that could be restored when `unbroken_after` last passed the base.
    pub(super) revision_before_gap: Revision,
    /// The length of the segments after the newest base, in bytes.
    pub(super) bytes_after_base: u64,
}

impl Tail {
    /// Returns the end of the newest history that the leader's log continues, or a new history. A
    /// cluster that was restored, by whatever means, has other marks than its source.
    pub(super) async fn find(leader: &impl Leader, second: u64) -> io::Result<Tail> {
        let (archive, cluster) = (leader.archive().await?, leader.head().await.cluster);
        let names = archive.histories().await?;
        for name in names.iter().rev().filter(|name| cluster_of(name) == Some(cluster)) {
            let Some((tail, mark)) = Tail::of(archive.history(name)).await? else { continue };
            // After the listing, or the uploads of a newer leader could pass for another history.
            leader.catch_up().await;
            let Head { index, lineage, .. } = leader.head().await;
            if tail.index <= index && lineage.at(tail.index) == Some(mark) {
                return Ok(tail);
            }
        }
        leader.catch_up().await;
        let Head { index, lineage, .. } = leader.head().await;
        // The leader's own mark, so that each of its attempts chooses the same name.
        let mark = lineage.at(index).ok_or_else(|| io::Error::other("the log has no mark yet"))?;
        let history = archive.new_history(second, cluster, mark);
        history.create_directory()?;
        let (index, revision, _) = usable_checkpoint(leader, Index(0)).await?;
        Ok(Tail { is_new: true, ..Tail::before_base(history, index, revision) })
    }

    /// Returns whether the entries at the end can be restored.
    pub(super) fn has_base(&self) -> bool {
        self.base.is_some_and(|base| base.index >= self.unbroken_after)
    }

    /// Checks that the newest object still exists. Otherwise uploads would continue into an archive
    /// that was emptied, unmounted or put back to an older copy.
    pub(super) async fn check_presence(&self) -> io::Result<()> {
        match (self.segment, self.base) {
            (Some(segment), base) if base.is_none_or(|base| base.index < segment.last) => {
                self.history.check_presence(segment).await
            }
            (_, Some(base)) => self.history.check_presence(base).await,
            (_, None) => Ok(()),
        }
    }

    pub(super) fn restorable_revision(&self) -> Revision {
        if self.has_base() { self.revision } else { self.revision_before_gap }
    }

    /// Notes that the entries up to `index` are of no use without a new base.
    pub(super) fn break_at(&mut self, index: Index) {
        self.revision_before_gap = self.restorable_revision();
        self.unbroken_after = index;
    }

    fn before_base(history: History, index: Index, revision: Revision) -> Tail {
        Tail {
            history,
            is_new: false,
            index,
            revision,
            unbroken_after: index,
            base: None,
            segment: None,
            revision_before_gap: Revision(0),
            bytes_after_base: 0,
        }
    }

    /// Lists a history from its newest base on. Also returns the mark at its end; `None` if it is empty.
    async fn of(history: History) -> io::Result<Option<(Tail, Mark)>> {
        let newest = history.list::<BaseName>(Index(0)).await?.pop();
        let base = newest.map(|(base, _)| base);
        let segments = history.list::<SegmentName>(base.map_or(Index(0), |it| it.index)).await?;
        let of_base = base.map(|base| (base.index, base.revision, base.mark));
        let (mut end, mut unbroken_after) = (of_base, base.map_or(Index(0), |base| base.index));
        for (SegmentName { first, last, revision, mark, .. }, _) in &segments {
            if end.is_none_or(|(index, ..)| *first > index.next()) {
                unbroken_after = first.prev();
            }
            end = end.max(Some((*last, *revision, *mark)));
        }
        let Some((index, revision, mark)) = end else { return Ok(None) };
        let ranges = Catalog::default().with(newest.as_slice(), &segments, &[]).ranges;
        let tail = Tail {
            unbroken_after,
            base,
            segment: segments.iter().map(|(name, _)| *name).max_by_key(|name| name.last),
            revision_before_gap: ranges.last().map_or(Revision(0), |range| range.last.revision),
            bytes_after_base: segments.iter().map(|(_, bytes)| bytes).sum(),
            ..Tail::before_base(history, index, revision)
        };
        Ok(Some((tail, mark)))
    }
}

/// Returns the revisions on both sides of the last recorded gap; the second is 0 if no base follows.
pub(super) async fn last_gap(history: &History) -> io::Result<Option<(Revision, Revision)>> {
    let Some(gap) = history.names::<GapName>().await?.into_iter().max() else { return Ok(None) };
    let bases = history.list::<BaseName>(gap.last).await?;
    Ok(Some((gap.revision, bases.first().map_or(Revision(0), |(base, _)| base.revision))))
}

/// Waits for a checkpoint at or after `oldest` whose later entries are still in the log, and
/// requests one if there is none. Returns its index, revision and mark.
pub(super) async fn usable_checkpoint(
    leader: &impl Leader,
    oldest: Index,
) -> io::Result<(Index, Revision, Mark)> {
    let (files, mut polls) = (leader.files(), 0);
    loop {
        let newest = files.newest_checkpoint()?;
        if let Some(index) = newest.filter(|it| *it >= oldest && files.has_entries_after(*it)) {
            match files.manifest(index).map(|it| (it.revision(), it.mark())) {
                Ok((revision, Some(mark))) => return Ok((index, revision, mark)),
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                // It was just replaced, or is a restored one or that of a release without marks.
                Ok(_) | Err(_) => {}
            }
        }
        if polls == 0 {
            leader.request_checkpoint();
        }
        polls = (polls + 1) % POLLS_PER_REQUEST;
        sleep(POLL).await;
    }
}
