//! Recomputes the state at a time or a revision from a base and the entries after it.

use crate::catalog::{Catalog, Gap, Range};
use crate::format_time;
use crate::history::History;
use crate::names::{BaseName, SegmentName};
use crate::objects::corrupt;
use futures_util::{StreamExt as _, stream};
use raft::{Entry, Index};
use replica::{Dataset, Replay, ReplayStart, time_record};
use std::io;
use store::Revision;

/// Objects that are downloaded at the same time. Most segments are small, and take one round trip.
const PARALLEL_DATA_FILES: usize = 8;
const PARALLEL_SEGMENTS: usize = 32;

/// A function that receives the name of a step, and how many of its parts are done of how many.
pub type Progress<'a> = &'a mut dyn FnMut(&'static str, u64, u64);

/// A state of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Point {
    /// The newest one in the archive.
    Latest,
    /// The one at the beginning of this second of Unix time.
    Time(u64),
    /// The first one with this revision that the archive has.
    Revision(Revision),
}

/// A state that was recomputed.
#[derive(Debug)]
pub struct Loaded {
    /// The state.
    pub dataset: Dataset,
    /// The range that it is in.
    pub range: Range,
    /// Whether the archive has no later entry. The cluster may have had some.
    pub is_newest: bool,
    /// The faults of bases in whose place an older one was used.
    pub warnings: Vec<String>,
}

/// The entry or the revision at which a replay stops, whichever comes first.
#[derive(Clone, Copy)]
pub(crate) struct Goal {
    index: Index,
    revision: Revision,
}

impl Goal {
    pub(crate) fn at(index: Index) -> Goal {
        Goal { index, revision: Revision(i64::MAX) }
    }

    fn is_reached(self, replay: &Replay) -> bool {
        replay.index() >= self.index || replay.revision() >= self.revision
    }
}

impl History {
    /// Recomputes a state in memory. Verifies every object that it uses.
    ///
    /// # Errors
    /// When the archive does not have that state, or an object that it needs is corrupt.
    pub async fn load(&self, point: Point, progress: Progress<'_>) -> io::Result<Loaded> {
        let catalog = self.catalog().await?;
        let (range, goal) = self.find(&catalog, point).await?;
        // Not a later base with the same revision, so that the result does not depend on which exist.
        let is_usable = |base: &&BaseName| {
            (range.first.index..=goal.index).contains(&base.index)
                && (base.revision < goal.revision || base.index == range.first.index)
        };
        let (mut bases, mut warnings) = (catalog.bases.iter().filter(is_usable).rev(), Vec::new());
        let mut replay = loop {
            let base = bases.next().ok_or_else(|| io::Error::other(warnings.join("; ")))?;
            match self.load_base(*base, progress).await {
                Ok(replay) => break replay,
                Err(error) if is_fault_of_object(&error) => warnings.push(error.to_string()),
                Err(error) => return Err(error),
            }
        };
        self.replay(&mut replay, &catalog, goal, progress).await?;
        if matches!(point, Point::Revision(revision) if replay.revision() != revision) {
            return Err(beyond(&catalog, range, &describe(point)));
        }
        let is_newest = catalog.ranges.last().is_some_and(|last| last.last.index == replay.index());
        Ok(Loaded { dataset: replay.into_dataset(), range, is_newest, warnings })
    }

    /// Returns the range that holds a point, and where a replay stops for it.
    async fn find(&self, catalog: &Catalog, point: Point) -> io::Result<(Range, Goal)> {
        let oldest = catalog.ranges.first().ok_or_else(|| self.no_base())?.first;
        let what = describe(point);
        let too_old = || io::Error::other(format!("{what} is before the oldest state, {oldest}"));
        let index = match point {
            Point::Latest => Index(u64::MAX),
            Point::Time(second) => self.index_at(catalog, second).await?.ok_or_else(too_old)?,
            Point::Revision(revision) => {
                let range = catalog.ranges.iter().rfind(|range| range.first.revision <= revision);
                let range = *range.ok_or_else(too_old)?;
                // Only a replay shows whether a backlog reaches a little further than its name says.
                let is_exact = |it: &SegmentName| it.last == range.last.index && it.until != 0;
                if revision > range.last.revision && catalog.segments.iter().any(is_exact) {
                    return Err(beyond(catalog, range, &what));
                }
                return Ok((range, Goal { index: range.last.index, revision }));
            }
        };
        let range = catalog.ranges.iter().rfind(|range| range.first.index <= index);
        let range = *range.ok_or_else(too_old)?;
        let is_later = index > range.last.index
            || matches!(point, Point::Time(second) if second > range.last.second);
        if is_later && gap_after(catalog, range).is_some() {
            return Err(beyond(catalog, range, &what));
        }
        Ok((range, Goal::at(index.min(range.last.index))))
    }

    /// Returns the last entry that is known to have been applied when a second began.
    async fn index_at(&self, catalog: &Catalog, second: u64) -> io::Result<Option<Index>> {
        let has_records = || catalog.segments.iter().filter(|segment| segment.recorded != 0);
        let before = has_records().filter(|it| it.recorded <= second).max_by_key(|it| it.recorded);
        let after = has_records().filter(|it| it.recorded > second).min_by_key(|it| it.recorded);
        let mut known: Vec<_> = catalog.segments.iter().map(|it| (it.until, it.last)).collect();
        for segment in before.into_iter().chain(after) {
            let entries = self.get_segment(*segment).await?;
            known.extend(
                entries.iter().filter_map(time_record).map(|it| (it.second, Index(it.index))),
            );
        }
        let in_log = known.into_iter().filter(|(at, _)| (1..=second).contains(at)).max();
        let firsts = catalog.ranges.iter().map(|range| range.first);
        let of_base = firsts.filter(|first| first.second <= second).map(|first| first.index).max();
        Ok(in_log.map(|(_, index)| index).max(of_base))
    }

    pub(crate) async fn load_base(
        &self,
        name: BaseName,
        progress: Progress<'_>,
    ) -> io::Result<Replay> {
        let (base, in_base) = (self.get_base(name).await?, |error| self.about(name, &error));
        let mut start = ReplayStart::new(&base.manifest).map_err(in_base)?;
        let (files, mut done) = (base.manifest.files(), 0);
        let total = files.iter().fold(0, |sum, file| file.len.saturating_add(sum));
        let mut contents =
            stream::iter(&base.files).map(|file| self.get(*file)).buffered(PARALLEL_DATA_FILES);
        for file in files {
            let content = contents.next().await.expect("each file has an object")?;
            start.add(file, &content).map_err(in_base)?;
            done += content.len() as u64;
            progress("loading a base", done, total);
        }
        start.finish().map_err(in_base)
    }

    /// Applies entries up to a goal within the range of the state.
    pub(crate) async fn replay(
        &self,
        replay: &mut Replay,
        catalog: &Catalog,
        goal: Goal,
        progress: Progress<'_>,
    ) -> io::Result<()> {
        let from = replay.index();
        let mut chain = catalog.chain(from, goal.index);
        chain.truncate(chain.partition_point(|segment| segment.revision < goal.revision) + 1);
        let total = chain.last().map_or(0, |segment| segment.last.0 - from.0);
        let mut segments =
            stream::iter(&chain).map(|name| self.get_segment(*name)).buffered(PARALLEL_SEGMENTS);
        for name in &chain {
            if goal.is_reached(replay) {
                break;
            }
            let entries = segments.next().await.expect("each name has a segment")?;
            apply(replay, *name, &entries, goal).map_err(|error| self.about(*name, &error))?;
            progress("replaying", replay.index().0 - from.0, total);
        }
        Ok(())
    }

    pub(crate) fn no_base(&self) -> io::Error {
        io::Error::other(format!(
            "the history {} has no base, so nothing can be restored",
            self.name()
        ))
    }
}

/// Applies a segment up to a goal, and checks the result against the segment's name.
fn apply(replay: &mut Replay, name: SegmentName, entries: &[Entry], goal: Goal) -> io::Result<()> {
    let applied = replay.index();
    for entry in entries.iter().skip_while(|entry| entry.at.index <= applied) {
        if goal.is_reached(replay) {
            return Ok(());
        }
        replay.apply(entry)?;
    }
    if replay.mark() != Some(name.mark) {
        return Err(corrupt(
            "it continues another log; did two copies of the cluster run at once?",
        ));
    }
    if name.until != 0 && replay.revision() != name.revision {
        return Err(corrupt(format_args!("its replay ends at revision {}", replay.revision())));
    }
    Ok(())
}

pub(crate) fn is_fault_of_object(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidData)
}

fn gap_after(catalog: &Catalog, range: Range) -> Option<&Gap> {
    catalog.gaps.iter().find(|gap| gap.after == range.last)
}

/// Returns the error for a state that lies after the end of a range.
fn beyond(catalog: &Catalog, range: Range, what: &str) -> io::Error {
    io::Error::other(match gap_after(catalog, range) {
        Some(gap) => format!("cannot reach {what}: {gap}. Choose a revision outside the gap"),
        None => format!("{what} is after the newest state, {}", range.last),
    })
}

fn describe(point: Point) -> String {
    match point {
        Point::Latest => "the newest state".to_owned(),
        Point::Time(second) => format_time(second),
        Point::Revision(revision) => format!("revision {revision}"),
    }
}
