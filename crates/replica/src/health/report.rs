//! The report that each member sends to all of its peers several times a second.

use super::agreement::Retention;
use super::impairment::Impairments;
use super::member::Ailment;
use raft::{Index, NodeId};
use std::collections::BTreeMap;
use store::Footprint;
use wire::peer as pb;

/// A member's report on itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HealthReport {
    /// The member's verdict on itself; `None` if it is healthy.
    pub ailment: Option<Ailment>,
    /// The faults with which the member still serves.
    pub impairments: Impairments,
    /// Whether the member has no leader, or one that cannot commit. Another ailment may hide that.
    pub lacks_quorum: bool,
    /// The last entry that the member has both applied and synced.
    pub reached: Index,
    /// The member's `--leader-priority`.
    pub priority: u32,
    /// The member's part in following another cluster.
    pub following: FollowingHealth,
    /// The peers whose health reports the member receives, with the last `reached` of each.
    pub heard: BTreeMap<NodeId, Index>,
    /// The limits that the member sets for the store.
    pub capacity: Capacity,
    /// The facts that the member's driver has supplied.
    pub declared: Declared,
    /// In a message, the second of Unix time that begins next at the member. Otherwise 0.
    pub second: u64,
}

/// The limits that one member sets for the store and its history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Capacity {
    /// The quotas; 0 if they are not known yet.
    pub quotas: Footprint,
    /// The part of its volume into which the history must fit, if it must.
    pub volume_share_bytes: Option<u64>,
    /// Whether its retention is 0.
    pub keeps_all_history: bool,
    /// The last compaction for space that it knows of: the revision, and the limits that were
    /// reached, or 0. Members pass this on, so that it outlasts their restarts.
    pub fitted: (i64, Footprint),
}

/// The facts about a member that only its driver knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Declared {
    /// The retention of its backup.
    pub retention: Retention,
    /// The [code](crate::HistoryRetention::code) of its automatic compaction; 0 if it is unknown.
    pub compaction: u64,
    /// The stop that it is about to allow, or has allowed.
    pub reservation: Option<Reservation>,
    /// Whether its `--join` leads to another cluster.
    pub is_split: bool,
    /// See [`Impairment::HistoryDiffers`](crate::Impairment). Peers receive only the impairment.
    pub is_contested: bool,
    /// Whether it has `--root-password`, and so needs authentication to be on.
    pub has_root_password: bool,
}

/// A reservation for a stop, which lets only one member be stopped at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reservation {
    /// The member that is to stop.
    pub member: NodeId,
    /// False while the reservation is compared with those at other members.
    pub is_granted: bool,
}

/// The faults of a member whose cluster follows another. They are no ailments, because the member still
/// counts for the quorum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FollowingHealth {
    /// Whether the member has no complete copy to serve, or relays to a source that does not respond.
    pub refuses_clients: bool,
    /// Whether the member does not reach the source, so that nothing is copied while it leads.
    pub lacks_source: bool,
}

impl HealthReport {
    /// Returns the member's claim to leadership. Reaching the source counts more than any priority.
    pub(crate) fn rank(&self) -> u64 {
        u64::from(!self.following.lacks_source) << 32 | u64::from(self.priority)
    }

    /// Returns an upper bound of the encoded length.
    pub(crate) fn bytes(&self) -> usize {
        20 * self.heard.len() + 211
    }

    pub(crate) fn encode(self) -> pb::Vitals {
        let (heard, heard_reached) = self.heard.iter().map(|(id, index)| (id.0, index.0)).unzip();
        let Declared { retention, compaction, reservation, is_split, has_root_password, .. } =
            self.declared;
        pb::Vitals {
            ailment: self.ailment.map_or(0, |ailment| ailment as u32),
            impairments: self.impairments.0,
            lacks_quorum: self.lacks_quorum,
            reached: self.reached.0,
            priority: self.priority,
            refuses_clients: self.following.refuses_clients,
            lacks_source: self.following.lacks_source,
            heard,
            heard_reached,
            second: self.second,
            retention_seconds: retention.seconds,
            bases_min: retention.bases_min,
            compaction,
            reserved: reservation.map_or(0, |it| it.member.0),
            is_reservation_granted: reservation.is_some_and(|it| it.is_granted),
            is_split,
            has_root_password,
            quota_bytes: self.capacity.quotas.size,
            memory_quota_bytes: self.capacity.quotas.memory,
            volume_share_bytes: self.capacity.volume_share_bytes.unwrap_or(0),
            keeps_all_history: self.capacity.keeps_all_history,
            fitted_revision: self.capacity.fitted.0,
            fitted_bytes: self.capacity.fitted.1.size,
            fitted_memory_bytes: self.capacity.fitted.1.memory,
        }
    }

    pub(crate) fn decode(report: pb::Vitals) -> HealthReport {
        let pb::Vitals { refuses_clients, lacks_source, compaction, is_split, .. } = report;
        let has_root_password = report.has_root_password;
        let retention =
            Retention { seconds: report.retention_seconds, bases_min: report.bases_min };
        let (member, is_granted) = (NodeId(report.reserved), report.is_reservation_granted);
        let reservation = (member.0 != 0).then_some(Reservation { member, is_granted });
        let known = Ailment::OWN.into_iter().find(|ailment| *ailment as u32 == report.ailment);
        let heard = report.heard.into_iter().zip(report.heard_reached).take(crate::MEMBERS_MAX * 2);
        HealthReport {
            ailment: (report.ailment != 0).then(|| known.unwrap_or(Ailment::Unknown)),
            impairments: Impairments(report.impairments),
            lacks_quorum: report.lacks_quorum,
            reached: Index(report.reached),
            priority: report.priority,
            following: FollowingHealth { refuses_clients, lacks_source },
            heard: heard.map(|(id, index)| (NodeId(id), Index(index))).collect(),
            capacity: Capacity {
                quotas: Footprint { size: report.quota_bytes, memory: report.memory_quota_bytes },
                volume_share_bytes: Some(report.volume_share_bytes).filter(|it| *it > 0),
                keeps_all_history: report.keeps_all_history,
                fitted: (
                    report.fitted_revision,
                    Footprint { size: report.fitted_bytes, memory: report.fitted_memory_bytes },
                ),
            },
            declared: Declared {
                retention,
                compaction,
                reservation,
                is_split,
                has_root_password,
                is_contested: false,
            },
            second: report.second,
        }
    }
}
