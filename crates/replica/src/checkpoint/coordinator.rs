//! Routes a member's inputs to the parts of checkpointing, and their decisions to the outbox.

use crate::checkpoint::chunk::ChunkId;
use crate::checkpoint::digests::{StateDigest, StateDigests};
use crate::checkpoint::log_growth::LogGrowth;
use crate::checkpoint::receiving::Receiving;
use crate::checkpoint::repair::Repair;
use crate::checkpoint::retention::Retention;
use crate::checkpoint::work::{CheckpointEvent, CheckpointWork, RestoredState, Written};
use crate::checkpoint::writing::Writing;
use crate::context::Context;
use crate::disk::release::Release;
use crate::outbox::Outbox;
use crate::peer::message::PeerMessage;
use crate::state::entry::Proposal;
use crate::state::feature_level::FeatureLevel;
use crate::state::kind::RequestKind;
use raft::{Entry, Fetch, FetchFor, Index, NodeId, Position};

/// Election timeouts until a failed repair is retried.
const REPAIR_RETRY_ELECTIONS: u64 = 10;

/// Election timeouts for which files and entries are kept after a peer's last request.
const HOLD_ELECTIONS: u64 = 2;

/// The node thread's side of a member's checkpoints.
#[derive(Debug)]
pub(crate) struct Checkpoints {
    writing: Writing,
    repair: Repair,
    retention: Retention,
    pub(crate) receiving: Receiving,
    digests: StateDigests,
    /// The growth of the log since a checkpoint was last due or requested.
    log_growth: LogGrowth,
    /// The last `TakeCheckpoint` entry that this member proposed.
    requested: Position,
    /// Bytes of all data files of the last written checkpoint; 0 after a start.
    bytes: u64,
}

impl Checkpoints {
    /// Creates the checkpoints of a member that starts with the state after this entry.
    pub(crate) fn new(applied: Index) -> Checkpoints {
        Checkpoints {
            writing: Writing::default(),
            repair: Repair::default(),
            retention: Retention::new(applied),
            receiving: Receiving::new(),
            digests: StateDigests::default(),
            log_growth: LogGrowth::default(),
            requested: Position::ORIGIN,
            bytes: 0,
        }
    }

    /// Notes a write of the log.
    pub(crate) fn note_write(&mut self, entries: &[Entry]) {
        self.log_growth.note_write(entries);
    }

    /// Freezes the state if a checkpoint is due after the entry that was just applied.
    pub(crate) fn freeze_if_due(&mut self, context: &mut Context) {
        if let Some(state) = context.state.freeze(context.limits.checkpoint_bytes, &context.node) {
            self.writing.push(state);
            self.log_growth = LogGrowth::default();
        }
    }

    /// Proposes a `TakeCheckpoint` entry if this member leads and the log needs a checkpoint.
    pub(crate) fn propose_if_needed(&mut self, context: &mut Context) {
        // A leader that has applied an entry of its own term has applied all earlier requests.
        if self.needs_request(context) && context.leads(context.state.applied().term) {
            let request = Proposal::encoded(RequestKind::TakeCheckpoint, &[]);
            let entry = request.encode(context.proposals.next_origin());
            if context.node.propose(vec![entry]).is_ok() {
                self.log_growth = LogGrowth::default();
                self.requested = context.node.status().last;
            }
        }
    }

    /// Returns whether the log has grown enough, in entries or in padding, and no request is in
    /// flight. Below feature level 7 each member counts the bytes of entries itself.
    fn needs_request(&self, context: &Context) -> bool {
        let (state, bytes) = (&context.state, context.limits.checkpoint_bytes);
        let is_padded = self.log_growth.wants_checkpoint(bytes, self.bytes);
        if state.feature_level() < FeatureLevel::ONLY_REQUESTED_CHECKPOINTS {
            return is_padded && state.feature_level() >= FeatureLevel::REQUESTED_CHECKPOINTS;
        }
        (is_padded || state.schedule().has_reached(bytes)) && self.requested <= state.applied()
    }

    /// Gives the checkpoint thread its next write, at the end of a round. A repair comes first.
    pub(crate) fn dispatch(&mut self, context: &mut Context, outbox: &mut Outbox) {
        let raft::Status { durable, last, applied, .. } = context.status();
        if self.repair.end_segment(last.index) {
            // The disk thread handles this after all writes so far, including this round's.
            outbox.release(Release { up_to: Index(0), ends_segment: true });
        }
        if self.repair.is_due(context.now, applied, last.index, self.writing.has_queued())
            && self.writing.is_idle()
            && applied <= durable
        {
            self.writing.begin();
            let damage = self.repair.attempt(context.after_elections(REPAIR_RETRY_ELECTIONS));
            let state = context.state.freeze_now(&context.node);
            outbox.checkpoints.push(CheckpointWork::Repair(state, damage));
            return;
        }
        if let Some(state) = self.writing.begin_next(durable) {
            let pinned = self.retention.pinned(context.now);
            outbox.checkpoints.push(CheckpointWork::Write(state, pinned));
        }
        if (self.repair.is_waiting() || self.writing.has_queued()) && self.writing.hurry() {
            outbox.checkpoints.push(CheckpointWork::Hurry);
        }
    }

    /// Starts to rewrite the disk from memory, because a file is corrupt.
    pub(crate) fn on_damage(&mut self, context: &Context, damage: String) {
        if context.state.applied().index > Index(0) {
            self.repair.report(damage, context.after_elections(1));
        }
    }

    /// Handles a result of the checkpoint thread. Returns a received state, which the caller
    /// installs.
    pub(crate) fn on_event(
        &mut self,
        context: &mut Context,
        event: CheckpointEvent,
        outbox: &mut Outbox,
    ) -> Option<RestoredState> {
        match event {
            CheckpointEvent::Written(Written { at, repairs: true, .. }, _) => {
                self.writing.end();
                self.note_checkpoint(context, at.index);
                self.repair.on_written(at.index, context.node.status().last.index);
                cut_log(context, at.index, outbox);
            }
            CheckpointEvent::Written(written, digest) => {
                self.on_written(context, written, digest, outbox);
            }
            CheckpointEvent::Wants { chunk, is_damaged } => {
                self.receiving.on_wanted(context, chunk, is_damaged, outbox);
            }
            CheckpointEvent::Received(restored) => {
                self.receiving.end(context.now);
                self.digests.retain(|id| id != context.id);
                return Some(*restored);
            }
            // The driver exits if this member was outvoted.
            CheckpointEvent::Diverged(_) => {}
            CheckpointEvent::Damaged(damage) => {
                self.writing.end();
                self.on_damage(context, damage);
            }
            CheckpointEvent::GivenUp => {
                // The event does not say whether a write or a transfer failed. The leader repeats
                // its offer, but the cause, such as a full disk, may last a while.
                self.writing.end();
                self.receiving.end(context.after_elections(1));
            }
        }
        None
    }

    /// Notes that the received checkpoint has replaced this member's state.
    pub(crate) fn on_installed(&mut self, context: &Context) {
        self.writing.clear();
        self.note_checkpoint(context, context.state.applied().index);
        // The leader needs a moment to see that it can send entries again.
        self.receiving.pause(context.after_elections(1));
    }

    /// Compares the states that the voters had after the same entry.
    pub(crate) fn on_digest(
        &mut self,
        context: &Context,
        from: NodeId,
        digest: StateDigest,
        outbox: &mut Outbox,
    ) {
        // A learner copied its state from a voter, which would count twice.
        let counts = |id| id == context.id || context.node.membership().is_voter(id);
        if !counts(from) {
            return;
        }
        let voters = context.node.membership().voters().count();
        self.digests.retain(counts);
        let found = self.digests.note(context.id, voters, from, digest);
        outbox.checkpoints.extend(found.map(CheckpointWork::Judge));
    }

    /// Offers the newest checkpoint to peers that need one, and retries a chunk that timed out.
    pub(crate) fn tick(&mut self, context: &Context, outbox: &mut Outbox) {
        if context.now.is_multiple_of(context.limits.election_ticks_max / 4 + 1)
            && let Some(newest) = self.retention.newest()
        {
            let until = context.after_elections(HOLD_ELECTIONS);
            for peer in context.node.peers_without_base() {
                // Other members may send all of the files, but the entries must come from here.
                self.retention.extend_hold(peer, newest, context.now, until);
                outbox.peers.push((peer, PeerMessage::Offer(newest)));
            }
        }
        self.receiving.tick(context, outbox);
    }

    /// Keeps the log for a peer that is sent entries from the disk. Otherwise it could need one
    /// checkpoint after another.
    pub(crate) fn on_fetched(&mut self, context: &Context, fetch: Fetch) {
        if let FetchFor::Peer(peer) = fetch.purpose {
            self.retention.hold(peer, fetch.from.prev(), context.after_elections(HOLD_ELECTIONS));
        }
    }

    /// Has a chunk read for a peer, and keeps its checkpoint.
    pub(crate) fn on_chunk_request(
        &mut self,
        context: &Context,
        from: NodeId,
        chunk: ChunkId,
        outbox: &mut Outbox,
    ) {
        self.retention.hold(from, chunk.checkpoint, context.after_elections(HOLD_ELECTIONS));
        outbox.chunks.push((from, chunk));
    }

    /// Cuts the log after an ordinary checkpoint, and sends its digest to the other members.
    fn on_written(
        &mut self,
        context: &mut Context,
        written: Written,
        digest: StateDigest,
        outbox: &mut Outbox,
    ) {
        self.bytes = written.bytes_in_all;
        self.writing.end();
        self.note_checkpoint(context, written.at.index);
        // This member may have to restart from its older checkpoint.
        let own = context.state.schedule().kept_from().min(written.oldest.index);
        let removable = self.retention.removable(own, context.now);
        cut_log(context, removable, outbox);
        // A release without checkpoints does not know the message.
        if context.state.feature_level() >= FeatureLevel::CHECKPOINTS {
            let members = context.state.members();
            let peers = members.iter().map(|member| member.id).filter(|id| *id != context.id);
            outbox.peers.extend(peers.map(|peer| (peer, PeerMessage::StateDigest(digest.clone()))));
        }
        self.on_digest(context, context.id, digest, outbox);
    }

    fn note_checkpoint(&mut self, context: &Context, index: Index) {
        self.retention.note_checkpoint(index, self.bytes, context.limits.checkpoint_bytes);
    }
}

/// Removes the log up to this entry, in memory and on disk, if all members can receive checkpoints.
fn cut_log(context: &mut Context, index: Index, outbox: &mut Outbox) {
    if context.state.feature_level() >= FeatureLevel::CHECKPOINTS {
        let up_to = context.node.purge(index).position.index;
        outbox.release(Release { up_to, ends_segment: false });
    }
}
