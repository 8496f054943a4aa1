//! The names of objects within a history. They describe the objects, so that a listing shows what
//! can be restored.
//!
//! A name is a folder and numbers. The first one is an index of the log in 16 hexadecimal digits,
//! so that a listing can begin at an index.

use raft::{Index, Mark, NodeId};
use store::Revision;

/// A kind of object, and the name of one.
pub(crate) trait Name: Copy {
    const FOLDER: &str;
    /// Maximum length of an object. Segments and data files end after 8 MiB and one request.
    const BYTES_MAX: u64 = 128 << 20;

    fn numbers(&self) -> Vec<u64>;

    /// Returns `None` if no object can have these numbers.
    fn of_numbers(numbers: &[u64]) -> Option<Self>;

    fn path(&self) -> String {
        let numbers = self.numbers();
        let rest: String = numbers[1..].iter().map(|number| format!("-{number:x}")).collect();
        format!("{}/{:016x}{rest}", Self::FOLDER, numbers[0])
    }

    /// Reads the last part of a path; `None` for a foreign file.
    fn parse(file: &str) -> Option<Self> {
        let numbers = file.split('-').map(|number| u64::from_str_radix(number, 16).ok());
        let numbers: Vec<u64> = numbers.collect::<Option<_>>()?;
        // Indexes can then be incremented without a check.
        let name = Self::of_numbers(&numbers).filter(|_| numbers[0] < i64::MAX as u64)?;
        (name.path() == format!("{}/{file}", Self::FOLDER)).then_some(name)
    }
}

/// A checkpoint's manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BaseName {
    pub(crate) index: Index,
    pub(crate) mark: Mark,
    pub(crate) revision: Revision,
    /// A Unix time after the checkpoint was taken: that of its upload.
    pub(crate) second: u64,
}

/// A data file of one or more bases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DataName {
    /// The checkpoint for which it was uploaded. So a file that is uploaded again never has the
    /// name of an object that retention is about to remove.
    pub(crate) index: Index,
    pub(crate) digest: u64,
}

/// Consecutive entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SegmentName {
    pub(crate) first: Index,
    pub(crate) last: Index,
    /// The mark in force at `last`.
    pub(crate) mark: Mark,
    /// The revision after `last` if `until` is known; otherwise a lower bound.
    pub(crate) revision: Revision,
    /// The second of its last time record; 0 if it has none.
    pub(crate) recorded: u64,
    /// The second that began next when its leader applied `last`; 0 if that is unknown. Before
    /// feature level 12 it may be any later second.
    pub(crate) until: u64,
}

/// Entries that were cut from the log before they could be uploaded, or those of a corrupt segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct GapName {
    pub(crate) first: Index,
    pub(crate) last: Index,
    /// The newest revision before them that can be restored.
    pub(crate) revision: Revision,
}

impl GapName {
    /// The `first` of entries that are in a history that this one replaces.
    pub(crate) const IN_OTHER_HISTORY: Index = Index(0);
    /// The `first` of a history's lost beginning. No segment has it, because a base precedes them.
    pub(crate) const LOST_BEGINNING: Index = Index(1);
}

/// The entry after which two copies of the cluster have written to the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ForkName(pub(crate) Index);

/// The object with which a member checks that it may write, and the Unix time of that check in
/// milliseconds. Each has a new name, because some buckets replace no object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ProbeName(pub(crate) NodeId, pub(crate) u64);

impl SegmentName {
    /// Returns the latest second in the name; 0 if it has none.
    pub(crate) fn second(&self) -> u64 {
        self.recorded.max(self.until)
    }
}

fn revision(number: u64) -> Option<Revision> {
    i64::try_from(number).ok().map(Revision)
}

impl Name for BaseName {
    const FOLDER: &str = "base";
    const BYTES_MAX: u64 = 1 << 30;

    fn numbers(&self) -> Vec<u64> {
        vec![self.index.0, self.mark.0.get(), self.revision.0 as u64, self.second]
    }

    fn of_numbers(numbers: &[u64]) -> Option<BaseName> {
        let &[index, mark, number, second] = numbers else { return None };
        let (mark, revision) = (Mark::of_number(mark)?, revision(number)?);
        Some(BaseName { index: Index(index), mark, revision, second })
    }
}

impl Name for DataName {
    const FOLDER: &str = "data";

    fn numbers(&self) -> Vec<u64> {
        vec![self.index.0, self.digest]
    }

    fn of_numbers(numbers: &[u64]) -> Option<DataName> {
        let &[index, digest] = numbers else { return None };
        Some(DataName { index: Index(index), digest })
    }
}

impl Name for SegmentName {
    const FOLDER: &str = "log";

    fn numbers(&self) -> Vec<u64> {
        let SegmentName { first, last, mark, revision, recorded, until } = *self;
        vec![last.0, first.0, mark.0.get(), revision.0 as u64, recorded, until]
    }

    fn of_numbers(numbers: &[u64]) -> Option<SegmentName> {
        let &[last, first, mark, number, recorded, until] = numbers else { return None };
        let (mark, revision) = (Mark::of_number(mark)?, revision(number)?);
        let name =
            SegmentName { first: Index(first), last: Index(last), mark, revision, recorded, until };
        (1..=last).contains(&first).then_some(name)
    }
}

impl Name for GapName {
    const FOLDER: &str = "gap";

    fn numbers(&self) -> Vec<u64> {
        vec![self.last.0, self.first.0, self.revision.0 as u64]
    }

    fn of_numbers(numbers: &[u64]) -> Option<GapName> {
        let &[last, first, number] = numbers else { return None };
        Some(GapName { first: Index(first), last: Index(last), revision: revision(number)? })
    }
}

impl Name for ForkName {
    const FOLDER: &str = "fork";

    fn numbers(&self) -> Vec<u64> {
        vec![self.0.0]
    }

    fn of_numbers(numbers: &[u64]) -> Option<ForkName> {
        let &[index] = numbers else { return None };
        Some(ForkName(Index(index)))
    }
}

impl Name for ProbeName {
    const FOLDER: &str = "probe";

    fn numbers(&self) -> Vec<u64> {
        vec![self.0.0, self.1]
    }

    fn of_numbers(numbers: &[u64]) -> Option<ProbeName> {
        let &[member, time] = numbers else { return None };
        Some(ProbeName(NodeId(member), time))
    }
}
