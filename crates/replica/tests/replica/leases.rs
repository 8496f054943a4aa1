//! How long leases live, whoever leads, was restarted or was cut off: one behaviour a test.

use bytes::Bytes;
use proto::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest, PutRequest};
use raft::{Body, Index, Message, NodeId};
use replica::{
    Declared, FeatureLevel, Input, LeaseQuery, PeerMessage, Proposal, Renew, Reply, RequestId,
    RequestKind,
};
use store::LeaseId;

use crate::cluster::{Cluster, id};

const LEASE: LeaseId = LeaseId(7);
/// The time-to-live of the leases here, in seconds and in ticks.
const TTL: i64 = 5;
const TTL_TICKS: u32 = 50;
/// Ticks after which a lease that expired is gone everywhere.
const LATE_TICKS: u32 = 6;

/// A cluster with a leader, and a lease with one key.
fn with_lease(size: u64, seed: u64) -> (Cluster, NodeId) {
    let (mut cluster, leader) = Cluster::led(size, seed);
    cluster.connect_all();
    assert_eq!(cluster.life(leader).published.cluster.feature_level, FeatureLevel::LATEST);
    cluster.propose(leader, grant(LEASE.0, TTL));
    let key = Bytes::from_static(b"k");
    let put = PutRequest { key: key.clone(), value: key, lease: LEASE.0, ..PutRequest::default() };
    cluster.propose(leader, Proposal::new(RequestKind::Put, &put));
    cluster.settle();
    assert!(exists(&cluster, leader));
    (cluster, leader)
}

fn grant(lease: i64, ttl: i64) -> Proposal {
    Proposal::new(RequestKind::LeaseGrant, &LeaseGrantRequest { id: lease, ttl })
}

fn revoke(lease: i64) -> Proposal {
    Proposal::new(RequestKind::LeaseRevoke, &LeaseRevokeRequest { id: lease })
}

/// Delivers everything but entries after this one.
fn settle_up_to(cluster: &mut Cluster, last: Index) {
    let is_later = |message: &PeerMessage| match message {
        PeerMessage::Raft(Message { body: Body::Append { prev, entries, .. }, .. }) => {
            prev.index >= last && !entries.is_empty()
        }
        _ => false,
    };
    loop {
        cluster.alive().into_iter().for_each(|id| assert!(cluster.run_disk(id)));
        cluster.take(|envelope| is_later(&envelope.message));
        if cluster.network.is_empty() {
            return;
        }
        let envelope = cluster.network.remove(0);
        cluster.deliver(envelope);
    }
}

fn ask(cluster: &mut Cluster, at: NodeId, query: LeaseQuery) -> RequestId {
    let request = cluster.request();
    cluster.round(at, vec![Input::Lease { request, lease: LEASE, query }]);
    cluster.settle();
    request
}

fn renew(cluster: &mut Cluster, at: NodeId) {
    let request = ask(cluster, at, LeaseQuery::Renew);
    assert_eq!(cluster.reply(request), Some(&Reply::LeaseRenewed { ttl: TTL }));
}

/// The milliseconds that the lease has left, as this member tells.
fn remaining(cluster: &mut Cluster, at: NodeId) -> Option<i64> {
    let request = ask(cluster, at, LeaseQuery::TimeToLive);
    match cluster.reply(request) {
        Some(Reply::LeaseTimeToLive { remaining }) => *remaining,
        reply => panic!("{reply:?}"),
    }
}

/// Whether the lease's key exists at a member; it goes with the lease.
fn exists(cluster: &Cluster, at: NodeId) -> bool {
    let exists = cluster.get(at, "k").is_some();
    assert_eq!(cluster.life(at).published.view.lease(LEASE).is_some(), exists);
    exists
}

/// Lets time pass until the lease is gone at this member. Returns how many ticks that took.
fn ticks_until_gone(cluster: &mut Cluster, at: NodeId) -> u32 {
    for ticks in 0..1000 {
        if !exists(cluster, at) {
            return ticks;
        }
        cluster.tick(1);
    }
    panic!("it lives for ever")
}

#[track_caller]
fn assert_lived(ticks: u32, expected: u32) {
    assert!((expected..expected + LATE_TICKS).contains(&ticks), "{ticks}, not {expected}");
}

#[test]
fn a_lease_lives_for_its_time_after_the_last_renewal() {
    let (mut cluster, leader) = with_lease(3, 1);
    let last = cluster.status(leader).last;
    for member in [1, 2, 3, 1, 2, 3] {
        cluster.tick(TTL_TICKS - 10);
        renew(&mut cluster, id(member));
        assert_eq!(remaining(&mut cluster, id(member)), Some(TTL * 1000));
    }
    assert_eq!(cluster.status(leader).last, last, "renewals write nothing");
    assert_lived(ticks_until_gone(&mut cluster, leader), TTL_TICKS);
    cluster.tick(4);
    assert!(cluster.alive().into_iter().all(|member| !exists(&cluster, member)));
    assert_eq!(remaining(&mut cluster, leader), None);
    let late = ask(&mut cluster, leader, LeaseQuery::Renew);
    assert_eq!(cluster.reply(late), Some(&Reply::LeaseRenewed { ttl: 0 }));
}

#[test]
fn the_only_member_renews_at_once_and_gives_all_time_after_a_start() {
    let (mut cluster, leader) = with_lease(1, 2);
    cluster.tick(40);
    renew(&mut cluster, leader);
    cluster.tick(40);
    cluster.crash(leader, || true);
    cluster.start(leader);
    cluster.elect();
    cluster.tick(1);
    assert_lived(ticks_until_gone(&mut cluster, leader) + 1, TTL_TICKS);
}

/// etcd gives every lease its whole time again.
#[test]
fn a_new_leader_knows_when_a_lease_was_renewed() {
    for seed in 0..8 {
        let (mut cluster, leader) = with_lease(3, seed);
        cluster.tick(40);
        // By a follower, which may be the next leader or not.
        let follower = cluster.follower();
        renew(&mut cluster, follower);
        cluster.tick(30);
        cluster.crash(leader, || true);
        let mut without_leader = 0;
        while cluster.leader().is_none() {
            cluster.tick(1);
            without_leader += 1;
        }
        let next = cluster.leader().unwrap();
        let lived = 30 + ticks_until_gone(&mut cluster, next);
        assert!((TTL_TICKS - 2..TTL_TICKS + LATE_TICKS).contains(&lived), "{lived}, {seed}");
        assert!(without_leader >= 5, "time without a leader does not count");
    }
}

#[test]
fn members_that_were_restarted_one_after_another_know_it_too() {
    let restart_leaders = |seed| {
        let (mut cluster, _) = with_lease(3, seed);
        cluster.tick(10);
        renew(&mut cluster, id(1));
        for member in [1, 2, 3] {
            // Only a seed counts with which each leads when its turn comes.
            cluster.leader().filter(|leader| *leader == id(member))?;
            cluster.crash(id(member), || true);
            cluster.start(id(member));
            cluster.connect_all();
            // Its own campaign would count as a sign of its leadership, and shorten the lease's grace.
            let others = cluster.alive().into_iter().filter(|other| *other != id(member));
            cluster.cut = others.map(|other| (id(member), other)).collect();
            cluster.elect();
            cluster.cut.clear();
            cluster.tick(2);
        }
        Some(cluster)
    };
    let mut cluster = (1..1000).find_map(restart_leaders).unwrap();
    let leader = cluster.leader().unwrap();
    assert_lived(3 * 2 + ticks_until_gone(&mut cluster, leader), TTL_TICKS);
}

#[test]
fn a_majority_that_forgot_gives_all_time_again() {
    let (mut cluster, _) = with_lease(3, 4);
    cluster.tick(30);
    for member in cluster.alive() {
        cluster.crash(member, || true);
    }
    for member in [1, 2, 3] {
        cluster.start(id(member));
    }
    let leader = cluster.elect();
    assert_lived(ticks_until_gone(&mut cluster, leader), TTL_TICKS);
}

#[test]
fn a_deposed_leader_neither_renews_nor_revokes() {
    let (mut cluster, old) = with_lease(3, 5);
    cluster.isolate(old);
    // It may not be told, and is asked at the very moment.
    let in_vain = ask(&mut cluster, old, LeaseQuery::Renew);
    let other = cluster.alive().into_iter().find(|id| *id != old).unwrap();
    while cluster.status(other).leader.is_none_or(|id| id == old) {
        cluster.tick(1);
    }
    for _ in 0..4 {
        cluster.tick(TTL_TICKS - 10);
        renew(&mut cluster, other);
    }
    assert!(matches!(cluster.reply(in_vain), Some(Reply::NoLeader | Reply::TimedOut)));
    assert!(exists(&cluster, old) && exists(&cluster, other));
    cluster.cut.clear();
    cluster.tick(20);
    renew(&mut cluster, old);
    assert!(exists(&cluster, old) && exists(&cluster, other));
}

#[test]
fn a_lease_that_is_being_revoked_is_not_renewed() {
    let (mut cluster, leader) = with_lease(3, 7);
    cluster.tick(TTL_TICKS);
    // What the leader proposes does not arrive.
    let others: Vec<NodeId> = cluster.alive().into_iter().filter(|id| *id != leader).collect();
    for _ in 0..4 {
        cluster.round(leader, vec![Input::Tick]);
    }
    let lost = cluster.take(|envelope| envelope.from == leader);
    assert!(!lost.is_empty());
    let request = cluster.request();
    cluster.round(leader, vec![Input::Lease { request, lease: LEASE, query: LeaseQuery::Renew }]);
    assert_eq!(cluster.reply(request), None);
    for other in others {
        cluster.connect(leader, other);
    }
    cluster.tick(4);
    assert_eq!(cluster.reply(request), Some(&Reply::LeaseRenewed { ttl: 0 }));
    assert!(!exists(&cluster, leader));
}

/// Somebody waits for the id to be free, and tries to grant it again and again.
#[test]
fn a_refused_grant_renews_nothing() {
    let (mut cluster, leader) = with_lease(3, 1);
    for _ in 0..4 {
        cluster.tick(TTL_TICKS / 3);
        let again = cluster.propose(leader, grant(LEASE.0, TTL));
        cluster.settle();
        let is_granted =
            matches!(cluster.reply(again), Some(Reply::Applied { outcome: Ok(_), .. }));
        assert!(!is_granted || cluster.get(leader, "k").is_none());
        if is_granted {
            return;
        }
    }
    panic!("nobody renews it, and it lives on");
}

/// The holder of a lease revokes it when it is about to expire, and grants the id anew.
#[test]
fn an_expiry_spares_a_lease_that_is_granted_anew() {
    for ticks in TTL_TICKS - 5..TTL_TICKS + 6 {
        let (mut cluster, leader) = with_lease(3, 1);
        cluster.tick(ticks);
        let (one, two) = (cluster.request(), cluster.request());
        let inputs = vec![
            Input::Propose { request: one, proposal: revoke(LEASE.0) },
            Input::Propose { request: two, proposal: grant(LEASE.0, TTL) },
            Input::Tick,
        ];
        cluster.round(leader, inputs);
        cluster.settle();
        let is_granted = matches!(cluster.reply(two), Some(Reply::Applied { outcome: Ok(_), .. }));
        let lease = cluster.life(leader).published.view.lease(LEASE);
        assert!(!is_granted || lease.is_some(), "granted just now, and gone: {ticks}");
    }
}

/// The same of a member that is elected while its client's requests wait for a leader.
#[test]
fn a_new_leaders_expiry_spares_a_lease_that_is_granted_anew() {
    let (mut cluster, old) = with_lease(3, 2);
    cluster.tick(TTL_TICKS - 2);
    cluster.crash(old, || true);
    let next = id(2);
    while cluster.status(next).leader.is_some() {
        cluster.round(next, vec![Input::Tick]);
    }
    // So long that what follows is sent after it.
    cluster.put(next, "long", &"v".repeat(400));
    cluster.propose(next, revoke(LEASE.0));
    let granted = cluster.propose(next, grant(LEASE.0, TTL));
    // Its own first entry and the long one arrive, the others not until the lease of before would expire.
    let long = Index(cluster.status(cluster.follower()).last.index.0 + 2);
    while cluster.leader().is_none_or(|leader| cluster.status(leader).applied < long) {
        cluster.alive().into_iter().for_each(|id| cluster.round(id, vec![Input::Tick]));
        settle_up_to(&mut cluster, long);
    }
    assert_eq!(
        cluster.leader(),
        Some(next),
        "this seed elects another member now: take another one"
    );
    for _ in 0..8 {
        cluster.round(next, vec![Input::Tick]);
        settle_up_to(&mut cluster, long);
    }
    assert_eq!(cluster.status(next).applied, long);
    let other = cluster.follower();
    cluster.connect(next, other);
    cluster.tick(4);
    let reply = cluster.reply(granted);
    assert!(matches!(reply, Some(Reply::Applied { outcome: Ok(_), .. })), "{reply:?}");
    assert!(cluster.life(next).published.view.lease(LEASE).is_some(), "granted, and gone");
}

/// The client has given up; the member that it asked finds its leader again much later.
#[test]
fn a_renewal_that_was_given_up_does_not_happen_later() {
    let (mut cluster, leader) = with_lease(3, 1);
    let follower = cluster.follower();
    cluster.isolate(follower);
    let request = ask(&mut cluster, follower, LeaseQuery::Renew);
    let lived = 70;
    renew(&mut cluster, leader);
    cluster.tick(40);
    renew(&mut cluster, leader);
    cluster.tick(lived - 40);
    assert!(matches!(cluster.reply(request), Some(Reply::NoLeader | Reply::TimedOut)));
    cluster.cut.clear();
    let leader = cluster.elect();
    assert_lived(lived - 40 + ticks_until_gone(&mut cluster, leader), TTL_TICKS);
}

/// Time passes, and the disks of these members hang.
fn tick_with_hung_disks(cluster: &mut Cluster, ticks: u32, hung: &[NodeId]) {
    for _ in 0..ticks {
        for member in cluster.alive() {
            cluster.round(member, vec![Input::Tick]);
        }
        loop {
            for member in cluster.alive().into_iter().filter(|id| !hung.contains(id)) {
                assert!(cluster.run_disk(member));
            }
            if cluster.network.is_empty() {
                break;
            }
            let envelope = cluster.network.remove(0);
            cluster.deliver(envelope);
        }
    }
}

/// The revocation of a lease waits for disks, and its client comes late; renewals of others need no disk.
#[test]
fn one_late_client_does_not_keep_others_from_renewing() {
    let (mut cluster, leader) = with_lease(3, 1);
    let late = LeaseId(8);
    cluster.propose(leader, grant(late.0, TTL));
    cluster.settle();
    let followers: Vec<NodeId> = cluster.alive().into_iter().filter(|id| *id != leader).collect();
    cluster.tick(TTL_TICKS - 5);
    renew(&mut cluster, followers[0]);
    tick_with_hung_disks(&mut cluster, 9, &followers);
    let request = cluster.request();
    let input = Input::Lease { request, lease: late, query: LeaseQuery::Renew };
    cluster.round(followers[0], vec![input]);
    for _ in 0..5 {
        tick_with_hung_disks(&mut cluster, 10, &followers);
        let request = cluster.request();
        let input = Input::Lease { request, lease: LEASE, query: LeaseQuery::Renew };
        cluster.round(followers[0], vec![input]);
        tick_with_hung_disks(&mut cluster, 1, &followers);
        assert_eq!(cluster.reply(request), Some(&Reply::LeaseRenewed { ttl: TTL }));
    }
    assert_eq!(cluster.leader(), Some(leader));
    cluster.tick(10);
    assert_eq!(cluster.reply(request), Some(&Reply::LeaseRenewed { ttl: 0 }));
    assert!(exists(&cluster, leader));
}

#[test]
fn sole_member_responds_to_very_many_at_once() {
    let (mut cluster, leader) = with_lease(1, 1);
    let requests: Vec<RequestId> = (0..10_000).map(|_| cluster.request()).collect();
    let query = LeaseQuery::Renew;
    let input = |request: &RequestId| Input::Lease { request: *request, lease: LEASE, query };
    cluster.round(leader, requests.iter().map(input).collect());
    // As a member's loop does, when it is told that there is more to do.
    for _ in 0..4 {
        cluster.round(leader, Vec::new());
    }
    assert!(requests.iter().all(|request| cluster.reply(*request).is_some()));
}

/// A member was cut off from a leader that led on, and leads next.
#[test]
fn only_time_without_any_leader_does_not_count() {
    let mut led_by_it = 0;
    for seed in 0..20 {
        let (mut cluster, leader) = with_lease(3, seed);
        let next = cluster.follower();
        cluster.isolate(next);
        for _ in 0..4 {
            cluster.tick(TTL_TICKS - 15);
            renew(&mut cluster, leader);
        }
        cluster.crash(leader, || true);
        cluster.cut.clear();
        if cluster.elect() == next {
            led_by_it += 1;
            assert_lived(ticks_until_gone(&mut cluster, next) + 2, TTL_TICKS);
        }
    }
    assert!(led_by_it > 0);
}

/// The only follower that notes a renewal still has the lease that had the id before.
#[test]
fn a_renewal_is_not_lost_with_an_earlier_lease_of_its_id() {
    let (mut cluster, leader) = with_lease(3, 1);
    let (late, before) = (cluster.follower(), cluster.status(leader).last.index);
    cluster.isolate(late);
    cluster.propose(leader, revoke(LEASE.0));
    cluster.propose(leader, grant(LEASE.0, TTL));
    cluster.tick(40);
    let others = cluster.alive().into_iter().filter(|id| *id != late);
    cluster.cut = others.map(|id| (leader, id)).collect();
    let request = cluster.request();
    cluster.round(leader, vec![Input::Lease { request, lease: LEASE, query: LeaseQuery::Renew }]);
    settle_up_to(&mut cluster, before);
    assert_eq!(cluster.reply(request), Some(&Reply::LeaseRenewed { ttl: TTL }));
    cluster.crash(leader, || true);
    let next = cluster.elect();
    cluster.tick(4);
    assert!(remaining(&mut cluster, next).unwrap() >= 4500);
}

#[test]
fn the_last_leader_alone_knows_enough() {
    for seed in 0..8 {
        let (mut cluster, old) = with_lease(3, seed);
        cluster.tick(10);
        let followers: Vec<NodeId> = cluster.alive().into_iter().filter(|id| *id != old).collect();
        followers.iter().for_each(|id| cluster.crash(*id, || true));
        let mut lived = 10;
        while cluster.leader().is_some() {
            cluster.tick(1);
            lived += 1;
        }
        followers.iter().for_each(|id| cluster.start(*id));
        let next = cluster.elect();
        assert_lived(lived + ticks_until_gone(&mut cluster, next), TTL_TICKS);
    }
}

#[test]
fn the_leader_before_the_last_one_does_not_know_enough() {
    let (mut cluster, old) = with_lease(3, 1);
    let others: Vec<NodeId> = cluster.alive().into_iter().filter(|id| *id != old).collect();
    cluster.isolate(old);
    cluster.tick(45);
    renew(&mut cluster, others[0]);
    others.iter().for_each(|id| cluster.crash(*id, || true));
    others.iter().for_each(|id| cluster.start(*id));
    cluster.cut.clear();
    let next = cluster.elect();
    assert_lived(ticks_until_gone(&mut cluster, next), TTL_TICKS);
}

#[test]
fn a_clock_that_jumps_takes_no_lease_away() {
    let (mut cluster, leader) = with_lease(3, 1);
    cluster.alive().into_iter().for_each(|id| cluster.stand_still(id, 36_000));
    cluster.tick(10);
    cluster.crash(leader, || true);
    let next = cluster.elect();
    assert_lived(10 + ticks_until_gone(&mut cluster, next), TTL_TICKS);
}

/// No other follower has noted the last renewal.
#[test]
fn a_follower_that_stood_still_learns_for_how_long() {
    let (mut cluster, leader) = with_lease(3, 1);
    let paused = cluster.follower();
    let others: Vec<NodeId> = cluster.alive().into_iter().filter(|id| *id != paused).collect();
    cluster.cut = others.iter().map(|id| (leader, *id)).collect();
    renew(&mut cluster, leader);
    cluster.cut.clear();
    for _ in 0..30 {
        others.iter().for_each(|id| cluster.round(*id, vec![Input::Tick]));
        cluster.settle();
    }
    cluster.stand_still(paused, 30);
    cluster.tick(1);
    cluster.crash(leader, || true);
    let next = cluster.elect();
    assert_lived(31 + ticks_until_gone(&mut cluster, next), TTL_TICKS);
}

#[test]
fn a_follower_renews_and_reads_where_the_way_is_longer_than_a_heartbeat() {
    let (mut cluster, _) = with_lease(3, 1);
    let (follower, request) = (cluster.follower(), cluster.request());
    cluster.round(follower, vec![Input::Lease { request, lease: LEASE, query: LeaseQuery::Renew }]);
    let read = cluster.read(follower);
    for _ in 0..8 {
        let under_way = cluster.take(|_| true);
        for member in cluster.alive().repeat(2) {
            cluster.round(member, vec![Input::Tick]);
        }
        under_way.into_iter().for_each(|envelope| cluster.deliver(envelope));
    }
    assert_eq!(cluster.reply(request), Some(&Reply::LeaseRenewed { ttl: TTL }));
    assert_eq!(cluster.reply(read), Some(&Reply::Readable));
}

#[test]
fn a_member_vouches_for_renewals_only_in_a_term_that_is_on_its_disk() {
    let (mut cluster, old) = with_lease(3, 1);
    let others: Vec<NodeId> = cluster.alive().into_iter().filter(|id| *id != old).collect();
    let (next, hung, request) = (others[0], others[1], cluster.request());
    cluster.round(old, vec![Input::Transfer { request, to: Some(next) }]);
    tick_with_hung_disks(&mut cluster, 2, &[hung]);
    assert_eq!(cluster.status(hung).leader, Some(next));
    cluster.isolate(old);
    let requests = [next, hung].map(|at| {
        let request = cluster.request();
        cluster.round(at, vec![Input::Lease { request, lease: LEASE, query: LeaseQuery::Renew }]);
        request
    });
    tick_with_hung_disks(&mut cluster, 2, &[hung]);
    assert_eq!(requests.map(|request| cluster.reply(request)), [None; 2]);
    cluster.tick(4);
    let renewed = Some(&Reply::LeaseRenewed { ttl: TTL });
    assert_eq!(requests.map(|request| cluster.reply(request)), [renewed; 2]);
}

/// The id is revoked and granted twice, and the first of these leases expires before the rest is committed.
#[test]
fn an_expiry_spares_a_grant_behind_a_second_revocation() {
    let (mut cluster, leader) = with_lease(3, 1);
    let followers: Vec<NodeId> = cluster.alive().into_iter().filter(|id| *id != leader).collect();
    cluster.propose(leader, revoke(LEASE.0));
    cluster.propose(leader, grant(LEASE.0, 2));
    cluster.take(|_| true).into_iter().for_each(|envelope| cluster.deliver(envelope));
    cluster.alive().into_iter().for_each(|id| assert!(cluster.run_disk(id)));
    cluster.propose(leader, revoke(LEASE.0));
    cluster.propose(leader, grant(LEASE.0, 1000));
    tick_with_hung_disks(&mut cluster, 24, &followers);
    cluster.tick(40);
    assert!(remaining(&mut cluster, leader).is_some());
}

/// The renewal came through a member that was not upgraded yet.
#[test]
fn a_follower_asks_again_after_a_renewal_without_an_id() {
    let (mut cluster, leader) = with_lease(3, 1);
    let renew =
        Renew { term: cluster.status(leader).term, leases: vec![LEASE], ..Renew::default() };
    cluster.round(cluster.follower(), vec![Input::Peer(leader, PeerMessage::Renew(renew))]);
    cluster.tick(30);
    cluster.crash(leader, || true);
    let next = cluster.elect();
    assert_lived(30 + ticks_until_gone(&mut cluster, next), TTL_TICKS);
}

#[test]
fn new_leader_renews_at_once_and_tells_the_remaining_time_after_its_recovery() {
    let (mut cluster, old) = with_lease(3, 40);
    cluster.loses = |message| matches!(message, PeerMessage::LeaseAges(_));
    cluster.crash(old, || true);
    let leader = cluster.elect();
    cluster.tick(2);
    let follower = cluster.follower();
    let asked = ask(&mut cluster, follower, LeaseQuery::TimeToLive);
    for member in [leader, follower] {
        renew(&mut cluster, member);
    }
    cluster.tick(10);
    assert_eq!(cluster.reply(asked), None);
    cluster.loses = |_| false;
    cluster.tick(10);
    assert!(matches!(cluster.reply(asked), Some(Reply::LeaseTimeToLive { remaining: Some(1..) })));
    let lived = 20 + ticks_until_gone(&mut cluster, leader);
    assert!((TTL_TICKS..TTL_TICKS + 20).contains(&lived), "{lived} ticks");
}

#[test]
fn member_that_reaches_only_the_leader_renews_through_it() {
    let (mut cluster, leader) = with_lease(5, 41);
    let lone = cluster.follower();
    cluster.isolate(lone);
    cluster.cut.retain(|link| ![(lone, leader), (leader, lone)].contains(link));
    let renewed = ask(&mut cluster, lone, LeaseQuery::Renew);
    cluster.tick(5);
    assert_eq!(cluster.reply(renewed), Some(&Reply::LeaseRenewed { ttl: TTL }));

    // The leader's own word is no quorum.
    cluster.loses = |message| matches!(message, PeerMessage::Renewed(it) if it.relay.is_some());
    let renewed = ask(&mut cluster, lone, LeaseQuery::Renew);
    cluster.tick(20);
    assert_eq!(cluster.reply(renewed), None);
}

#[test]
fn expiry_that_the_next_leader_commits_is_reported_by_its_proposer() {
    let (mut cluster, old) = with_lease(3, 1);
    cluster.tick(TTL_TICKS - 2);
    cluster.frozen = cluster.alive().into_iter().filter(|id| *id != old).collect();
    cluster.tick(2 + LATE_TICKS);
    cluster.isolate(old);
    cluster.frozen.clear();
    cluster.tick(40);
    assert!(exists(&cluster, old));
    cluster.cut.clear();
    cluster.tick(20);
    for member in cluster.alive() {
        let reported = cluster.life(member).replica.last_expired().count();
        assert_eq!(reported, usize::from(member == old));
    }
}

fn set_root_password(cluster: &mut Cluster, at: NodeId, has_root_password: bool) {
    cluster.round(at, vec![Input::Declared(Declared { has_root_password, ..Declared::default() })]);
}

#[test]
fn lease_keeps_its_time_while_all_reachable_members_are_unprotected() {
    for (size, is_one_down) in [(1, false), (3, false), (3, true)] {
        let (mut cluster, leader) = with_lease(size, 1);
        cluster.tick(20);
        if is_one_down {
            let down = cluster.follower();
            cluster.crash(down, || true);
            for peer in cluster.alive() {
                cluster.round(peer, vec![Input::Disconnected(down)]);
            }
        }
        cluster.alive().into_iter().for_each(|at| set_root_password(&mut cluster, at, true));
        cluster.tick(3 * TTL_TICKS);
        // One member that serves clients is enough, also if the leader serves none.
        let open = if size == 1 { leader } else { cluster.follower() };
        set_root_password(&mut cluster, open, false);
        assert_lived(ticks_until_gone(&mut cluster, leader), TTL_TICKS - 21);
    }
}

#[test]
fn new_leader_does_not_count_the_time_in_which_all_members_were_unprotected() {
    let (mut cluster, leader) = with_lease(3, 1);
    cluster.alive().into_iter().for_each(|at| set_root_password(&mut cluster, at, true));
    cluster.tick(3 * TTL_TICKS);
    cluster.crash(leader, || true);
    let leader = cluster.elect();
    cluster.tick(3 * TTL_TICKS);
    assert!(remaining(&mut cluster, leader).is_some_and(|millis| millis > 4000));
}
