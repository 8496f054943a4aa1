//! The state that a member publishes after each round.

use crate::backup::meeting;
use crate::health::cluster::{ClusterHealth, Observations, judge_cluster};
use crate::members::upgrade::Upgrade;
use crate::peer::log_identities::LogIdentities;
use crate::peer::supported_levels::Supports;
use crate::space::disk::DiskLevel;
use crate::space::shortage::Shortage;
use crate::state::cluster::ClusterState;
use crate::state::cluster::members::Members;
use raft::{Index, Membership, NodeId, Status};
use std::sync::Arc;
use store::View;

/// The state as readers may see it. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ReadState {
    /// The store. While it holds a partial copy of another cluster, its last whole state if any.
    pub view: View,
    /// False if there is no such state. No client may read `view` then.
    pub is_view_whole: bool,
    /// The store while it holds a partial copy.
    pub partial_copy: Option<Box<View>>,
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
    /// Whether this member hears a leader, and has applied an entry of that leader.
    pub has_quorum: bool,
    /// Whether this member hears a leader, or for how long it has not.
    pub leader_contact: LeaderContact,
    /// The peers that were connected at the last tick.
    pub connected: Arc<[NodeId]>,
    /// The support of those peers and of this member.
    pub supports: Arc<Supports>,
    /// The last entry that this member applied as its leader, with the second that began next.
    pub dated: wire::log::TimeRecord,
    /// How full this member's disk is.
    pub disk: DiskLevel,
    /// The space that this member lacks to become a voter.
    pub shortage: Option<Shortage>,
    /// This member's knowledge of the history.
    pub history: HistoryState,
    /// See [`Config::planned_members`](crate::Config::planned_members); 0 once all have joined.
    pub planned_members: usize,
    /// This member's verdict on itself, and the health reports of its peers.
    pub health: Arc<Observations>,
    /// Whether this leader's log is about to be discarded, so that it should be uploaded at once.
    pub repair_waits_for_archive: bool,
    /// Whether this leader slows its writers, so that a member can catch up.
    pub is_pacing: bool,
    /// The term and the target of this member's last transfer to a member of a higher rank.
    pub last_handover: Option<(raft::Term, NodeId)>,
    /// The reason why this member must stop at once, before this state reaches any reader.
    pub exclusion: Option<Exclusion>,
}

/// A member's knowledge of the history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HistoryState {
    /// Whether a voter has a retention of 0, so that nothing is discarded automatically.
    pub is_kept_whole: bool,
    /// The changes after this revision are new: they are too young to be discarded for space, and
    /// this member has not replayed them at its start.
    pub new_after: i64,
    /// Whether the last compaction was for space, under a limit that has not been raised since.
    pub is_fitted: bool,
}

impl ReadState {
    /// Returns whether the voters of a restored cluster are no majority of its planned members.
    #[inline]
    pub fn lacks_majority(&self) -> bool {
        meeting::lacks_majority(self.planned_members, &self.membership)
    }

    /// Returns whether a restored cluster still lacks that majority, or its first revision. It then
    /// serves no keys, expires no lease, and uploads nothing.
    #[inline]
    pub fn is_restoring(&self) -> bool {
        self.cluster.is_revision_due || self.lacks_majority()
    }

    /// Returns all that the store holds, whether readers may see it or not.
    pub fn stored(&self) -> &View {
        self.partial_copy.as_deref().unwrap_or(&self.view)
    }

    /// Judges the cluster by the health reports that have reached the entry `since`; 0 takes all
    /// recent ones.
    pub fn cluster_health(&self, since: Index) -> ClusterHealth {
        judge_cluster(self.status.id, &self.health, &self.known_members, since)
    }

    /// Returns the progress of an upgrade.
    pub fn upgrade(&self) -> Upgrade {
        Upgrade::new(&self.cluster, &self.supports)
    }

    /// Returns false if this member can tell that no quorum would confirm a read now.
    pub fn may_reach_quorum(&self) -> bool {
        let own = self.status.id;
        match self.leader_contact {
            LeaderContact::Present if self.status.leader != Some(own) => true,
            LeaderContact::Present | LeaderContact::Electing => {
                self.membership.is_quorum(|id| id == own || self.connected.contains(&id))
            }
            LeaderContact::Absent | LeaderContact::LongAbsent => false,
        }
    }
}

/// A member's contact with a leader, as it concerns clients that ask to fail without one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaderContact {
    /// The member leads, or hears its leader.
    Present,
    /// The leader has been missing for less than an election timeout. New calls wait.
    Electing,
    /// The leader has been missing for longer. New calls are refused.
    Absent,
    /// The leader has been missing for three election timeouts. Streams end too, as in etcd.
    LongAbsent,
}

impl LeaderContact {
    /// Returns the contact of a member that has had no leader for so many whole election timeouts.
    pub(crate) fn after_elections(count: u64) -> LeaderContact {
        match count {
            0 => LeaderContact::Electing,
            1 | 2 => LeaderContact::Absent,
            _ => LeaderContact::LongAbsent,
        }
    }
}

/// The reason why a member must stop serving for good.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exclusion {
    /// The cluster has a later log of this member: its directory was wiped, or is a stale copy.
    Stale,
    /// Another member has another timeline, and takes precedence. This member may hold acknowledged
    /// writes that no other member has.
    Diverged,
}
