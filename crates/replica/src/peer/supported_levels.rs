//! The feature levels that the members' releases support, and when the cluster's level may rise.

use crate::state::cluster::members::Member;
use crate::state::feature_level::FeatureLevel;
use crate::state::unsupported::Unsupported;
use raft::{NodeId, Term};
use std::collections::BTreeMap;

/// The levels that members support, as far as this member has heard.
#[derive(Debug)]
pub(crate) struct SupportedLevels {
    own: FeatureLevel,
    peers: BTreeMap<NodeId, FeatureLevel>,
    /// The level that this member last proposed, and its term: once is enough.
    proposed: Option<(Term, FeatureLevel)>,
}

impl SupportedLevels {
    pub(crate) fn new(own: FeatureLevel) -> SupportedLevels {
        SupportedLevels { own, peers: BTreeMap::new(), proposed: None }
    }

    /// Notes what the release that a peer runs now supports.
    pub(crate) fn note(&mut self, peer: NodeId, supported: FeatureLevel) {
        self.peers.insert(peer, supported);
    }

    /// Forgets the release of a peer that is not connected any more: it may come back with an older one.
    pub(crate) fn forget(&mut self, peer: NodeId) {
        self.peers.remove(&peer);
    }

    /// Iterates over the connected peers that support this level.
    pub(crate) fn supporting(&self, level: FeatureLevel) -> impl Iterator<Item = NodeId> {
        self.peers.iter().filter(move |(_, supported)| **supported >= level).map(|(id, _)| *id)
    }

    /// Iterates over the connected peers that do not support this level.
    pub(crate) fn lacking(&self, level: FeatureLevel) -> impl Iterator<Item = NodeId> {
        self.peers.iter().filter(move |(_, supported)| **supported < level).map(|(id, _)| *id)
    }

    /// Returns whether a peer is connected.
    pub(crate) fn is_connected(&self, peer: NodeId) -> bool {
        self.peers.contains_key(&peer)
    }

    /// Checks that this release can follow a log of this level.
    pub(crate) fn check(&self, level: FeatureLevel) -> Result<(), Unsupported> {
        Unsupported::check_level(level, self.own)
    }

    /// Whether `current` is as high as this release can go.
    pub(crate) fn is_latest(&self, current: FeatureLevel) -> bool {
        current >= self.own
    }

    /// Returns the level that the leader of `term` should propose, if all `members` support more than
    /// `current` that are connected, or waited for.
    pub(crate) fn next(
        &self,
        current: FeatureLevel,
        term: Term,
        own: NodeId,
        members: &[Member],
        is_waited_for: impl Fn(NodeId) -> bool,
    ) -> Option<FeatureLevel> {
        let supported = |id: NodeId| {
            let of_peer = self.peers.get(&id).copied().unwrap_or(FeatureLevel::FIRST);
            if id == own { self.own } else { of_peer }
        };
        let counts = |id: &NodeId| *id == own || self.peers.contains_key(id) || is_waited_for(*id);
        let all = members.iter().map(|member| member.id).filter(counts).map(supported).min()?;
        (all > current && self.proposed != Some((term, all))).then_some(all)
    }

    pub(crate) fn note_proposed(&mut self, term: Term, level: FeatureLevel) {
        self.proposed = Some((term, level));
    }
}
