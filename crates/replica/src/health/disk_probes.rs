//! Decides when a member without writes makes its disk complete one, so that a stall shows.
//!
//! Each probe commits the file system's journal, which wears a flash device. So probes are rare,
//! unless the cluster is about to depend on this disk.

use super::Times;
use raft::NodeId;
use std::time::Duration;

/// The longest time without a sync. With the timeout, a stall then shows within a minute.
const IDLE_INTERVAL: Duration = Duration::from_secs(50);
/// The same while the disk counts as slow, so that its recovery shows soon.
const SLOW_INTERVAL: Duration = Duration::from_secs(10);
/// The shortest time between two probes.
const INTERVAL_MIN: Duration = Duration::from_secs(2);

/// The schedule of probes. Times are ticks.
#[derive(Debug, Default)]
pub(crate) struct DiskProbes {
    /// The end of the last sync, or the beginning of the last probe.
    synced_at: u64,
    /// The earliest time for the next probe.
    allowed_at: u64,
    is_requested: bool,
    /// The leader and the number of healthy peers at the last tick.
    seen: (Option<NodeId>, usize),
}

impl DiskProbes {
    /// Asks for a probe, unless a write completes before it begins.
    pub(crate) fn request(&mut self) {
        self.is_requested = true;
    }

    pub(super) fn note_sync(&mut self, now: u64) {
        (self.synced_at, self.is_requested) = (now, false);
    }

    /// Asks for a probe if the leader has changed, or a peer has stopped or failed.
    pub(super) fn note_cluster(&mut self, leader: Option<NodeId>, healthy_peers: usize) {
        let (was_leader, were_healthy) = std::mem::replace(&mut self.seen, (leader, healthy_peers));
        self.is_requested |= leader != was_leader || healthy_peers < were_healthy;
    }

    /// Returns whether a probe begins now.
    pub(super) fn begins(&mut self, now: u64, times: Times, is_slow: bool) -> bool {
        let interval = if is_slow { SLOW_INTERVAL } else { IDLE_INTERVAL };
        let is_due = self.is_requested || now - self.synced_at >= times.ticks(interval);
        let begins = is_due && self.allowed_at <= now;
        if begins {
            self.note_sync(now);
            self.allowed_at = now + times.ticks(INTERVAL_MIN);
        }
        begins
    }
}
