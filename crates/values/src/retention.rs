//! The memory that sweeps have released, and that old views still keep.
//!
//! Each piece of it is counted once, until its last view drops it. So views that share a piece do
//! not pay twice, and views of different ages cannot exceed a bound together. An estimate for each
//! reader decides only which readers must end when that total is too large.

use crate::lock;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, OnceLock, Weak};

/// The retained memory of a member, and the readers that hold views for long.
#[derive(Debug, Default)]
pub struct Retention {
    bytes: Arc<AtomicU64>,
    /// Each reader, after the number of full blocks in its view. Taken by any thread, for one pass.
    holds: Mutex<Vec<(u64, Weak<Mutex<Account>>)>>,
}

/// A reader's account: the bytes that were released from the blocks of its view. The reader keeps
/// at most these. Clones share the account.
#[derive(Clone, Debug, Default)]
pub struct Hold(Arc<Mutex<Account>>);

/// Locked for one change or reading.
#[derive(Debug, Default)]
struct Account {
    /// The first block that the reader still has.
    first: u64,
    by_block: BTreeMap<u64, u64>,
    bytes: u64,
}

impl Hold {
    /// Ends the charges for the blocks below `first`, which the reader has dropped.
    pub fn release_before(&self, first: u64) {
        let account = &mut *lock(&self.0);
        account.first = first;
        account.bytes -=
            account.by_block.extract_if(..first, |_, _| true).map(|(_, bytes)| bytes).sum::<u64>();
    }
}

impl Account {
    fn charge(&mut self, block: u64, bytes: u64) {
        if block >= self.first {
            *self.by_block.entry(block).or_default() += bytes;
            self.bytes += bytes;
        }
    }
}

/// A part of a piece of memory. It keeps the piece's released bytes in the total until it is dropped.
#[derive(Debug, Default)]
pub struct Retained {
    total: OnceLock<Arc<AtomicU64>>,
    bytes: AtomicU64,
}

impl Retention {
    /// Returns the bytes that were released, and are not yet freed.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    /// Notes that so many bytes of a piece are released in all. Copies of a store may each report it.
    pub fn count(&self, piece: &Retained, bytes: u64) {
        let added = bytes.saturating_sub(piece.bytes.fetch_max(bytes, Relaxed));
        piece.total.get_or_init(|| Arc::clone(&self.bytes)).fetch_add(added, Relaxed);
    }

    /// Charges a reader from now on for the blocks with numbers below `end`.
    pub fn register(&self, hold: &Hold, end: u64) {
        let mut holds = lock(&self.holds);
        holds.retain(|(_, hold)| hold.strong_count() > 0);
        holds.push((end, Arc::downgrade(&hold.0)));
    }

    /// Charges released bytes of a block to the readers whose views have that block.
    pub fn charge(&self, block: u64, bytes: u64) {
        lock(&self.holds).retain(|(end, hold)| {
            block >= *end || hold.upgrade().map(|hold| lock(&hold).charge(block, bytes)).is_some()
        });
    }

    /// Returns false if the readers keep more than `bytes_max`, and this is among the largest.
    pub fn affords(&self, hold: &Hold, bytes_max: u64) -> bool {
        if self.bytes() <= bytes_max {
            return true;
        }
        let holds = lock(&self.holds);
        let charges = holds.iter().filter_map(|(_, hold)| Some(lock(&*hold.upgrade()?).bytes));
        let (sum, largest) = charges.fold((0, 0), |(sum, max), it| (sum + it, it.max(max)));
        // The total also has the view of a checkpoint, which no reader can free.
        sum <= bytes_max || lock(&hold.0).bytes < largest / 2
    }
}

impl Drop for Retained {
    fn drop(&mut self) {
        if let Some(total) = self.total.get() {
            total.fetch_sub(*self.bytes.get_mut(), Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{BlockValues, Cache, Hold};
    use std::sync::Arc;

    #[test]
    fn swept_unwritten_value_counts_once_until_it_is_dropped() {
        let (cache, holds) = (Arc::<Cache>::default(), <[Hold; 3]>::default());
        let block = BlockValues::unwritten(&cache, 1, vec![vec![0; 1000].into()], 0);
        holds.iter().zip([7, 8, 8]).for_each(|(hold, end)| cache.retention.register(hold, end));
        // A checkpoint sweeps its own copy of the store.
        assert!(block.forget(0) && block.forget(0));
        cache.retention.charge(7, 1000);
        let afforded = |bytes| holds.each_ref().map(|hold| cache.retention.affords(hold, bytes));
        assert_eq!((afforded(1000), afforded(999)), ([true; 3], [true, false, false]));
        drop(block);
        assert_eq!(afforded(0), [true; 3]);
    }

    #[test]
    fn reader_does_not_pay_for_passed_blocks_that_a_checkpoint_keeps() {
        let (retention, hold, piece) =
            (super::Retention::default(), Hold::default(), super::Retained::default());
        retention.register(&hold, 10);
        retention.count(&piece, 200);
        retention.charge(1, 100);
        assert!(!retention.affords(&hold, 50));
        hold.release_before(3);
        retention.charge(2, 100);
        assert!(retention.affords(&hold, 50));
    }

    #[test]
    fn reader_with_half_of_the_largest_charge_must_end_too() {
        let (retention, piece) = (super::Retention::default(), super::Retained::default());
        let holds = <[Hold; 3]>::default();
        holds.iter().for_each(|hold| retention.register(hold, 10));
        retention.count(&piece, 100);
        [(1, 50), (2, 1), (3, 49)].into_iter().for_each(|(at, bytes)| retention.charge(at, bytes));
        holds[1].release_before(2);
        holds[2].release_before(3);
        assert_eq!(holds.each_ref().map(|hold| retention.affords(hold, 99)), [false, false, true]);
    }
}
