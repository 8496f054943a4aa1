//! The glue between consensus and disk: what a [`raft::Persist`] becomes in the log.

mod error;
mod start;

pub use error::StorageError;
pub(crate) use start::{BytesOnDisk, check_log, of_checkpoints, options_after};
pub use start::{OpenedLog, Restored, Started};

use crate::checkpoint::files::FileCheck;
pub(crate) use crate::disk::log_write::entry_id;
use crate::disk::log_write::{LogWrite, Persisted};
use crate::disk::release::Release;
use crate::state::unsupported::Unsupported;
use raft::{Entry, EntryKind, Index, Persist, Position, Term};
use std::io;
use wal::{Batch, Disk, EntryId, Options, Wal};

/// Number of data files of a checkpoint that are as long as a segment of the log.
const DATA_FILES_PER_SEGMENT: u64 = 8;

/// A member's log. One thread owns it.
pub struct Storage<D: Disk> {
    wal: Wal<D>,
    /// The last entry that needs no room in the reserve, usually that of the newest checkpoint.
    saved: Index,
}

impl<D: Disk> Storage<D> {
    /// Returns a handle that checks the files of the log and of the newest checkpoint.
    pub fn file_check(&self) -> FileCheck<D> {
        FileCheck::new(self.log_reader(), self.disk())
    }

    /// Returns a handle that reads the log while it is written.
    pub(crate) fn log_reader(&self) -> wal::Reader<D> {
        self.wal.reader()
    }

    /// Carries out all that is queued: one write, one sync.
    ///
    /// # Errors
    /// The first one ends the member: what is on the disk is not known any more.
    ///
    /// # Panics
    /// If nothing is queued.
    pub fn persist(&mut self, queued: impl IntoIterator<Item = Persist>) -> io::Result<Persisted> {
        let mut write = LogWrite::new(queued);
        self.write(&mut write)?;
        Ok(write.persisted)
    }

    /// Carries out a write. If the error is that the log [needs space](wal::needs_space), another
    /// call continues it.
    pub(crate) fn write(&mut self, write: &mut LogWrite) -> io::Result<()> {
        let batch = &mut write.batch;
        if let Some(base) = write.restart_after {
            self.restart_after(base, batch.hard_state.take())?;
            write.restart_after = None;
        }
        // Promises alone need no disk: what they claim was written before.
        if batch.hard_state.is_some() || !batch.entries.is_empty() {
            self.wal.append(batch)?;
        }
        if write.completes_log {
            self.wal.end_repair()?;
        }
        Ok(())
    }

    /// Lets the log begin anew. Term and vote go first, for no log is newer than its term.
    fn restart_after(
        &mut self,
        base: EntryId,
        hard_state: Option<wal::HardState>,
    ) -> io::Result<()> {
        self.wal.append(&Batch { hard_state, ..Batch::default() })?;
        self.saved = Index(base.index);
        self.wal.restart_after(base)
    }

    /// Gives up entries, as far as they fill segments.
    pub(crate) fn release(&mut self, release: Release) -> io::Result<()> {
        self.saved = self.saved.max(release.saved).max(release.up_to);
        if release.ends_segment {
            self.wal.end_segment()?;
        }
        self.wal.release(release.up_to.0 + 1)?;
        if release.frees_spares {
            self.wal.remove_spares()?;
        }
        Ok(())
    }

    pub(crate) fn measure_space(&mut self) -> io::Result<wal::Space> {
        self.wal.measure_space(self.saved.next().0)
    }

    pub(crate) fn disk(&self) -> D {
        self.wal.disk().clone()
    }

    /// Returns the numbers of the oldest segment of the log and of the one being written.
    pub fn segment_numbers(&self) -> (u64, u64) {
        self.wal.segment_numbers()
    }

    /// Returns whether the segment being written has the file of a released one.
    pub fn writes_to_reused_file(&self) -> bool {
        self.wal.writes_to_reused_file()
    }

    /// How often anything was synced since the start.
    pub fn syncs(&self) -> u64 {
        self.wal.syncs()
    }
}

/// Returns the length from which on a data file takes no further block.
pub(crate) fn data_file_bytes(options: &Options) -> u64 {
    options.segment_bytes / DATA_FILES_PER_SEGMENT
}

pub(crate) fn position(id: EntryId) -> Position {
    Position::new(Term(id.term), Index(id.index))
}

/// Converts an entry that was read back from the log.
pub(crate) fn from_wal(entry: wal::Entry) -> io::Result<Entry> {
    let at = position(entry.id);
    let kind = EntryKind::of_number(entry.kind).ok_or(Unsupported::EntryKind(entry.kind))?;
    Ok(Entry { at, kind, payload: entry.payload })
}
