//! The results of a transaction's compares that the checksums of the stored values do not show.
//!
//! The member that takes the transaction finds them, and they travel in its entry. So the entry can be
//! applied again, with the same outcome, after such a value has become unreadable.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use hash64::Hasher;
use values::Stub;

/// Maximum number of orders of one transaction: 1 MiB of its entry.
const ORDERS_MAX: usize = 1 << 17;

/// For some stored values and operands, whether the value is the lesser or the greater one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Orders(BTreeSet<u64>);

/// The key and the stub of a stored value, and an operand.
type Pair<'a> = (&'a [u8], Stub, &'a [u8]);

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

    /// Notes the order of a pair that is not equal.
    pub(crate) fn insert(&mut self, pair: Pair<'_>, order: Ordering) {
        if self.0.len() < ORDERS_MAX {
            self.0.insert(word(pair, order));
        }
    }

    /// Returns the noted order of a pair, or else equality if the checksums are equal.
    pub(crate) fn get(&self, pair @ (_, stub, given): Pair<'_>) -> Option<Ordering> {
        let noted = [Ordering::Less, Ordering::Greater]
            .into_iter()
            .find(|order| self.0.contains(&word(pair, *order)));
        noted.or_else(|| stub.matches(given).then_some(Ordering::Equal))
    }
}

/// Names a value by its stub and not by its revision, which a put that keeps it would change.
fn word((key, stub, given): Pair<'_>, order: Ordering) -> u64 {
    let deciding = &given[..given.len().min(stub.len as usize + 1)];
    let mut hasher = Hasher::new(u64::from(stub.len) << 32 | u64::from(stub.crc));
    hasher.word(key.len() as u64).bytes(key).word(deciding.len() as u64).bytes(deciding);
    hasher.word(order.is_gt().into()).finish()
}
