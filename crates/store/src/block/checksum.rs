//! Checksums that detect a change of records in memory. They are never stored.
//!
//! A record is covered from the moment it is written: by the [`Parity`] of the tail, then by the
//! [`Checksum`] of its block. Whenever records move, the new checksum is computed first and the old
//! one is verified afterwards, so corruption never gains a valid checksum.

use hash64::Hasher;

use super::{Block, Head};

/// The XOR of all 8-byte words of a tail's records, and of their ends. It detects any single flipped
/// bit, and costs a put far less than a second hash would.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Parity(u64);

/// A hash of the records that a block still holds, and of the immutable fields of its head.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Checksum(u32);

impl Parity {
    /// Returns the parity of records that are joined in `bytes` and have these `ends`.
    pub(super) fn of(bytes: &[u8], ends: &[usize]) -> Parity {
        Parity(ends.iter().fold(xor_of_words(bytes), |all, end| all ^ *end as u64))
    }

    /// Adds a record that begins at offset `start` of the tail.
    #[inline]
    pub(super) fn add(&mut self, start: usize, record: &[u8]) {
        let words = xor_of_words(record).rotate_left(8 * (start % 8) as u32);
        self.0 ^= words ^ (start + record.len()) as u64;
    }
}

#[inline]
fn xor_of_words(bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks::<8>();
    let last = match bytes.last_chunk::<8>() {
        Some(last) => u64::from_le_bytes(*last).unbounded_shr(64 - 8 * rest.len() as u32),
        None => rest.iter().rfold(0, |word, byte| word << 8 | u64::from(*byte)),
    };
    words.iter().fold(last, |all, word| all ^ u64::from_le_bytes(*word))
}

impl Checksum {
    /// Matches no block. It marks one that was made from corrupt records.
    pub(super) const CORRUPT: Checksum = Checksum(0);

    /// Returns the checksum of a block whose held records have the hash `held_digest`.
    pub(super) fn of(head: &Head, held_digest: u64) -> Checksum {
        let mut hasher = Hasher::new(held_digest);
        hasher.word(head.digest).word(head.deletions).word(head.held).word(u64::from(head.records));
        Checksum(hasher.finish() as u32 | 1)
    }
}

impl Block {
    /// Hashes the block. Returns false if memory has changed since its records were written.
    pub(crate) fn is_intact(&self) -> bool {
        self.head().checksum == self.current_checksum()
    }

    /// Returns whether corruption was found when the block was sealed or repacked. Hashes nothing.
    pub(crate) fn is_known_corrupt(&self) -> bool {
        self.head().checksum == Checksum::CORRUPT
    }

    /// Hashes the records that are held, in the way of [`Tail::digest`](super::Tail::digest).
    pub(super) fn current_checksum(&self) -> Checksum {
        let head = self.head();
        let (mut hasher, mut end) = (Hasher::new(u64::from(head.held.count_ones())), 0);
        for (_, record) in self.held(u64::MAX) {
            end += record.len() as u64;
            hasher.word(end);
        }
        Checksum::of(head, hasher.bytes(&head.bytes).finish())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::block::{EncodedBlock, Tail};
    use crate::{Command, Put, Store};

    /// Returns a store with one full block of four records, and two records in its tail.
    fn store() -> Store {
        let mut store = Store::new();
        for key in 0..6 {
            let put = Put { key: vec![key].into(), value: vec![7; 5].into(), ..Put::default() };
            store.apply(&Command::Put(put)).unwrap();
        }
        store
    }

    fn block() -> Block {
        let block = store().view().history.blocks().next().unwrap().1.clone();
        assert_eq!(block.records(), 4);
        block
    }

    /// Flips a bit of the last value.
    fn flipped(mut block: Block) -> Block {
        let mut bytes = block.head().bytes.to_vec();
        *bytes.last_mut().unwrap() ^= 4;
        block.head_mut().bytes = bytes.into();
        block
    }

    #[test]
    fn flip_before_repacking_stays_detected_through_later_repacks() {
        let thinned = flipped(block()).without(0b0011).unwrap();
        assert!(thinned.is_known_corrupt() && !thinned.is_intact());
        assert!(thinned.without(0b0100).unwrap().is_known_corrupt());
    }

    #[test]
    fn flip_after_repacking_is_detected() {
        let thinned = block().without(0b0011).unwrap();
        assert!(thinned.is_intact());
        assert!(!flipped(thinned).is_intact());
    }

    #[test]
    fn flip_in_a_restored_block_is_detected_whatever_part_was_stored() {
        for (stored, restored) in [(0b1111, 0b1111), (0b1111, 0b1010), (0b1010, 0b1010)] {
            let mut encoded = Vec::new();
            block().encode(0, stored, &mut encoded);
            let block = EncodedBlock::take(&mut &encoded[..]).unwrap().block(restored, restored);
            assert!(block.is_intact());
            assert!(!flipped(block).is_intact(), "{stored:b}, {restored:b}");
        }
    }

    #[test]
    fn flip_in_the_head_is_detected() {
        let changes: [fn(&mut Head); 2] = [|head| head.digest ^= 1, |head| head.deletions ^= 1];
        for change in changes {
            let mut thinned = block().without(0b0011).unwrap();
            change(thinned.head_mut());
            assert!(!thinned.is_intact());
        }
    }

    #[test]
    fn any_flip_in_the_tail_is_detected_before_and_after_sealing() {
        let tail: Tail = store().view().history.tail().1.clone();
        assert!(
            tail.len() > 16
                && tail.is_intact()
                && tail.clone().seal(0, &Default::default()).is_intact()
        );
        for bit in 0..8 * tail.len() {
            let mut tail = tail.clone();
            tail.bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(
                !tail.is_intact() && tail.seal(0, &Default::default()).is_known_corrupt(),
                "bit {bit}"
            );
            assert!(tail.is_intact(), "the next block starts afresh");
        }
    }
}
