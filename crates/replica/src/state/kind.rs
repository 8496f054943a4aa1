//! The table of request kinds: the number of each in the log, the feature level that it needs, and
//! its decoder.

use crate::state::cluster::ClusterCommand;
use crate::state::command::{
    Malformed, compact, delete_range, lease_grant, lease_revoke, parse, put, quota, txn,
};
use crate::state::feature_level::FeatureLevel;
use bytes::Bytes;
use store::Command;
use wire::log::FollowChange;
use wire::log::follow_change::Step;

/// Expands to a decoded request if it is for the wanted part of the state, and else to an early
/// return. A table of function pointers would keep the compiler from inlining the decoders.
macro_rules! decoded {
    (Store for Store, $request:expr) => {
        $request
    };
    (Cluster for Cluster, $request:expr) => {
        $request
    };
    (Checkpoint for Checkpoint, $request:expr) => {
        $request
    };
    (Following for Following, $request:expr) => {
        $request
    };
    ($part:ident for $wanted:ident, $request:expr) => {
        return Err(Malformed)
    };
}

/// Defines [`RequestKind`] and all of its properties from one list, so that a kind cannot be added
/// without a feature level or a decoder.
macro_rules! request_kinds {
    ($(
        $(#[$doc:meta])*
        $kind:ident = $number:literal, $level:ident, $proposer:ident, $part:ident, $convert:expr;
    )*) => {
        /// The kind of a request. The numbers are stored in the log, and never change.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum RequestKind {
            $($(#[$doc])* $kind = $number,)*
        }

        impl RequestKind {
            /// Returns the kind with this number, if this release knows it.
            pub(crate) fn of_number(number: u8) -> Option<RequestKind> {
                match number {
                    $($number => Some(RequestKind::$kind),)*
                    _ => None,
                }
            }

            /// Returns the lowest feature level at which the log may hold this kind.
            pub fn level(self) -> FeatureLevel {
                match self {
                    $(RequestKind::$kind => FeatureLevel::$level,)*
                }
            }

            /// Returns whether only a leader proposes this kind, so that it is never forwarded.
            pub fn is_of_leader(self) -> bool {
                match self {
                    $(RequestKind::$kind => Proposer::$proposer == Proposer::Leader,)*
                }
            }

            /// Returns the part of the replicated state that applies this kind.
            pub(crate) fn part(self) -> Part {
                match self {
                    $(RequestKind::$kind => Part::$part,)*
                }
            }

            /// Decodes a command of the store.
            ///
            /// # Errors
            /// When the body is not a message of this kind, or the kind is not the store's.
            pub fn decode_command(self, body: Bytes) -> Result<Command, Malformed> {
                Ok(match self {
                    $(RequestKind::$kind => decoded!($part for Store, ($convert)(parse(body)?)),)*
                })
            }

            /// Decodes a command of the cluster state, likewise.
            pub(crate) fn decode_for_cluster(self, body: Bytes) -> Result<ClusterCommand, Malformed> {
                Ok(match self {
                    $(RequestKind::$kind => decoded!($part for Cluster, ($convert)(parse(body)?)),)*
                })
            }

            /// Decodes a step of following, likewise.
            pub(crate) fn decode_for_following(self, body: Bytes) -> Result<Step, Malformed> {
                Ok(match self {
                    $(RequestKind::$kind => decoded!($part for Following, ($convert)(parse(body)?)?),)*
                })
            }

            /// Decodes a request for a checkpoint, likewise.
            pub(crate) fn decode_for_checkpoint(self, body: Bytes) -> Result<(), Malformed> {
                Ok(match self {
                    $(RequestKind::$kind => decoded!($part for Checkpoint, ($convert)(parse(body)?)),)*
                })
            }
        }
    };
}

// Columns: name = number, feature level, proposer, part of the state, conversion of the message.
request_kinds! {
    /// `etcdserverpb.PutRequest`
    Put = 1, FIRST, Any, Store, |request| Command::Put(put(request));
    /// `etcdserverpb.DeleteRangeRequest`
    DeleteRange = 2, FIRST, Any, Store, |request| Command::DeleteRange(delete_range(request));
    /// `etcdserverpb.TxnRequest`
    Txn = 3, FIRST, Any, Store, |request| Command::Txn(txn(request));
    /// `etcdserverpb.CompactionRequest`
    Compact = 4, FIRST, Any, Store, |request| Command::Compact(compact(&request));
    /// `raftkv.log.v1.MemberAttributes`: a member publishes its name and client URLs.
    MemberAttributes = 5, FIRST, Any, Cluster, ClusterCommand::SetAttributes;
    /// `raftkv.log.v1.RaiseFeatureLevel`: allows the entries of a newer release.
    RaiseFeatureLevel = 6, FIRST, Any, Cluster, ClusterCommand::RaiseLevel;
    /// An empty message: a checkpoint is due after this entry.
    TakeCheckpoint = 7, REQUESTED_CHECKPOINTS, Leader, Checkpoint, |()| ();
    /// `etcdserverpb.LeaseGrantRequest`
    LeaseGrant = 8, LEASES, Any, Store, |request| Command::LeaseGrant(lease_grant(&request));
    /// `etcdserverpb.LeaseRevokeRequest`: from a client, or from the leader if the lease expired.
    LeaseRevoke = 9, LEASES, Any, Store, |request| Command::LeaseRevoke(lease_revoke(&request));
    /// `raftkv.log.v1.MemberChange`: adds, removes, updates or promotes a member.
    MemberChange = 10, MEMBERS, Any, Cluster, ClusterCommand::ChangeMembers;
    /// `raftkv.log.v1.AlarmChange`: raises or clears an alarm.
    AlarmChange = 11, ALARMS, Any, Cluster, ClusterCommand::ChangeAlarm;
    /// `raftkv.log.v1.AuthChange`: changes users or roles, or whether they apply.
    AuthChange = 12, AUTH, Any, Cluster, ClusterCommand::ChangeAuth;
    /// `raftkv.log.v1.TimeRecord`: the revision at a second, and the end of the backup archive.
    TimeRecord = 13, TIMES, Leader, Cluster, ClusterCommand::RecordTime;
    /// `raftkv.log.v1.SetQuota`: adds, replaces or removes the quota of a prefix.
    SetQuota = 14, SHARING, Any, Store, |request| Command::SetQuota(quota(request));
    /// `raftkv.log.v1.SetRates`: replaces the rates of a user.
    SetRates = 15, SHARING, Any, Cluster, ClusterCommand::SetRates;
    /// `raftkv.log.v1.FollowChange`: a step of following another cluster, or of being followed.
    Follow = 16, FOLLOWING, Any, Following, |it: FollowChange| it.step.ok_or(Malformed);
    /// `etcdserverpb.TxnRequest`, followed by `raftkv.log.v1.ValueOrders`.
    TxnWithOrders = 17, MISSING_VALUES, Any, Store, |request| Command::Txn(txn(request));
    /// `raftkv.log.v1.FollowChange`: a step that changes the source, the relaying or the successor.
    Switchover = 18, SWITCHOVER, Any, Following, |it: FollowChange| it.step.ok_or(Malformed);
    /// `raftkv.log.v1.FollowChange`: a step that detaches the cluster, or lists its standbys.
    Independence = 19, TIMELINES, Any, Following, |it: FollowChange| it.step.ok_or(Malformed);
    /// `raftkv.log.v1.RevokeCertificates`: all members refuse these certificates from now on.
    RevokeCertificates = 20, TIMELINES, Any, Cluster, ClusterCommand::Revoke;
    /// `raftkv.log.v1.FollowChange`: a step that records the members and the limits of the source.
    Learn = 21, SAFE_DEFAULTS, Any, Following, |it: FollowChange| it.step.ok_or(Malformed);
    /// `raftkv.log.v1.FollowChange`: a step of a promotion without the source, with a clock.
    Failover = 22, CLOCK_REVISIONS, Any, Following, |it: FollowChange| it.step.ok_or(Malformed);
    /// `raftkv.log.v1.RaiseRevision`: gives a restored cluster the revision of a clock.
    RaiseRevision = 23, CLOCK_REVISIONS, Any, Cluster, ClusterCommand::RaiseRevision;
}

/// The members that may propose a kind.
#[derive(PartialEq, Eq)]
enum Proposer {
    Any,
    Leader,
}

/// The parts of the replicated state. Each has its own decoder, because one enum of all decoded
/// requests would cost each put a copy of its command.
#[derive(PartialEq, Eq)]
pub(crate) enum Part {
    Store,
    Cluster,
    Checkpoint,
    /// The state of following, with the store and the users.
    Following,
}

impl RequestKind {
    /// Returns whether this kind is a command of the store.
    pub fn is_of_store(self) -> bool {
        self.part() == Part::Store
    }

    /// Returns whether this kind is a step of following.
    pub fn is_of_following(self) -> bool {
        self.part() == Part::Following
    }

    /// Returns whether this kind changes data that a follower takes from its source.
    pub fn is_of_primary(self) -> bool {
        self.is_of_store() || matches!(self, RequestKind::AuthChange | RequestKind::SetRates)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_kinds_keep_their_numbers_and_levels() {
        let row = |number| {
            let kind = RequestKind::of_number(number).expect("a released kind");
            format!("{kind:?}:{}", kind.level().0)
        };
        assert_eq!(
            (1..=10).map(row).collect::<Vec<_>>().join(" "),
            "Put:1 DeleteRange:1 Txn:1 Compact:1 MemberAttributes:1 RaiseFeatureLevel:1 \
             TakeCheckpoint:4 LeaseGrant:5 LeaseRevoke:5 MemberChange:6"
        );
    }

    #[test]
    fn later_kinds_need_a_level_that_released_members_do_not_support() {
        for kind in (11..=u8::MAX).filter_map(RequestKind::of_number) {
            assert!(kind.level() > FeatureLevel::MEMBERS, "{kind:?}");
        }
        for kind in (0..=u8::MAX).filter_map(RequestKind::of_number) {
            assert!(kind.level() <= FeatureLevel::LATEST, "{kind:?}");
        }
    }
}
