//! The bytes that have arrived for a call whose handler does not read now.

use bytes::Bytes;
use std::collections::VecDeque;

/// The length of every block but the last. It is a power of two.
const BLOCK_BYTES: usize = 16 << 10;

/// A queue of bytes that takes about as much memory as its length, which is the charged amount. A
/// single buffer would take up to four times that, because it doubles and keeps its consumed part.
#[derive(Default)]
pub struct Backlog {
    blocks: VecDeque<Vec<u8>>,
}

impl Backlog {
    /// Returns the number of queued bytes.
    pub fn bytes(&self) -> usize {
        self.blocks.back().map_or(0, |last| (self.blocks.len() - 1) * BLOCK_BYTES + last.len())
    }

    /// Appends a copy, because a received part keeps the connection's whole read buffer.
    pub fn push(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let mut block =
                self.blocks.pop_back_if(|last| last.len() < BLOCK_BYTES).unwrap_or_default();
            let (head, rest) = bytes.split_at(bytes.len().min(BLOCK_BYTES - block.len()));
            block.reserve_exact((block.len() + head.len()).next_power_of_two() - block.len());
            block.extend_from_slice(head);
            self.blocks.push_back(block);
            bytes = rest;
        }
    }

    /// Takes the oldest block.
    pub fn pop(&mut self) -> Option<Bytes> {
        self.blocks.pop_front().map(Bytes::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_of_any_length_keep_their_order_and_waste_less_than_half_a_block() {
        let bytes: Vec<u8> = (0..300_000_u32).map(|n| (n % 251) as u8).collect();
        for part_bytes in [1, 7, 10_000, BLOCK_BYTES, 100_000] {
            let (mut backlog, mut taken) = (Backlog::default(), Vec::new());
            bytes.chunks(part_bytes).for_each(|part| backlog.push(part));
            while let Some(block) = backlog.pop() {
                taken.extend_from_slice(&block);
                assert_eq!(taken.len() + backlog.bytes(), bytes.len());
                let memory: usize = backlog.blocks.iter().map(Vec::capacity).sum();
                assert!(memory < backlog.bytes() + BLOCK_BYTES / 2);
            }
            assert!(taken == bytes);
        }
    }
}
