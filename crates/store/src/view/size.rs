//! The size of a store, as quotas and the memory limit count it.

use super::View;
use crate::command::{LeaseId, Revision};
use crate::record::{Address, Record};
use crate::span::Span;
use std::ops::{AddAssign, ControlFlow};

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
    fn of(record: &Record<'_>) -> Footprint {
        let (besides, value) = (record.key.len() as u64 + VERSION_OVERHEAD, record.value_len());
        let in_memory = if record.is_long { LONG_VALUE_OVERHEAD } else { value as u64 };
        Footprint { size: besides + value as u64, memory: besides + in_memory }
    }

    fn freed_by(change: &Record<'_>, replaced: Option<Record<'_>>) -> Footprint {
        let mut freed = replaced.as_ref().map_or_else(Footprint::default, Footprint::of);
        if change.is_tombstone() {
            freed += Footprint::of(change);
            freed += Footprint { size: KEY_OVERHEAD, memory: KEY_OVERHEAD };
        }
        freed
    }
}

impl AddAssign for Footprint {
    fn add_assign(&mut self, other: Footprint) {
        (self.size, self.memory) = (self.size + other.size, self.memory + other.memory);
    }
}

/// The kind of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    /// A put of a new key or of a live one.
    Put,
    /// A put of a key whose deletion was still in the history.
    Recreation,
    /// A deletion of a key that has no lease, or whose lease still exists.
    Deletion,
    /// A deletion of a key whose lease has ended.
    Expiry,
}

/// The effect of one put or deletion of a key on the size of the store.
#[derive(Clone, Copy, Debug)]
pub struct ChangeSize {
    /// The address of the change.
    pub at: Address,
    /// The revision of the change.
    pub revision: i64,
    /// The kind of the change.
    pub kind: ChangeKind,
    /// The bytes of the change's own record.
    pub added: Footprint,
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
        let tombstones = self.history.sizes().key_bytes + VERSION_OVERHEAD * self.keys();
        let (size, excess) =
            (self.size(), spare_bytes.map_or(0, |it| tombstones.saturating_sub(it)));
        // In the quota, a byte of memory stands for so many bytes of the size.
        if excess == 0 {
            size
        } else {
            size + (u128::from(excess) * u128::from(size) / u128::from(self.memory())) as u64
        }
    }

    /// Returns the size and the memory without the tombstones, if their keys have the mean length.
    pub fn without_tombstones(&self) -> Footprint {
        let count = self.history.deletions_from(self.first_after(self.compacted().max(0)));
        let each = self.history.sizes().key_bytes / self.history.reachable().max(1);
        let tombstones = count.saturating_mul(each + VERSION_OVERHEAD);
        let [size, memory] = [self.size(), self.memory()].map(|it| it.saturating_sub(tombstones));
        Footprint { size, memory }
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
    /// all changes since the last compaction. With `is_of_memory`, counts only the part that is in
    /// [`View::memory`].
    pub fn history_by_quota(&self, is_of_memory: bool) -> Vec<u64> {
        let mut sizes = vec![0; self.quotas().count()];
        for record in self.records(self.address(Revision(self.compacted().max(0) + 1))) {
            let Some(place) = self.quota_of(record.key) else { continue };
            let freed = Footprint::freed_by(&record, self.replaced_by(&record));
            sizes[place] += if is_of_memory { freed.memory } else { freed.size };
        }
        sizes
    }

    /// Iterates over the sizes of the changes from an address on.
    pub fn change_sizes(&self, from: Address) -> impl Iterator<Item = ChangeSize> {
        self.records(from).map(|record| {
            let prev = self.replaced_by(&record);
            let has_ended = |lease| lease != 0 && self.lease(LeaseId(lease)).is_none();
            let kind = match record.version {
                0 if prev.as_ref().is_some_and(|it| has_ended(it.lease)) => ChangeKind::Expiry,
                0 => ChangeKind::Deletion,
                1 if record.link.is_some() => ChangeKind::Recreation,
                _ => ChangeKind::Put,
            };
            let (added, freed) = (Footprint::of(&record), Footprint::freed_by(&record, prev));
            ChangeSize { at: record.at, revision: record.mod_revision, kind, added, freed }
        })
    }

    /// Returns the version that a change turns into history, even one from before the compaction.
    fn replaced_by(&self, change: &Record<'_>) -> Option<Record<'_>> {
        self.history.get(change.link.filter(|_| change.version != 1)?.prev)
    }
}

#[cfg(test)]
mod tests {
    use crate::{Amount, Command, Compact, DeleteRange, Put, Quota, Store};

    #[test]
    fn history_of_a_quota_is_not_hidden_by_compacted_or_nested_keys() {
        let max = Amount { keys: 9, bytes: 0 };
        let quota = |prefix: &'static str| Command::SetQuota(Quota { prefix: prefix.into(), max });
        let put = |key: &'static str| {
            Command::Put(Put { key: key.into(), value: vec![b'v'; 100].into(), ..Put::default() })
        };
        let mut store = Store::new();
        for command in [
            quota("a/"),
            quota("a/in/"),
            put("a/1"),
            put("a/2"),
            put("a/3"),
            Command::Compact(Compact { revision: 4 }),
            put("a/in/1"),
            put("a/1"),
            Command::DeleteRange(DeleteRange { key: "a/2".into(), ..DeleteRange::default() }),
        ] {
            store.apply(&command).unwrap();
        }
        let view = store.view();
        assert_eq!(view.history_by_quota(false), [view.history_size(), 0]);
    }
}
