//! The history of a corrupt directory, as far as its readable parts show it.

use crate::checkpoint::files::pieces::Candidate;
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
    ///
    /// A corrupt batch may hide a mark. So a mark counts only for the entries of its own term.
    pub(super) fn read<D: Disk>(disk: &D, checkpoints: &[Candidate]) -> Result<Self, WalError> {
        let (mut newest, mut marks_by_term) = (CommittedMark::default(), BTreeMap::new());
        let mut note = |index, mark| {
            if index > newest.index {
                newest = CommittedMark { index, mark: Some(mark) };
            }
        };
        for Candidate { base, .. } in checkpoints {
            if let Some(mark) = base.lineage.at(base.position.index) {
                marks_by_term.insert(base.position.term.0, (base.position.index.0, mark));
                note(base.position.index, mark);
            }
        }
        wal::visit_readable_batches(disk, EntryKind::Noop.number(), &mut |batch| {
            for entry in batch.entries {
                let mark = Mark::decode(&entry.payload);
                marks_by_term.extend(mark.map(|mark| (entry.id.term, (entry.id.index, mark))));
            }
            let committed = batch.commit.min(batch.last.index);
            match marks_by_term.get(&batch.last.term) {
                Some(&(from, mark)) if from <= committed => note(Index(committed), mark),
                _ => {}
            }
        })?;
        Ok(newest)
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
