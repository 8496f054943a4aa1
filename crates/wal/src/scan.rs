//! Reading a log that is in use from its beginning to its end, to find damage.

use std::io;

use crate::batch::Head;
use crate::batch_decoder;
use crate::disk::Disk;
use crate::entry_index::{BatchSectors, Reader};
use crate::sector::{BLOCK, Salt};
use crate::segment;

/// A pass over all batches that the log had when it began: also those whose entries others have replaced, for the
/// next start reads them, too.
pub struct Scan<D: Disk> {
    log: Reader<D>,
    /// The place of the next batch. Offset 0 stands for the beginning of a segment.
    segment: u64,
    offset: u64,
    batch: u64,
    /// The newest batch.
    last: u64,
}

impl<D: Disk> Reader<D> {
    /// Begins to read the whole log, to find damage.
    pub fn scan(&self) -> Scan<D> {
        let last = self.with(|index| index.newest_batch());
        Scan { log: self.clone(), segment: 0, offset: 0, batch: 0, last }
    }

    /// Returns the names of the segments in use.
    pub fn segment_names(&self) -> Vec<String> {
        self.with(|index| index.segment_numbers().map(segment::name).collect())
    }
}

impl<D: Disk> Scan<D> {
    /// Reads the next batch, and checks all of it. Returns its bytes, or nothing at the end.
    ///
    /// # Errors
    /// An error that [is damage](crate::is_damage), with a line that says where; else another one of the disk.
    pub fn step(&mut self) -> io::Result<Option<u64>> {
        let Some(segment) = self.log.with(|index| index.batches_from(self.segment)) else {
            return Ok(None);
        };
        if segment.number != self.segment || self.offset == 0 {
            (self.segment, self.offset) = (segment.number, BLOCK as u64);
            self.batch = segment.previous + 1;
        }
        if self.batch > self.last {
            return Ok(None);
        }
        if self.batch > segment.last {
            (self.segment, self.offset) = (self.segment + 1, 0);
            return Ok(Some(0));
        }
        let bytes = self.read(&*segment.file)?;
        (self.offset, self.batch) = (self.offset + bytes, self.batch + 1);
        Ok(Some(bytes))
    }

    /// Reads the batch that must stand here. Returns its length.
    fn read(&self, file: &D::File) -> io::Result<u64> {
        let salt = Salt::of_written(self.log.wal_id(), self.segment);
        let sectors = BatchSectors { file, salt, offset: self.offset, batch: self.batch };
        let unreadable = || sectors.damage(0, "no valid batch starts at this offset");
        let head = Head::of_first(&sectors.read(0, 1)?).ok_or_else(unreadable)?;
        let bytes = sectors.read(0, head.sectors as usize)?;
        if head.batch != self.batch || batch_decoder::check(&bytes, &head).is_none() {
            return Err(unreadable());
        }
        Ok(bytes.len() as u64)
    }
}
