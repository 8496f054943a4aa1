//! The check that the files which the next start needs are still in place. It runs before each
//! checkpoint replaces an older one and the log is cut, and before a clean stop, while the member
//! can still rewrite the files from memory.
//!
//! It finds files that were deleted, truncated or replaced. It reads META and manifests, but only the
//! checksum table of a data file and no batch of the log. The [`Scrubber`](crate::Scrubber) verifies
//! those.

use crate::checkpoint::files::{check_newest, lacks_checkpoint_from, missing};
use crate::disk::storage::Storage;
use raft::Index;
use std::io;
use wal::{Disk, Reader};

/// Checks a member's files beside the threads that use them.
#[derive(Clone)]
pub struct FileCheck<D: Disk> {
    log: Reader<D>,
    disk: D,
}

impl<D: Disk> FileCheck<D> {
    /// Creates the check of this log and of the checkpoints beside it.
    pub fn new(storage: &Storage<D>) -> FileCheck<D> {
        FileCheck { log: storage.log_reader(), disk: storage.disk() }
    }

    /// Checks the log and the newest checkpoint.
    ///
    /// # Errors
    /// An error that [is damage](wal::is_damage) and names the file; else another one of the disk.
    pub fn run(&self) -> io::Result<()> {
        self.check_log()?;
        check_newest(&self.disk)
    }

    /// Checks the files of the log, and that a manifest covers the entries before it.
    pub(crate) fn check_log(&self) -> io::Result<()> {
        self.log.check_files(&self.disk)?;
        // Before the listing, because a manifest has its name before the log needs it.
        let base = Index(self.log.first_index()).prev();
        if base > Index(0) && lacks_checkpoint_from(base, &self.disk.names()?) {
            return Err(missing(&format!("a checkpoint of the entries up to {base}")));
        }
        Ok(())
    }
}
