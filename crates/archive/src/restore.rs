//! Recomputes the state at a time or a revision from a base and the entries after it.

use crate::catalog::{Catalog, Cause, Range};
use crate::format_time;
use crate::history::{History, Progress};
use crate::keys::lacks_key;
use crate::names::BaseName;
use crate::objects::is_fault_of_object;
use crate::times::{Candidate, ambiguous, refuse_overtaken};
use raft::{Entry, Index};
use replica::{Dataset, Replay, Times, changes_dataset, time_record};
use std::ops::ControlFlow;
use std::{fmt, io};
use store::{Revision, Unreadable};

/// The time by which an archive may plausibly grow while it is listed.
const LISTING_SECONDS_MAX: u64 = 60;

/// A state of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Point {
    /// The newest one in the archive.
    Latest,
    /// The one at the beginning of this second of Unix time.
    Time(u64),
    /// The last one with this revision, because changes of users raise none. If authentication was
    /// on in any of them, the last of those.
    Revision(Revision),
}

/// The error for a state inside a standby's first copy.
#[derive(Debug)]
struct FirstCopy;

/// Returns whether an error means that a standby had no state yet, which is no fault of the archive.
pub fn is_in_first_copy(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|it| it.is::<FirstCopy>())
}

/// A request for a state.
#[derive(Clone, Copy, Debug)]
pub struct Query {
    /// The state.
    pub point: Point,
    /// The present Unix time, which shows that some recorded times are wrong.
    pub now: u64,
    /// Whether it may be a state of either copy of a cluster, after both have used the history.
    pub is_after_fork: bool,
}

/// A state that was recomputed.
#[derive(Debug)]
pub struct Loaded {
    /// The state.
    pub dataset: Dataset,
    /// The cluster's members at about that time.
    pub members: Vec<replica::Member>,
    /// A Unix time at which the cluster had it, or shortly afterwards.
    pub second: u64,
    /// Whether it is the state at a time that no time record follows.
    pub is_open: bool,
    /// The reasons why it may not be the state that the user wants, and the faults that were avoided.
    pub warnings: Vec<String>,
    /// The values that no member had when the base was taken.
    pub lost: Vec<Unreadable>,
    times: Times,
}

/// The states with one revision that a replay has passed.
struct RevisionSearch {
    revision: Revision,
    found: Option<Dataset>,
    /// The second of the first time record after that state.
    second: Option<u64>,
    skips_auth_off: bool,
}

impl History {
    /// Recomputes a state in memory. Verifies every object that it uses.
    ///
    /// # Errors
    /// When the archive does not have that state, or an object that it needs is corrupt.
    pub async fn load(&self, query: Query, progress: Progress<'_>) -> io::Result<Loaded> {
        if query.point == Point::Latest {
            let newest = self.catalog_for(query, 1, progress).await?;
            if newest.fork.is_none() {
                match self.load_from(&newest, query, progress).await {
                    Err(error) if is_fault_of_object(&error) => {}
                    loaded => return loaded,
                }
            }
        }
        self.load_from(&self.catalog_for(query, usize::MAX, progress).await?, query, progress).await
    }

    async fn catalog_for(
        &self,
        query: Query,
        bases_max: usize,
        progress: Progress<'_>,
    ) -> io::Result<Catalog> {
        let listed = self.listing(bases_max, progress).await?;
        if query.is_after_fork { Ok(listed) } else { self.up_to_fork(listed).await }
    }

    async fn load_from(
        &self,
        catalog: &Catalog,
        Query { point, now, .. }: Query,
        progress: Progress<'_>,
    ) -> io::Result<Loaded> {
        let (newest, mut warnings) = (self.newest_range(catalog)?, Vec::new());
        let (mut is_open, mut stamp) = (false, None);
        let (index, second) = match point {
            Point::Revision(revision) => {
                return self.load_revision(catalog, revision, progress).await;
            }
            Point::Latest if catalog.gap_after(newest).is_some() => {
                return Err(outside(catalog, Some(newest), point));
            }
            Point::Latest => (newest.last.index, newest.last.second),
            Point::Time(second) => match self.state_at(catalog, second, now).await? {
                Candidate::Proven(state) => (stamp.insert(state).index, second),
                Candidate::Last(state) => {
                    is_open = true;
                    warnings.push(format!(
                        "the archive's last record of the time is before the requested time {point}, \
                         and this state is {state}. Writes that were not uploaded are missing"
                    ));
                    (stamp.insert(state).index, second)
                }
                Candidate::Missing(after) => return Err(outside(catalog, after, point)),
                skipped @ Candidate::Skipped(..) => {
                    let cause = "another cluster may have been primary then";
                    return Err(ambiguous(second, cause, &[skipped]));
                }
                between @ Candidate::Between(..) => {
                    let cause = "a leader stopped before it had recorded the time of its last writes, or its clock was wrong";
                    return Err(ambiguous(second, cause, &[between]));
                }
            },
        };
        if matches!(point, Point::Time(_)) && newest.last.second > now + LISTING_SECONDS_MAX {
            warnings.push(format!("the archive ends in the future, at {}; check the clocks of the leader and of this machine", newest.last));
        }
        let mut loaded = self.load_index(catalog, index, progress).await?;
        stamp.map_or(Ok(()), |stamp| refuse_overtaken(stamp, &loaded.times, second, now))?;
        loaded.warnings.extend(warnings);
        Ok(Loaded { second, is_open, ..loaded })
    }

    /// Loads the state after an entry of a range. Its time is that of the range's end.
    pub(crate) async fn load_index(
        &self,
        catalog: &Catalog,
        index: Index,
        progress: Progress<'_>,
    ) -> io::Result<Loaded> {
        let range = catalog
            .ranges
            .iter()
            .rfind(|it| it.first.index <= index)
            .expect("the entry is in a range");
        let bases =
            catalog.bases.iter().filter(|it| (range.first.index..=index).contains(&it.index));
        let (mut replay, mut warnings) = self.load_any_base(bases.rev(), progress).await?;
        self.replay(&mut replay, catalog, index, |_, _| ControlFlow::Continue(()), progress)
            .await?;
        match replay.whole_revision() {
            Some(0) => return Err(io::Error::new(io::ErrorKind::InvalidInput, FirstCopy)),
            Some(whole) => warnings.push(format!(
                "the standby was copying its source, so this state has the data of revision {whole}"
            )),
            None => {}
        }
        warnings.extend(own_writes_of_copy(&replay, replay.revision()));
        Ok(Loaded {
            dataset: replay.dataset(),
            second: range.last.second,
            is_open: false,
            warnings,
            lost: replay.lost_values(),
            times: replay.times(),
            members: replay.members(),
        })
    }

    async fn load_revision(
        &self,
        catalog: &Catalog,
        revision: Revision,
        progress: Progress<'_>,
    ) -> io::Result<Loaded> {
        let range = catalog.ranges.iter().copied().rfind(|range| range.first.revision <= revision);
        let range = range.ok_or_else(|| outside(catalog, None, Point::Revision(revision)))?;
        let bases = catalog
            .bases
            .iter()
            .rev()
            .filter(|it| it.index >= range.first.index && it.revision <= revision);
        // Only an earlier base leads through all states with the revision.
        let (earlier, equal): (Vec<_>, Vec<_>) =
            bases.partition(|it| it.revision < revision || it.index == range.first.index);
        match self.search(catalog, range, earlier, revision, progress).await {
            Err(fault)
                if (is_fault_of_object(&fault) || lacks_key(&fault)) && !equal.is_empty() =>
            {
                let mut loaded = self.search(catalog, range, equal, revision, progress).await?;
                loaded.warnings.push(format!("{fault}; a later base was used instead"));
                Ok(loaded)
            }
            loaded => loaded,
        }
    }

    /// Replays a range from the first intact one of the `bases`, until a revision has passed.
    async fn search(
        &self,
        catalog: &Catalog,
        range: Range,
        bases: Vec<&BaseName>,
        revision: Revision,
        progress: Progress<'_>,
    ) -> io::Result<Loaded> {
        let (mut replay, mut warnings) = self.load_any_base(bases.into_iter(), progress).await?;
        let mut search =
            RevisionSearch { revision, found: None, second: None, skips_auth_off: false };
        search.note_state(&replay);
        let names =
            catalog.segments.iter().map(|(name, _)| name).filter(|it| it.last > range.first.index);
        let beyond = names.clone().filter(|it| it.revision > revision).map(|it| it.last);
        let last = beyond.fold(range.last.index, Index::min);
        let replayed = self
            .replay(&mut replay, catalog, last, |state, entry| search.note(state, entry), progress)
            .await;
        let fault = match replayed {
            Err(error)
                if search.found.is_some() && (is_fault_of_object(&error) || lacks_key(&error)) =>
            {
                Some(error.to_string())
            }
            Err(error) => return Err(error),
            Ok(()) => catalog.gap_after(range).as_ref().map(ToString::to_string),
        };
        let dataset =
            search.found.ok_or_else(|| outside(catalog, Some(range), Point::Revision(revision)))?;
        if let Some(fault) = fault.filter(|_| replay.revision() == revision) {
            warnings.push(format!(
                "the last changes of users and leases at this revision may be missing: {fault}"
            ));
        }
        if search.skips_auth_off {
            warnings.push(
                "authentication was turned off at this revision; this is the state before that"
                    .to_owned(),
            );
        }
        warnings.extend(own_writes_of_copy(&replay, revision));
        let named =
            names.filter(|it| it.revision >= revision).map(|it| it.second()).find(|it| *it != 0);
        let second = match search.second {
            None => self.next_record(catalog, replay.index(), last).await.or(named),
            second => second,
        };
        Ok(Loaded {
            dataset,
            second: second.unwrap_or(range.last.second),
            is_open: false,
            warnings,
            lost: replay.lost_values(),
            times: replay.times(),
            members: replay.members(),
        })
    }

    /// Returns the second of the first time record after an entry. The state does not depend on it.
    async fn next_record(&self, catalog: &Catalog, after: Index, last: Index) -> Option<u64> {
        let mut second = None;
        let find = |_, entries: &[Entry]| {
            second = entries.iter().find_map(time_record).map(|record| record.second);
            Ok(ControlFlow::Break(()))
        };
        self.read_entries(catalog, after, last, find).await.ok().and(second)
    }

    /// Loads the first intact one of at least one base, with a warning for each before it.
    async fn load_any_base(
        &self,
        bases: impl Iterator<Item = &BaseName>,
        progress: Progress<'_>,
    ) -> io::Result<(Replay, Vec<String>)> {
        let mut faults = Vec::new();
        for base in bases {
            match self.load_base(*base, progress).await {
                Ok(replay) => {
                    let warning = |fault| format!("{fault}; an older base was used instead");
                    return Ok((replay, faults.into_iter().map(warning).collect()));
                }
                // The store may also refuse one object for good.
                Err(error)
                    if is_fault_of_object(&error) || error.kind() == io::ErrorKind::Other =>
                {
                    faults.push(error.to_string())
                }
                Err(error) => return Err(error),
            }
            faults.dedup();
        }
        Err(io::Error::new(io::ErrorKind::InvalidData, faults.join("; ")))
    }

    pub(crate) fn newest_range(&self, catalog: &Catalog) -> io::Result<Range> {
        catalog.ranges.last().copied().ok_or_else(|| {
            io::Error::other(match catalog.fork {
                Some(_) => format!(
                    "the history {} has no certain state, because {}",
                    self.name(),
                    Cause::Fork
                ),
                None => {
                    format!("the history {} has no base, so nothing can be restored", self.name())
                }
            })
        })
    }
}

impl RevisionSearch {
    fn note(&mut self, replay: &Replay, entry: &Entry) -> ControlFlow<()> {
        if replay.revision() > self.revision {
            return ControlFlow::Break(());
        }
        if replay.revision() == self.revision && changes_dataset(entry) {
            self.note_state(replay);
        } else if let Some(record) = time_record(entry).filter(|it| it.revision == self.revision.0)
        {
            self.second.get_or_insert(record.second);
        }
        ControlFlow::Continue(())
    }

    fn note_state(&mut self, replay: &Replay) {
        if replay.revision() == self.revision && replay.whole_revision().is_none() {
            let state = replay.dataset();
            self.skips_auth_off = !state.auth.is_enabled()
                && self.found.as_ref().is_some_and(|it| it.auth.is_enabled());
            if !self.skips_auth_off {
                (self.found, self.second) = (Some(state), None);
            }
        }
    }
}

/// Returns a warning if a revision has writes of a detached copy, which may be test data.
fn own_writes_of_copy(replay: &Replay, revision: Revision) -> Option<String> {
    let common = replay.detached_at();
    (common > 0 && revision.0 > common).then(|| {
        format!(
            "this state is from a detached copy, and its revisions after {common} are not the \
             primary's; `--to-revision {common}` leaves them out"
        )
    })
}

/// Returns the error for a state that lies after the end of a range, or else before all ranges.
fn outside(catalog: &Catalog, after: Option<Range>, point: Point) -> io::Error {
    let why = match after.map(|range| (range, catalog.gap_after(range))) {
        None => format!("{point} is before the oldest state, {}", catalog.ranges[0].first),
        Some((_, Some(gap))) => {
            format!("cannot reach {point}: {gap}. Choose a revision that can be restored")
        }
        Some((range, None)) if matches!(point, Point::Revision(it) if it <= range.last.revision) => {
            format!(
                "{point} is inside a batch that a standby has copied from its source; choose a \
                 neighbouring revision or a time"
            )
        }
        Some((range, None)) => format!("{point} is after the newest state, {}", range.last),
    };
    io::Error::new(io::ErrorKind::InvalidInput, why)
}

impl fmt::Display for FirstCopy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the standby had not finished its first copy of the source, so it had no state")
    }
}

impl std::error::Error for FirstCopy {}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Point::Latest => f.write_str("the newest state"),
            Point::Time(second) => f.write_str(&format_time(*second)),
            Point::Revision(revision) => write!(f, "revision {revision}"),
        }
    }
}
