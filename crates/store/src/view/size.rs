//! The size of a store, as quotas and the memory limit count it.

use super::View;
use crate::command::Revision;
use crate::history::Sizes;
use crate::record::Address;
use std::ops::{AddAssign, Sub};

/// Bytes of memory that a key takes in the tree, as `tests/store_memory.rs` measures it.
const KEY_OVERHEAD: u64 = 20;
/// Bytes of memory that a version takes beyond its key and value.
const VERSION_OVERHEAD: u64 = 16;
/// Bytes of memory that a long value takes while it is not cached: its stub, and its offset.
const LONG_VALUE_OVERHEAD: u64 = 16;

/// Bytes of memory that a lease with one key takes in a member: here, and for its expiry.
pub const LEASE_OVERHEAD: u64 = 200;

/// Bytes of memory that an empty store takes: the block that is being filled.
const EMPTY_STORE_BYTES: u64 = 16 << 10;

/// A number of bytes for each of the two quotas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    /// Bytes of [`View::size`].
    pub size: u64,
    /// Bytes of [`View::memory`].
    pub memory: u64,
}

impl Footprint {
    /// Returns the footprint of some versions, and of so many keys in the tree.
    fn of(versions: &Sizes, keys: u64) -> Footprint {
        let size = versions.bytes + VERSION_OVERHEAD * versions.records + KEY_OVERHEAD * keys;
        let stubs = LONG_VALUE_OVERHEAD * versions.long_values;
        Footprint { size, memory: size - versions.long_value_bytes + stubs }
    }
}

impl AddAssign for Footprint {
    fn add_assign(&mut self, other: Footprint) {
        (self.size, self.memory) = (self.size + other.size, self.memory + other.memory);
    }
}

/// Subtracts down to 0.
impl Sub for Footprint {
    type Output = Footprint;

    fn sub(self, other: Footprint) -> Footprint {
        let size = self.size.saturating_sub(other.size);
        Footprint { size, memory: self.memory.saturating_sub(other.memory) }
    }
}

/// The effect of one put or deletion of a key on the size of the store.
#[derive(Clone, Copy, Debug)]
pub struct ChangeSize<'a> {
    /// The address of the following change.
    pub next: Address,
    /// The revision of the change.
    pub revision: i64,
    /// The key.
    pub key: &'a [u8],
    /// The bytes of the version that a put has added; 0 for a deletion.
    pub put: Footprint,
    /// The bytes that a compaction frees once it includes the change.
    pub freed: Footprint,
}

impl View {
    /// Returns the bytes of keys and values of all versions held, and of what the index holds of long
    /// keys besides. It is the one figure that depends on how far the store has been swept, and when.
    pub fn bytes(&self) -> u64 {
        self.history.bytes() + self.tree.separator_bytes()
    }

    /// Returns about how much memory the store takes without its [`values::Cache`], in bytes.
    ///
    /// A member allows half as much again for blocks and pages. Keys that have outlived the versions
    /// around them need more, because each keeps a block, so the result then rises to cover those.
    pub fn memory(&self) -> u64 {
        let sizes = self.history.sizes();
        let records = self.size()
            - sizes.long_value_bytes.saturating_sub(LONG_VALUE_OVERHEAD * sizes.long_values);
        records.max((records + self.history.structure_bytes()) / 3 * 2)
    }

    /// Returns the size of the store, in bytes: the keys and values of all versions held, and what each
    /// key, each version and each lease takes besides.
    pub fn size(&self) -> u64 {
        let besides = KEY_OVERHEAD * self.tree.keys()
            + VERSION_OVERHEAD * self.history.reachable()
            + LEASE_OVERHEAD * self.leases.len() as u64;
        EMPTY_STORE_BYTES + self.bytes() + besides
    }

    /// Returns [`View::size`], plus the memory beyond `spare_bytes` that deleting all keys may add,
    /// because each tombstone repeats its key.
    pub fn charged_bytes(&self, spare_bytes: Option<u64>) -> u64 {
        match self.tombstone_excess(spare_bytes) {
            0 => self.size(),
            _ => self.charged(spare_bytes).size,
        }
    }

    /// Returns [`View::charged_bytes`] for both quotas.
    pub fn charged(&self, spare_bytes: Option<u64>) -> Footprint {
        let (size, memory, excess) =
            (self.size(), self.memory(), self.tombstone_excess(spare_bytes));
        // In the quota, a byte of memory stands for so many bytes of the size.
        let of_size = (u128::from(excess) * u128::from(size) / u128::from(memory)) as u64;
        Footprint { size: size + of_size, memory: memory + excess }
    }

    fn tombstone_excess(&self, spare_bytes: Option<u64>) -> u64 {
        let tombstones = self.live.key_bytes + VERSION_OVERHEAD * self.live.records;
        spare_bytes.map_or(0, |spare| tombstones.saturating_sub(spare))
    }

    /// Returns the bytes that a compaction at the current revision would free.
    pub fn history_size(&self) -> Footprint {
        Footprint::of(self.history.sizes(), self.tree.keys())
            - Footprint::of(&self.live, self.keys())
    }

    /// Iterates over the sizes of the changes from an address on.
    pub fn change_sizes(&self, from: Address) -> impl Iterator<Item = ChangeSize<'_>> {
        self.records(from).map(|record| {
            // The version that becomes history, even one from before the compaction.
            let replaced = record.link.filter(|_| record.version != 1);
            let replaced = replaced.and_then(|link| self.history.get(link.prev));
            let mut freed =
                replaced.map_or_else(Footprint::default, |it| Footprint::of(&Sizes::of(&it), 0));
            let mut put = Footprint::default();
            match record.is_tombstone() {
                true => freed += Footprint::of(&Sizes::of(&record), 1),
                false => put += Footprint::of(&Sizes::of(&record), 0),
            }
            let (next, revision) = (self.history.next(record.at), record.mod_revision);
            ChangeSize { next, revision, key: record.key, put, freed }
        })
    }

    /// Iterates over the sizes of the changes after a revision that are not compacted.
    pub fn change_sizes_after(&self, revision: i64) -> impl Iterator<Item = ChangeSize<'_>> {
        self.change_sizes(self.address(Revision(revision.max(self.compacted) + 1)))
    }

    /// Iterates over an even sample of the changes that are not compacted: those of about
    /// `blocks_max` blocks.
    pub fn sample_of_changes(&self, blocks_max: u64) -> impl Iterator<Item = ChangeSize<'_>> {
        let (first, end) = (self.address(Revision(self.compacted + 1)), self.end());
        let step = (end.block() - first.block()) / blocks_max + 1;
        (first.block()..=end.block()).step_by(step as usize).flat_map(move |block| {
            let changes = self.change_sizes(first.max(Address::new(block, 0)));
            changes.take_while(move |it| it.next <= Address::new(block + 1, 0))
        })
    }
}
