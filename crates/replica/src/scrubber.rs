//! The scrubber: it reads everything that a member would need at its next start, so that damage is found while
//! the other members still have what it took.

use crate::checkpoint::{in_file, newest_files};
use crate::storage::Storage;
use std::io;
use wal::{Disk, DiskFile, Reader, Scan, read_checked_file};

/// Reads a member's log and its newest checkpoint, beside those who use them.
pub struct Scrubber<D: Disk> {
    log: Reader<D>,
    disk: D,
    /// The pass over the log, until it is done.
    scan: Option<Scan<D>>,
    /// Files of the newest checkpoint that are still to be read.
    files: Vec<String>,
    buffer: Vec<u8>,
}

impl<D: Disk> Scrubber<D> {
    /// Creates a scrubber that is at the end of a pass.
    pub fn new(storage: &Storage<D>) -> Scrubber<D> {
        let (log, disk) = (storage.log_reader(), storage.disk());
        Scrubber { log, disk, scan: None, files: Vec::new(), buffer: Vec::new() }
    }

    /// Begins a pass. Returns about how many bytes it will read.
    ///
    /// # Errors
    /// As those of [`Scrubber::step`].
    pub fn begin(&mut self) -> io::Result<u64> {
        self.scan = Some(self.log.scan());
        self.files = newest_files(&self.disk)?;
        let names = self.disk.names()?;
        let is_read = |name: &&String| name.ends_with(".wal") || self.files.contains(name);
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
        let Some(name) = self.files.pop() else { return Ok(None) };
        let read = self.disk.open(&name).and_then(|file| {
            // Not at the beginning of the pass: to forget gigabytes at once takes long.
            file.forget_cached();
            read_checked_file(&file, &mut self.buffer).inspect(|_| file.forget_cached())
        });
        match read {
            Ok(content) => Ok(Some(content.len)),
            // A later checkpoint may do without it.
            Err(error)
                if error.kind() == io::ErrorKind::NotFound
                    && !newest_files(&self.disk)?.contains(&name) =>
            {
                Ok(Some(0))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Err(io::Error::new(io::ErrorKind::InvalidData, format!("{name} is missing")))
            }
            Err(error) => Err(in_file(&name, &error)),
        }
    }
}
