//! The memory that sweeps have released, and that old views still keep.
//!
//! Each piece of it is counted once, until its last view drops it. So views that share a piece do
//! not pay twice, and views of different ages cannot exceed a bound together. An estimate for each
//! reader decides only which readers must end when that total is too large.

use crate::lock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, OnceLock, Weak};

/// The retained memory of a member, and the readers that hold views for long.
#[derive(Debug, Default)]
pub struct Retention {
    bytes: Arc<AtomicU64>,
    /// Each reader, after the number of full blocks in its view. Taken by any thread, for one pass.
    holds: Mutex<Vec<(u64, Weak<AtomicU64>)>>,
}

/// A reader's account: the bytes that were released from the blocks of its view. The reader keeps
/// at most these. Clones share the account.
#[derive(Clone, Debug, Default)]
pub struct Hold(Arc<AtomicU64>);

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
            block >= *end || hold.upgrade().map(|hold| hold.fetch_add(bytes, Relaxed)).is_some()
        });
    }

    /// Returns false if the readers keep more than `bytes_max`, and this is among the largest.
    pub fn affords(&self, hold: &Hold, bytes_max: u64) -> bool {
        if self.bytes() <= bytes_max {
            return true;
        }
        let holds = lock(&self.holds);
        let charges = holds.iter().filter_map(|(_, hold)| Some(hold.upgrade()?.load(Relaxed)));
        let (sum, largest) = charges.fold((0, 0), |(sum, max), it| (sum + it, it.max(max)));
        // The total also has the view of a checkpoint, which no reader can free.
        sum <= bytes_max || hold.0.load(Relaxed) < largest / 2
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
}
