//! Reads a segment piece by piece, so that a start needs little memory for it.

use std::io;
use std::ops::Range;

use crate::batch::Head;
use crate::batch_decoder::{self, BatchError, DecodedBatch};
use crate::disk::DiskFile;
use crate::sector::{BLOCK, SECTOR, Salt, Sector};

/// Bytes that are read at once, unless a batch is longer. Unit tests use a tiny window.
const WINDOW_BYTES: usize = if cfg!(test) { 3 * BLOCK } else { 512 << 10 };

/// The part of a segment that is in memory.
pub(crate) struct SegmentWindow<'a, F> {
    file: &'a F,
    /// The length of the segment's whole blocks. No batch can have been written after them.
    len: usize,
    /// The offset of `bytes` in the segment.
    origin: usize,
    bytes: Vec<u8>,
}

impl<'a, F: DiskFile> SegmentWindow<'a, F> {
    pub(crate) fn new(file: &'a F, file_len: u64) -> SegmentWindow<'a, F> {
        let len = file_len as usize / BLOCK * BLOCK;
        SegmentWindow { file, len, origin: 0, bytes: Vec::new() }
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Returns the bytes of a range, as far as the segment reaches.
    pub(crate) fn read(&mut self, range: Range<usize>) -> io::Result<&[u8]> {
        let (start, end) = (range.start.min(self.len), range.end.min(self.len));
        if start < self.origin || end > self.origin + self.bytes.len() {
            self.origin = start;
            let len = (end - start).max(WINDOW_BYTES).min(self.len - start);
            // `resize` would copy the old bytes, and is very slow in an unoptimised build.
            if len > self.bytes.len() {
                self.bytes = vec![0; len];
            }
            self.bytes.truncate(len);
            self.file.read_at(&mut self.bytes, start as u64).inspect_err(|_| self.bytes.clear())?;
        }
        Ok(&self.bytes[start - self.origin..end - self.origin])
    }

    /// Reads the batch that begins at `slot`, as [`batch_decoder::find`] does.
    pub(crate) fn find(
        &mut self,
        salt: Salt,
        slot: usize,
    ) -> io::Result<Result<DecodedBatch, BatchError>> {
        let start = slot.max(BLOCK);
        let first = self.read(start..start + SECTOR)?;
        let head = if first.is_empty() { None } else { Head::of_first(first) };
        let sectors = head.map_or(0, |head| head.sectors as usize).max(1);
        Ok(batch_decoder::find_in(self.read(start..start + sectors * SECTOR)?, salt, slot))
    }

    /// Returns whether no sector from `slot` on was written for this segment, or is corrupt.
    pub(crate) fn is_unused_from(&mut self, salt: Salt, slot: usize) -> io::Result<bool> {
        for offset in (slot.max(BLOCK)..self.len).step_by(SECTOR) {
            let sector = Sector::classify(self.read(offset..offset + SECTOR)?, offset as u64, salt);
            if !matches!(sector, Sector::Blank { rotted: false } | Sector::Earlier) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
