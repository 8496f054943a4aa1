//! Configuration of a member.

use crate::peer::supported_levels::Support;
use crate::space::quota::Quota;
use crate::state::cluster::members::{Member, Members};
use bytes::Bytes;
use std::time::Duration;
use store::{CostLimits, Footprint};

/// Configuration of a member.
#[derive(Clone, Debug)]
pub struct Config {
    /// Consensus: the member's id, timeouts and limits.
    pub raft: raft::Config,
    /// A random number that names this start of the process; part of the origin of each request.
    pub boot_id: u64,
    /// Random bytes that become the [members' key](crate::ClusterState::member_key), if this member
    /// leads while there is none. If they are empty, it sets none.
    pub spare_key: Bytes,
    /// The members with which the log begins.
    pub members: Vec<Member>,
    /// The list that this member was told when it joined, or has known before. While its own log has not come as far,
    /// that says who its peers are.
    pub known_members: Members,
    /// The number of members that a restored cluster is to have; 0 if it waits for none. It accepts
    /// writes only while a majority of them are its voters, until all have joined.
    pub planned_members: usize,
    /// The length of a tick.
    pub tick: Duration,
    /// Timeout of requests, in ticks.
    pub request_ticks_max: u32,
    /// The most bytes of writes that this member admits to its log while it leads, until they are
    /// applied and on its disk, whether somebody still waits for them or not. Further ones wait; the
    /// last one may exceed it. Its own clients get at most half. While the log is full, the members
    /// take turns, and the leader holds one further write of each peer.
    pub admitted_bytes_max: usize,
    /// Leadership moves to the healthy voter with the highest value.
    pub leader_priority: u32,
    /// Limits of the work between two looks at the clock.
    pub budget: RoundBudget,
    /// Limits of the cost of one step: the same at all members, for ever. Only simulated clusters have
    /// others than the default.
    pub cost_limits: CostLimits,
    /// Bytes of entries, as [`raft::Entry::bytes`] counts them, after which the leader requests a
    /// checkpoint. It bounds the replay at a start. Below feature level 7 each member applies this
    /// limit itself, so it must be the same at all members.
    pub checkpoint_bytes: usize,
    /// Limits of the store and the disk.
    pub space: SpaceLimits,
    /// This member's part in upgrades. Only simulated members have a lower level than their release,
    /// and stand for older releases.
    pub support: Support,
}

/// Limits of the space that a member uses. The default has none.
#[derive(Clone, Copy, Debug, Default)]
pub struct SpaceLimits {
    /// The size of the store at which writes that add data are refused.
    pub quota_bytes: Option<u64>,
    /// The same of the [part that must be in memory](store::View::memory).
    pub memory_bytes: Option<u64>,
    /// The memory for that part and the long values together.
    pub cache_bytes: Option<u64>,
    /// The memory beyond the quota that deletes may take. If the keys are so long that their
    /// tombstones would need more, the rest counts against the quota in advance.
    pub tombstone_bytes_max: Option<u64>,
    /// The [reserve](wal::Options::reserve_bytes) of the disk. All thresholds of free space are
    /// multiples of it.
    pub reserve_bytes: u64,
    /// The part of the volume into which the history is fitted, if the quota is larger.
    pub volume_share_bytes: Option<u64>,
    /// Whether an operator has chosen the quota. The volume then counts only while a disk is low.
    pub is_quota_chosen: bool,
    /// The history that automatic compaction keeps; with `None`, as much as fits into the quota.
    pub retention: Option<HistoryRetention>,
    /// Whether the history stays even if it fills the store.
    pub keeps_all_history: bool,
    /// Whether the log is kept until the backup archive has it, as far as it is for a slow peer.
    pub is_archived: bool,
}

impl SpaceLimits {
    /// Returns both quotas; `u64::MAX` stands for none.
    pub fn quotas(&self) -> Footprint {
        let [size, memory] = [self.quota_bytes, self.memory_bytes].map(|it| it.unwrap_or(u64::MAX));
        Footprint { size, memory }
    }

    /// Returns the size at which a store reaches either quota, if it keeps its ratio of `size` to
    /// `memory`.
    pub fn quota_for(&self, size: u64, memory: u64) -> u64 {
        Quota::of(self.quotas(), Footprint { size, memory }).bytes()
    }
}

/// The history that automatic compaction keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HistoryRetention {
    /// The revisions of this last period.
    Period(Duration),
    /// This number of revisions before the current one.
    Revisions(i64),
}

impl HistoryRetention {
    /// The bits of a code that hold the mode.
    pub(crate) const MODE_BITS: u64 = 3;

    /// Returns the code for [`crate::Declared::compaction`]. In one mode, a higher code keeps more.
    pub fn code(retention: Option<HistoryRetention>) -> u64 {
        match retention {
            None => 1,
            Some(HistoryRetention::Period(period)) => period.as_secs() << 2 | 2,
            Some(HistoryRetention::Revisions(count)) => count.cast_unsigned() << 2 | 3,
        }
    }

    /// Returns the longer of this retention and the one with a code of the same mode.
    pub(crate) fn at_least(self, code: u64) -> HistoryRetention {
        match self {
            Self::Period(own) => Self::Period(own.max(Duration::from_secs(code >> 2))),
            Self::Revisions(own) => Self::Revisions(own.max((code >> 2).cast_signed())),
        }
    }
}

/// Limits of a member's times and work.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) request_ticks_max: u64,
    pub(crate) election_ticks: u64,
    /// An election takes longer only when it has failed.
    pub(crate) election_ticks_max: u64,
    /// The time between two heartbeats.
    pub(crate) heartbeat: Duration,
    pub(crate) heartbeat_ticks: u64,
    /// Bytes of forwarded writes in one message.
    pub(crate) forward_bytes_max: usize,
    pub(crate) admitted_bytes_max: usize,
    pub(crate) round: RoundBudget,
    pub(crate) cost_limits: CostLimits,
    pub(crate) checkpoint_bytes: usize,
}

impl Limits {
    /// Returns the limits of a member with this configuration.
    pub(crate) fn of(config: &Config) -> Limits {
        Limits {
            request_ticks_max: u64::from(config.request_ticks_max),
            election_ticks: u64::from(config.raft.election_ticks),
            election_ticks_max: 2 * u64::from(config.raft.election_ticks),
            heartbeat: config.tick * config.raft.heartbeat_ticks,
            heartbeat_ticks: u64::from(config.raft.heartbeat_ticks),
            forward_bytes_max: config.raft.append_bytes_max,
            admitted_bytes_max: config.admitted_bytes_max,
            round: config.budget,
            cost_limits: config.cost_limits,
            checkpoint_bytes: config.checkpoint_bytes,
        }
    }
}

/// Limits of the work of one round. After it the loop sees whether its turn has lasted long enough: they are
/// small enough that it looks often, and large enough that busy turns are not cut.
#[derive(Clone, Copy, Debug)]
pub struct RoundBudget {
    /// Entries to apply.
    pub entries: usize,
    /// Bytes of entries to apply; one more entry may be begun.
    pub bytes: usize,
    /// Keys that these entries come to, as [`store::Store::total_cost`] counts them; one more entry may be
    /// begun. A request of 60 bytes may come to as many as [`store::CostLimits`] allows.
    pub keys: u64,
    /// Bytes to move while sweeping, as [`store::Store::sweep`] counts them.
    pub sweep_bytes: usize,
}

impl Default for RoundBudget {
    fn default() -> RoundBudget {
        RoundBudget { entries: 256, bytes: 256 << 10, keys: 4096, sweep_bytes: store::SWEEP_BYTES }
    }
}
