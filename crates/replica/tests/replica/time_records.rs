//! A write keeps its time when the leader's clock is wrong, or its record cannot be proposed at once.

use raft::NodeId;
use replica::{DiskLevel, Input};

use crate::cluster::Cluster;

const SECOND: u64 = 1_800_000_000;

fn with_key(size: u64) -> (Cluster, NodeId) {
    let mut cluster = Cluster::new(size, 1);
    cluster.space.reserve_bytes = 1 << 20;
    let members = cluster.alive();
    members.iter().for_each(|member| cluster.crash(*member, || true));
    members.iter().for_each(|member| cluster.start(*member));
    cluster.connect_all();
    let leader = cluster.elect();
    cluster.tick(6);
    cluster.put(leader, "k", "v");
    cluster.settle();
    (cluster, leader)
}

/// Returns whether the key's last write is recorded for [`SECOND`].
fn is_recorded(cluster: &Cluster, member: NodeId) -> bool {
    let written = cluster.get(member, "k").unwrap().mod_revision;
    let samples = cluster.life(member).published.cluster.times.at(SECOND, SECOND + 99);
    samples.iter().any(|it| (it.second, it.revision) == (SECOND, written))
}

#[test]
fn record_waits_while_the_disk_is_exhausted() {
    let (mut cluster, leader) = with_key(1);
    let space = wal::Space { free_bytes: 0, spare_bytes: 0, reserved_bytes: 0 };
    cluster.reported_space.insert(leader, space);
    cluster.tick(2);
    assert_eq!(cluster.life(leader).published.disk, DiskLevel::Exhausted);
    cluster.round(leader, vec![Input::Second(SECOND)]);
    cluster.tick(2);
    assert!(!is_recorded(&cluster, leader));
    cluster.reported_space.clear();
    cluster.tick(3);
    assert!(is_recorded(&cluster, leader));
}

#[test]
fn record_survives_a_failed_transfer() {
    let (mut cluster, leader) = with_key(3);
    let (target, request) = (cluster.follower(), cluster.request());
    cluster.isolate(target);
    cluster.round(leader, vec![Input::Transfer { request, to: Some(target) }]);
    cluster.round(leader, vec![Input::Second(SECOND)]);
    cluster.settle();
    assert!(!is_recorded(&cluster, leader));
    cluster.tick(30);
    assert!(is_recorded(&cluster, leader));
}

#[test]
fn leader_with_a_skewed_clock_dates_writes_by_the_time_of_the_majority() {
    let (mut cluster, leader) = with_key(3);
    for (member, slot) in &mut cluster.slots {
        let second = if *member == leader { SECOND + 60 } else { SECOND };
        slot.life.as_mut().unwrap().replica.set_next_second(second);
    }
    cluster.tick(72);
    cluster.put(leader, "k", "later");
    cluster.settle();
    assert_eq!(cluster.life(leader).published.dated.second, SECOND);
    cluster.round(leader, vec![Input::Second(SECOND + 60)]);
    cluster.settle();
    assert!(is_recorded(&cluster, leader));
}
