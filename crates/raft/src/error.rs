//! Errors of requests to a node.

use crate::entry::NodeId;

/// The reason why a node refused a request. Nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestError {
    /// Only the leader can do this; this member does not lead.
    NotLeader {
        /// The leader of the current term, if it is known.
        leader: Option<NodeId>,
    },
    /// Leadership is being transferred. The request can be repeated when that is over.
    Transferring,
    /// No leader is known that could be asked.
    NoLeader,
    /// No voter has this id, or it is the leader itself.
    UnknownPeer(NodeId),
}

/// The reason why a node refused to change the members. Nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeError {
    /// Only the leader can do this; this member does not lead.
    NotLeader {
        /// The leader of the current term, if it is known.
        leader: Option<NodeId>,
    },
    /// Leadership is being transferred. The request can be repeated when that is over.
    Transferring,
    /// An earlier change is not completed, or the leader has just begun. The request can be repeated
    /// when that is over.
    InProgress,
    /// There are no voters, or a voter is also a learner.
    Invalid,
    /// These are the members already.
    Unchanged,
    /// This new voter is not alive, or lacks more than the entries of an election timeout. It must be
    /// a learner first.
    Behind(NodeId),
    /// No majority of the new voters is alive and keeps up: they might never complete the change.
    NoQuorum,
}
