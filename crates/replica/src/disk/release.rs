//! Requests to remove the beginning of the log from the disk.

use raft::Index;

/// Entries that the log on disk may give up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Release {
    /// The entries up to this one, which a durable checkpoint holds.
    pub up_to: Index,
    /// The entries up to this one need no room in the reserve any more. A durable checkpoint has
    /// them, or a peer's will replace them.
    pub saved: Index,
    /// Ends the segment that is written first, so that a later release can give it up.
    pub ends_segment: bool,
    /// Afterwards removes the files that are kept for the next segments.
    pub frees_spares: bool,
}

impl Release {
    /// Returns what stands for both.
    pub(crate) fn and(self, other: Release) -> Release {
        let ends_segment = self.ends_segment || other.ends_segment;
        Release {
            up_to: self.up_to.max(other.up_to),
            saved: self.saved.max(other.saved),
            ends_segment,
            frees_spares: self.frees_spares || other.frees_spares,
        }
    }
}
