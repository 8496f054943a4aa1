//! A member's watch over whether its log still belongs to its cluster.
//!
//! Two histories can part after a handshake has passed. A leader's appends reveal that only to its
//! own members, and a restored cluster does not know those that joined after the copy was made. So
//! members also send their standing to every connected peer after each change of leader or connections.

use super::Replica;
use crate::outbox::Outbox;
use crate::peer::log_identities::LogIdentities;
use crate::peer::message::PeerMessage;
use crate::peer::standing::{Mismatch, Standing};
use crate::read_state::Exclusion;
use crate::state::feature_level::FeatureLevel;
use raft::{Mark, NodeId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The identity of a member's history, and the peers that were sent it.
#[derive(Debug, Default)]
pub(super) struct Histories {
    pub(super) logs: Arc<LogIdentities>,
    pub(super) exclusion: Option<Exclusion>,
    /// The peers that were connected at the last tick.
    pub(super) connected: Arc<[NodeId]>,
    /// Whether this member had a quorum at the last tick.
    had_quorum: bool,
    /// The newest mark in the last standing that was sent on each peer's current stream.
    announced: BTreeMap<NodeId, Mark>,
}

impl Histories {
    /// Notes a new stream, whose handshake may already be outdated.
    pub(super) fn on_connected(&mut self, peer: NodeId) {
        self.announced.remove(&peer);
    }
}

impl Replica {
    /// Returns the identities of all members' logs, as this member's log tells them.
    pub fn logs(&self) -> Arc<LogIdentities> {
        Arc::clone(&self.histories.logs)
    }

    /// Updates the identities of the logs, and has them published if they changed.
    pub(super) fn note_logs(&mut self) {
        let Some(logs) = self.histories.logs.updated(&self.context.node) else {
            return;
        };
        let admitted = logs.admitted.get(&self.context.id);
        if admitted.is_some_and(|admitted| !logs.own.continues(*admitted)) {
            self.exclude(Exclusion::Stale);
        }
        self.histories.logs = Arc::new(logs);
        self.published = None;
    }

    /// Sends this member's standing to the peers that lack its newest mark, if it has a quorum. Runs
    /// at each tick.
    pub(super) fn announce_standing(&mut self, outbox: &mut Outbox) {
        // Only time, or the first message after a silence, changes this without changing the status.
        let has_quorum = self.has_quorum();
        if std::mem::replace(&mut self.histories.had_quorum, has_quorum) != has_quorum {
            self.published = None;
        }
        let connected = || self.context.supported_levels.supporting(FeatureLevel::FIRST);
        if !connected().eq(self.histories.connected.iter().copied()) {
            (self.histories.connected, self.published) = (connected().collect(), None);
            self.histories.announced.clear();
        }
        let newest = self.histories.logs.lineage.at(self.status().commit);
        let Some(mark) = newest.filter(|_| has_quorum) else { return };
        let peers: Vec<_> =
            self.context.supported_levels.supporting(FeatureLevel::STANDINGS).collect();
        for peer in peers {
            if self.histories.announced.insert(peer, mark) != Some(mark) {
                let standing = Box::new(self.standing(peer));
                outbox.peers.push((peer, PeerMessage::Standing(standing)));
            }
        }
    }

    /// Applies the rule of the handshake to a peer's newer standing, and responds if the peer is the
    /// one that must stop.
    pub(super) fn on_standing(&mut self, from: NodeId, theirs: &Standing, outbox: &mut Outbox) {
        let own = self.standing(from);
        if let Err(Mismatch::Stop(exclusion)) = own.check(theirs) {
            self.exclude(exclusion);
        } else if let Err(Mismatch::Stop(_)) = theirs.check(&own) {
            outbox.peers.push((from, PeerMessage::Standing(Box::new(own))));
        }
    }

    /// Returns the standing in the middle of a round, when the log may be ahead of the marks that
    /// were last published.
    fn standing(&mut self, peer: NodeId) -> Standing {
        self.note_logs();
        Standing::of(&self.read_state(), peer)
    }

    /// Makes the next published state tell the driver to stop.
    pub(super) fn exclude(&mut self, exclusion: Exclusion) {
        self.histories.exclusion.get_or_insert(exclusion);
        self.published = None;
    }

    /// Returns whether this member hears a leader, and has applied an entry of that leader.
    pub(super) fn has_quorum(&self) -> bool {
        self.context.node.hears_leader() && self.context.state.applied().term == self.status().term
    }
}
