//! The costs of a member follow its data, and not its age or its idle time.

use raft::NodeId;
use replica::{FeatureLevel, HistoryRetention, Input, MemoryMember};
use std::collections::BTreeSet;
use std::time::Duration;
use wal::Disk;

use crate::cluster::{Cluster, compact, id};

const SECOND_TICKS: u32 = (1000 / MemoryMember::TICK.as_millis()) as u32;

fn data_files(cluster: &Cluster, member: NodeId) -> BTreeSet<String> {
    let names = cluster.slots[&member].disk.names().unwrap();
    names.into_iter().filter(|name| name.ends_with(".data")).collect()
}

/// Returns a cluster at this level, after `rounds` checkpoints that have each gained one lasting key.
fn aged(level: FeatureLevel, rounds: usize) -> Cluster {
    let mut cluster = Cluster::new(3, 1);
    cluster.supports.insert(id(1), level);
    cluster.checkpoint_bytes = cluster.alive().into_iter().map(|id| (id, 1 << 30)).collect();
    let leader = cluster.restart_all();
    for round in 0..rounds {
        cluster.put(leader, &round.to_string(), "v");
        for _ in 0..3 {
            (0..44).for_each(|_| _ = cluster.put(leader, "churn", "v"));
            cluster.settle();
        }
        let revision = cluster.contents(leader).0;
        cluster.propose(leader, compact(revision, false));
        cluster.tick(1);
        cluster.round(leader, vec![Input::CheckpointWanted]);
        cluster.tick(1);
    }
    cluster
}

#[track_caller]
fn assert_few_equal_files(cluster: &mut Cluster) {
    let files = data_files(cluster, id(1));
    assert!(files.len() <= 40, "{} data files", files.len());
    assert!([2, 3].iter().all(|other| data_files(cluster, id(*other)) == files));
    let contents = cluster.contents(id(1));
    let leader = cluster.restart_all();
    assert_eq!(cluster.contents(leader), contents);
}

#[test]
fn checkpoints_with_one_lasting_key_each_leave_few_files() {
    assert_few_equal_files(&mut aged(FeatureLevel::LATEST, 70));
}

#[test]
fn small_files_of_an_older_release_are_merged_without_a_write() {
    let mut cluster = aged(FeatureLevel::COMPRESSED_VALUES, 70);
    assert!(data_files(&cluster, id(1)).len() >= 70);
    cluster.supports.clear();
    cluster.restart_all();
    cluster.tick(50);
    assert_few_equal_files(&mut cluster);
    let checkpoints = cluster.digests.len();
    cluster.tick(100);
    assert_eq!(cluster.digests.len(), checkpoints, "an idle cluster writes no more");
}

/// Restarts the `running` members seven times, 300 s apart, with a retention of 1,000 s. Returns the
/// compacted revision after each.
fn compacted_after_restarts(running: &[u64], quota_bytes: Option<u64>) -> Vec<i64> {
    let mut cluster = Cluster::new(3, 1);
    cluster.space.quota_bytes = quota_bytes;
    // The feature level rises only with all members.
    cluster.restart_all();
    cluster.space.retention = Some(HistoryRetention::Period(Duration::from_secs(1000)));
    let mut compacted = Vec::new();
    for second in (0..7).map(|n| 1_800_000_000 + 300 * n) {
        cluster.alive().iter().for_each(|member| cluster.crash(*member, || true));
        for member in running.iter().copied().map(id) {
            cluster.start(member);
            let life = cluster.slots.get_mut(&member).unwrap().life.as_mut().unwrap();
            life.replica.set_next_second(second);
        }
        cluster.connect_all();
        let leader = cluster.elect();
        cluster.tick(10);
        cluster.put(leader, "key", &"v".repeat(3000));
        cluster.settle();
        cluster.round(leader, vec![Input::Second(second)]);
        cluster.tick(2);
        compacted.push(cluster.life(leader).published.view.compacted());
    }
    compacted
}

#[test]
fn periodic_compaction_runs_although_all_members_restart_more_often() {
    assert_eq!(compacted_after_restarts(&[1, 2, 3], None), [-1, -1, -1, -1, -1, -1, 2]);
}

#[test]
fn unheard_voter_postpones_compaction_only_while_there_is_space() {
    assert_eq!(compacted_after_restarts(&[1, 2], None), [-1; 7]);
    assert_eq!(compacted_after_restarts(&[1, 2], Some(35_000)), [-1, -1, -1, -1, -1, -1, 2]);
}

/// Returns the probes of each member in the next so many seconds.
fn probes_within(cluster: &mut Cluster, seconds: u32) -> [usize; 3] {
    cluster.tick(seconds * SECOND_TICKS);
    let probes = std::mem::take(&mut cluster.probes);
    [1, 2, 3].map(|member| probes.iter().filter(|it| **it == id(member)).count())
}

fn idle() -> (Cluster, NodeId) {
    let mut cluster = Cluster::new(3, 1);
    let leader = cluster.restart_all();
    probes_within(&mut cluster, 5);
    cluster.put(leader, "key", "value");
    (cluster, leader)
}

#[test]
fn idle_disk_is_probed_every_50_seconds_and_a_busy_one_never() {
    let (mut cluster, leader) = idle();
    assert_eq!(probes_within(&mut cluster, 49), [0; 3]);
    assert_eq!(probes_within(&mut cluster, 102), [3; 3]);
    for _ in 0..3 {
        cluster.put(leader, "key", "value");
        assert_eq!(probes_within(&mut cluster, 30), [0; 3]);
    }
}

#[test]
fn idle_disk_is_probed_at_once_when_a_peer_stops() {
    let (mut cluster, _) = idle();
    probes_within(&mut cluster, 1);
    let stopping = cluster.follower();
    cluster.round(stopping, vec![Input::Stopping]);
    let expected = [1, 2, 3].map(|member| usize::from(id(member) != stopping));
    assert_eq!(probes_within(&mut cluster, 1), expected);
    assert_eq!(probes_within(&mut cluster, 20), [0; 3]);
}

#[test]
fn slow_probe_is_repeated_and_requests_share_probes() {
    let (mut cluster, _) = idle();
    probes_within(&mut cluster, 1);
    cluster.round(id(1), vec![Input::DiskProbed(Duration::from_secs(1))]);
    for _ in 0..10 {
        cluster.round(id(2), vec![Input::ProbeDisk]);
        cluster.tick(1);
    }
    assert_eq!(probes_within(&mut cluster, 0), [1, 1, 0]);
}

#[test]
fn slow_disk_is_probed_more_often() {
    let (mut cluster, _) = idle();
    probes_within(&mut cluster, 1);
    for _ in 0..2 {
        cluster.round(id(1), vec![Input::DiskProbed(Duration::from_secs(1))]);
    }
    probes_within(&mut cluster, 3);
    assert_eq!(probes_within(&mut cluster, 20)[0], 2);
}
