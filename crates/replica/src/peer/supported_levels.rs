//! The feature levels that the members' releases support, and when the cluster's level may rise.

use crate::state::cluster::members::Member;
use crate::state::feature_level::FeatureLevel;
use crate::state::unsupported::Unsupported;
use raft::{NodeId, Term};
use std::collections::{BTreeMap, BTreeSet};

/// The facts about a member's process that decide whether the feature level may rise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Support {
    /// The highest level that its release supports.
    pub level: FeatureLevel,
    /// Whether it has `--hold-upgrade`, or may be [unprotected](crate::Ailment::Unprotected).
    pub holds: bool,
}

impl Support {
    /// This release without `--hold-upgrade`.
    pub const LATEST: Support = Support { level: FeatureLevel::LATEST, holds: false };

    /// Returns the level to which `current` may rise without a request. A hold keeps the way back
    /// only to the previous release, and a new cluster has no release to return to.
    pub(crate) fn automatic_level(self, current: FeatureLevel) -> FeatureLevel {
        if self.holds && current > FeatureLevel::FIRST {
            self.level.min(current.max(FeatureLevel::PREVIOUS))
        } else {
            self.level
        }
    }
}

/// The [`Support`] of each connected member.
pub type Supports = BTreeMap<NodeId, Support>;

/// The levels that members support, as far as this member has heard.
#[derive(Debug)]
pub(crate) struct SupportedLevels {
    own: Support,
    peers: Supports,
    /// The members that hold a pending upgrade, because they may be unprotected.
    pub(crate) unprotected: BTreeSet<NodeId>,
    /// The level that this member last proposed, and its term: once is enough.
    proposed: Option<(Term, FeatureLevel)>,
}

impl SupportedLevels {
    pub(crate) fn new(own: Support) -> SupportedLevels {
        SupportedLevels {
            own,
            peers: BTreeMap::new(),
            unprotected: BTreeSet::new(),
            proposed: None,
        }
    }

    /// Notes what the release that a peer runs now supports.
    pub(crate) fn note(&mut self, peer: NodeId, supported: Support) {
        self.peers.insert(peer, supported);
    }

    /// Forgets the release of a peer that is not connected any more: it may come back with an older one.
    pub(crate) fn forget(&mut self, peer: NodeId) {
        self.peers.remove(&peer);
    }

    /// Iterates over the connected peers.
    pub(crate) fn connected(&self) -> impl Iterator<Item = NodeId> {
        self.peers.keys().copied()
    }

    /// Iterates over the connected peers and this member.
    pub(crate) fn all(&self, own: NodeId) -> impl Iterator<Item = (NodeId, Support)> {
        let all = self.peers.iter().map(|(id, support)| (*id, *support)).chain([(own, self.own)]);
        all.map(|(id, it)| {
            (id, Support { holds: it.holds || self.unprotected.contains(&id), ..it })
        })
    }

    /// Returns whether a peer is connected.
    pub(crate) fn is_connected(&self, peer: NodeId) -> bool {
        self.peers.contains_key(&peer)
    }

    /// Checks that this release can follow a log of this level.
    pub(crate) fn check(&self, level: FeatureLevel) -> Result<(), Unsupported> {
        Unsupported::check_level(level, self.own.level)
    }

    /// Whether `current` is as high as this release can go.
    pub(crate) fn is_latest(&self, current: FeatureLevel) -> bool {
        current >= self.own.level
    }

    /// Returns the level that the leader of `term` should propose, if all `members` that are
    /// connected or waited for allow more than `current`.
    pub(crate) fn next(
        &self,
        current: FeatureLevel,
        term: Term,
        own: NodeId,
        members: &[Member],
        is_waited_for: impl Fn(NodeId) -> bool,
    ) -> Option<FeatureLevel> {
        let supported = |id: NodeId| {
            let support = self.all(own).find(|(member, _)| *member == id);
            support.map_or(current, |(_, it)| it.automatic_level(current))
        };
        let counts = |id: &NodeId| *id == own || self.peers.contains_key(id) || is_waited_for(*id);
        let all = members.iter().map(|member| member.id).filter(counts).map(supported).min()?;
        (all > current && !self.has_proposed(term, all)).then_some(all)
    }

    /// Returns whether this member has proposed this level, or a higher one, in this term.
    pub(crate) fn has_proposed(&self, term: Term, level: FeatureLevel) -> bool {
        self.proposed.is_some_and(|proposed| proposed.0 == term && proposed.1 >= level)
    }

    pub(crate) fn note_proposed(&mut self, term: Term, level: FeatureLevel) {
        self.proposed = Some((term, level));
    }
}
