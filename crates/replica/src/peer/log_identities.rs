//! The identities of the members' logs, as one member's committed entries name them.

use raft::{Admission, Incarnation, Index, Lineage, Node};

/// The identities of all members' logs, as one member's log tells them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogIdentities {
    /// The incarnation of its own log.
    pub own: Incarnation,
    /// The incarnations that count for certain; empty before an admission is committed.
    pub admitted: Admission,
    /// Names the log that all of them share; 0 before its first entry is known to be committed.
    pub history: u64,
    /// The newest committed marks.
    pub lineage: Lineage,
}

impl LogIdentities {
    /// Returns the identities in a node's log that is committed up to `commit`, if they differ from
    /// these.
    pub(crate) fn updated(&self, node: &Node, commit: Index) -> Option<LogIdentities> {
        let (own, admitted, history) = (node.incarnation(), node.admitted(), node.history());
        let is_current = (self.own, &self.admitted, self.history) == (own, admitted, history)
            && self.lineage.at(commit) == node.lineage().at(commit);
        (!is_current).then(|| {
            let (admitted, lineage) = (admitted.clone(), node.lineage().up_to(commit));
            LogIdentities { own, admitted, history, lineage }
        })
    }
}
