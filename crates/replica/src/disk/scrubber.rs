//! The scrubber: it reads everything that a member would need at its next start, so that damage is found while
//! the other members still have what it took.

use crate::checkpoint::files::reading::{check_file, newest_files};
use crate::checkpoint::files::{FileCheck, KEPT, in_file, missing};
use crate::disk::storage::Storage;
use std::collections::VecDeque;
use std::io;
use wal::{Disk, DiskFile, Reader, Scan};

/// Reads a member's META, its log and its checkpoints, beside those who use them.
pub struct Scrubber<D: Disk> {
    log: Reader<D>,
    disk: D,
    file_check: FileCheck<D>,
    /// The pass over the log, until it is done.
    scan: Option<Scan<D>>,
    /// Files of checkpoints that are still to be read.
    files: VecDeque<String>,
}

impl<D: Disk> Scrubber<D> {
    /// Creates a scrubber that is at the end of a pass.
    pub fn new(storage: &Storage<D>) -> Scrubber<D> {
        let (log, disk) = (storage.log_reader(), storage.disk());
        let file_check = storage.file_check();
        Scrubber { log, disk, file_check, scan: None, files: VecDeque::new() }
    }

    /// Begins a pass, with the data file whose digest follows `position`. Returns about how many bytes
    /// it will read.
    ///
    /// # Errors
    /// As those of [`Scrubber::step`].
    pub fn begin(&mut self, position: u64) -> io::Result<u64> {
        self.file_check.check_log()?;
        self.scan = Some(self.log.scan());
        let (files, first) = (newest_files(&self.disk, KEPT)?, format!("{position:016x}"));
        self.files = files.range(first.clone()..).chain(files.range(..first)).cloned().collect();
        let (names, segments) = (self.disk.names()?, self.log.segment_names());
        let is_read = |name: &&String| segments.contains(name) || files.contains(*name);
        let len = |name: &str| {
            let file = self.disk.open(name);
            file.and_then(|file| {
                // The disk is to be read, not the system's memory.
                if name.ends_with(".wal") {
                    file.forget_cached();
                }
                file.len()
            })
            .unwrap_or(0)
        };
        Ok(names.iter().filter(is_read).map(|name| len(name)).sum())
    }

    /// Reads on. Returns the bytes that were read, or nothing at the end of the pass.
    ///
    /// # Errors
    /// An error that [is damage](wal::is_damage), with a line that says where; else another one of the disk.
    pub fn step(&mut self) -> io::Result<Option<u64>> {
        if let Some(scan) = &mut self.scan {
            match scan.step() {
                Ok(None) => self.scan = None,
                read => return read,
            }
        }
        let Some(name) = self.files.pop_front() else { return Ok(None) };
        // A buffer that was kept would hold a data file's size of memory between the steps.
        match check_file(&self.disk, &name, &mut Vec::new()) {
            Ok(content) => Ok(Some(content.len)),
            // The newest checkpoint may do without it, and earlier ones are removed file by file.
            Err(error)
                if error.kind() == io::ErrorKind::NotFound
                    && !newest_files(&self.disk, 1)?.contains(&name) =>
            {
                Ok(Some(0))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(missing(&name)),
            Err(error) => Err(in_file(&name, &error)),
        }
    }
}
