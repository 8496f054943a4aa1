//! The results of a transaction's compares that need the bytes of stored values.
//!
//! The member that takes the transaction finds them, and they travel in its entry. So the entry can be
//! applied again, with the same outcome, after such a value has become unreadable.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use hash64::Hasher;
use values::Stub;

use crate::record::Record;

/// Maximum number of orders of one transaction: 1 MiB of its entry.
const ORDERS_MAX: usize = 1 << 17;
/// The bits of an order that are those of its version's revision. The others are a hash.
const REVISION_BITS: u64 = (1 << 24) - 1;
const ORDERINGS: [Ordering; 3] = [Ordering::Less, Ordering::Equal, Ordering::Greater];

/// For some stored values and operands, how they compare.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Orders(BTreeSet<u64>);

/// A record, the stub of its value, and an operand.
type Pair<'a> = (&'a Record<'a>, Stub, &'a [u8]);

impl Orders {
    /// Reads the bytes of [`Orders::encode`].
    pub fn decode(bytes: &[u8]) -> Orders {
        Orders(
            bytes.as_chunks().0.iter().take(ORDERS_MAX).copied().map(u64::from_le_bytes).collect(),
        )
    }

    /// Returns eight bytes for each order.
    pub fn encode(&self) -> Vec<u8> {
        self.0.iter().flat_map(|order| order.to_le_bytes()).collect()
    }

    /// Returns whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn insert(&mut self, pair: Pair<'_>, order: Ordering) {
        if self.0.len() < ORDERS_MAX {
            self.0.insert(word(pair, order));
        }
    }

    /// Returns the order that was noted for this version.
    pub(crate) fn get(&self, pair: Pair<'_>) -> Option<Ordering> {
        ORDERINGS.into_iter().find(|order| self.0.contains(&word(pair, *order)))
    }

    /// Returns the order if bytes with the same length and checksum are equal: those of the operand,
    /// or of another version. That is false for values that contain their own CRC, so it is the last resort.
    pub(crate) fn infer(&self, pair @ (_, stub, given): Pair<'_>) -> Option<Ordering> {
        let is_noted =
            |word: u64| self.0.range(word & !REVISION_BITS..=word | REVISION_BITS).next().is_some();
        let noted = ORDERINGS.into_iter().find(|order| is_noted(word(pair, *order)));
        noted.or_else(|| stub.matches(given).then_some(Ordering::Equal))
    }
}

fn word((record, stub, given): Pair<'_>, order: Ordering) -> u64 {
    let deciding = &given[..given.len().min(stub.len as usize + 1)];
    let mut hasher = Hasher::new(u64::from(stub.len) << 32 | u64::from(stub.crc));
    hasher
        .word(record.key.len() as u64)
        .bytes(record.key)
        .word(deciding.len() as u64)
        .bytes(deciding);
    let hash = hasher.word((order as i64 + 1).cast_unsigned()).finish();
    hash & !REVISION_BITS | record.mod_revision.cast_unsigned() & REVISION_BITS
}
