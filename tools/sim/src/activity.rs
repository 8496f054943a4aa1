//! Observations of the members that a rule checks later.

use raft::{Index, NodeId};
use std::collections::BTreeMap;

/// Observations that are checked at the end of a turn or in a later phase.
#[derive(Default)]
pub struct Activity {
    /// Members that reported in this turn that their name is published.
    pub named: Vec<NodeId>,
    /// Views of members that reported in this turn that a physical compaction is complete.
    pub swept: Vec<store::View>,
    /// Whether a leader has reported to the operator that a peer lost acknowledged entries.
    pub reported_lost_entries: bool,
    /// The highest index at which any member wrote a scheduled checkpoint.
    pub checkpoint_due: Index,
    /// The newest checkpoint that each member has had.
    pub checkpoints: BTreeMap<NodeId, Index>,
}

impl Activity {
    /// Records a member's new checkpoint. If `was_due`, every member must write one at this index.
    pub fn note_checkpoint(&mut self, id: NodeId, at: Index, was_due: bool) {
        let newest = self.checkpoints.entry(id).or_default();
        *newest = at.max(*newest);
        if was_due {
            self.checkpoint_due = at.max(self.checkpoint_due);
        }
    }
}
