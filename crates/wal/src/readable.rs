//! Finds the batches and entries of a log that may be corrupt, without following the batch chain.
//!
//! A batch has its head and its entry table twice, and each payload has its own hash. So a batch
//! can be located from either end, and every intact payload in it can be used.

use std::io;
use std::ops::Range;

use crate::batch::{HEAD, Head, ROW, Row, entry_checksum};
use crate::disk::{Disk, DiskFile};
use crate::error::{WalError, io_context, is_damage};
use crate::meta::{self, Meta};
use crate::sector::{BLOCK, CONTENT, SECTOR, Salt, Sector, gather};
use crate::segment;
use crate::segment_header::SegmentHeader;
use crate::{Entry, EntryId};

/// Identifies an entry that a corrupt batch needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WantedEntry {
    /// The entry's index and term. Without a `hash`, the term is only an upper bound.
    pub id: EntryId,
    /// The hash from the batch's entry table; `None` if both copies of the table are corrupt.
    pub hash: Option<u64>,
}

impl WantedEntry {
    /// Returns whether `entry` is the wanted one or, without a hash, may be.
    pub fn matches(&self, entry: &Entry) -> bool {
        let is_same = |hash| hash == entry_checksum(entry.id, entry.kind, &entry.payload);
        entry.id.index == self.id.index
            && entry.id.term <= self.id.term
            && self.hash.is_none_or(is_same)
    }
}

/// Reads the `wanted` entries that are intact in any segment of a directory, until their payloads
/// reach `bytes_max`. Takes no lock, so the log may be in use.
///
/// # Errors
/// When META cannot be read, or the directory cannot be listed.
pub fn read_wanted_entries<D: Disk>(
    disk: &D,
    wanted: &[WantedEntry],
    bytes_max: usize,
) -> Result<Vec<Entry>, WalError> {
    let (meta, mut numbers) = segments_in_use(disk)?;
    let mut wanted = wanted.to_vec();
    wanted.sort_by_key(|wanted| wanted.id.index);
    let lowest = wanted.first().map_or(0, |wanted| wanted.id.index);
    // Newest first, because later batches replace earlier ones. Segments that begin after the
    // lowest index come last, so that usually only one segment is read.
    numbers.reverse();
    numbers.sort_by_cached_key(|number| begins_after(disk, *number) >= lowest);
    let (mut found, mut bytes) = (Vec::new(), 0);
    for number in numbers {
        if wanted.is_empty() {
            break;
        }
        // A running member may release the segment meanwhile.
        let Ok(segment) = SegmentBytes::read(disk, &meta, number) else { continue };
        for batch in segment.batches().iter().rev() {
            let below = |index| wanted.partition_point(|wanted| wanted.id.index < index);
            if below(batch.head.first_index) == below(batch.head.last_index() + 1) {
                continue;
            }
            for entry in segment.entries(batch).filter_map(Result::ok) {
                let from = wanted.partition_point(|wanted| wanted.id.index < entry.id.index);
                let mut same = wanted[from..].iter().take_while(|it| it.id.index == entry.id.index);
                let Some(nth) = same.position(|wanted| wanted.matches(&entry)) else { continue };
                wanted.remove(from + nth);
                bytes += entry.payload.len();
                found.push(entry);
                if bytes >= bytes_max {
                    return Ok(found);
                }
            }
        }
    }
    Ok(found)
}

/// Returns the latest entry that is intact in a log, even if earlier ones are corrupt.
///
/// # Errors
/// When META or a segment cannot be read for another reason than corruption.
pub fn last_readable<D: Disk>(disk: &D) -> Result<EntryId, WalError> {
    let (meta, numbers) = segments_in_use(disk)?;
    let mut last = EntryId::default();
    for number in numbers {
        let segment = SegmentBytes::read(disk, &meta, number)?;
        for batch in segment.batches().iter().filter(|batch| !segment.is_torn(batch, &meta)) {
            let ids = segment.entries(batch).filter_map(|entry| Some(entry.ok()?.id));
            last = ids.fold(last, EntryId::max);
        }
    }
    Ok(last)
}

/// The readable parts of one batch.
#[derive(Debug)]
pub struct ReadableBatch {
    /// The commit index that was recorded with it.
    pub commit: u64,
    /// The last entry of the batch.
    pub last: EntryId,
    /// The intact entries of the requested kinds.
    pub entries: Vec<Entry>,
}

/// Visits each batch that has entries and an intact entry table, oldest first.
///
/// # Errors
/// When META or a segment cannot be read for another reason than corruption.
pub fn visit_readable_batches<D: Disk>(
    disk: &D,
    kinds: &[u8],
    visit: &mut dyn FnMut(ReadableBatch),
) -> Result<(), WalError> {
    let (meta, numbers) = segments_in_use(disk)?;
    for number in numbers {
        let segment = SegmentBytes::read(disk, &meta, number)?;
        for batch in segment.batches() {
            let Some(row) = batch.rows.iter().flatten().last() else { continue };
            let last = EntryId { term: row.term, index: batch.head.last_index() };
            let entries = segment.entries(&batch).flatten().filter(|it| kinds.contains(&it.kind));
            visit(ReadableBatch { commit: batch.head.commit, last, entries: entries.collect() });
        }
    }
    Ok(())
}

/// Returns META and the numbers of the log's segments, ascending. During a repair these include
/// the segments of the corrupt log.
pub(crate) fn segments_in_use<D: Disk>(disk: &D) -> Result<(Meta, Vec<u64>), WalError> {
    let meta = meta::newest(&meta::read_copies(disk)?)?;
    let names = io_context(|| "listing the data directory".into(), disk.names())?;
    let mut numbers = segment::numbers(&names);
    numbers.retain(|number| *number >= meta.first_segment || meta.lacks_entries());
    Ok((meta, numbers))
}

/// Returns the index of the last entry before a segment; 0 if its header cannot be read.
fn begins_after<D: Disk>(disk: &D, number: u64) -> u64 {
    let mut block = [0; BLOCK];
    let read = disk.open(&segment::name(number)).and_then(|file| file.read_at(&mut block, 0));
    let header = read.ok().and_then(|()| SegmentHeader::find(&block));
    header.map_or(0, |(header, _)| header.previous.last.index)
}

/// The contents of a segment.
pub(crate) struct SegmentBytes {
    pub(crate) salt: Salt,
    pub(crate) bytes: Vec<u8>,
}

/// A batch of which at least one head is intact.
pub(crate) struct LocatedBatch {
    pub(crate) head: Head,
    /// The offsets of its sectors in the segment.
    pub(crate) range: Range<usize>,
    /// The entry table; `None` if both copies are corrupt.
    pub(crate) rows: Option<Vec<Row>>,
}

impl SegmentBytes {
    /// Reads a segment. A block that the disk cannot read is filled so that it counts as corrupt.
    pub(crate) fn read<D: Disk>(disk: &D, meta: &Meta, number: u64) -> Result<Self, WalError> {
        let name = segment::name(number);
        let read = || -> io::Result<Vec<u8>> {
            let file = match disk.open(&name) {
                Err(error)
                    if is_damage(&error) && error.kind() != io::ErrorKind::PermissionDenied =>
                {
                    return Ok(Vec::new());
                }
                opened => opened?,
            };
            let mut bytes = vec![0; file.len()? as usize / BLOCK * BLOCK];
            if file.read_at(&mut bytes, 0).is_err() {
                for (block, offset) in bytes.chunks_exact_mut(BLOCK).zip((0..).step_by(BLOCK)) {
                    match file.read_at(block, offset) {
                        Err(error) if is_damage(&error) => block.fill(0xff),
                        read => read?,
                    }
                }
            }
            Ok(bytes)
        };
        let bytes = io_context(|| format!("reading {name}"), read())?;
        Ok(SegmentBytes { salt: meta.salt(number, &bytes), bytes })
    }

    /// Returns the batches that can be located, in order.
    pub(crate) fn batches(&self) -> Vec<LocatedBatch> {
        let mut batches: Vec<LocatedBatch> = Vec::new();
        let (mut block, mut free_from) = (BLOCK, BLOCK);
        while block < self.bytes.len() {
            let newest = batches.last().map_or(0, |batch| batch.head.batch);
            // A lower number marks the remains of a torn batch.
            let is_next = |(head, range): &(Head, Range<usize>)| {
                head.batch > newest && range.start >= free_from && range.end <= self.bytes.len()
            };
            let found = self.head_in(block).or_else(|| self.trailer_in(block)).filter(is_next);
            block += BLOCK;
            if let Some((head, range)) = found {
                (block, free_from) = (range.end, range.end);
                batches.push(LocatedBatch { head, rows: self.rows(&head, &range), range });
            }
        }
        batches
    }

    /// Yields each entry of a batch or, if its payload is corrupt, what identifies it. Yields
    /// nothing if both copies of the entry table are corrupt.
    pub(crate) fn entries<'a>(
        &'a self,
        batch: &'a LocatedBatch,
    ) -> impl Iterator<Item = Result<Entry, WantedEntry>> + 'a {
        let mut at = batch.head.front_bytes();
        batch.rows.iter().flatten().zip(batch.head.first_index..).map(move |(row, index)| {
            let mut payload = vec![0; row.len as usize];
            gather(&self.bytes[batch.range.clone()], at, &mut payload);
            at += payload.len();
            let id = EntryId { term: row.term, index };
            let entry = Entry { id, kind: row.kind, payload: payload.into() };
            let wanted = WantedEntry { id, hash: Some(row.checksum) };
            if wanted.matches(&entry) { Ok(entry) } else { Err(wanted) }
        })
    }

    /// Returns whether a crash may have interrupted the write of this batch: it lacks sectors, none
    /// is corrupt, and nothing proves that it was synced.
    pub(crate) fn is_torn(&self, batch: &LocatedBatch, meta: &Meta) -> bool {
        let sectors = |range: Range<usize>| range.step_by(SECTOR).map(|at| self.sector(at));
        let number = batch.head.batch;
        let is_own = |sector| matches!(sector, Sector::Intact { batch, .. } if batch == number);
        let is_later = |sector| matches!(sector, Sector::Intact { batch, .. } if batch > number);
        meta.synced.batch < number
            && !sectors(batch.range.clone()).all(is_own)
            && !sectors(batch.range.clone()).any(|sector| sector == Sector::Bad)
            && !sectors(batch.range.end..self.bytes.len()).any(is_later)
    }

    /// Classifies the sector at `offset`.
    pub(crate) fn sector(&self, offset: usize) -> Sector {
        Sector::at(&self.bytes, offset, self.salt)
    }

    /// Returns the batch that begins with this block.
    fn head_in(&self, block: usize) -> Option<(Head, Range<usize>)> {
        let head = Head::of_first(&self.bytes[block..block + SECTOR])?;
        let range = block..block + head.sectors as usize * SECTOR;
        self.is_in_place(block, &head, range.start).then_some((head, range))
    }

    /// Returns the batch that ends with this block.
    fn trailer_in(&self, block: usize) -> Option<(Head, Range<usize>)> {
        let end = block + BLOCK;
        let head = Head::of_trailer(&self.bytes[end - SECTOR..end])?;
        let range = end.checked_sub(head.sectors as usize * SECTOR)?..end;
        self.is_in_place(end - SECTOR, &head, range.start).then_some((head, range))
    }

    /// Returns whether the sector at `offset` is intact, and part of the batch that begins at `start`.
    fn is_in_place(&self, offset: usize, head: &Head, start: usize) -> bool {
        let position = ((offset - slot_of(start)) / SECTOR) as u32;
        self.sector(offset) == Sector::Intact { batch: head.batch, position }
    }

    /// Returns the first copy of a batch's entry table that matches the batch hash.
    fn rows(&self, head: &Head, range: &Range<usize>) -> Option<Vec<Row>> {
        let mut table = vec![0; ROW * head.count as usize];
        let second = head.sectors as usize * CONTENT - HEAD - table.len();
        [HEAD, second].into_iter().find(|at| {
            gather(&self.bytes[range.clone()], *at, &mut table);
            head.hash(&table) == head.hash
        })?;
        let rows: Vec<Row> = table.chunks_exact(ROW).map(Row::decode).collect();
        let payload_bytes: u64 = rows.iter().map(|row| u64::from(row.len)).sum();
        (payload_bytes == head.payload_bytes).then_some(rows)
    }
}

/// Returns where the write of the batch at `start` began. A segment's first batch is written
/// together with the header block.
pub(crate) fn slot_of(start: usize) -> usize {
    if start == BLOCK { 0 } else { start }
}
