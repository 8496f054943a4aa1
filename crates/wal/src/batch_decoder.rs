//! Finds batches on the disk, and checks them in full or in part.

use bytes::{Bytes, BytesMut};

use crate::batch::{HEAD, Head, ROW, Row, TRAILER_MAGIC, entry_checksum};
use crate::sector::{BLOCK, CONTENT, SECTOR, Salt, Sector, gather};
use crate::{Entry, EntryId};

/// Bytes of a payload that [`Options::check_entry`](crate::Options::check_entry) sees.
const CHECKED_BYTES: usize = 64;

/// A batch as found on disk, intact.
#[derive(Clone, Debug)]
pub(crate) struct DecodedBatch {
    pub(crate) head: Head,
    pub(crate) rows: Vec<Row>,
    /// Offset of the first sector in the segment.
    pub(crate) start: usize,
    /// Offset after the last sector in the segment.
    pub(crate) end: usize,
}

/// Reason why there is no intact batch at a place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BatchError {
    /// A sector was never written.
    Blank,
    /// A sector is neither intact nor blank, or belongs elsewhere.
    Bad,
    /// All sectors are intact, but what they say does not fit together.
    Inconsistent,
}

/// Reads the batch that begins at `slot` of a segment's bytes, which end at a block's end.
pub(crate) fn find(bytes: &[u8], salt: Salt, slot: usize) -> Result<DecodedBatch, BatchError> {
    find_in(bytes.get(slot.max(BLOCK)..).unwrap_or_default(), salt, slot)
}

/// Does the same for bytes that begin with the batch's first sector.
pub(crate) fn find_in(bytes: &[u8], salt: Salt, slot: usize) -> Result<DecodedBatch, BatchError> {
    let lead = if slot == 0 { BLOCK } else { 0 };
    let start = slot + lead;
    if bytes.is_empty() {
        return Err(BatchError::Blank);
    }
    let sector =
        |offset: usize| Sector::classify(&bytes[offset - start..][..SECTOR], offset as u64, salt);
    let batch = match sector(start) {
        Sector::Intact { batch, position } if position as usize == lead / SECTOR => batch,
        Sector::Blank { .. } | Sector::Earlier => return Err(BatchError::Blank),
        _ => return Err(BatchError::Bad),
    };
    let head = Head::of_first(bytes).ok_or(BatchError::Inconsistent)?;
    let end = start + head.sectors as usize * SECTOR;
    if head.batch != batch || head.wal_id != salt.wal_id || end > start + bytes.len() {
        return Err(BatchError::Inconsistent);
    }
    let mut error = None;
    for (number, offset) in (start..end).step_by(SECTOR).enumerate() {
        let expected = Sector::Intact { batch, position: (lead / SECTOR + number) as u32 };
        match sector(offset) {
            sector if sector == expected => {}
            Sector::Blank { .. } | Sector::Earlier => error = error.or(Some(BatchError::Blank)),
            _ => error = Some(BatchError::Bad),
        }
    }
    if let Some(error) = error {
        return Err(error);
    }
    let rows = check(&bytes[..end - start], &head).ok_or(BatchError::Inconsistent)?;
    Ok(DecodedBatch { head, rows, start, end })
}

/// Checks a batch whose sectors are intact: both tables, the hash, every payload.
pub(crate) fn check(sectors: &[u8], head: &Head) -> Option<Vec<Row>> {
    let table_bytes = ROW * head.count as usize;
    let mut table = vec![0; table_bytes];
    gather(sectors, HEAD, &mut table);
    let end = head.sectors as usize * CONTENT;
    let mut trailer = vec![0; table_bytes + HEAD];
    gather(sectors, end - trailer.len(), &mut trailer);
    let (again, trailer_head) = trailer.split_at(table_bytes);
    if again != table
        || Head::decode(trailer_head, TRAILER_MAGIC).as_ref() != Some(head)
        || head.hash(&table) != head.hash
    {
        return None;
    }
    let rows: Vec<Row> = table.chunks_exact(ROW).map(Row::decode).collect();
    let payload_bytes: u64 = rows.iter().map(|row| u64::from(row.len)).sum();
    if payload_bytes != head.payload_bytes {
        return None;
    }
    let mut at = head.front_bytes();
    let mut payload = Vec::new();
    for (row, index) in rows.iter().zip(head.first_index..) {
        payload.resize(row.len as usize, 0);
        gather(sectors, at, &mut payload);
        at += payload.len();
        let id = EntryId { term: row.term, index };
        if entry_checksum(id, row.kind, &payload) != row.checksum {
            return None;
        }
    }
    Some(rows)
}

/// Returns the entries of these kinds in the `sectors` of a batch, whose payloads were checked
/// when it was found.
pub(crate) fn entries_of_kinds<'a>(
    sectors: &'a [u8],
    found: &'a DecodedBatch,
    kinds: &'a [u8],
) -> impl Iterator<Item = Entry> + 'a {
    let mut at = found.head.front_bytes();
    found.rows.iter().zip(found.head.first_index..).filter_map(move |(row, index)| {
        let start = at;
        at += row.len as usize;
        kinds.contains(&row.kind).then(|| {
            let mut payload = BytesMut::zeroed(row.len as usize);
            gather(sectors, start, &mut payload);
            let id = EntryId { term: row.term, index };
            Entry { id, kind: row.kind, payload: payload.freeze() }
        })
    })
}

/// Returns the index of the first entry of a batch that `check` refuses, and the reason.
pub(crate) fn first_refused(
    sectors: &[u8],
    found: &DecodedBatch,
    check: fn(u8, &[u8]) -> Result<(), String>,
) -> Option<(u64, String)> {
    let (mut at, mut buffer) = (found.head.front_bytes(), [0; CHECKED_BYTES]);
    found.rows.iter().zip(found.head.first_index..).find_map(|(row, index)| {
        let start = &mut buffer[..CHECKED_BYTES.min(row.len as usize)];
        gather(sectors, at, start);
        at += row.len as usize;
        check(row.kind, start).err().map(|why| (index, why))
    })
}

/// Returns the head and table of a batch, from its first sectors, checked against each other.
pub(crate) fn front(sectors: &[u8]) -> Option<(Head, Vec<Row>)> {
    let head = Head::of_first(sectors)?;
    if head.front_bytes() > sectors.len() / SECTOR * CONTENT {
        return None;
    }
    let mut table = vec![0; ROW * head.count as usize];
    gather(sectors, HEAD, &mut table);
    (head.hash(&table) == head.hash)
        .then(|| (head, table.chunks_exact(ROW).map(Row::decode).collect()))
}

/// Takes the payloads of `rows`, joined, out of sectors in a row, and checks each.
///
/// `at` is where the first payload begins in the sectors' joined contents, `index` the first
/// row's. Fails with the index of the first payload that does not match its checksum.
pub(crate) fn payloads(
    sectors: &[u8],
    at: usize,
    rows: &[Row],
    index: u64,
) -> Result<Vec<Entry>, u64> {
    let len: usize = rows.iter().map(|row| row.len as usize).sum();
    let mut joined = BytesMut::zeroed(len);
    gather(sectors, at, &mut joined);
    let mut joined: Bytes = joined.freeze();
    let mut entries = Vec::with_capacity(rows.len());
    for (row, index) in rows.iter().zip(index..) {
        let payload = joined.split_to(row.len as usize);
        let id = EntryId { term: row.term, index };
        if entry_checksum(id, row.kind, &payload) != row.checksum {
            return Err(index);
        }
        entries.push(Entry { id, kind: row.kind, payload });
    }
    Ok(entries)
}
