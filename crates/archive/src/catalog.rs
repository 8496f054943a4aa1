//! The states that a history can restore, as the names of its objects tell.

use crate::format_time;
use crate::history::History;
use crate::names::{BaseName, DataName, GapName, SegmentName};
use raft::Index;
use std::{fmt, io};
use store::Revision;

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
    /// Ascending by their first entry. They may overlap.
    pub(crate) segments: Vec<SegmentName>,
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
    /// Whether the cluster could not upload these entries. Otherwise an object was lost.
    pub is_recorded: bool,
}

impl History {
    /// Returns whether any base is complete.
    ///
    /// # Errors
    /// When the archive cannot be listed.
    pub async fn has_base(&self) -> io::Result<bool> {
        Ok(!self.names::<BaseName>().await?.is_empty())
    }

    /// Lists all objects. Reads none of them.
    ///
    /// # Errors
    /// When the archive cannot be listed.
    pub async fn catalog(&self) -> io::Result<Catalog> {
        // A base is written after the entries up to it, and those after the gap before them.
        // Listed in reverse, a history that grows meanwhile shows no false gap.
        let bases = self.list::<BaseName>(Index(0)).await?;
        let mut segments = self.list::<SegmentName>(Index(0)).await?;
        // The listing of a directory may skip a new file, and show a newer one.
        let from = segments.first().map_or(Index(0), |(it, _)| reach(it.first, &segments));
        segments.retain(|(segment, _)| segment.last < from);
        segments.extend(self.list(from).await?);
        segments.sort_unstable();
        let (gaps, data) = (self.names().await?, self.list::<DataName>(Index(0)).await?);
        Ok(Catalog { bytes: bytes(&data), ..Catalog::default() }.with(&bases, &segments, &gaps))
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

impl Catalog {
    /// Adds objects to an empty catalog.
    pub(crate) fn with(
        mut self,
        bases: &[(BaseName, u64)],
        segments: &[(SegmentName, u64)],
        recorded: &[GapName],
    ) -> Catalog {
        self.bytes += bytes(bases) + bytes(segments);
        self.bases = bases.iter().map(|(name, _)| *name).collect();
        self.segments = segments.iter().map(|(name, _)| *name).collect();
        let mut unused = self.segments.iter().peekable();
        for &BaseName { index, revision, second, .. } in &self.bases {
            if self.ranges.last().is_some_and(|range| index <= range.last.index) {
                continue;
            }
            let first = Bound { index, revision, second };
            let mut range = Range { first, last: first };
            while let Some(segment) = unused.next_if(|it| it.first <= range.last.index.next()) {
                range.extend(segment);
            }
            self.ranges.push(range);
        }
        let is_stranded = unused.peek().is_some();
        for (nth, range) in self.ranges.iter().enumerate() {
            let (after, before) = (range.last, self.ranges.get(nth + 1).map(|next| next.first));
            let is_recorded =
                recorded.iter().any(|gap| (gap.first..=gap.last).contains(&after.index.next()));
            if before.is_some() || is_stranded || is_recorded {
                self.gaps.push(Gap { after, before, is_recorded });
            }
        }
        self
    }

    /// Returns the fewest segments that hold the entries after `after` up to `last`, within a range.
    pub(crate) fn chain(&self, mut after: Index, last: Index) -> Vec<SegmentName> {
        let (mut chain, mut unused) = (Vec::new(), self.segments.iter().peekable());
        while after < last {
            let adjacent = std::iter::from_fn(|| unused.next_if(|it| it.first <= after.next()));
            let Some(longest) = adjacent.max_by_key(|it| it.last).filter(|it| it.last > after)
            else {
                break;
            };
            after = longest.last;
            chain.push(*longest);
        }
        chain
    }
}

impl Range {
    fn extend(&mut self, segment: &SegmentName) {
        if segment.last <= self.last.index {
            return;
        }
        let second = segment.recorded.max(segment.until);
        if second != 0 {
            self.first.second = self.first.second.min(second);
            self.last.second = second;
        }
        self.last.index = segment.last;
        self.last.revision = self.last.revision.max(segment.revision);
    }
}

impl fmt::Display for Bound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "revision {} ({})", self.revision, format_time(self.second))
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.before {
            Some(before) => write!(f, "the archive has a gap between {} and {before}", self.after),
            None => write!(f, "the archive has a gap after {}, and no later base", self.after),
        }?;
        f.write_str(if self.is_recorded {
            ", because uploads failed or were too slow"
        } else {
            ", because an object is missing"
        })
    }
}
