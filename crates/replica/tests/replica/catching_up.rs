//! Checkpoints of whole members: what their directories hold, and how one catches up.

use raft::{Index, NodeId};
use replica::{Input, PeerMessage, Reply, inspect_checkpoints};
use wal::{Disk, DiskFile, MemoryDisk};

use crate::cluster::*;

fn write(cluster: &mut Cluster, puts: u32) {
    let leader = cluster.elect();
    for number in 0..puts {
        cluster.put(leader, &format!("key {}", number % 50), &"v".repeat(300));
        cluster.settle();
    }
}

/// Returns what a look at the checkpoints says.
fn inspect(disk: &MemoryDisk) -> (bool, String) {
    let mut found = String::new();
    let is_intact = inspect_checkpoints(disk, |finding| {
        found += &format!("{finding}\n");
        Ok(())
    });
    (is_intact.unwrap(), found)
}

#[test]
fn checkpoints_can_be_looked_at_and_damage_is_named() {
    let (mut cluster, leader) = Cluster::led(1, 5);
    write(&mut cluster, 300);
    let disk = cluster.slots[&leader].disk.clone();
    let (is_intact, found) = inspect(&disk);
    assert!(is_intact, "{found}");
    assert_eq!(found.matches("checkpoint file ").count(), 2, "{found}");
    let data = disk.names().unwrap().into_iter().find(|name| name.ends_with(".data")).unwrap();
    disk.open(&data).unwrap().write_at(&[1; 512], 512).unwrap();
    let (is_intact, found) = inspect(&disk);
    assert!(!is_intact && found.contains(&format!("damage file {data}")), "{found}");
}

#[test]
fn a_member_that_was_away_goes_on_from_a_checkpoint_of_the_others() {
    let (mut cluster, leader) = Cluster::led(3, 6);
    // Logs are cut when all members have said that they can take a checkpoint.
    for (one, other) in [(1, 2), (2, 3), (3, 1)] {
        cluster.connect(id(one), id(other));
    }
    let away = cluster.follower();
    write(&mut cluster, 20);
    cluster.crash(away, || true);
    let before = cluster.status(leader).last.index;
    write(&mut cluster, 300);
    cluster.start(away);
    for peer in cluster.alive().into_iter().filter(|peer| *peer != away) {
        cluster.connect(away, peer);
    }
    cluster.tick(200);
    assert_eq!(cluster.contents(away), cluster.contents(leader));
    let base = wal::Wal::open(cluster.slots[&away].disk.copy(), wal::Options::default());
    assert!(Index(base.unwrap().1.base.index) > before, "it got no entries that are gone");
    cluster.put(away, "key 1", "after");
    cluster.tick(5);
    assert_eq!(cluster.contents(leader), cluster.contents(away));
}

#[test]
fn idle_leader_frees_the_files_that_it_kept_for_a_peer() {
    let (mut cluster, leader, away) = with_one_far_behind();
    let files = |cluster: &Cluster| -> (Vec<String>, Vec<String>) {
        let names = cluster.slots[&leader].disk.names().unwrap();
        names.into_iter().partition(|name| name.ends_with(".data"))
    };
    // The peer asks for a checkpoint, and goes away again while further ones are written.
    cluster.loses = |message| matches!(message, PeerMessage::Chunk(_));
    cluster.tick(200);
    cluster.isolate(away);
    write(&mut cluster, 50);
    cluster.propose(leader, compact(cluster.contents(leader).0, true));
    cluster.tick(2);
    write(&mut cluster, 20);
    let (with_pins, others) = files(&cluster);
    cluster.tick(200);
    let (without_pins, others_later) = files(&cluster);
    assert_eq!(others, others_later, "no further checkpoint was written");
    assert!(without_pins.len() < with_pins.len(), "{with_pins:?}");
    assert!(inspect(&cluster.slots[&leader].disk).0);
}

/// Returns a cluster, its leader, and a follower that is back and needs a checkpoint.
fn with_one_far_behind() -> (Cluster, NodeId, NodeId) {
    let (mut cluster, leader) = Cluster::led(3, 6);
    cluster.connect_all();
    let away = cluster.follower();
    cluster.isolate(away);
    write(&mut cluster, 300);
    cluster.cut.clear();
    (cluster, leader, away)
}

#[test]
fn clients_of_a_member_that_waits_long_for_a_checkpoint_are_told_so() {
    let (mut cluster, _, away) = with_one_far_behind();
    cluster.hung = Some(Vec::new());
    cluster.tick(60);
    let requests = [cluster.read(away), cluster.put(away, "refused", "v")];
    assert_eq!(requests.map(|request| cluster.reply(request)), [Some(&Reply::CatchingUp); 2]);
}

#[test]
fn clients_are_told_so_however_often_the_member_begins_again() {
    let (mut cluster, _, away) = with_one_far_behind();
    cluster.loses = |message| matches!(message, PeerMessage::Chunk(_));
    cluster.tick(100);
    cluster.hung = Some(Vec::new());
    let begins_again = |_| {
        cluster.tick(1);
        cluster.hung.as_ref().is_some_and(|work| !work.is_empty())
    };
    assert!((0..100).any(begins_again));
    let request = cluster.read(away);
    assert_eq!(cluster.reply(request), Some(&Reply::CatchingUp));
}

/// A new leader may still have the entries that the previous one had replaced by a checkpoint.
#[test]
fn stalled_checkpoint_transfer_refuses_no_request_while_entries_arrive() {
    let (mut cluster, leader) = Cluster::led(3, 6);
    let follower = cluster.follower();
    cluster.hung = Some(Vec::new());
    cluster.round(follower, vec![Input::Peer(leader, PeerMessage::Offer(Index(10_000)))]);
    for tick in 0..60 {
        let request = cluster.put(follower, "key", "value");
        cluster.tick(1);
        assert!(put_at(cluster.reply(request)).is_some(), "{tick}: {:?}", cluster.reply(request));
    }
}

#[test]
fn a_member_that_is_down_is_not_asked_for_chunks() {
    let (mut cluster, leader, away) = with_one_far_behind();
    let other = cluster.alive().into_iter().find(|id| ![leader, away].contains(id)).unwrap();
    cluster.crash(other, || true);
    cluster.round(away, vec![Input::Disconnected(other)]);
    cluster.connect(leader, away);
    cluster.tick(10);
    assert_eq!(cluster.status(away).applied, cluster.status(leader).applied);
}

#[test]
fn the_log_is_kept_for_a_peer_that_gets_entries_from_the_disk_within_a_bound() {
    log_is_kept(0, 60);
}

#[test]
fn the_more_data_there_are_the_more_of_the_log_is_kept() {
    log_is_kept(600, 200);
}

/// Checks that after `puts_before` the log is kept for so many `puts`, and not for three times as many.
fn log_is_kept(puts_before: u32, puts: u32) {
    let (mut cluster, leader, slow) = with_one_far_behind();
    cluster.tick(200);
    write(&mut cluster, puts_before);
    let base = |cluster: &Cluster| {
        let log = wal::Wal::open(cluster.slots[&leader].disk.copy(), wal::Options::default());
        Index(log.unwrap().1.base.index)
    };
    cluster.isolate(slow);
    write(&mut cluster, 4);
    let has = cluster.status(slow).last.index;
    cluster.cut.clear();
    // Probes arrive, and entries are on their way for long.
    cluster.loses = |message| message.bytes() > 300 && matches!(message, PeerMessage::Raft(_));
    cluster.connect(leader, slow);
    cluster.tick(2);
    cluster.loses = |_| false;
    cluster.isolate(slow);
    write(&mut cluster, puts);
    assert!(base(&cluster).0 < has.0 + 4, "many checkpoints later");
    write(&mut cluster, 2 * puts);
    assert!(base(&cluster).0 > has.0 + 4, "not for ever");
    cluster.cut.clear();
    cluster.tick(200);
    assert_eq!(cluster.contents(slow), cluster.contents(leader));
}
