//! The replicated state as of one entry, for a checkpoint.

use crate::state::cluster::ClusterState;
use crate::state::schedule::Schedule;
use raft::{LogBase, Position};
use std::sync::Arc;

/// The replicated state after one entry, to be written to a checkpoint. It shares its memory with the
/// member's.
#[derive(Debug)]
pub struct FrozenState {
    /// The entry, and what consensus must know of those before it.
    pub(crate) base: LogBase,
    /// Whether the log lacks that entry, and is to begin anew after it.
    pub(crate) is_beyond_log: bool,
    pub(crate) cluster: Arc<ClusterState>,
    pub(crate) store: store::Frozen,
    pub(crate) schedule: Schedule,
}

impl FrozenState {
    /// Returns the position of the last entry that the state has applied.
    pub fn at(&self) -> Position {
        self.base.position
    }

    /// Returns the part of the state that is outside the store.
    pub fn cluster(&self) -> &ClusterState {
        &self.cluster
    }
}
