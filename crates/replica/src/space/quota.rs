//! The quota of the store, and the alarm that follows it.

use crate::state::cluster::alarms::{Alarm, AlarmCause};
use raft::NodeId;
use store::Footprint;

/// The part of the quota beyond which history is discarded.
pub(super) const HIGH_PERCENT: u64 = 90;
/// The alarm clears once the quota divided by this has been freed. Without such a margin it would
/// clear at once, because the refused write took no space.
const FREED_PART: u64 = 20;
/// The free space beyond that margin for which an alarm waits at most.
const REQUEST_BYTES_MAX: u64 = 16 << 20;

/// The maximum size of a store, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Quota(u64);

impl Quota {
    pub(crate) fn new(bytes: u64) -> Quota {
        Quota(bytes)
    }

    /// Returns the size at which a store reaches either quota, if it keeps its ratio of size to memory.
    pub(crate) fn of(quotas: Footprint, Footprint { size, memory }: Footprint) -> Quota {
        let of_memory = if size == memory || quotas.memory == u64::MAX {
            quotas.memory
        } else {
            let scaled = u128::from(quotas.memory) * u128::from(size) / u128::from(memory.max(1));
            u64::try_from(scaled).unwrap_or(u64::MAX)
        };
        Quota(of_memory.min(quotas.size))
    }

    pub(crate) fn bytes(self) -> u64 {
        self.0
    }

    /// Returns the quota that another voter needs beside this one: enough for the store and some
    /// growth, or as much as this one, so that a member can be replaced in a full cluster.
    pub(crate) fn needed_beside(self, store_bytes: u64) -> u64 {
        self.0.min(store_bytes.saturating_add(store_bytes / FREED_PART))
    }

    /// Returns whether a store of this size may take `more` bytes.
    pub(crate) fn allows(self, store_bytes: u64, more: u64) -> bool {
        store_bytes + more < self.0
    }

    /// Returns whether a store of this size uses more than half of the quota.
    pub(crate) fn is_half_used(self, store_bytes: u64) -> bool {
        store_bytes > self.0 / 2
    }

    /// Returns the alarm of a member whose store of this size has no space for a write.
    pub(crate) fn alarm(self, member: NodeId, store_bytes: u64) -> Alarm {
        let free_bytes_wanted = self.0.saturating_sub(store_bytes) + self.0 / FREED_PART;
        Alarm { member, cause: AlarmCause::Quota, free_bytes_wanted }
    }

    /// Returns whether enough was freed, or the quota raised, since the `alarm` was raised.
    pub(super) fn has_freed(self, alarm: Alarm, store_bytes: u64) -> bool {
        let margin = self.0 / FREED_PART;
        // Otherwise the quota was lowered since, and even an empty store could keep the alarm.
        let is_of_this_quota = alarm.free_bytes_wanted <= self.0.saturating_add(margin);
        let wanted = if is_of_this_quota { alarm.free_bytes_wanted } else { margin };
        // The quota also falls with the share of long values.
        let wanted = wanted.min(margin + REQUEST_BYTES_MAX);
        self.0.saturating_sub(store_bytes) >= wanted.max(1)
    }
}

/// Returns whether the alarm of a member with these quotas ends at this use of the store.
///
/// The alarm of a very long put may wait for more space than the `live` keys leave. That put must not
/// stop all others, so nine tenths are then enough.
pub(super) fn clears(alarm: Alarm, quotas: Footprint, used: Footprint, live: Footprint) -> bool {
    let (quota, compacted) = (Quota::of(quotas, used), Quota::of(quotas, live));
    quota.has_freed(alarm, used.size)
        || used.size <= quota.0 / 100 * HIGH_PERCENT
            && !compacted.has_freed(alarm, live.size.saturating_add(compacted.0 / 100))
}
