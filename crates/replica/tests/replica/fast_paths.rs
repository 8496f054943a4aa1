//! A follower may have applied an entry that its leader does not know to be committed. Whatever the
//! leader responds afterwards must include that entry.

use proto::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest, PutRequest};
use raft::{Body, Message, NodeId};
use replica::{
    FeatureLevel, Input, LeaseQuery, PeerMessage, Proposal, Reply, RequestId, RequestKind,
};
use store::{LeaseId, Revision};
use wire::log::FollowChange;
use wire::log::follow_change::Step;

use crate::cluster::{Cluster, id, put};

const SECOND: u64 = 1_800_000_000;

fn connected() -> (Cluster, NodeId) {
    let (mut cluster, leader) = Cluster::led(3, 1);
    cluster.connect_all();
    cluster.tick(2);
    (cluster, leader)
}

fn is_appended(message: &PeerMessage) -> bool {
    matches!(message, PeerMessage::Raft(Message { body: Body::Appended { .. }, .. }))
}

/// Has a follower acknowledge a write of which the leader learns nothing from now on.
fn write_behind_the_leader(cluster: &mut Cluster, proposal: Proposal) {
    cluster.loses = is_appended;
    let write = cluster.propose(cluster.follower(), proposal);
    cluster.settle();
    assert!(cluster.reply(write).is_some(), "the follower commits by itself");
}

fn let_the_leader_know(cluster: &mut Cluster) {
    cluster.loses = |_| false;
    cluster.tick(3);
}

fn grant() -> Proposal {
    Proposal::new(RequestKind::LeaseGrant, &LeaseGrantRequest { id: 7, ttl: 60 })
}

fn with_lease() -> (Cluster, NodeId) {
    let (mut cluster, leader) = connected();
    cluster.propose(leader, grant());
    cluster.settle();
    (cluster, leader)
}

fn ask(cluster: &mut Cluster, at: NodeId, query: LeaseQuery) -> RequestId {
    let request = cluster.request();
    cluster.round(at, vec![Input::Lease { request, lease: LeaseId(7), query }]);
    cluster.settle();
    request
}

fn revisions_at(cluster: &Cluster, member: NodeId, second: u64) -> Vec<Revision> {
    let samples = cluster.life(member).published.cluster.times.at(second, SECOND + 9);
    samples.iter().map(|sample| sample.revision).collect()
}

#[test]
fn read_at_the_leader_waits_for_a_put_that_a_follower_has_acknowledged() {
    let (mut cluster, leader) = connected();
    write_behind_the_leader(&mut cluster, put("k", "v"));
    let read = cluster.read(leader);
    cluster.settle();
    assert_eq!((cluster.reply(read), cluster.get(leader, "k")), (None, None));
    let_the_leader_know(&mut cluster);
    assert_eq!(cluster.reply(read), Some(&Reply::Readable));
}

#[test]
fn lease_that_a_follower_has_granted_is_not_missing() {
    let (mut cluster, leader) = connected();
    write_behind_the_leader(&mut cluster, grant());
    let [renewal, time] =
        [LeaseQuery::Renew, LeaseQuery::TimeToLive].map(|it| ask(&mut cluster, leader, it));
    let_the_leader_know(&mut cluster);
    assert_eq!(cluster.reply(renewal), Some(&Reply::LeaseRenewed { ttl: 60 }));
    assert!(matches!(cluster.reply(time), Some(Reply::LeaseTimeToLive { remaining: Some(_) })));
}

#[test]
fn lease_that_a_follower_has_revoked_is_not_alive() {
    let none = [Reply::LeaseRenewed { ttl: 0 }, Reply::LeaseTimeToLive { remaining: None }];
    for (query, none) in [LeaseQuery::Renew, LeaseQuery::TimeToLive].into_iter().zip(none) {
        let (mut cluster, leader) = with_lease();
        let revoke = Proposal::new(RequestKind::LeaseRevoke, &LeaseRevokeRequest { id: 7 });
        write_behind_the_leader(&mut cluster, revoke);
        let request = ask(&mut cluster, leader, query);
        let_the_leader_know(&mut cluster);
        assert_eq!(cluster.reply(request), Some(&none));
    }
}

#[test]
fn no_lease_is_renewed_after_a_follower_has_acknowledged_a_fence() {
    let (mut cluster, leader) = with_lease();
    let fence = FollowChange { step: Some(Step::Fence(1)) };
    write_behind_the_leader(&mut cluster, Proposal::new(RequestKind::Follow, &fence));
    let renewal = ask(&mut cluster, leader, LeaseQuery::Renew);
    let_the_leader_know(&mut cluster);
    assert_eq!(cluster.reply(renewal), None);
}

#[test]
fn renewals_wait_for_no_put_even_beside_one_of_a_missing_lease() {
    let (mut cluster, leader) = with_lease();
    write_behind_the_leader(&mut cluster, put("k", "v"));
    let (request, lease, query) = (cluster.request(), LeaseId(8), LeaseQuery::Renew);
    cluster.round(leader, vec![Input::Lease { request, lease, query }]);
    let renewal = ask(&mut cluster, leader, LeaseQuery::Renew);
    assert_eq!(cluster.reply(renewal), Some(&Reply::LeaseRenewed { ttl: 60 }));
}

#[test]
fn read_is_served_when_the_next_leader_lacks_its_index() {
    let (mut cluster, leader) = connected();
    cluster.loses =
        |message| matches!(message, PeerMessage::Raft(Message { body: Body::Append { .. }, .. }));
    for _ in 0..9 {
        cluster.put(leader, "k", "lost");
    }
    cluster.settle();
    let read = cluster.read(cluster.follower());
    cluster.settle();
    assert_eq!(cluster.reply(read), None);
    cluster.crash(leader, || true);
    cluster.loses = |_| false;
    cluster.elect();
    cluster.tick(2);
    assert_eq!(cluster.reply(read), Some(&Reply::Readable));
}

#[test]
fn reads_are_served_while_no_follower_can_write() {
    let (mut cluster, leader) = connected();
    let follower = cluster.follower();
    cluster.frozen = cluster.alive().into_iter().filter(|id| *id != leader).collect();
    let put = cluster.put(leader, "k", "v");
    cluster.settle();
    let reads = [leader, follower].map(|member| cluster.read(member));
    cluster.settle();
    assert_eq!(cluster.reply(reads[0]), Some(&Reply::Readable));
    cluster.tick(3);
    assert_eq!((cluster.reply(reads[1]), cluster.reply(put)), (Some(&Reply::Readable), None));
}

#[test]
fn read_at_a_follower_does_not_wait_for_its_disk() {
    let (mut cluster, leader) = connected();
    let follower = cluster.follower();
    cluster.frozen = vec![follower];
    cluster.put(leader, "k", "v");
    cluster.settle();
    let read = cluster.read(follower);
    cluster.settle();
    assert_eq!(cluster.reply(read), Some(&Reply::Readable));
    assert!(cluster.get(follower, "k").is_some());
}

#[test]
fn second_begins_with_the_writes_that_a_follower_has_acknowledged_and_no_later_one() {
    let (mut cluster, leader) = connected();
    write_behind_the_leader(&mut cluster, put("k", "before"));
    cluster.round(leader, vec![Input::Second(SECOND)]);
    write_behind_the_leader(&mut cluster, put("k", "after"));
    let_the_leader_know(&mut cluster);
    let before = cluster.get(leader, "k").unwrap().create_revision;
    assert_eq!(revisions_at(&cluster, leader, SECOND), [before]);
}

#[test]
fn second_begins_without_a_write_that_no_follower_has_written() {
    let (mut cluster, leader) = connected();
    let begin = |cluster: &mut Cluster, second| {
        cluster.round(leader, vec![Input::Second(second)]);
        cluster.settle();
    };
    cluster.put(leader, "k", "before");
    cluster.settle();
    cluster.frozen = cluster.alive().into_iter().filter(|id| *id != leader).collect();
    cluster.put(leader, "k", "after");
    cluster.settle();
    (SECOND..SECOND + 3).for_each(|second| begin(&mut cluster, second));
    cluster.frozen.clear();
    cluster.tick(2);
    begin(&mut cluster, SECOND + 3);
    let kv = cluster.get(leader, "k").unwrap();
    assert_eq!(revisions_at(&cluster, leader, SECOND + 2)[0], kv.create_revision);
    assert_eq!(revisions_at(&cluster, leader, SECOND + 3), [kv.mod_revision]);
}

#[test]
fn second_during_the_read_of_an_earlier_one_has_a_write_that_was_acknowledged_between_them() {
    let (mut cluster, leader) = connected();
    cluster.frozen = cluster.alive().into_iter().filter(|id| *id != leader).collect();
    cluster.put(leader, "k", "v");
    cluster.settle();
    cluster.round(leader, vec![Input::Second(SECOND)]);
    for heartbeat in cluster.take(|it| it.from == leader) {
        cluster.deliver(heartbeat);
    }
    let late_replies = cluster.take(|it| it.to == leader);
    cluster.loses = is_appended;
    cluster.frozen.clear();
    cluster.settle();
    let written = cluster.get(cluster.follower(), "k").unwrap().mod_revision;
    cluster.round(leader, vec![Input::Second(SECOND + 1)]);
    late_replies.into_iter().for_each(|reply| cluster.deliver(reply));
    let_the_leader_know(&mut cluster);
    assert_eq!(revisions_at(&cluster, leader, SECOND + 1), [written]);
}

#[test]
fn reads_are_served_while_one_follower_is_silent_and_the_other_cannot_write() {
    let (mut cluster, leader) = connected();
    let silent = cluster.follower();
    cluster.isolate(silent);
    let election_ticks = cluster.config(leader).raft.election_ticks;
    cluster.tick(2 * election_ticks);
    cluster.frozen = cluster.alive().into_iter().filter(|id| *id != leader).collect();
    cluster.put(leader, "k", "v");
    cluster.settle();
    let read = cluster.read(leader);
    cluster.settle();
    assert_eq!(cluster.reply(read), Some(&Reply::Readable));
}

#[test]
fn reads_do_not_wait_for_a_long_entry_in_flight() {
    let (mut cluster, leader) = connected();
    cluster.loses =
        |message| matches!(message, PeerMessage::Raft(Message { body: Body::Append { .. }, .. }));
    let long =
        PutRequest { key: "k".into(), value: vec![0; 1 << 20].into(), ..PutRequest::default() };
    cluster.propose(leader, Proposal::new(RequestKind::Put, &long));
    cluster.settle();
    let read = cluster.read(cluster.follower());
    cluster.settle();
    assert_eq!(cluster.reply(read), Some(&Reply::Readable));
}

#[test]
fn an_older_release_gets_no_message_of_the_fast_paths() {
    let mut cluster = Cluster::new(5, 1);
    cluster.supports.insert(id(5), FeatureLevel(15));
    cluster.loses = |message| {
        let PeerMessage::Raft(Message { body, .. }) = message else { return false };
        assert!(!matches!(body, Body::CommitIfDurable { .. } | Body::WitnessRequest { .. }));
        false
    };
    cluster.elect();
    cluster.connect_all();
    cluster.tick(2);
    let follower = cluster.follower();
    let requests = [cluster.put(follower, "k", "v"), cluster.read(follower)];
    cluster.settle();
    assert!(requests.iter().all(|request| cluster.reply(*request).is_some()));
    assert_eq!(cluster.life(follower).published.cluster.feature_level, FeatureLevel(15));
}
