//! The format of a batch: what one append writes and one sync makes durable.
//!
//! A batch is a head, a table of its entries' ids and checksums, and their payloads; table and head
//! stand again at its end, in another sector. It fills whole blocks. The first batch of a segment is
//! preceded, in the same write, by the segment's header block.

use crate::sector::{BLOCK_SECTORS, CONTENT, content, word32, word64};
use crate::{Entry, EntryId, HardState};
use hash64::Hasher;

/// Bytes of a batch's head.
pub(crate) const HEAD: usize = 104;
/// Bytes of a row of the table.
pub(crate) const ROW: usize = 24;
/// Entries whose payloads are hashed at the same time.
const HASHED_TOGETHER: usize = 4;

pub(crate) const HEAD_MAGIC: u64 = u64::from_le_bytes(*b"RKVBATCH");
pub(crate) const TRAILER_MAGIC: u64 = u64::from_le_bytes(*b"RKVTRAIL");

/// The end of the log after a batch; the next batch names all of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Chain {
    /// Number of the batch; 0 before the first.
    pub(crate) batch: u64,
    /// Hash of the batch, which covers the hash of the one before, and so on.
    pub(crate) hash: u64,
    /// Id of the last entry.
    pub(crate) last: EntryId,
}

impl Chain {
    /// Returns the end of a log that begins after `base` and has no batch yet.
    pub(crate) fn start(wal_id: u64, base: EntryId) -> Chain {
        Chain { batch: 0, hash: Hasher::new(wal_id).finish(), last: base }
    }
}

/// The head of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Head {
    pub(crate) wal_id: u64,
    pub(crate) batch: u64,
    pub(crate) previous_hash: u64,
    pub(crate) previous_last: EntryId,
    pub(crate) hard_state: HardState,
    pub(crate) commit: u64,
    pub(crate) first_index: u64,
    pub(crate) payload_bytes: u64,
    pub(crate) count: u32,
    pub(crate) sectors: u32,
    pub(crate) hash: u64,
}

impl Head {
    pub(crate) fn previous(&self) -> Chain {
        Chain {
            batch: self.batch.wrapping_sub(1),
            hash: self.previous_hash,
            last: self.previous_last,
        }
    }

    /// Returns the end of the log after this batch, whose last entry has this id.
    pub(crate) fn chain(&self, last: EntryId) -> Chain {
        Chain { batch: self.batch, hash: self.hash, last }
    }

    /// Returns the index of the last entry.
    pub(crate) fn last_index(&self) -> u64 {
        (self.first_index + u64::from(self.count)).saturating_sub(1)
    }

    /// Returns the bytes of head and table.
    pub(crate) fn front_bytes(&self) -> usize {
        HEAD + ROW * self.count as usize
    }

    pub(crate) fn encode(&self, magic: u64) -> [u8; HEAD] {
        let words = [
            magic,
            self.wal_id,
            self.batch,
            self.previous_hash,
            self.previous_last.term,
            self.previous_last.index,
            self.hard_state.term,
            self.hard_state.vote,
            self.commit,
            self.first_index,
            self.payload_bytes,
            u64::from(self.count) | u64::from(self.sectors) << 32,
            self.hash,
        ];
        let mut bytes = [0; HEAD];
        for (at, word) in bytes.chunks_exact_mut(8).zip(words) {
            at.copy_from_slice(&word.to_le_bytes());
        }
        bytes
    }

    pub(crate) fn decode(bytes: &[u8], magic: u64) -> Option<Head> {
        let head = Head {
            wal_id: word64(bytes, 8),
            batch: word64(bytes, 16),
            previous_hash: word64(bytes, 24),
            previous_last: EntryId { term: word64(bytes, 32), index: word64(bytes, 40) },
            hard_state: HardState { term: word64(bytes, 48), vote: word64(bytes, 56) },
            commit: word64(bytes, 64),
            first_index: word64(bytes, 72),
            payload_bytes: word64(bytes, 80),
            count: word32(bytes, 88),
            sectors: word32(bytes, 92),
            hash: word64(bytes, 96),
        };
        let plausible = word64(bytes, 0) == magic
            && head.batch > 0
            && head.first_index.checked_add(u64::from(head.count)).is_some()
            && sectors_for(head.count as usize, head.payload_bytes) == Some(head.sectors);
        plausible.then_some(head)
    }

    /// Returns the head that begins a batch's first sector, if this sector is one.
    pub(crate) fn of_first(sector: &[u8]) -> Option<Head> {
        Head::decode(content(sector), HEAD_MAGIC)
    }

    /// Returns the head that ends a batch's last sector, if this sector is one.
    pub(crate) fn of_trailer(sector: &[u8]) -> Option<Head> {
        Head::decode(&content(sector)[CONTENT - HEAD..], TRAILER_MAGIC)
    }

    /// Returns the hash of a batch: its head but for the hash itself, and its table, which holds the
    /// checksums of the payloads.
    pub(crate) fn hash(&self, table: &[u8]) -> u64 {
        let head = self.encode(HEAD_MAGIC);
        Hasher::new(self.wal_id).bytes(&head[..HEAD - 8]).bytes(table).finish()
    }
}

/// A row of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Row {
    pub(crate) term: u64,
    pub(crate) checksum: u64,
    pub(crate) len: u32,
    pub(crate) kind: u8,
}

impl Row {
    pub(crate) fn encode(&self) -> [u8; ROW] {
        let mut bytes = [0; ROW];
        bytes[..8].copy_from_slice(&self.term.to_le_bytes());
        bytes[8..16].copy_from_slice(&self.checksum.to_le_bytes());
        bytes[16..20].copy_from_slice(&self.len.to_le_bytes());
        bytes[20] = self.kind;
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Row {
        Row {
            term: word64(bytes, 0),
            checksum: word64(bytes, 8),
            len: word32(bytes, 16),
            kind: bytes[20],
        }
    }
}

/// Returns the table of a batch with these entries.
pub(crate) fn table_of(entries: &[Entry]) -> Vec<u8> {
    let mut table = Vec::with_capacity(ROW * entries.len());
    for group in entries.chunks(HASHED_TOGETHER) {
        // A short group repeats entries, which takes no longer.
        let lanes: [&Entry; HASHED_TOGETHER] = std::array::from_fn(|nth| &group[nth % group.len()]);
        let hashers = lanes.map(|entry| entry_hasher(entry.id, entry.kind));
        let hashers = Hasher::bytes_of_each(hashers, lanes.map(|entry| &entry.payload[..]));
        for (Entry { id, kind, payload }, hasher) in group.iter().zip(hashers) {
            let (checksum, len) = (hasher.finish(), payload.len() as u32);
            table.extend_from_slice(&Row { term: id.term, checksum, len, kind: *kind }.encode());
        }
    }
    table
}

/// Returns the checksum of an entry: over its id, kind and payload.
pub(crate) fn entry_checksum(id: EntryId, kind: u8, payload: &[u8]) -> u64 {
    entry_hasher(id, kind).bytes(payload).finish()
}

fn entry_hasher(id: EntryId, kind: u8) -> Hasher {
    Hasher::new(id.index).word(id.term).word(u64::from(kind)).clone()
}

/// Returns the number of sectors of a batch: whole blocks, with the trailer's first byte in another
/// sector than the table's last. `None` if that is more than a head can say.
pub(crate) fn sectors_for(count: usize, payload_bytes: u64) -> Option<u32> {
    let front = (HEAD + ROW * count) as u64;
    let content = CONTENT as u64;
    let together = front.checked_mul(2)?.checked_add(payload_bytes)?;
    let mut sectors = together.div_ceil(content).next_multiple_of(BLOCK_SECTORS as u64);
    if (sectors.checked_mul(content)? - front) / content <= (front - 1) / content {
        sectors += BLOCK_SECTORS as u64;
    }
    u32::try_from(sectors).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn head_and_trailer_never_share_a_sector() {
        for count in 0..2000 {
            for payload in [0, 1, 100, 491, 492, 493, 4000] {
                let sectors = sectors_for(count, payload).unwrap() as usize;
                let front = HEAD + ROW * count;
                assert_eq!(sectors % BLOCK_SECTORS, 0);
                assert!(2 * front + payload as usize <= sectors * CONTENT);
                assert!((sectors * CONTENT - front) / CONTENT > (front - 1) / CONTENT);
            }
        }
        for below_max in 0..8192 {
            assert_eq!(sectors_for(1, u64::MAX - below_max), None);
        }
    }
}
