//! Outputs of a member.

use crate::checkpoint::chunk::ChunkId;
use crate::checkpoint::work::CheckpointWork;
use crate::disk::release::Release;
use crate::peer::log_identities::LogIdentities;
use crate::peer::message::PeerMessage;
use crate::peer::standing::Exclusion;
use crate::reply::{Reply, RequestId};
use crate::state::cluster::ClusterState;
use crate::state::cluster::members::Members;
use raft::{Fetch, Membership, NodeId, Notice, Persist, Status};
use std::sync::Arc;
use store::View;

/// The effects of a round. The driver first makes `published` the state that readers
/// see, then delivers `replies`; the rest is in no need of order.
#[derive(Debug, Default)]
pub struct Outbox {
    /// Messages that may leave at once.
    pub peers: Vec<(NodeId, PeerMessage)>,
    /// Writes, in order, with the messages that wait for them.
    pub persists: Vec<Persist>,
    /// Entries to be read back from the log.
    pub fetches: Vec<Fetch>,
    /// Answers to clients.
    pub replies: Vec<(RequestId, Reply)>,
    /// Facts about peers' disks that an operator should know.
    pub notices: Vec<Notice>,
    /// The state as readers may see it, if it changed.
    pub published: Option<ReadState>,
    /// Work at the checkpoints, in order, in the background.
    pub checkpoints: Vec<CheckpointWork>,
    /// Chunks of checkpoints to be read for peers.
    pub chunks: Vec<(NodeId, ChunkId)>,
    /// Entries that the log on disk may give up.
    pub release: Option<Release>,
    /// There is more to do, without any input: the next round should come soon.
    pub more: bool,
}

impl Outbox {
    /// Lets the log on disk give up entries.
    pub(crate) fn release(&mut self, release: Release) {
        self.release = Some(self.release.unwrap_or_default().and(release));
    }
}

/// The state as readers may see it. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ReadState {
    /// The store.
    pub view: View,
    /// The member's place in the cluster.
    pub status: Status,
    /// The replicated state outside the store.
    pub cluster: Arc<ClusterState>,
    /// The newest list that this member knows. Its driver connects it to those, and ends it when it is gone.
    pub known_members: Members,
    /// The members that consensus counts, after the last entry that is applied.
    pub membership: Arc<Membership>,
    /// Whether this member elects itself and commits without anybody else.
    pub is_alone: bool,
    /// The identities of the members' logs.
    pub logs: Arc<LogIdentities>,
    /// Whether this member has applied an entry of its current leader.
    pub has_quorum: bool,
    /// The reason why this member must stop at once, before this state reaches any reader.
    pub exclusion: Option<Exclusion>,
}
