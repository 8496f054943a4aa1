//! The entries at which members take checkpoints and compare their digests.

use raft::{Index, NodeId};
use replica::{FeatureLevel, Header, RequestKind};
use wal::{Options, Wal};

use crate::cluster::{Cluster, id};

/// Three connected members at this feature level, with these checkpoint intervals in bytes.
fn cluster_at(level: FeatureLevel, intervals: [usize; 3]) -> (Cluster, NodeId) {
    let mut cluster = Cluster::new(3, 5);
    for (member, bytes) in (1..).map(id).zip(intervals) {
        cluster.supports.insert(member, level);
        cluster.checkpoint_bytes.insert(member, bytes);
        cluster.crash(member, || true);
        cluster.start(member);
    }
    cluster.connect_all();
    let leader = cluster.elect();
    cluster.tick(5);
    assert_eq!(cluster.life(leader).published.cluster.feature_level, level);
    (cluster, leader)
}

fn put(cluster: &mut Cluster, leader: NodeId, bytes: usize) {
    cluster.put(leader, "k", &"v".repeat(bytes));
    cluster.settle();
}

/// Returns the indexes of the `TakeCheckpoint` entries that are still in a member's log.
fn requests(cluster: &Cluster, member: NodeId) -> Vec<Index> {
    let options = Options { recover_kinds: &[1], ..Options::default() };
    let (_, found) = Wal::open(cluster.slots[&member].disk.copy(), options).unwrap();
    let is_request = |entry: &&wal::Entry| {
        Header::decode(&entry.payload).unwrap().0.kind == RequestKind::TakeCheckpoint
    };
    found.whole_entries.iter().filter(is_request).map(|entry| Index(entry.id.index)).collect()
}

#[test]
fn members_with_different_byte_counts_compare_digests_at_the_requested_entries() {
    let (mut cluster, leader) = cluster_at(FeatureLevel::LATEST, [1500, 2000, 2500]);
    for _ in 0..30 {
        put(&mut cluster, leader, 500);
        cluster.tick(2);
        let newest = cluster.digests.last_key_value().map(|(index, _)| index);
        assert_eq!(newest, requests(&cluster, leader).last());
    }
    assert!(cluster.digests.len() >= 6, "{:?}", cluster.digests);
    assert!(cluster.digests.values().all(|of| of.len() == 3), "{:?}", cluster.digests);
    assert_eq!(cluster.diverged, []);
}

#[test]
fn members_below_level_7_take_checkpoints_by_bytes_without_a_request() {
    let (mut cluster, leader) = cluster_at(FeatureLevel::MEMBERS, [2000; 3]);
    put(&mut cluster, leader, 2000);
    assert_eq!(Vec::from_iter(cluster.digests.keys()), [&cluster.status(leader).last.index]);
    assert_eq!(requests(&cluster, leader), []);
}

#[test]
fn restarts_and_leader_changes_do_not_postpone_a_checkpoint() {
    let (mut cluster, mut leader) = cluster_at(FeatureLevel::LATEST, [2000; 3]);
    for _ in 0..3 {
        put(&mut cluster, leader, 700);
        cluster.tick(2);
        for member in cluster.alive() {
            cluster.crash(member, || true);
            cluster.start(member);
        }
        leader = cluster.elect();
        cluster.tick(2);
    }
    assert_eq!(cluster.digests.len(), 1);
}

#[test]
fn leader_proposes_no_second_request_while_one_is_in_flight() {
    let (mut cluster, leader) = cluster_at(FeatureLevel::LATEST, [2000; 3]);
    let request = cluster.put(leader, "k", &"v".repeat(2000));
    while cluster.reply(request).is_none() {
        cluster.alive().into_iter().for_each(|member| assert!(cluster.run_disk(member)));
        let envelope = cluster.network.remove(0);
        cluster.deliver(envelope);
    }
    cluster.isolate(leader);
    // Enough single writes for their padding to call for a checkpoint, too.
    (0..20).for_each(|_| put(&mut cluster, leader, 1));
    cluster.tick(3);
    assert_eq!(requests(&cluster, leader).len(), 1);
    assert!(cluster.digests.is_empty());

    // The request is lost with its leader, so the next leader proposes another.
    cluster.crash(leader, || true);
    cluster.elect();
    cluster.tick(5);
    assert_eq!(cluster.digests.len(), 1);
}
