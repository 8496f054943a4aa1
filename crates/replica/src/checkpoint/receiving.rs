//! Catching up from another member's checkpoint: accepting an offer and requesting its chunks.
//!
//! The leader offers its newest checkpoint to a peer that needs entries which it has removed. If
//! the transfer is aborted, the leader repeats the offer soon, and files that arrived are reused.

use crate::checkpoint::chunk::{Chunk, ChunkId};
use crate::checkpoint::sources::{Early, Sources};
use crate::checkpoint::work::CheckpointWork;
use crate::context::Context;
use crate::outbox::Outbox;
use crate::peer::message::PeerMessage;
use crate::state::cluster::members::Members;
use raft::{Index, NodeId};

/// The receiving side of checkpoint transfers.
#[derive(Debug)]
pub(crate) struct Receiving {
    transfer: Transfer,
    /// Outlasts an aborted transfer, so that restarts of the transfer do not hide a long wait.
    wait: Wait,
}

#[derive(Debug)]
enum Transfer {
    /// Offers are accepted from this tick on.
    Idle {
        offers_from: u64,
    },
    Active(Sources),
}

/// The time for which this member has needed a checkpoint and applied nothing.
#[derive(Debug, Default)]
struct Wait {
    /// The last offer that was accepted.
    offered: Index,
    /// The last applied entry as of the last tick.
    applied: Index,
    since: u64,
}

impl Receiving {
    pub(super) fn new() -> Receiving {
        Receiving { transfer: Transfer::Idle { offers_from: 0 }, wait: Wait::default() }
    }

    /// Returns whether this member has waited so long that its clients should use another one.
    /// It is not waiting if it applies entries: a new leader may still have them.
    pub(crate) fn is_far_behind(&self, context: &Context) -> bool {
        let applied = context.state.applied().index;
        matches!(self.transfer, Transfer::Active(_))
            && self.wait.offered > applied
            && self.wait.applied == applied
            && context.now > self.wait.since + context.limits.election_ticks_max
    }

    /// Returns whether this member was offered a checkpoint that it has not reached yet.
    pub(crate) fn is_needed(&self, context: &Context) -> bool {
        self.wait.offered > context.state.applied().index
    }

    /// Accepts a leader's offer, unless a transfer is active. Any of `members` may send the files.
    pub(crate) fn on_offer(
        &mut self,
        context: &Context,
        (leader, index): (NodeId, Index),
        members: &Members,
        outbox: &mut Outbox,
    ) {
        let applied = context.state.applied().index;
        let Transfer::Idle { offers_from } = self.transfer else { return };
        if index <= applied || context.now < offers_from {
            return;
        }
        let others = members.all.iter().map(|member| member.id);
        let others = others.filter(|id| *id != context.id && *id != leader);
        self.transfer = Transfer::Active(Sources::new(others, leader));
        if self.wait.offered <= applied {
            self.wait.since = context.now;
        }
        self.wait.offered = index;
        outbox.checkpoints.push(CheckpointWork::Receive(index, context.state.view()));
    }

    /// Requests the chunk that the checkpoint thread needs next, and those `ahead` of it.
    /// `is_damaged` if the previous one completed a corrupt file.
    pub(super) fn on_wanted(
        &mut self,
        context: &Context,
        (chunk, ahead): (ChunkId, &[ChunkId]),
        is_damaged: bool,
        outbox: &mut Outbox,
    ) {
        let Transfer::Active(sources) = &mut self.transfer else { return };
        let source = sources.want(chunk, is_damaged, context.after_elections(1));
        match source.and_then(|source| sources.take_early(source, chunk)) {
            Some(Early { source, response: Some(chunk), .. }) => {
                self.on_chunk(context, source, chunk, outbox)
            }
            Some(Early { source, .. }) if is_reachable(context, source) => {}
            _ => self.request(context, source.map(|source| (source, chunk)), outbox),
        }
        let Transfer::Active(sources) = &mut self.transfer else { return };
        let requests = sources.request_early(chunk, ahead, |source| is_reachable(context, source));
        outbox
            .peers
            .extend(requests.into_iter().map(|(to, id)| (to, PeerMessage::ChunkRequest(id))));
    }

    /// Passes a requested chunk to the checkpoint thread, or asks another source if it is empty.
    pub(crate) fn on_chunk(
        &mut self,
        context: &Context,
        from: NodeId,
        chunk: Chunk,
        outbox: &mut Outbox,
    ) {
        if let Transfer::Active(sources) = &mut self.transfer
            && sources.take(from, &chunk)
        {
            outbox.checkpoints.push(CheckpointWork::Take(chunk));
        }
        self.retry(context, outbox);
    }

    /// Extends the timeout of a chunk while bytes arrive from its source over a slow link.
    pub(crate) fn on_contact(&mut self, context: &Context, peer: NodeId) {
        if let Transfer::Active(sources) = &mut self.transfer {
            sources.on_contact(peer, context.after_elections(1));
        }
    }

    pub(super) fn tick(&mut self, context: &Context, outbox: &mut Outbox) {
        let applied = context.state.applied().index;
        if self.wait.applied != applied {
            (self.wait.applied, self.wait.since) = (applied, context.now);
        }
        self.retry(context, outbox);
    }

    /// Ends the active transfer, if any, and accepts offers again from the tick `offers_from` on.
    pub(super) fn end(&mut self, offers_from: u64) {
        if matches!(self.transfer, Transfer::Active(_)) {
            self.pause(offers_from);
        }
    }

    /// Accepts no offer before the tick `offers_from`.
    pub(super) fn pause(&mut self, offers_from: u64) {
        self.transfer = Transfer::Idle { offers_from };
    }

    /// Asks the next source if the current one lacks the chunk or has timed out.
    fn retry(&mut self, context: &Context, outbox: &mut Outbox) {
        let Transfer::Active(sources) = &mut self.transfer else { return };
        let next = sources.retry(context.now, context.after_elections(1));
        self.request(context, next, outbox);
    }

    /// Sends the `next` request, or aborts the transfer if every source has failed. A disconnected
    /// source is skipped at once, because a quorum needs this member most when another one is down.
    fn request(&mut self, context: &Context, next: Option<(NodeId, ChunkId)>, outbox: &mut Outbox) {
        if matches!(&self.transfer, Transfer::Active(sources) if sources.are_exhausted()) {
            self.end(context.now);
        }
        let Some((source, chunk)) = next else { return };
        if is_reachable(context, source) {
            outbox.peers.push((source, PeerMessage::ChunkRequest(chunk)));
        } else {
            self.on_chunk(context, source, Chunk::missing(chunk), outbox);
        }
    }
}

fn is_reachable(context: &Context, source: NodeId) -> bool {
    context.supported_levels.is_connected(source) || context.status().leader == Some(source)
}
