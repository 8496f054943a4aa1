//! The lock of the data directory during a start. It is taken before any file is read, and the log
//! holds it from then on.

use crate::member::start_error::StartError;
use std::path::PathBuf;
use wal::{FileDisk, Lockable as _, LockedDisk, Wal};

/// The lock of a data directory, which may not exist yet.
pub struct DataDirLock {
    path: PathBuf,
    held: Option<LockedDisk<FileDisk>>,
}

impl DataDirLock {
    /// Creates a lock that is not held yet.
    pub fn new(path: PathBuf) -> DataDirLock {
        DataDirLock { path, held: None }
    }

    /// Takes the lock if the directory holds a log. Any other directory stays untouched, because
    /// it may be refused as foreign.
    ///
    /// # Errors
    /// Those of [`DataDirLock::take`].
    pub fn take_if_used(&mut self) -> Result<(), StartError> {
        let disk = FileDisk::open_read_only(&self.path);
        if disk.is_ok_and(|disk| Wal::exists(&disk).unwrap_or(false)) {
            self.take()?;
        }
        Ok(())
    }

    /// Creates the directory if it is missing, and takes the lock unless it is held already.
    ///
    /// # Errors
    /// When another process holds the lock, or the directory cannot be written.
    pub fn take(&mut self) -> Result<LockedDisk<FileDisk>, StartError> {
        if let Some(held) = &self.held {
            return Ok(held.clone());
        }
        let path = || self.path.clone();
        let disk = FileDisk::create(path())
            .map_err(|error| StartError::DataDir { path: path(), error })?;
        let held = disk
            .locked()
            .map_err(|error| StartError::Storage { path: path(), error: error.into() })?;
        Ok(self.held.insert(held).clone())
    }
}
