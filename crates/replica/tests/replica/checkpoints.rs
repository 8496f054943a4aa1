//! When members write checkpoints, and how one gets another's.

use raft::NodeId;
use replica::{CheckpointWork, ChunkId, Input, PeerMessage};
use wal::{Options, Wal};

use crate::cluster::{Cluster, Envelope, compact, id};

/// Writes enough for ten checkpoints.
fn put_many(cluster: &mut Cluster, leader: NodeId) {
    for number in 0..200 {
        cluster.put(leader, "k", &format!("{number:0100}"));
        cluster.settle();
    }
}

/// Each state that waits keeps memory from being freed, and each that is skipped makes files differ from other members'.
#[test]
fn a_few_checkpoints_wait_while_one_is_written() {
    let (mut cluster, leader) = Cluster::led(1, 3);
    cluster.hung = Some(Vec::new());
    put_many(&mut cluster, leader);
    let (mut written, mut hurried) = (Vec::new(), Vec::new());
    while let mut hung = cluster.hung.replace(Vec::new()).unwrap()
        && let Some(CheckpointWork::Write(state, _)) = hung.first()
    {
        written.push(state.at().index.0);
        hurried.push(matches!(hung[1..], [CheckpointWork::Hurry]));
        let life = cluster.slots.get_mut(&leader).unwrap().life.as_mut().unwrap();
        let event =
            life.checkpoints.carry_out(hung.remove(0), &mut |_| Ok(false)).unwrap().unwrap();
        cluster.round(leader, vec![Input::Checkpoints(event)]);
    }
    assert_eq!(hurried, [true, true, true, true, false], "while another one waits");
    let applied = cluster.status(leader).applied.0;
    assert!(written[3] < 60 && written[4] > applied - 15, "the first, and the newest: {written:?}");
}

/// A checkpoint may be spread over minutes.
#[test]
fn a_repair_hurries_the_checkpoint_before_it() {
    let (mut cluster, leader) = Cluster::led(1, 3);
    cluster.hung = Some(Vec::new());
    while cluster.hung.as_ref().unwrap().is_empty() {
        cluster.put(leader, "k", "v");
        cluster.settle();
    }
    cluster.round(leader, vec![Input::Damaged("a sector".to_owned())]);
    let work = cluster.hung.unwrap();
    assert!(matches!(work[..], [CheckpointWork::Write(..), CheckpointWork::Hurry]), "{work:?}");
}

/// The leader keeps the entries that a peer will need, though another member sends it the checkpoint; that one keeps the
/// files, though all that they hold is compacted.
#[test]
fn peer_gets_entries_after_another_members_checkpoint() {
    let (mut cluster, leader) = Cluster::led(3, 3);
    let peers: Vec<NodeId> = (1..=3).map(id).filter(|id| *id != leader).collect();
    let (late, other) = (peers[0], peers[1]);
    for (one, two) in [(leader, late), (leader, other), (late, other)] {
        cluster.connect(one, two);
    }
    cluster.tick(1);
    cluster.cut = [leader, other].iter().flat_map(|id| [(*id, late), (late, *id)]).collect();
    (0..3).for_each(|_| put_many(&mut cluster, leader));
    cluster.cut.clear();
    cluster.connect(leader, late);
    cluster.connect(other, late);
    let (mut held, mut manifests) = (Vec::new(), 0);
    for _ in 0..100 {
        if !held.is_empty() {
            break;
        }
        tick(&mut cluster);
        manifests += settle(&mut cluster, Some(&mut held));
    }
    cluster.propose(leader, compact(600, false));
    for number in 0..100 {
        cluster.put(leader, "k", &format!("{number:0100}"));
        manifests += settle(&mut cluster, Some(&mut held));
    }
    assert!(held.iter().all(|chunk| chunk.from == other));
    cluster.network.append(&mut held);
    for _ in 0..30 {
        manifests += settle(&mut cluster, None);
        tick(&mut cluster);
    }
    cluster.settle();
    assert_eq!(cluster.status(late).applied, cluster.status(leader).applied);
    assert_eq!(manifests, 1);
}

fn is_of_data_file(message: &PeerMessage) -> bool {
    matches!(message, PeerMessage::Chunk(chunk) if chunk.id.file.is_some())
}

fn tick(cluster: &mut Cluster) {
    for member in cluster.alive() {
        cluster.round(member, vec![Input::Tick]);
    }
}

/// Delivers everything, but holds chunks of data files back if there is a place for them. Returns how many
/// manifests were asked for.
fn settle(cluster: &mut Cluster, mut held: Option<&mut Vec<Envelope>>) -> usize {
    let mut manifests = 0;
    loop {
        for member in cluster.alive() {
            assert!(cluster.run_disk(member));
        }
        if cluster.network.is_empty() {
            return manifests;
        }
        for envelope in std::mem::take(&mut cluster.network) {
            if let PeerMessage::ChunkRequest(ChunkId { file: None, .. }) = envelope.message {
                manifests += 1;
            }
            match &mut held {
                Some(held) if is_of_data_file(&envelope.message) => held.push(envelope),
                _ => cluster.deliver(envelope),
            }
        }
    }
}

/// With one client each entry takes a block of the log, so the log grows much faster than its entries have bytes.
#[test]
fn log_of_single_entries_is_cut_soon() {
    let (mut cluster, leader) = Cluster::led(3, 5);
    for (one, other) in [(1, 2), (2, 3), (3, 1)] {
        cluster.connect(id(one), id(other));
    }
    for _ in 0..60 {
        cluster.put(leader, "k", "");
        cluster.settle();
    }
    cluster.tick(5);
    for slot in cluster.slots.values() {
        let (_, found) = Wal::open(slot.disk.copy(), Options::default()).unwrap();
        assert!(found.base.index > 0);
    }
}

#[test]
fn history_that_did_not_fit_at_a_start_is_evicted_before_live_values() {
    use store::{HasValues, Purpose};
    let (mut cluster, member) = Cluster::led(1, 1);
    cluster.tick(2);
    for number in 0..320 {
        cluster.put(member, &format!("{:02}", number.min(63)), &"v".repeat(1000));
        cluster.settle();
    }
    cluster.crash(member, || true);
    cluster.start(member);
    cluster.elect();
    cluster.tick(20);
    let view = cluster.life(member).published.view.clone();
    let read = |key: &'static str, range_end: &'static str, revision| {
        let (key, range_end) = (key.into(), range_end.into());
        let range = store::Range { key, range_end, revision, ..Default::default() };
        view.range(&range).unwrap().read_values(Purpose::Scan).unwrap();
    };
    view.cache().resize(200_000);
    let mut warming = store::Warming::default();
    while warming.step(&view) {}
    view.cache().resize(u64::MAX);
    (66..321).for_each(|revision| read("63", "", revision));
    view.cache().resize(200_000);
    let disk_reads = view.cache().usage().disk_reads;
    read("00", "99", 0);
    assert!(disk_reads > 0);
    assert_eq!(view.cache().usage().disk_reads, disk_reads);
}
