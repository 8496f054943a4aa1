//! The size of a store, as quotas and the memory limit count it.

use super::View;
use crate::command::Revision;
use crate::span::Span;
use std::ops::ControlFlow;

/// Bytes of memory that a key takes in the tree, as `tests/store_memory.rs` measures it.
const KEY_OVERHEAD: u64 = 20;
/// Bytes of memory that a version takes beyond its key and value.
pub(crate) const VERSION_OVERHEAD: u64 = 16;
/// Bytes of memory that a separate value takes while it is not cached: its stub, and its offset.
const SEPARATE_OVERHEAD: u64 = 16;

/// Bytes of memory that a lease with one key takes in a member: here, and for its expiry.
pub const LEASE_OVERHEAD: u64 = 200;

/// Bytes of memory that an empty store takes: the block that is being filled.
const EMPTY_STORE_BYTES: u64 = 16 << 10;

impl View {
    /// Returns the bytes of keys and values of all versions held, and of what the index holds of long
    /// keys besides. It is the one figure that depends on how far the store has been swept, and when.
    pub fn bytes(&self) -> u64 {
        self.history.bytes() + self.tree.separator_bytes()
    }

    /// Returns about how much memory the store takes without its [`values::Cache`], in bytes.
    pub fn memory(&self) -> u64 {
        let sizes = self.history.sizes();
        self.size() - sizes.separate_bytes.saturating_sub(SEPARATE_OVERHEAD * sizes.separate)
    }

    /// Returns the size of the store, in bytes: the keys and values of all versions held, and what each
    /// key, each version and each lease takes besides.
    pub fn size(&self) -> u64 {
        let besides = KEY_OVERHEAD * self.tree.keys()
            + VERSION_OVERHEAD * self.history.reachable()
            + LEASE_OVERHEAD * self.leases.len() as u64;
        EMPTY_STORE_BYTES + self.bytes() + besides
    }

    /// Returns the part of [`View::size`] that a compaction at the current revision would free.
    /// Reads all keys.
    pub fn history_size(&self) -> u64 {
        let mut live = 0;
        self.scan_live(&Span::new(b"\0", b"\0"), &mut |record| {
            live += record.payload_len();
            ControlFlow::Continue(())
        });
        self.history.bytes().saturating_sub(live)
            + VERSION_OVERHEAD * self.history.reachable().saturating_sub(self.keys())
            + KEY_OVERHEAD * self.tree.keys().saturating_sub(self.keys())
    }

    /// Returns for each quota about the part of [`View::history_size`] whose innermost quota it is. Reads
    /// all changes since the last compaction.
    pub fn history_by_quota(&self) -> Vec<u64> {
        let mut sizes = vec![0; self.quotas().count()];
        let first = self.change(self.address(Revision(self.compacted().max(0) + 1)));
        for change in std::iter::successors(first, |it| self.change(it.next())) {
            if let Some(place) = self.quota_of(change.key()) {
                sizes[place] += change.payload_len() + VERSION_OVERHEAD;
            }
        }
        let live = self.quotas().map(|(_, used)| used.bytes + VERSION_OVERHEAD * used.keys);
        sizes.into_iter().zip(live).map(|(all, live)| all.saturating_sub(live)).collect()
    }
}
