//! The replicated state outside the key-value store.
//!
//! A new part, such as alarms, is a file in this folder and a field of [`ClusterState`].
//! The compiler then requires it in `encode` and `decode`. Checkpoints, transfers to peers, the
//! digest and the view that readers see all carry the whole value, and need no change.

pub(crate) mod alarms;
pub(crate) mod ancestry;
pub(crate) mod following;
pub(crate) mod members;
pub(crate) mod times;

use crate::reply::Reply;
use crate::state::auth::Auth;
use crate::state::feature_level::FeatureLevel;
use alarms::{Alarm, Alarms};
use ancestry::Ancestry;
use bytes::Bytes;
use following::Following;
use hash64::Hasher;
use members::{Member, Members};
use prost::Message as _;
use raft::{Index, NodeId};
use std::collections::BTreeSet;
use std::sync::Arc;
use store::Revision;
use times::{TimeSample, Times};
use wire::checkpoint::Manifest;
use wire::log::{
    AlarmChange, AuthChange, MemberAttributes, MemberChange, RaiseFeatureLevel, RaiseRevision,
    RevokeCertificates, SetRates, TimeRecord,
};

/// The replicated state outside the key-value store: equal on all members at the same index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterState {
    /// The feature level of the log.
    pub feature_level: FeatureLevel,
    /// The list of members.
    pub members: Members,
    /// The active alarms.
    pub alarms: Alarms,
    /// The users and roles.
    pub auth: Arc<Auth>,
    /// The map from time to revision.
    pub times: Times,
    /// The last entry that is known to be in the backup archive; 0 if none.
    pub archived: Index,
    /// The relation to a cluster that this one follows, or that follows it.
    pub following: Following,
    /// The identity of the data's timeline.
    pub ancestry: Ancestry,
    /// The serial numbers of the certificates that all members refuse.
    pub revoked: Arc<BTreeSet<Bytes>>,
    /// The secret by which members recognize each other. It is empty until a leader has set it at
    /// feature level 21, and then never changes.
    pub member_key: Bytes,
    /// Whether the cluster is restored, and serves no client until an entry has raised its revision.
    pub is_revision_due: bool,
}

/// A request that changes the [`ClusterState`].
#[derive(Debug)]
pub(crate) enum ClusterCommand {
    SetAttributes(MemberAttributes),
    ChangeMembers(MemberChange),
    RaiseLevel(RaiseFeatureLevel),
    ChangeAlarm(AlarmChange),
    ChangeAuth(AuthChange),
    SetRates(SetRates),
    RecordTime(TimeRecord),
    Revoke(RevokeCertificates),
    RaiseRevision(RaiseRevision),
}

impl ClusterState {
    /// Creates the state with which a log begins.
    pub(crate) fn new(members: Vec<Member>) -> ClusterState {
        ClusterState {
            feature_level: FeatureLevel::FIRST,
            members: Members::first(members),
            alarms: Alarms::default(),
            auth: Arc::default(),
            times: Times::default(),
            archived: Index(0),
            following: Following::default(),
            ancestry: Ancestry::default(),
            revoked: Arc::default(),
            member_key: Bytes::new(),
            is_revision_due: false,
        }
    }

    /// Returns the samples of [`Times::at`].
    pub fn samples_at(&self, second: u64, now: u64) -> Vec<TimeSample> {
        let mut times = self.times.clone();
        if self.feature_level < FeatureLevel::CLOCK_REVISIONS {
            times.note_earlier_failovers();
        }
        times.at(second, now)
    }

    /// Applies a committed command.
    pub(crate) fn apply(&mut self, command: ClusterCommand) -> Reply {
        match command {
            ClusterCommand::SetAttributes(attributes) => self.members.set_attributes(attributes),
            ClusterCommand::ChangeMembers(change) => {
                let changed = self.members.after(&change).map(|members| self.members = members);
                self.alarms.forget_removed(&self.members);
                return Reply::MembersChanged(changed);
            }
            ClusterCommand::ChangeAlarm(change) => return self.alarms.apply(change, &self.members),
            ClusterCommand::ChangeAuth(change) => {
                if let Err(refusal) = Arc::make_mut(&mut self.auth).apply(&change) {
                    return Reply::Denied(refusal);
                }
            }
            ClusterCommand::SetRates(rates) => {
                if let Err(refusal) = Arc::make_mut(&mut self.auth).set_rates(&rates) {
                    return Reply::Denied(refusal);
                }
            }
            // Its revision is that of a store which is gone.
            ClusterCommand::RecordTime(record) if record.index < self.following.discarded_at => {}
            ClusterCommand::RecordTime(TimeRecord { second, revision, archived, .. }) => {
                self.times.record(TimeSample { second, revision: Revision(revision) });
                self.archived = self.archived.max(Index(archived));
            }
            ClusterCommand::Revoke(RevokeCertificates { serials }) => {
                // A slice would keep the whole buffer of the log in memory.
                let copies = serials.iter().map(|it| Bytes::copy_from_slice(it));
                Arc::make_mut(&mut self.revoked).extend(copies);
            }
            ClusterCommand::RaiseRevision(_) => self.is_revision_due = false,
            ClusterCommand::RaiseLevel(RaiseFeatureLevel { level, member_key }) => {
                let (before, after) = (self.feature_level, FeatureLevel(level));
                if before < FeatureLevel::CLOCK_REVISIONS && FeatureLevel::CLOCK_REVISIONS <= after
                {
                    self.times.note_earlier_failovers();
                }
                self.feature_level = before.max(after);
                if self.member_key.is_empty() {
                    self.member_key = Bytes::copy_from_slice(&member_key);
                }
            }
        }
        Reply::Recorded
    }

    /// Returns a manifest that holds this state, and nothing else.
    pub(crate) fn encode(&self) -> Manifest {
        let ClusterState {
            feature_level,
            members,
            alarms,
            auth,
            times,
            archived,
            following,
            ancestry,
            revoked,
            member_key,
            is_revision_due,
        } = self;
        let (time_seconds, time_revisions, undated_revisions) = times.encode();
        let Members { version, all, leaving, removed } = members;
        Manifest {
            feature_level: feature_level.0,
            members_version: *version,
            members: all.iter().map(Into::into).collect(),
            leaving_members: leaving.iter().map(Into::into).collect(),
            removed_members: removed.iter().map(|id| id.0).collect(),
            alarms: alarms.iter().map(|alarm| alarm.encode().encode_to_vec().into()).collect(),
            auth: auth.encode(),
            time_seconds,
            time_revisions,
            undated_revisions,
            archived: archived.0,
            following: (*following != Following::default()).then(|| following.into()),
            ancestry: ancestry.stored(),
            revoked_serials: revoked.iter().cloned().collect(),
            member_key: member_key.clone(),
            is_revision_due: *is_revision_due,
            ..Manifest::default()
        }
    }

    /// Reads the state from a checkpoint's manifest.
    pub(crate) fn decode(manifest: &Manifest) -> ClusterState {
        let alarms = manifest.alarms.iter().map(|bytes| wire::log::Alarm::decode(&bytes[..]));
        ClusterState {
            feature_level: FeatureLevel(manifest.feature_level),
            alarms: alarms.flatten().filter_map(Alarm::decode).collect(),
            auth: Arc::new(manifest.auth.as_ref().map(Auth::decode).unwrap_or_default()),
            times: Times::decode(
                &manifest.time_seconds,
                &manifest.time_revisions,
                &manifest.undated_revisions,
            ),
            archived: Index(manifest.archived),
            following: manifest.following.clone().unwrap_or_default().into(),
            ancestry: manifest.ancestry.clone().into(),
            revoked: Arc::new(manifest.revoked_serials.iter().cloned().collect()),
            member_key: manifest.member_key.clone(),
            is_revision_due: manifest.is_revision_due,
            members: Members {
                version: manifest.members_version,
                all: manifest.members.iter().map(Member::from).collect(),
                leaving: manifest.leaving_members.iter().map(Member::from).collect(),
                removed: Arc::new(manifest.removed_members.iter().map(|id| NodeId(*id)).collect()),
            },
        }
    }

    /// Returns a hash of the encoded state. A part that is empty encodes to nothing, so a release
    /// that adds a part agrees with older ones until a higher feature level lets it be used.
    pub fn digest(&self) -> u64 {
        let mut manifest = self.encode();
        // Each member reads the founders' names and peer URLs from its own flags, not from the log.
        for member in manifest.members.iter_mut().chain(&mut manifest.leaving_members) {
            member.name.clear();
            member.peer_urls.clear();
        }
        Hasher::new(0).bytes(&manifest.encode_to_vec()).finish()
    }

    /// Returns the digest that members compare: that of this state and of the store together.
    pub(crate) fn digest_with(&self, store_digest: u64) -> u64 {
        // Released members compare the store's digest alone, and would be outvoted by another one.
        if self.feature_level <= FeatureLevel::LAST_WITH_STORE_DIGEST {
            return store_digest;
        }
        Hasher::new(store_digest).word(self.digest()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64) -> Member {
        let urls = |port| vec![format!("http://m{id}:{port}")];
        let (peer_urls, client_urls) = (urls(2380), urls(2379));
        Member { id: NodeId(id), name: format!("m{id}"), peer_urls, client_urls, is_learner: false }
    }

    fn state(level: u32) -> ClusterState {
        let members = Members {
            version: 3,
            all: [member(1), member(2)].into(),
            leaving: [member(3)].into(),
            removed: Arc::new([NodeId(3), NodeId(4)].into()),
        };
        let alarm =
            Alarm { member: NodeId(2), cause: alarms::AlarmCause::Quota, free_bytes_wanted: 9 };
        let mut auth = Auth::default();
        let action = wire::log::auth_change::Action::AddRole.into();
        auth.apply(&AuthChange { action, role: "r".into(), ..AuthChange::default() }).unwrap();
        ClusterState {
            auth: Arc::new(auth),
            feature_level: FeatureLevel(level),
            members,
            alarms: Alarms::from_iter([alarm]),
            times: Times::decode(&[1_000_000, 1], &[2, 5], &[4]),
            archived: Index(7),
            following: wire::checkpoint::Following { source: 5, ..Default::default() }.into(),
            ancestry: Some(wire::checkpoint::Ancestry { id: 6, ..Default::default() }).into(),
            revoked: Arc::new(["serial".into()].into()),
            member_key: "key".into(),
            is_revision_due: true,
        }
    }

    fn first(state: &mut ClusterState) -> &mut Member {
        &mut Arc::make_mut(&mut state.members.all)[0]
    }

    #[test]
    fn state_survives_encoding() {
        assert_eq!(ClusterState::decode(&state(6).encode()), state(6));
    }

    #[test]
    fn digest_covers_the_store_and_every_replicated_part() {
        let changes: [fn(&mut ClusterState); 17] = [
            |state| state.is_revision_due = false,
            |state| state.member_key.clear(),
            |state| state.revoked = Arc::default(),
            |state| state.ancestry = Ancestry::default(),
            |state| state.following = Following::default(),
            |state| state.times = Times::default(),
            |state| state.times.end_term(Revision(9)),
            |state| state.archived.0 += 1,
            |state| state.auth = Arc::default(),
            |state| state.alarms = Alarms::default(),
            |state| state.feature_level.0 += 1,
            |state| state.members.version += 1,
            |state| state.members.leaving = Arc::default(),
            |state| state.members.removed = Arc::default(),
            |state| first(state).id = NodeId(9),
            |state| first(state).is_learner = true,
            |state| first(state).client_urls.clear(),
        ];
        for (number, change) in changes.into_iter().enumerate() {
            let mut changed = state(7);
            change(&mut changed);
            assert_ne!(changed.digest_with(1), state(7).digest_with(1), "change {number}");
        }
        assert_ne!(state(7).digest_with(2), state(7).digest_with(1));
    }

    #[test]
    fn digest_ignores_values_from_flags() {
        let mut moved = state(7);
        first(&mut moved).name.clear();
        first(&mut moved).peer_urls = vec!["http://elsewhere:2380".into()];
        assert_eq!(moved.digest(), state(7).digest());
    }

    #[test]
    fn digest_at_released_levels_is_that_of_the_store() {
        assert_eq!([3, 6].map(|level| state(level).digest_with(42)), [42, 42]);
    }
}
