//! Temporary space for the values of a store that is built outside a member, as by a restore.

use crate::block_values::{BlockValues, Place, ValueFile};
use crate::cache::Cache;
use crate::compressed::{CompressedFile, Compression, Compressor};
use crate::lock;
use bytes::Bytes;
use std::io;
use std::sync::Arc;

/// Space on a disk that need not survive the process.
pub trait Scratch: Send + Sync {
    /// Stores bytes until the returned file is dropped.
    ///
    /// # Errors
    /// The disk's.
    fn store(&self, bytes: &[u8]) -> io::Result<Arc<dyn ValueFile>>;
}

impl Cache {
    /// Moves unwritten values to the scratch space, if there is one, while they exceed the capacity.
    /// They are compressed, because the disk may be sized for compressed data files.
    ///
    /// # Errors
    /// The disk's.
    pub fn spill(self: &Arc<Self>) -> io::Result<()> {
        let Some(scratch) = &self.scratch else { return Ok(()) };
        let compression = Compression { sector_bytes: 1, ..Compression::default() };
        while let usage = self.usage()
            && usage.unwritten > usage.capacity
        {
            let Some(block) = lock(&self.unspilled).pop_front() else { break };
            if let Some(block) = block.upgrade()
                && let Some((layout, values)) = block.unwritten_values()
            {
                let file: Arc<dyn ValueFile> = match Compressor::all(compression, &values, 0) {
                    Some((header, parts)) => Arc::new(CompressedFile::new(
                        scratch.store(&parts.concat())?,
                        0,
                        header,
                        self,
                    )),
                    None => scratch.store(&values.concat())?,
                };
                let place = Place { file, offset: 0, lost: 0 };
                block.move_to(BlockValues::written(self, layout, place));
                self.trim();
            }
        }
        Ok(())
    }

    /// Returns a file with these bytes: in the scratch space if there is one, and else in memory.
    ///
    /// # Errors
    /// The disk's.
    pub fn temporary_file(&self, bytes: &[u8]) -> io::Result<Arc<dyn ValueFile>> {
        match &self.scratch {
            Some(scratch) => scratch.store(bytes),
            None => Ok(Arc::new(Bytes::copy_from_slice(bytes))),
        }
    }
}

impl ValueFile for Bytes {
    fn name(&self) -> &'static str {
        "memory"
    }

    fn read(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let bytes = self.get(offset as usize..).and_then(|rest| rest.get(..buffer.len()));
        buffer.copy_from_slice(bytes.ok_or(io::ErrorKind::InvalidData)?);
        Ok(())
    }
}
