//! The leader's check that a member is ready for its next role.
//!
//! A learner is ready to vote once it has caught up and the store fits into its quota and its disk.
//! Otherwise its alarm would stop all puts, and stopping it could cost the quorum. A removed member
//! is ready to go once its clients have moved to other members.

use super::Replica;
use crate::outbox::Outbox;
use crate::peer::message::PeerMessage;
use crate::state::cluster::members::Member;
use crate::state::feature_level::FeatureLevel;
use raft::{Index, NodeId};
use std::collections::BTreeMap;
use wire::peer::{Readiness, ReadinessRequest};

/// Both sides of the check.
#[derive(Debug, Default)]
pub(super) struct ReadinessChecks {
    /// At the leader: the tick of the next request to each peer, and the peer's last response.
    peers: BTreeMap<NodeId, (u64, Readiness)>,
    /// The entry that this member must apply before its own size says whether it has space.
    catch_up_to: Option<Index>,
    /// The last tick at which this member had a write in flight, or was not removed yet.
    pub(super) busy_at: u64,
}

impl ReadinessChecks {
    /// Discards what a peer has reported, because it may have restarted with other limits.
    pub(super) fn on_connected(&mut self, peer: NodeId) {
        self.peers.remove(&peer);
        self.catch_up_to = None;
    }
}

impl Replica {
    /// Sends the requests that are due, if this member leads. Runs at each tick.
    pub(super) fn request_readiness(&mut self, outbox: &mut Outbox) {
        let (context, list) = (&self.context, self.context.state.member_list());
        if !list.removed.contains(&context.id) || self.pending_writes() > 0 {
            self.readiness.busy_at = context.now;
        }
        if self.status().leader != Some(context.id) {
            return self.readiness.peers.clear();
        }
        for peer in context.supported_levels.supporting(FeatureLevel::READINESS) {
            let is_leaving = list.removed.contains(&peer);
            if list.get(peer).is_none() || !is_leaving && self.membership().is_voter(peer) {
                self.readiness.peers.remove(&peer);
                continue;
            }
            let (due, _) = self.readiness.peers.entry(peer).or_default();
            if *due <= context.now {
                *due = context.now + context.limits.heartbeat_ticks;
                outbox.peers.push((peer, PeerMessage::ReadinessRequest(self.space_demand())));
            }
        }
    }

    pub(super) fn on_readiness_request(
        &mut self,
        from: NodeId,
        request: ReadinessRequest,
        outbox: &mut Outbox,
    ) {
        self.note_demand(from, request);
        let target = *self.readiness.catch_up_to.get_or_insert(Index(request.applied));
        let has_caught_up = self.context.state.applied().index >= target;
        let readiness = Readiness {
            can_vote: has_caught_up && self.shortage().is_none(),
            is_drained: self.is_drained(),
        };
        outbox.peers.push((from, PeerMessage::Readiness(readiness)));
    }

    pub(super) fn on_readiness(&mut self, from: NodeId, readiness: Readiness) {
        if let Some((_, last)) = self.readiness.peers.get_mut(&from) {
            *last = readiness;
        }
    }

    /// Returns whether a member is a voter, or may become one. An older release reports neither its
    /// space nor its links, and is trusted.
    pub(super) fn is_fit_to_vote(&self, id: NodeId) -> bool {
        let mut reporting = self.context.supported_levels.supporting(FeatureLevel::READINESS);
        self.membership().is_voter(id)
            || !reporting.any(|peer| peer == id)
            || self.readiness.peers.get(&id).is_some_and(|(_, last)| last.can_vote)
                && self.strengthens_quorum(id)
    }

    /// Returns whether a member is healthy, and reaches all healthy members that vote or are about to.
    /// Any other would raise the quorum without counting for it.
    fn strengthens_quorum(&self, id: NodeId) -> bool {
        let will_vote = |other: &NodeId| {
            // Of two joiners that do not reach each other, only the first is promoted.
            let is_earlier =
                |it: &Member| !it.is_learner && (it.id < id || self.membership().is_voter(it.id));
            self.context.state.members().iter().any(|it| it.id == *other && is_earlier(it))
        };
        self.cluster_health()
            .members
            .get(&id)
            .is_some_and(|it| it.ailment.is_none() && !it.cut_off_from.iter().any(will_vote))
    }

    /// Returns whether a removed member may still have writes of its clients in flight.
    pub(super) fn is_draining(&self, id: NodeId) -> bool {
        if id == self.context.id {
            return !self.is_drained();
        }
        self.context.node.hears(id)
            && self.context.supported_levels.is_connected(id)
            && !self.readiness.peers.get(&id).is_some_and(|(_, last)| last.is_drained)
    }

    /// A removed member sends its clients away. A heartbeat interval exceeds the round trip in
    /// which their last writes arrive.
    fn is_drained(&self) -> bool {
        self.context.now >= self.readiness.busy_at + self.context.limits.heartbeat_ticks
    }
}
