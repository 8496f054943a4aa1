//! Temporary space for the values of a store that is built outside a member, as by a restore.

use crate::block_values::{BlockValues, Place, ValueFile};
use crate::cache::Cache;
use crate::compressed::{CompressedFile, Compression, Compressor, Threads};
use crate::lock;
use bytes::Bytes;
use std::io;
use std::sync::Arc;

/// Blocks are spilled together until they have the cache's capacity divided by this, so that they share
/// the cost of a dictionary. Their space is freed only with the last of them.
const BATCH_PART: u64 = 32;

/// Space on a disk that need not survive the process.
pub trait Scratch: Send + Sync {
    /// Stores bytes until the returned file is dropped.
    ///
    /// # Errors
    /// The disk's.
    fn store(&self, bytes: &[u8]) -> io::Result<Arc<dyn ValueFile>>;

    /// Returns whether so many further bytes may be stored uncompressed.
    fn has_ample_space(&self, _bytes: u64) -> bool {
        false
    }

    /// Returns the threads that may compress the store's values. A member has none to spare.
    fn threads(&self) -> Option<Threads> {
        None
    }
}

impl Cache {
    /// Moves unwritten values to the scratch space, if there is one, while they exceed the capacity.
    /// Unless space is ample, they are compressed, because the disk may be sized for compressed data files.
    ///
    /// # Errors
    /// The disk's.
    pub fn spill(self: &Arc<Self>) -> io::Result<()> {
        let Some(scratch) = &self.scratch else { return Ok(()) };
        while let usage = self.usage()
            && usage.unwritten > usage.capacity
        {
            let (mut blocks, mut values, mut bytes) = (Vec::new(), Vec::new(), 0);
            while bytes <= usage.capacity / BATCH_PART {
                let Some(block) = lock(&self.unspilled).pop_front() else { break };
                if let Some(block) = block.upgrade()
                    && let Some((layout, of_block)) = block.unwritten_values()
                {
                    blocks.push((block, layout, bytes));
                    bytes += of_block.iter().map(|value| value.len() as u64).sum::<u64>();
                    values.extend(of_block);
                }
            }
            if blocks.is_empty() {
                break;
            }
            let file = if scratch.has_ample_space(bytes) {
                scratch.store(&values.concat())?
            } else {
                self.store_compressed(&**scratch, &values)?
            };
            for (block, layout, offset) in blocks {
                let place = Place { file: Arc::clone(&file), offset, lost: 0 };
                block.move_to(BlockValues::written(self, layout, place));
            }
            self.trim();
        }
        Ok(())
    }

    /// Returns the [threads](Scratch::threads) of the scratch space, if there is one.
    pub fn threads(&self) -> Option<Threads> {
        self.scratch.as_ref()?.threads()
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

    fn store_compressed(
        self: &Arc<Self>,
        scratch: &dyn Scratch,
        values: &[Bytes],
    ) -> io::Result<Arc<dyn ValueFile>> {
        let threads = scratch.threads();
        let compression = Compression { sector_bytes: 1, threads, ..Compression::default() };
        let Some((header, parts)) = Compressor::all(compression, values, 0) else {
            return scratch.store(&values.concat());
        };
        Ok(Arc::new(CompressedFile::new(scratch.store(&parts.concat())?, 0, header, self)))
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
