//! The feature level of a cluster: what its log may hold.
//!
//! Members of two neighbouring releases form one cluster while it is upgraded, and all of them apply the
//! same log. So a new kind of entry, or a new layout, is written only at a feature level that every
//! member supports. The level itself is replicated: it starts at 1 and rises by an entry that the leader
//! proposes when all members are connected to it and have said in the handshake that they support
//! more. It never falls: a release that does not support it cannot read the log, and says so.
//! A member that has never joined holds the level for a few seconds only.
//!
//! | level | since then the log may hold |
//! |--:|---|
//! | 1 | puts, deletions, transactions, compactions, attributes of members, feature levels |
//! | 2 | entries of layout 2, which say on whose behalf a request was made |
//! | 3 | the same; since then its beginning may be gone, and a checkpoint stand for it |
//! | 4 | requests of the leader for a checkpoint |
//! | 5 | leases that are granted and revoked |
//! | 6 | changes of members |

use crate::members::Member;
use raft::{NodeId, Term};
use std::collections::BTreeMap;

/// A feature level; see the module's documentation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FeatureLevel(pub u32);

impl FeatureLevel {
    /// The level at which every log starts.
    pub const FIRST: FeatureLevel = FeatureLevel(1);
    /// The highest level that this release supports.
    pub const LATEST: FeatureLevel = FeatureLevel(6);
    /// Since this level entries may have layout 2.
    pub(crate) const CALLERS: FeatureLevel = FeatureLevel(2);
    /// Since this level all members can take a checkpoint of another one, so logs may be cut.
    pub(crate) const CHECKPOINTS: FeatureLevel = FeatureLevel(3);
    /// Since this level a leader may have all members take a checkpoint.
    pub(crate) const REQUESTED_CHECKPOINTS: FeatureLevel = FeatureLevel(4);
    /// Since this level the members may change.
    pub const MEMBERS: FeatureLevel = FeatureLevel(6);
    /// Since this level there may be leases.
    pub const LEASES: FeatureLevel = FeatureLevel(5);
}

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

    /// Returns whether a peer is connected.
    pub(crate) fn is_connected(&self, peer: NodeId) -> bool {
        self.peers.contains_key(&peer)
    }

    /// Checks that this release can follow a log of this level.
    ///
    /// # Panics
    /// If it cannot: this member would differ from those that can.
    pub(crate) fn check(&self, level: FeatureLevel) {
        assert!(
            level <= self.own,
            "the log is of feature level {}, and this release supports {}: start the newer release",
            level.0,
            self.own.0,
        );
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
