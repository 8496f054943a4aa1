//! The verdict on one member.

/// The reason why a member is unhealthy. The numbers are sent to peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ailment {
    /// The member is shutting down.
    Stopping = 1,
    /// The disk and its reserve are full.
    DiskFull = 2,
    /// The disk completes no writes.
    DiskStalled = 3,
    /// The member hears no leader.
    NoLeader = 4,
    /// The member replaces corrupt data with that of its peers.
    Repairing = 5,
    /// The store does not fit, so the member cannot become a voter.
    Undersized = 6,
    /// The member has a leader, but that leader has no working quorum.
    CannotCommit = 7,
    /// The member lacks entries that were committed a while ago.
    Behind = 8,
    /// The observer receives nothing from the member.
    Unreachable = 9,
    /// The member has not confirmed the entry with which the observer tests the cluster.
    Unconfirmed = 10,
    /// The member reports an ailment of a newer release.
    Unknown = 11,
    /// The member serves no client, because it has a root password and authentication is off.
    Unprotected = 12,
}

impl Ailment {
    /// The ailments that a member can find in itself.
    pub const OWN: [Ailment; 9] = [
        Ailment::Stopping,
        Ailment::DiskFull,
        Ailment::DiskStalled,
        Ailment::NoLeader,
        Ailment::Repairing,
        Ailment::Undersized,
        Ailment::CannotCommit,
        Ailment::Behind,
        Ailment::Unprotected,
    ];

    /// Returns whether the member's acknowledgements are missing, or do not count.
    pub(crate) fn prevents_acknowledging(self) -> bool {
        matches!(self, Ailment::DiskFull | Ailment::DiskStalled | Ailment::Repairing)
    }
}

/// The facts that a member knows about itself.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Symptoms {
    pub(crate) is_stopping: bool,
    pub(crate) is_disk_full: bool,
    pub(crate) is_disk_stalled: bool,
    pub(crate) lacks_leader: bool,
    pub(crate) is_repairing: bool,
    pub(crate) is_undersized: bool,
    pub(crate) lacks_quorum: bool,
    pub(crate) is_behind: bool,
    pub(crate) is_unprotected: bool,
}

/// Judges a member. Of several ailments it names the one that may cause the others.
pub(crate) fn judge_member(symptoms: Symptoms) -> Option<Ailment> {
    let found = [
        (symptoms.is_stopping, Ailment::Stopping),
        (symptoms.is_disk_full, Ailment::DiskFull),
        (symptoms.is_disk_stalled, Ailment::DiskStalled),
        (symptoms.lacks_leader, Ailment::NoLeader),
        (symptoms.is_repairing, Ailment::Repairing),
        (symptoms.is_undersized, Ailment::Undersized),
        (symptoms.lacks_quorum, Ailment::CannotCommit),
        (symptoms.is_behind, Ailment::Behind),
        (symptoms.is_unprotected, Ailment::Unprotected),
    ];
    found.into_iter().find_map(|(holds, ailment)| holds.then_some(ailment))
}
