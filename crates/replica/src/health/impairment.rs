//! Lasting faults with which a member still serves. They are named, and fail no probe: a fault that
//! all members share must not take the whole cluster out of service.

/// A fault that needs attention. The numbers are sent to peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Impairment {
    /// Syncs take a good part of the election timeout.
    DiskSlow = 0,
    /// A checkpoint or a repair has failed, and none has succeeded since.
    CheckpointsFail = 1,
    /// The member lacks values, and has found no intact copy.
    ValuesLost = 2,
    /// The member cannot decide its next entry, and needs a peer's checkpoint.
    EntryBlocked = 3,
    /// The member's clock differs from those of most peers.
    ClockDiffers = 4,
    /// Another member keeps the backup for longer.
    RetentionDiffers = 5,
    /// Most peers have other flags for automatic compaction.
    CompactionDiffers = 6,
    /// The member's `--join` leads to another cluster.
    JoinDiffers = 7,
    /// The restored cluster waits for planned members, and serves no keys without their majority.
    RestoreWaits = 8,
    /// A caller without the members' key claims to be of an earlier cluster, with this member in it.
    HistoryDiffers = 9,
}

/// A set of impairments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Impairments(pub(super) u32);

impl Impairment {
    /// All impairments.
    pub const ALL: [Impairment; 10] = [
        Impairment::DiskSlow,
        Impairment::CheckpointsFail,
        Impairment::ValuesLost,
        Impairment::EntryBlocked,
        Impairment::ClockDiffers,
        Impairment::RetentionDiffers,
        Impairment::CompactionDiffers,
        Impairment::JoinDiffers,
        Impairment::RestoreWaits,
        Impairment::HistoryDiffers,
    ];
}

impl Impairments {
    /// Returns the set of those for which `holds` is true.
    pub(crate) fn of(holds: impl Fn(Impairment) -> bool) -> Impairments {
        Impairments(Impairment::ALL.iter().map(|it| u32::from(holds(*it)) << *it as u32).sum())
    }

    /// Returns whether the set has an impairment.
    pub fn contains(self, impairment: Impairment) -> bool {
        self.0 & 1 << impairment as u32 != 0
    }
}
