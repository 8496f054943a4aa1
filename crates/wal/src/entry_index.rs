//! Where each entry stands on disk, and reading it back.
//!
//! The index holds one small row per batch, not per entry: an entry is found by its batch, and in
//! the batch's own table.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::{Arc, PoisonError, RwLock};

use crate::Entry;
use crate::batch::{HEAD, Head, ROW, Row};
use crate::batch_decoder::{self, DecodedBatch};
use crate::disk::{Disk, DiskFile};
use crate::error::is_damage;
use crate::sector::{BLOCK, CONTENT, SECTOR, Salt, Sector};
use crate::segment;

/// A segment and the batches in it.
pub(crate) struct SegmentBatches<F> {
    pub(crate) number: u64,
    pub(crate) file: Arc<F>,
    /// The last batch before it.
    pub(crate) previous: u64,
    /// The last batch in it.
    pub(crate) last: u64,
}

/// The file of a segment in use.
pub(crate) struct OpenSegment<F> {
    pub(crate) file: Arc<F>,
    len: u64,
    /// The last batch before it.
    previous: u64,
}

/// The place of a batch with entries, and which of them are still part of the log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BatchLocation {
    /// Index of the first entry.
    pub(crate) first: u64,
    /// Index of the last entry that no later batch replaced.
    pub(crate) last: u64,
    pub(crate) payload_bytes: u64,
    pub(crate) batch: u64,
    pub(crate) segment: u64,
    /// Offset of the first sector in the segment.
    pub(crate) offset: u64,
    /// Number of entries that the batch was written with.
    pub(crate) count: u32,
}

impl BatchLocation {
    pub(crate) fn of(head: &Head, segment: u64, offset: u64) -> BatchLocation {
        BatchLocation {
            first: head.first_index,
            last: head.last_index(),
            payload_bytes: head.payload_bytes,
            batch: head.batch,
            segment,
            offset,
            count: head.count,
        }
    }
}

/// An index of the log: its batches with entries, by entry index; contiguous, none replaced.
pub(crate) struct EntryIndex<F> {
    /// Index of the entry that the log begins after; 0 for a whole log.
    base: u64,
    rows: VecDeque<BatchLocation>,
    files: BTreeMap<u64, OpenSegment<F>>,
    /// The sequence number of an update that has reached all copies of META.
    pub(crate) meta_sequence: u64,
    /// The number of the newest batch.
    newest_batch: u64,
    /// The first error of a write or sync. Nothing works after it.
    failed: Option<String>,
}

impl<F> EntryIndex<F> {
    pub(crate) fn new(base: u64) -> EntryIndex<F> {
        EntryIndex {
            base,
            rows: VecDeque::new(),
            files: BTreeMap::new(),
            meta_sequence: 0,
            newest_batch: 0,
            failed: None,
        }
    }

    /// Adds a segment of `len` bytes, whose batches follow number `previous`.
    pub(crate) fn add_file(&mut self, segment: u64, file: Arc<F>, len: u64, previous: u64) {
        self.files.insert(segment, OpenSegment { file, len, previous });
        self.newest_batch = previous;
    }

    pub(crate) fn newest_batch(&self) -> u64 {
        self.newest_batch
    }

    /// Returns the number, file and length of each segment.
    pub(crate) fn segment_files(&self) -> Vec<(u64, Arc<F>, u64)> {
        self.files.iter().map(|(number, open)| (*number, open.file.clone(), open.len)).collect()
    }

    pub(crate) fn segment_numbers(&self) -> impl Iterator<Item = u64> {
        self.files.keys().copied()
    }

    /// Returns this segment, or the next one that there is.
    pub(crate) fn batches_from(&self, segment: u64) -> Option<SegmentBatches<F>> {
        let mut files = self.files.range(segment..);
        let (number, OpenSegment { file, previous, .. }) = files.next()?;
        let last = files.next().map_or(self.newest_batch, |(_, next)| next.previous);
        Some(SegmentBatches { number: *number, file: file.clone(), previous: *previous, last })
    }

    /// Adds a batch, which replaces all entries from its first index on.
    pub(crate) fn push(&mut self, location: BatchLocation) {
        self.newest_batch = location.batch;
        if location.count == 0 {
            return;
        }
        while self.rows.back().is_some_and(|row| row.first >= location.first) {
            self.rows.pop_back();
        }
        if let Some(row) = self.rows.back_mut() {
            row.last = row.last.min(location.first - 1);
        }
        self.rows.push_back(location);
    }

    /// Forgets everything in segments before `segment`, whose first entry follows `base`. Returns their files.
    pub(crate) fn release(&mut self, segment: u64, base: u64) -> BTreeMap<u64, OpenSegment<F>> {
        self.base = base;
        while self.rows.front().is_some_and(|row| row.segment < segment) {
            self.rows.pop_front();
        }
        let kept = self.files.split_off(&segment);
        std::mem::replace(&mut self.files, kept)
    }

    /// Returns the segment and the offset of the batch that holds the entry.
    pub(crate) fn place_of(&self, index: u64) -> Option<(u64, u64)> {
        self.row_of(index).map(|at| (self.rows[at].segment, self.rows[at].offset))
    }

    /// Returns the lowest index that an entry of the log has or may have.
    pub(crate) fn first_index(&self) -> u64 {
        self.base + 1
    }

    /// Returns the index of the last entry; that of the base if there is none.
    pub(crate) fn last_index(&self) -> u64 {
        self.rows.back().map_or(self.base, |row| row.last)
    }

    /// Returns the index of the first entry that stands in `segment` or a later one.
    pub(crate) fn first_index_from(&self, segment: u64) -> Option<u64> {
        let at = self.rows.partition_point(|row| row.segment < segment);
        self.rows.get(at).map(|row| row.first)
    }

    pub(crate) fn fail(&mut self, error: &io::Error) {
        self.failed.get_or_insert_with(|| error.to_string());
    }

    pub(crate) fn check(&self) -> io::Result<()> {
        match &self.failed {
            None => Ok(()),
            Some(error) => Err(io::Error::other(format!(
                "the log is unusable after an earlier disk error: {error}; fix the disk, then \
                 restart the member"
            ))),
        }
    }

    fn row_of(&self, index: u64) -> Option<usize> {
        let at = self.rows.partition_point(|row| row.last < index);
        self.rows.get(at).is_some_and(|row| row.first <= index).then_some(at)
    }
}

/// Reads entries on any thread while the log is appended to. A clone is another handle.
///
/// An append never makes a read find damage where there is none. A batch is in the index only when it
/// is durable. Its blocks are not written again, not even when other batches replace its entries;
/// these, and zeros written along with them, go into blocks behind it. A released segment stays
/// readable as long as a read under way holds it open: until then no other segment gets its file.
///
/// Reading goes through the system's cache, which may hold blocks behind a batch as they were before
/// they were written. The write past the cache drops them before it returns (assumption 4 in
/// `docs/internals/formats.md`), so before the index names them.
pub struct Reader<D: Disk> {
    wal_id: u64,
    /// The index. The appending thread takes the lock for a moment after each sync; readers take it
    /// to look up where to read, never while reading.
    pub(crate) index: Arc<RwLock<EntryIndex<D::File>>>,
}

impl<D: Disk> Clone for Reader<D> {
    fn clone(&self) -> Reader<D> {
        Reader { wal_id: self.wal_id, index: self.index.clone() }
    }
}

impl<D: Disk> Reader<D> {
    pub(crate) fn new(wal_id: u64, index: EntryIndex<D::File>) -> Reader<D> {
        Reader { wal_id, index: Arc::new(RwLock::new(index)) }
    }

    /// Changes the index. A panic elsewhere leaves it whole: every change is one call.
    pub(crate) fn with_mut<T>(&self, change: impl FnOnce(&mut EntryIndex<D::File>) -> T) -> T {
        change(&mut self.index.write().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn with<T>(&self, read: impl FnOnce(&EntryIndex<D::File>) -> T) -> T {
        read(&self.index.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns the entries from `from` on, at most to `to_inclusive` and at least one, until their
    /// payloads reach `bytes_max`: a batch that would go beyond is not begun, and within the first
    /// batch no entry that would go beyond is added to the first.
    ///
    /// What is returned was the log at one moment; an append meanwhile may have replaced it. Every
    /// entry is checked against its checksum. Fails with [`io::ErrorKind::NotFound`] if `from` is
    /// not in the log, and with [`io::ErrorKind::InvalidData`], naming file, offset and batch, if
    /// what is on disk has rotted.
    pub fn read(&self, from: u64, to_inclusive: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        for (location, file) in self.locate(from, to_inclusive, bytes_max)? {
            let first = from.max(location.first);
            let last = to_inclusive.min(location.last);
            let salt = Salt::of_written(self.wal_id, location.segment);
            let BatchLocation { offset, batch, .. } = location;
            let sectors = BatchSectors { file: &*file, salt, offset, batch };
            let batch = BatchReader { location, sectors };
            let found = batch.read(first, last, bytes_max.saturating_sub(bytes))?;
            bytes += found.iter().map(|entry| entry.payload.len()).sum::<usize>();
            let stopped = found.last().map(|entry| entry.id.index) != Some(last);
            entries.extend(found);
            if stopped || bytes >= bytes_max {
                break;
            }
        }
        Ok(entries)
    }

    pub(crate) fn wal_id(&self) -> u64 {
        self.wal_id
    }

    /// Returns the lowest index that an entry of the log has or may have. It never goes back.
    pub fn first_index(&self) -> u64 {
        self.with(EntryIndex::first_index)
    }

    /// Returns the index of the last entry of the log; if it is empty, of the one that it begins after.
    pub fn last_index(&self) -> u64 {
        self.with(EntryIndex::last_index)
    }

    /// Returns whether an append or a release has failed: then every call fails, also of this reader.
    pub fn has_failed(&self) -> bool {
        self.with(|index| index.failed.is_some())
    }

    fn locate(
        &self,
        from: u64,
        to_inclusive: u64,
        bytes_max: usize,
    ) -> io::Result<Vec<(BatchLocation, Arc<D::File>)>> {
        self.with(|index| {
            index.check()?;
            let start = index.row_of(from).filter(|_| from <= to_inclusive).ok_or_else(|| {
                let kind = io::ErrorKind::NotFound;
                let last = index.last_index();
                let text = format!(
                    "entries {from} to {to_inclusive} are not in the log, which begins after {} \
                     and ends with {last}",
                    index.base
                );
                io::Error::new(kind, text)
            })?;
            let mut found = Vec::new();
            let mut bytes: u64 = 0;
            for location in index.rows.range(start..) {
                bytes = bytes.saturating_add(location.payload_bytes);
                let beyond = location.first > to_inclusive || bytes > bytes_max as u64;
                if beyond && !found.is_empty() {
                    break;
                }
                let file = index.files.get(&location.segment);
                let file = &file.expect("a segment stays open as long as a row names it").file;
                found.push((*location, file.clone()));
            }
            Ok(found)
        })
    }
}

/// The sectors of a batch on disk.
pub(crate) struct BatchSectors<'a, F> {
    pub(crate) file: &'a F,
    pub(crate) salt: Salt,
    /// Offset of the first one in the segment.
    pub(crate) offset: u64,
    pub(crate) batch: u64,
}

impl<F: DiskFile> BatchSectors<'_, F> {
    /// Reads sectors and checks each.
    pub(crate) fn read(&self, from: usize, count: usize) -> io::Result<Vec<u8>> {
        let start = self.offset + (from * SECTOR) as u64;
        let mut bytes = vec![0; count * SECTOR];
        self.file.read_at(&mut bytes, start).map_err(|error| match is_damage(&error) {
            true => self.damage(from, &format!("read failed: {error}")),
            false => error,
        })?;
        // The first batch of a segment counts the sectors of the header block before it.
        let lead = if self.offset == BLOCK as u64 { BLOCK / SECTOR } else { 0 };
        for (number, sector) in bytes.chunks_exact(SECTOR).enumerate() {
            let position = (lead + from + number) as u32;
            let expected = Sector::Intact { batch: self.batch, position };
            let offset = start + (number * SECTOR) as u64;
            if Sector::classify(sector, offset, self.salt) != expected {
                return Err(self.damage(from + number, "corrupt sector"));
            }
        }
        Ok(bytes)
    }

    /// Returns the error that says what is damaged, and where.
    pub(crate) fn damage(&self, sector: usize, what: &str) -> io::Error {
        let segment = segment::name(self.salt.segment);
        let offset = self.offset + (sector * SECTOR) as u64;
        let text = format!("{segment} at offset {offset}, batch {}: {what}", self.batch);
        io::Error::new(io::ErrorKind::InvalidData, text)
    }
}

/// A batch on disk that entries are read from.
struct BatchReader<'a, F> {
    location: BatchLocation,
    sectors: BatchSectors<'a, F>,
}

impl<F: DiskFile> BatchReader<'_, F> {
    fn read(&self, first: u64, last: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let front_bytes = HEAD + ROW * self.location.count as usize;
        let front = self.sectors.read(0, front_bytes.div_ceil(CONTENT))?;
        let (head, rows) = batch_decoder::front(&front).ok_or_else(|| {
            self.sectors.damage(0, "the batch head does not match its entry table")
        })?;
        if head.first_index != self.location.first || head.count != self.location.count {
            return Err(self
                .sectors
                .damage(0, "found a batch with different entries than expected"));
        }
        let skipped = (first - self.location.first) as usize;
        let before: usize = rows[..skipped].iter().map(|row| row.len as usize).sum();
        let wanted = take(&rows[skipped..=(last - self.location.first) as usize], bytes_max);
        let len: usize = wanted.iter().map(|row| row.len as usize).sum();

        let at = head.front_bytes() + before;
        let from_sector = at / CONTENT;
        let sectors = self.sectors.read(from_sector, (at + len).div_ceil(CONTENT) - from_sector)?;
        batch_decoder::payloads(&sectors, at - from_sector * CONTENT, wanted, first).map_err(
            |index| {
                self.sectors.damage(from_sector, &format!("checksum mismatch in entry {index}"))
            },
        )
    }
}

/// Returns the first row, and those after it while all payloads fit.
fn take(rows: &[Row], bytes_max: usize) -> &[Row] {
    let mut bytes = 0;
    let fit = rows.iter().take_while(|row| {
        bytes += row.len as usize;
        bytes <= bytes_max
    });
    &rows[..fit.count().max(1)]
}

/// Returns the entry ids of a batch, in order.
pub(crate) fn ids(found: &DecodedBatch) -> impl Iterator<Item = crate::EntryId> + '_ {
    let indexes = found.head.first_index..;
    found.rows.iter().zip(indexes).map(|(row, index)| crate::EntryId { term: row.term, index })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::{Batch, EntryId, Identity, MemoryDisk, Options, Wal};

    /// The files of released segments become others, but for those that are read.
    #[test]
    fn read_under_way_finds_its_segment_as_it_was() {
        let options = Options { segment_bytes: 3 * BLOCK as u64, ..Options::default() };
        let mut wal = Wal::create(MemoryDisk::default(), Identity::default(), options).unwrap();
        let mut begun = Vec::new();
        for index in 1..=30 {
            let id = EntryId { term: 1, index };
            let entries = vec![Entry { id, kind: 1, payload: Bytes::new() }];
            wal.append(&Batch { entries, ..Batch::default() }).unwrap();
            wal.release(index).unwrap();
            if index % 5 == 0 {
                begun.extend(wal.reader().locate(index, index, 0).unwrap());
            }
        }
        for (BatchLocation { segment, offset, batch, .. }, file) in begun {
            let salt = Salt::of_written(wal.reader().wal_id(), segment);
            let sectors = BatchSectors { file: &*file, salt, offset, batch };
            sectors.read(0, BLOCK / SECTOR).unwrap();
        }
    }
}
