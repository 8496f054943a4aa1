//! The space that a learner lacks to become a voter.

/// The reason why a member stays a learner. At least one of the two options is set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shortage {
    /// The size of the leader's store. This member may hold only a part of it so far.
    pub store_bytes: u64,
    /// The part of that size which must be in memory.
    pub memory_bytes: u64,
    /// The quota that this member needs, if its own is smaller.
    pub quota_bytes: Option<u64>,
    /// The further free space that its disk needs, if any.
    pub disk_bytes: Option<u64>,
}
