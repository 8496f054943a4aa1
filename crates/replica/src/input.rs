//! Inputs of a member.

use crate::checkpoint::chunk::Chunk;
use crate::checkpoint::work::CheckpointEvent;
use crate::peer::message::PeerMessage;
use crate::peer::supported_levels::Support;
use crate::reply::{LeaseQuery, RequestId};
use crate::state::entry::Proposal;
use raft::{Entry, Fetch, Index, NodeId, Ticket};
use store::{CommandValues, LeaseId};

/// Everything that can happen to a member.
#[derive(Debug)]
pub enum Input {
    /// A tick of time passed.
    Tick,
    /// Ticks were skipped, because the process did not run.
    Resumed,
    /// This second of Unix time has begun since the last round.
    Second(u64),
    /// The backup archive has the entries up to this one.
    Archived(Index),
    /// The backup archive needs a recent checkpoint. Only a leader can request one.
    CheckpointWanted,
    /// A message from a peer.
    Peer(NodeId, PeerMessage),
    /// There is a new connection to a peer, perhaps in place of an older one. What was sent to it
    /// before may be lost; what is sent from now on goes to the new connection.
    Connected(NodeId),
    /// A peer's handshake has named its highest feature level, and whether it holds upgrades.
    Supports(NodeId, Support),
    /// The connection to a peer broke: a hint.
    Disconnected(NodeId),
    /// Bytes of a long message from a peer are arriving: it is alive, though nothing it says can be
    /// read yet.
    Contact(NodeId),
    /// A forward to this peer was certainly not sent, as far as this copy of it goes: this is what
    /// the peer would have answered ([`PeerMessage::refusal`]).
    NotSent(NodeId, PeerMessage),
    /// A client wants something written.
    Propose {
        /// The request that is answered.
        request: RequestId,
        /// The write.
        proposal: Proposal,
    },
    /// A client wants to read what is current.
    Read {
        /// The request that is answered.
        request: RequestId,
    },
    /// A client wants a lease renewed, or to know how long it lives.
    Lease {
        /// The request that is answered.
        request: RequestId,
        /// The lease.
        lease: LeaseId,
        /// The question about it.
        query: LeaseQuery,
    },
    /// This write, and all before it, are on disk.
    Persisted(Ticket),
    /// Entries that were asked for.
    Fetched(Fetch, Vec<Entry>),
    /// Leadership shall move, to anybody if none is named.
    Transfer {
        /// The request that is answered.
        request: RequestId,
        /// The new leader.
        to: Option<NodeId>,
    },
    /// An operator wants this member to free the disk space that it does not need.
    Defragment {
        /// The request that is answered.
        request: RequestId,
    },
    /// The member has begun to shut down, so its peers must not count on it.
    Stopping,
    /// A measurement of the disk's space. A disk that reports none for seconds counts as stalled.
    DiskSpace(wal::Space),
    /// An operator asks for this member's state, so an idle disk is probed now.
    ProbeDisk,
    /// A durable write to the idle disk has taken this long.
    DiskProbed(std::time::Duration),
    /// The member's memory limit has changed, and with it these limits.
    Resized {
        /// The new limits of the store.
        space: crate::SpaceLimits,
        /// The new [`Config::admitted_bytes_max`](crate::Config::admitted_bytes_max).
        admitted_bytes_max: usize,
    },
    /// The process now has this much memory for long values, including what they take already.
    MemoryForValues(u64),
    /// This member's part in following another cluster has changed.
    Following(crate::FollowingHealth),
    /// The facts that the driver supplies for the health report have changed.
    Declared(crate::Declared),
    /// The files of checkpoints have changed.
    Checkpoints(CheckpointEvent),
    /// Something on this member's disk is damaged, as this line says. It is rewritten from memory,
    /// from the intact parts, and from the peers.
    Damaged(String),
    /// The values that the entry with this index needs were read, or could not be.
    ValuesRead(Index, Option<Box<CommandValues>>),
    /// A chunk that a peer asked for was read.
    ChunkRead(NodeId, Chunk),
    /// Nobody waits for this reply any more. What was proposed stays proposed.
    Cancel(RequestId),
}
