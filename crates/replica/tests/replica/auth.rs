//! Users and roles in a cluster: the order of entries, checkpoints, and the members' own writes.

use prost::Message;
use proto::authpb::permission::Type;
use proto::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest, PutRequest};
use raft::NodeId;
use replica::{
    Actor, Ailment, AlarmCause, AuthRefusal, Declared, FeatureLevel, FollowingHealth,
    HistoryRetention, Input, LeaseQuery, MemberRefusal, PeerMessage, Proposal, ROOT, Reply,
    RequestKind, SpaceLimits,
};
use store::LeaseId;
use wire::log::auth_change::Action;
use wire::log::member_change::Change;
use wire::log::{Alarm, AlarmChange, AuthChange, MemberChange, UpdateMember};

use crate::cluster::{Cluster, put};

const DENIED: Reply = Reply::Denied(AuthRefusal::Denied);
const UNIDENTIFIED: Reply = Reply::Denied(AuthRefusal::UserEmpty);
const LEASE: LeaseId = LeaseId(7);

fn user(name: &'static str) -> Actor {
    Actor::User { name: name.into(), revision: u64::MAX }
}

fn by(actor: &Actor, kind: RequestKind, request: &impl Message) -> Proposal {
    Proposal::encoded_for(actor, kind, &request.encode_to_vec())
}

fn put_by(name: &'static str, key: &'static str, lease: LeaseId) -> Proposal {
    let (key, value) = (key.into(), "v".repeat(500).into());
    let put = PutRequest { key, value, lease: lease.0, ..PutRequest::default() };
    by(&user(name), RequestKind::Put, &put)
}

/// Returns root's change of the user and the role `name`. Its permission is to write the key `a`.
fn change(action: Action, name: &str) -> Proposal {
    let change = AuthChange {
        action: action.into(),
        user: name.into(),
        role: name.into(),
        secret: "secret".into(),
        permission_type: Type::Write.into(),
        key: "a".into(),
        ..AuthChange::default()
    };
    by(&user(ROOT), RequestKind::AuthChange, &change)
}

/// Proposes a write at a follower, and returns the response.
fn write(cluster: &mut Cluster, proposal: Proposal) -> Reply {
    let request = cluster.propose(cluster.follower(), proposal);
    cluster.settle();
    // A successful change of members gets a response at the next tick.
    if cluster.reply(request).is_none() {
        cluster.tick(1);
    }
    cluster.reply(request).unwrap().clone()
}

#[track_caller]
fn assert_applied(cluster: &mut Cluster, proposal: Proposal) {
    let reply = write(cluster, proposal);
    assert!(matches!(reply, Reply::Applied { outcome: Ok(_), .. }), "{reply:?}");
}

/// Returns a cluster with the users root and alice, in which authentication is still disabled.
fn with_users(space: SpaceLimits) -> Cluster {
    let mut cluster = Cluster::new(3, 7);
    cluster.space = space;
    cluster.restart_all();
    for name in [ROOT, "alice"] {
        for action in [Action::AddUser, Action::AddRole, Action::GrantRole, Action::GrantPermission]
        {
            assert_eq!(write(&mut cluster, change(action, name)), Reply::Recorded);
        }
    }
    cluster
}

fn with_auth(space: SpaceLimits) -> Cluster {
    let mut cluster = with_users(space);
    assert_eq!(write(&mut cluster, change(Action::Enable, "")), Reply::Recorded);
    cluster
}

#[test]
fn denied_write_beyond_the_quota_raises_no_alarm() {
    let mut cluster =
        with_auth(SpaceLimits { quota_bytes: Some(30_000), ..SpaceLimits::default() });
    let long =
        PutRequest { key: "b".into(), value: "v".repeat(8000).into(), ..PutRequest::default() };
    let kept = PutRequest { key: "b".into(), ignore_value: true, ..PutRequest::default() };
    assert_applied(&mut cluster, by(&user(ROOT), RequestKind::Put, &long));
    for request in [long, kept] {
        assert_eq!(write(&mut cluster, by(&user("alice"), RequestKind::Put, &request)), DENIED);
    }
    assert_applied(&mut cluster, put_by("alice", "a", LeaseId(0)));
}

#[test]
fn users_and_roles_survive_a_checkpoint_and_restart() {
    let mut cluster = with_auth(SpaceLimits::default());
    let leader = cluster.elect();
    let enabled = cluster.status(leader).applied;
    let before = cluster.life(leader).published.cluster.auth.clone();
    (0..20).for_each(|_| assert_applied(&mut cluster, put_by("alice", "a", LeaseId(0))));
    cluster.tick(5);
    assert!(cluster.digests.range(enabled..).any(|(_, written)| written.len() == 3));
    cluster.restart_all();
    for member in cluster.alive() {
        assert_eq!(cluster.life(member).published.cluster.auth, before);
    }
    assert_applied(&mut cluster, put_by("alice", "a", LeaseId(0)));
    assert_eq!(write(&mut cluster, put_by("alice", "b", LeaseId(0))), DENIED);
    assert_eq!(write(&mut cluster, put("a", "v")), UNIDENTIFIED);
}

#[test]
fn member_change_needs_an_administrator() {
    let mut cluster = with_auth(SpaceLimits::default());
    let leader = cluster.elect();
    let update = Change::Update(UpdateMember { peer_urls: vec!["http://moved".into()] });
    let update = MemberChange { member_id: leader.0, is_strict: false, change: Some(update) };
    let denied = Err(MemberRefusal::Denied);
    for (actor, expected) in
        [(Actor::Anonymous, denied), (user("alice"), denied), (user(ROOT), Ok(()))]
    {
        let reply = write(&mut cluster, by(&actor, RequestKind::MemberChange, &update));
        assert_eq!(reply, Reply::MembersChanged(expected), "{actor:?}");
        let member = cluster.life(leader).published.cluster.members.get(leader).unwrap();
        assert_eq!(member.peer_urls == ["http://moved"], expected.is_ok(), "{actor:?}");
    }
}

#[test]
fn alarm_change_needs_an_administrator() {
    let mut cluster = with_auth(SpaceLimits::default());
    let leader = cluster.elect();
    let cause = AlarmCause::Disagreement as u32;
    let alarm = Some(Alarm { member_id: leader.0, cause, free_bytes_wanted: 0 });
    let raise = |actor| by(&actor, RequestKind::AlarmChange, &AlarmChange { alarm, clears: false });
    assert_eq!(write(&mut cluster, raise(Actor::Anonymous)), UNIDENTIFIED);
    assert_eq!(write(&mut cluster, raise(user("alice"))), DENIED);
    assert!(cluster.life(leader).published.cluster.alarms.is_empty());
    write(&mut cluster, raise(user(ROOT)));
    assert!(!cluster.life(leader).published.cluster.alarms.is_empty());
}

#[test]
fn anonymous_write_is_denied_when_ordered_after_auth_enable() {
    let mut cluster = with_users(SpaceLimits::default());
    let (leader, follower) = (cluster.elect(), cluster.follower());
    let request = cluster.put(follower, "a", "v");
    let delayed = cluster.take(|envelope| matches!(envelope.message, PeerMessage::Forward { .. }));
    cluster.propose(leader, change(Action::Enable, ""));
    cluster.settle();
    delayed.into_iter().for_each(|envelope| cluster.deliver(envelope));
    cluster.settle();
    assert_eq!(cluster.reply(request), Some(&UNIDENTIFIED));
    assert!(cluster.alive().into_iter().all(|member| cluster.get(member, "a").is_none()));
}

#[test]
fn forwarded_auth_change_is_refused_below_its_feature_level() {
    let (mut cluster, below) = (Cluster::new(3, 7), FeatureLevel(FeatureLevel::AUTH.0 - 1));
    cluster.supports = cluster.alive().into_iter().map(|member| (member, below)).collect();
    cluster.restart_all();
    let leader = cluster.elect();
    assert_eq!(cluster.life(leader).published.cluster.feature_level, below);
    let last = cluster.status(leader).last;
    let request = cluster.propose(cluster.follower(), change(Action::AddUser, ROOT));
    cluster.tick(200);
    assert_eq!(cluster.reply(request), Some(&Reply::NoLeader));
    assert_eq!(cluster.status(leader).last, last);
}

/// Returns a cluster with a lease of 50 ticks that holds the key `b`, which alice may not write.
fn with_lease() -> (Cluster, NodeId) {
    let mut cluster = with_auth(SpaceLimits::default());
    let grant = LeaseGrantRequest { id: LEASE.0, ttl: 5 };
    assert_applied(&mut cluster, by(&user("alice"), RequestKind::LeaseGrant, &grant));
    assert_applied(&mut cluster, put_by(ROOT, "b", LEASE));
    let leader = cluster.elect();
    (cluster, leader)
}

fn revoke_as_alice(cluster: &mut Cluster) -> Reply {
    let revoke = LeaseRevokeRequest { id: LEASE.0 };
    write(cluster, by(&user("alice"), RequestKind::LeaseRevoke, &revoke))
}

#[test]
fn denied_revocation_neither_ends_nor_renews_the_lease() {
    let (mut cluster, leader) = with_lease();
    cluster.tick(30);
    assert_eq!(revoke_as_alice(&mut cluster), DENIED);
    cluster.tick(15);
    assert!(cluster.get(leader, "b").is_some());
    cluster.tick(12);
    assert!(cluster.get(leader, "b").is_none());
}

#[test]
fn renewals_continue_after_a_denied_revocation() {
    let (mut cluster, leader) = with_lease();
    cluster.tick(30);
    assert_eq!(revoke_as_alice(&mut cluster), DENIED);
    let request = cluster.request();
    cluster.round(leader, vec![Input::Lease { request, lease: LEASE, query: LeaseQuery::Renew }]);
    cluster.tick(45);
    assert_eq!(cluster.reply(request), Some(&Reply::LeaseRenewed { ttl: 5 }));
    assert!(cluster.get(leader, "b").is_some());
}

#[test]
fn automatic_compaction_continues_while_auth_is_enabled() {
    let retention = Some(HistoryRetention::Period(20 * crate::cluster::TICK));
    let mut cluster = with_auth(SpaceLimits { retention, ..SpaceLimits::default() });
    (0..5).for_each(|_| assert_applied(&mut cluster, put_by("alice", "a", LeaseId(0))));
    cluster.tick(50);
    assert_eq!(cluster.life(cluster.follower()).published.view.compacted(), 6);
}

#[test]
fn member_with_a_root_password_is_unprotected_unless_it_will_follow_or_has_authentication() {
    let mut cluster = with_users(SpaceLimits::default());
    let member = cluster.follower();
    let declared = Declared { has_root_password: true, ..Declared::default() };
    let ailment = |cluster: &mut Cluster, refuses_clients| {
        let following = FollowingHealth { refuses_clients, ..FollowingHealth::default() };
        cluster.round(member, vec![Input::Declared(declared), Input::Following(following)]);
        cluster.tick(1);
        cluster.life(member).published.health.own.ailment
    };
    assert_eq!(ailment(&mut cluster, false), Some(Ailment::Unprotected));
    assert_eq!(ailment(&mut cluster, true), None);
    assert_eq!(write(&mut cluster, change(Action::Enable, "")), Reply::Recorded);
    assert_eq!(ailment(&mut cluster, false), None);
}
