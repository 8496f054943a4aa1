//! The history of a directory that may be corrupt, as far as its readable parts show it.

use crate::checkpoint::files::pieces::Candidate;
use crate::disk::storage::{StorageError, of_checkpoints};
use raft::{EntryKind, Index, Lineage, Mark};
use std::collections::BTreeMap;
use wal::{Disk, WalError};

/// The newest entry that a directory shows to be committed, with the mark in force there. A log or
/// checkpoint with another mark at that index is of another history.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CommittedMark {
    index: Index,
    mark: Option<Mark>,
}

impl CommittedMark {
    /// Reads the log, and the directory's own `checkpoints`.
    pub(super) fn read<D: Disk>(disk: &D, checkpoints: &[Candidate]) -> Result<Self, WalError> {
        Ok(Marks::read(disk, checkpoints)?.committed)
    }

    /// Returns whether a log or checkpoint that ends at `last` reaches the committed entry.
    pub(super) fn is_reached_by(&self, last: Index) -> bool {
        last >= self.index
    }

    /// Returns whether a log or checkpoint that ends at `last` has another entry in its place.
    pub(super) fn is_contradicted_by(&self, lineage: &Lineage, last: Index) -> bool {
        let marks = self.mark.zip(lineage.at(self.index));
        self.is_reached_by(last) && marks.is_some_and(|(own, other)| own != other)
    }
}

/// The readable marks of a directory.
pub struct Marks {
    committed: CommittedMark,
    /// For each term, an index at which its mark is in force, and that mark.
    by_term: BTreeMap<u64, (u64, Mark)>,
    /// The lineage and the last index of each checkpoint.
    checkpoints: Vec<(Lineage, Index)>,
}

impl Marks {
    /// Reads the marks of a stopped member's directory.
    ///
    /// # Errors
    /// When META is lost, or the listing or a segment fails for another reason than corruption. An
    /// unreadable manifest counts as corrupt.
    pub fn of<D: Disk>(disk: &D) -> Result<Marks, StorageError> {
        let checkpoints = Candidate::read_own(disk, wal::owner(disk)?.cluster);
        Ok(Marks::read(disk, &checkpoints.map_err(of_checkpoints)?)?)
    }

    /// Returns whether two directories are known to have different histories, so that the positions
    /// of their logs cannot be compared.
    pub fn contradict(&self, other: &Marks) -> bool {
        let lacks_committed = |one: &Marks, other: &Marks| {
            let mut checkpoints = one.checkpoints.iter();
            checkpoints.any(|(lineage, last)| other.committed.is_contradicted_by(lineage, *last))
        };
        // Within one history, a term has one leader.
        let has_other_leader = |(term, (_, mark)): (&u64, &(u64, Mark))| {
            other.by_term.get(term).is_some_and(|(_, other)| other != mark)
        };
        self.by_term.iter().any(has_other_leader)
            || lacks_committed(self, other)
            || lacks_committed(other, self)
    }

    /// A corrupt batch may hide a mark. So a mark counts only for the entries of its own term.
    fn read<D: Disk>(disk: &D, checkpoints: &[Candidate]) -> Result<Marks, WalError> {
        let (mut committed, mut by_term) = (CommittedMark::default(), BTreeMap::new());
        let mut note = |index, mark| {
            if index > committed.index {
                committed = CommittedMark { index, mark: Some(mark) };
            }
        };
        for Candidate { base, .. } in checkpoints {
            if let Some(mark) = base.lineage.at(base.position.index) {
                by_term.insert(base.position.term.0, (base.position.index.0, mark));
                note(base.position.index, mark);
            }
        }
        wal::visit_readable_batches(disk, EntryKind::Noop.number(), &mut |batch| {
            for entry in batch.entries {
                let mark = Mark::decode(&entry.payload);
                by_term.extend(mark.map(|mark| (entry.id.term, (entry.id.index, mark))));
            }
            let index = batch.commit.min(batch.last.index);
            match by_term.get(&batch.last.term) {
                Some(&(from, mark)) if from <= index => note(Index(index), mark),
                _ => {}
            }
        })?;
        let bases = checkpoints.iter().map(|it| (it.base.lineage.clone(), it.base.position.index));
        Ok(Marks { committed, by_term, checkpoints: bases.collect() })
    }
}
