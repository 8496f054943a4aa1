//! Encodes batches for the disk.

use crate::batch::{Chain, HEAD, HEAD_MAGIC, Head, TRAILER_MAGIC, sectors_for, table_of};
use crate::block_buffer::BlockBuffer;
use crate::sector::{BLOCK, CONTENT, SECTOR, Salt, scatter, scatter_zeros, seal};
use crate::segment_header::SegmentHeader;
use crate::{Entry, HardState};

/// Encodes one batch. It is measured first, so that there can be a segment with room for it.
pub(crate) struct BatchEncoder<'a> {
    entries: &'a [Entry],
    payload_bytes: u64,
    sectors: u32,
}

/// The state of the log that a batch's head repeats.
pub(crate) struct LogState {
    /// The end of the log before the batch.
    pub(crate) chain: Chain,
    pub(crate) hard_state: HardState,
    pub(crate) commit: u64,
}

impl<'a> BatchEncoder<'a> {
    /// Measures a batch of these entries; `None` if it is longer than a head can say.
    pub(crate) fn new(entries: &'a [Entry]) -> Option<BatchEncoder<'a>> {
        let payload_bytes = entries.iter().map(|entry| entry.payload.len() as u64).sum();
        let sectors = sectors_for(entries.len(), payload_bytes)?;
        Some(BatchEncoder { entries, payload_bytes, sectors })
    }

    /// Returns the length of the batch on disk, in bytes.
    pub(crate) fn len(&self) -> u64 {
        u64::from(self.sectors) * SECTOR as u64
    }

    /// Fills `buffer` with the bytes to write at `offset` of a segment of `segment_len` bytes: the
    /// batch, after the segment's header block if `offset` is 0. Returns the batch's head.
    pub(crate) fn encode(
        &self,
        log: &LogState,
        salt: Salt,
        offset: u64,
        segment_len: u64,
        buffer: &mut BlockBuffer,
    ) -> Head {
        let lead = if offset == 0 { BLOCK } else { 0 };
        buffer.set_len(lead + self.sectors as usize * SECTOR);
        if lead > 0 {
            let header = SegmentHeader { salt, len: segment_len, previous: log.chain };
            buffer[..lead].fill(0);
            for sector in buffer[..lead].chunks_exact_mut(SECTOR) {
                scatter(sector, 0, &header.encode());
            }
        }
        let head = self.fill(log, salt.wal_id, &mut buffer[lead..]);
        for (position, sector) in buffer.chunks_exact_mut(SECTOR).enumerate() {
            let at = offset + (position * SECTOR) as u64;
            seal(sector, at, salt, head.batch, position as u32);
        }
        head
    }

    /// Fills in all contents: nothing shows of what the sectors held before.
    fn fill(&self, log: &LogState, wal_id: u64, sectors: &mut [u8]) -> Head {
        let table = table_of(self.entries);
        let mut at = HEAD + table.len();
        for entry in self.entries {
            scatter(sectors, at, &entry.payload);
            at += entry.payload.len();
        }
        let next = log.chain.last.index + 1;
        let mut head = Head {
            wal_id,
            batch: log.chain.batch + 1,
            previous_hash: log.chain.hash,
            previous_last: log.chain.last,
            hard_state: log.hard_state,
            commit: log.commit,
            first_index: self.entries.first().map_or(next, |entry| entry.id.index),
            payload_bytes: self.payload_bytes,
            count: self.entries.len() as u32,
            sectors: self.sectors,
            hash: 0,
        };
        head.hash = head.hash(&table);
        scatter(sectors, 0, &head.encode(HEAD_MAGIC));
        scatter(sectors, HEAD, &table);
        let end = self.sectors as usize * CONTENT;
        scatter_zeros(sectors, at, end - HEAD - table.len());
        scatter(sectors, end - HEAD - table.len(), &table);
        scatter(sectors, end - HEAD, &head.encode(TRAILER_MAGIC));
        head
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::EntryId;
    use crate::batch_decoder::{find, front, payloads};

    fn entries(count: u64, len: usize) -> Vec<Entry> {
        (1..=count)
            .map(|index| Entry {
                id: EntryId { term: 1, index },
                kind: 1,
                payload: Bytes::from(vec![index as u8; len]),
            })
            .collect()
    }

    #[test]
    fn batch_is_decoded_as_encoded() {
        let salt = Salt::of_written(5, 1);
        for (count, len) in [(0, 0), (1, 0), (1, 280), (20, 0), (40, 1), (3, 5000), (500, 17)] {
            for slot in [0, BLOCK] {
                let entries = entries(count, len);
                let encoder = BatchEncoder::new(&entries).unwrap();
                let chain = Chain::start(5, EntryId::default());
                let hard_state = HardState { term: 1, vote: 2 };
                let log = LogState { chain, hard_state, commit: 3 };
                let mut buffer = BlockBuffer::default();
                let head = encoder.encode(&log, salt, slot as u64, 1 << 20, &mut buffer);
                // A buffer that held other bytes before.
                let mut used = BlockBuffer::zeroed(buffer.len());
                used.fill(0xa5);
                encoder.encode(&log, salt, slot as u64, 1 << 20, &mut used);
                assert!(*used == *buffer, "what was there before shows");
                let mut segment = vec![0; slot];
                segment.extend_from_slice(&buffer);
                let found = find(&segment, salt, slot).unwrap();
                assert_eq!(found.end, segment.len());
                assert_eq!(found.head.previous(), chain);
                assert_eq!(found.head, head);
                assert_eq!(encoder.len(), (found.end - found.start) as u64);
                assert_eq!(found.rows.len() as u64, count);
                let at = found.head.front_bytes();
                let back = payloads(&segment[found.start..], at, &found.rows, 1).unwrap();
                assert_eq!(back, entries);
                assert_eq!(front(&segment[found.start..]).unwrap().1, found.rows);
                let last = &segment[found.end - SECTOR..];
                assert_eq!(Head::of_trailer(last), Some(found.head));
            }
        }
    }
}
