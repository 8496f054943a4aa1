//! The states that a history can restore, as the names of its objects tell.

use crate::format_time;
use crate::history::{History, Progress};
use crate::keys::lacks_key;
use crate::names::{BaseName, DataName, GapName, SegmentName};
use crate::objects::if_intact;
use raft::Index;
use std::collections::BTreeSet;
use std::{fmt, io};
use store::Revision;

/// Segments with the lengths of their objects, ascending by their first entry. They may overlap.
pub(crate) type Segments = Vec<(SegmentName, u64)>;

/// The contents of a history.
#[derive(Clone, Debug, Default)]
pub struct Catalog {
    /// The ranges that can be restored, oldest first.
    pub ranges: Vec<Range>,
    /// The gap after each range but the last, and after the last one if entries follow that no
    /// base makes usable.
    pub gaps: Vec<Gap>,
    /// The length of all objects, in bytes.
    pub bytes: u64,
    pub(crate) bases: Vec<BaseName>,
    pub(crate) segments: Segments,
    pub(crate) recorded: Vec<GapName>,
    pub(crate) has_lost_oldest_base: bool,
    /// The entry after which everything is left out, because it may be that of a copy.
    pub(crate) fork: Option<Index>,
}

/// A base, and the entries that follow it without a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Range {
    /// The oldest state.
    pub first: Bound,
    /// The newest state.
    pub last: Bound,
}

/// An end of a [`Range`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bound {
    /// The last entry that the state has applied.
    pub index: Index,
    /// The revision. In the middle of a backlog, a slightly later one may be restorable too.
    pub revision: Revision,
    /// The Unix time at which the cluster had this state, or shortly afterwards.
    pub second: u64,
}

/// States that cannot be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The last state before it.
    pub after: Bound,
    /// The first state after it; `None` until a new base is complete.
    pub before: Option<Bound>,
    /// The cause.
    pub cause: Cause,
}

/// The cause of a [`Gap`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The cluster could not upload the entries.
    NotUploaded,
    /// An object is missing, or the leader has found it corrupt.
    ObjectLost,
    /// Two copies of the cluster have written the entries.
    Fork,
}

impl History {
    /// Returns whether any base is complete.
    ///
    /// # Errors
    /// When the archive cannot be listed.
    pub async fn has_base(&self) -> io::Result<bool> {
        Ok(!self.names::<BaseName>().await?.is_empty())
    }

    /// Returns the identity and the members that the newest base records; `None` if there is none,
    /// or it cannot be read, as without its key.
    pub async fn authors(&self) -> Option<(replica::Ancestry, Vec<replica::Member>)> {
        let newest = self.names::<BaseName>().await.ok()?.pop()?;
        Some(self.get_base(newest).await.ok()?.manifest.authors())
    }

    /// Returns whether authentication is on in the newest state. Reads no values.
    ///
    /// # Errors
    /// When the newest base or a later segment cannot be read.
    pub async fn ends_with_auth(&self) -> io::Result<bool> {
        let catalog = self.listing(1, &mut |_, _, _| {}).await?;
        let (Some(&base), Some(range)) = (catalog.bases.last(), catalog.ranges.last()) else {
            return Ok(false);
        };
        let mut auth = self.get_base(base).await?.manifest.auth();
        let note = |_, entries: &[raft::Entry]| {
            // The log also has the changes that were refused.
            entries.iter().filter_map(replica::auth_change).for_each(|it| _ = auth.apply(&it));
            Ok(std::ops::ControlFlow::Continue(()))
        };
        self.read_entries(&catalog, base.index, range.last.index, note).await?;
        Ok(auth.is_enabled())
    }

    /// Returns whether the newest base is encrypted with an unknown key.
    ///
    /// # Errors
    /// When the archive cannot be listed.
    pub async fn has_unknown_key(&self) -> io::Result<bool> {
        let Some(newest) = self.names::<BaseName>().await?.pop() else { return Ok(false) };
        Ok(self.get_base(newest).await.is_err_and(|error| lacks_key(&error)))
    }

    /// Lists all objects.
    ///
    /// # Errors
    /// When the archive cannot be listed.
    pub async fn catalog(&self, progress: Progress<'_>) -> io::Result<Catalog> {
        let listed = self.listing(usize::MAX, progress).await?;
        let (data, catalog) =
            (self.list::<DataName>(Index(0)).await?, self.up_to_fork(listed).await?);
        let catalog = Catalog { bytes: catalog.bytes + bytes(&data), ..catalog };
        self.without_lost(catalog, &data.into_iter().map(|(name, _)| name).collect()).await
    }

    /// Leaves out the states that need a corrupt segment, or a data file that is not `present`.
    pub(crate) async fn without_lost(
        &self,
        catalog: Catalog,
        present: &BTreeSet<DataName>,
    ) -> io::Result<Catalog> {
        let (mut catalog, mut nth) = (catalog.without_corrupt(), 0);
        // Later bases only shorten a restore, but a range needs its first one.
        while let Some(range) = catalog.ranges.get(nth) {
            let at = catalog.bases.partition_point(|base| base.index < range.first.index);
            let is_complete = match self.get_base(catalog.bases[at]).await {
                Err(error) if lacks_key(&error) => true,
                base => if_intact(base)?
                    .is_some_and(|it| it.files.iter().all(|file| present.contains(file))),
            };
            if is_complete {
                nth += 1;
            } else {
                catalog.bases.remove(at);
                catalog.has_lost_oldest_base |= nth == 0;
                catalog = catalog.with_ranges();
            }
        }
        Ok(catalog)
    }

    /// Returns the highest revision in the names of the objects.
    ///
    /// # Errors
    /// When the archive cannot be listed.
    pub async fn highest_revision(&self) -> io::Result<Revision> {
        let Catalog { bases, segments, .. } = self.listing(1, &mut |_, _, _| {}).await?;
        let revisions = segments.iter().map(|(it, _)| it.revision);
        Ok(revisions.chain(bases.iter().map(|it| it.revision)).max().unwrap_or_default())
    }

    /// Returns whether the cluster has used another history before this one.
    ///
    /// # Errors
    /// When the archive cannot be listed.
    pub async fn replaces_another(&self) -> io::Result<bool> {
        Ok(self.names::<GapName>().await?.iter().any(|gap| gap.first == GapName::IN_OTHER_HISTORY))
    }

    /// Lists this many of the newest bases, and the entries after them. Does not look for a fork.
    pub(crate) async fn listing(
        &self,
        bases_max: usize,
        progress: Progress<'_>,
    ) -> io::Result<Catalog> {
        // A base is written after the entries up to it, and those after the gap before them.
        // Listed in reverse, a history that grows meanwhile shows no false gap.
        let mut bases = self.list::<BaseName>(Index(0)).await?;
        bases.drain(..bases.len().saturating_sub(bases_max));
        let segments =
            self.segments_from(bases.first().map_or(Index(0), |it| it.0.index), progress).await?;
        let (bytes, recorded) = (bytes(&bases) + bytes(&segments), self.names().await?);
        let bases = bases.into_iter().map(|(name, _)| name).collect();
        Ok(Catalog { bytes, bases, segments, recorded, ..Catalog::default() }.with_ranges())
    }

    /// Lists the segments that end at or after an entry.
    pub(crate) async fn segments_from(
        &self,
        from: Index,
        progress: Progress<'_>,
    ) -> io::Result<Segments> {
        let mut count = 0;
        let listed = self.list_with(from, |object| {
            count += 1;
            progress("listing", count, 0);
            object.size
        });
        let mut segments: Segments = listed.await?;
        // A listing may skip both a merged segment that is written meanwhile, and its parts.
        let lacking = reach(from.next(), &segments);
        if segments.last().is_some_and(|(it, _)| it.first > lacking) {
            segments.extend(self.list(lacking).await?);
            segments.sort_unstable();
            segments.dedup_by_key(|(name, _)| *name);
        }
        Ok(segments)
    }
}

/// Returns the first entry from `first` on that the segments lack.
pub(crate) fn reach(first: Index, segments: &[(SegmentName, u64)]) -> Index {
    let extend = |next: Index, (it, _): &(SegmentName, u64)| {
        if it.first <= next { next.max(it.last.next()) } else { next }
    };
    segments.iter().fold(first, extend)
}

fn bytes<N>(objects: &[(N, u64)]) -> u64 {
    objects.iter().map(|(_, bytes)| bytes).sum()
}

/// Returns the fewest segments that hold the entries after `after`, up to `last` or a gap.
pub(crate) fn chain(segments: &[(SegmentName, u64)], mut after: Index, last: Index) -> Segments {
    let (mut chain, mut unused) = (Vec::new(), segments.iter().peekable());
    while after < last {
        let adjacent = std::iter::from_fn(|| unused.next_if(|(it, _)| it.first <= after.next()));
        // Of two that end alike, one is merged and the other is about to be removed.
        let longest = adjacent.min_by_key(|(it, _)| std::cmp::Reverse(it.last));
        let Some(longest) = longest.filter(|(it, _)| it.last > after) else { break };
        after = longest.0.last;
        chain.push(*longest);
    }
    chain
}

impl Catalog {
    /// Returns whether the cluster's earlier states are lost, or are in another history.
    pub fn lacks_beginning(&self) -> bool {
        self.has_lost_oldest_base
            || self.recorded.iter().any(|gap| gap.first <= GapName::LOST_BEGINNING)
    }

    /// Computes the ranges and gaps from the names.
    pub(crate) fn with_ranges(mut self) -> Catalog {
        let end = self.fork.unwrap_or(Index(u64::MAX));
        self.bases.retain(|base| base.index <= end);
        self.segments.retain(|(segment, _)| segment.first <= end);
        (self.ranges, self.gaps) = Default::default();
        let mut unused = self.segments.iter().map(|(name, _)| name).peekable();
        for &BaseName { index, revision, second, .. } in &self.bases {
            if self.ranges.last().is_some_and(|range| index <= range.last.index) {
                continue;
            }
            let first = Bound { index, revision, second };
            let mut range = Range { first, last: first };
            while let Some(segment) = unused.next_if(|it| it.first <= range.last.index.next()) {
                range.extend(segment, end);
            }
            self.ranges.push(range);
        }
        let is_stranded = unused.peek().is_some();
        for (nth, range) in self.ranges.iter().enumerate() {
            let (after, before) = (range.last, self.ranges.get(nth + 1).map(|next| next.first));
            let is_recorded = |gap: &GapName| (gap.first..=gap.last).contains(&after.index.next());
            let cause = if after.index == end {
                Cause::Fork
            } else if self.recorded.iter().any(is_recorded) {
                Cause::NotUploaded
            } else if before.is_some() || is_stranded || self.fork.is_some() {
                Cause::ObjectLost
            } else {
                continue;
            };
            self.gaps.push(Gap { after, before, cause });
        }
        self
    }

    /// Leaves out the segments that a leader has found corrupt. A restore still tries them, because
    /// they may have been put back.
    fn without_corrupt(mut self) -> Catalog {
        self.segments.retain(|(segment, _)| {
            let names_it =
                |gap: &mut GapName| (gap.first, gap.last) == (segment.first, segment.last);
            self.recorded.extract_if(.., names_it).count() == 0
        });
        self.with_ranges()
    }

    pub(crate) fn gap_after(&self, range: Range) -> Option<Gap> {
        self.gaps.iter().copied().find(|gap| gap.after == range.last)
    }
}

impl Range {
    /// Adds the entries of a segment up to `end`.
    fn extend(&mut self, segment: &SegmentName, end: Index) {
        if (self.last.index.next()..=end).contains(&segment.last) {
            if segment.second() != 0 {
                // A base may be uploaded long after its checkpoint was taken.
                if self.last.second == self.first.second {
                    self.first.second = self.first.second.min(segment.second());
                }
                self.last.second = segment.second();
            }
            self.last.revision = self.last.revision.max(segment.revision);
        }
        self.last.index = self.last.index.max(segment.last.min(end));
    }
}

impl fmt::Display for Bound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "revision {} ({})", self.revision, format_time(self.second))
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (after, cause) = (self.after, self.cause);
        match (self.before, cause) {
            (_, Cause::Fork) => write!(f, "the history ends at {after}, because {cause}"),
            (Some(before), _) => {
                write!(f, "the archive has a gap between {after} and {before}, because {cause}")
            }
            (None, _) => {
                write!(f, "the archive has a gap after {after}, and no later base, because {cause}")
            }
        }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Cause::NotUploaded => "uploads failed or were too slow",
            Cause::ObjectLost => "an object is missing or corrupt",
            Cause::Fork => "two copies of the cluster wrote to it (--after-fork reads the later states, which may be those of either)",
        })
    }
}
