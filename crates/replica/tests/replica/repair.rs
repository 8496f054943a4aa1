//! Members whose files are damaged get from the others what they lack.

use raft::{Body, Message, NodeId, Term};
use replica::{Diagnosis, Divergence, Input, PeerMessage, Scrubber, Storage, Verdict};
use splitmix64::SplitMix64;
use std::collections::BTreeSet;
use wal::{Disk, DiskFile, MemoryDisk, Options, Wal};

use crate::cluster::*;

const SECTOR: usize = 512;

/// Three members that have taken checkpoints and cut their logs, with a follower that is down.
fn cluster_with_one_down(seed: u64) -> (Cluster, NodeId) {
    let (mut cluster, leader) = Cluster::led(3, seed);
    for (one, other) in [(1, 2), (2, 3), (3, 1)] {
        cluster.connect(id(one), id(other));
    }
    for number in 0..150 {
        cluster.put(leader, &format!("key {}", number % 50), &"v".repeat(300));
        cluster.settle();
    }
    let victim = cluster.follower();
    cluster.crash(victim, || true);
    (cluster, victim)
}

/// Starts the member; soon it must have what the others have, votes and all. Then another one dies, and it
/// must carry the cluster.
fn comes_back_whole(mut cluster: Cluster, victim: NodeId, what: &str) {
    cluster.start(victim);
    for peer in cluster.alive().into_iter().filter(|peer| *peer != victim) {
        cluster.connect(victim, peer);
    }
    cluster.tick(100);
    let leader = cluster.elect();
    cluster.put(leader, "after", what);
    cluster.tick(100);
    assert_eq!(cluster.contents(victim), cluster.contents(leader), "{what}");
    let disk = cluster.slots[&victim].disk.copy();
    let (_, found) = Wal::open(disk, Options::default()).unwrap();
    assert_eq!(found.lost, wal::EntryId::default(), "{what}: its log is complete");
    cluster.crash(leader, || true);
    cluster.tick(200);
    let next = cluster.leader().unwrap_or_else(|| panic!("{what}: nobody leads"));
    let request = cluster.put(next, "last", what);
    cluster.tick(10);
    assert!(put_at(cluster.reply(request)).is_some(), "{what}");
}

#[test]
fn members_heal_a_changed_sector_anywhere() {
    let mut rng = SplitMix64::new(splitmix64::test_seed());
    let (mut changed, mut kinds, mut outlooks) = (0, BTreeSet::new(), BTreeSet::new());
    let count = splitmix64::count_from_env("REPLICA_SECTORS", 200);
    // A short run continues until it has covered every case.
    while changed < count || (changed < 200 && (kinds.len() < 4 * 3 || outlooks.len() < 2)) {
        let (cluster, victim) = cluster_with_one_down(rng.below(4));
        let disk = cluster.slots[&victim].disk.clone();
        let all = disk.names().unwrap();
        let files: Vec<&String> = all.iter().filter(|name| *name != "LOCK").collect();
        let name = *rng.pick(&files);
        let file = disk.open(name).unwrap();
        let sectors = file.len().unwrap() / SECTOR as u64;
        let at = rng.below(sectors) * SECTOR as u64;
        let mut sector = [0; SECTOR];
        file.read_at(&mut sector, at).unwrap();
        if sector.iter().all(|byte| *byte == 0) {
            continue;
        }
        let what = match rng.below(3) {
            0 => {
                sector[rng.below(SECTOR as u64) as usize] ^= 1 << rng.below(8);
                "a flipped bit"
            }
            1 => {
                sector.fill(0);
                "zeros"
            }
            _ => {
                sector.iter_mut().for_each(|byte| *byte = rng.next() as u8);
                "noise"
            }
        };
        file.write_at(&sector, at).unwrap();
        file.sync().unwrap();
        let kind = name.split('.').find(|part| part.parse::<u8>().is_err() && part.len() < 16);
        kinds.insert((kind.unwrap().to_owned(), what));
        let what = format!("{what} at {at} of {name}");
        outlooks.insert(check_diagnosis(&disk, victim, &what));
        comes_back_whole(cluster, victim, &what);
        changed += 1;
    }
    assert_eq!(kinds.len(), 4 * 3, "each damage of META, log, data and manifest: {kinds:?}");
    assert_eq!(outlooks.len(), 2, "some need the others, and some do not");
}

/// Checks that a start does what the diagnosis says, which changes nothing. Returns whether it needs the others.
fn check_diagnosis(disk: &MemoryDisk, member: NodeId, what: &str) -> bool {
    let operations = disk.operations();
    let diagnosis = replica::diagnose(disk).unwrap();
    assert_eq!(replica::diagnose_by_checksums(disk).unwrap(), diagnosis, "{what}");
    assert_eq!(diagnosis.refusal, None, "{what}");
    let Diagnosis { needs_others, has, held, damages, .. } = diagnosis;
    assert_eq!(disk.operations(), operations, "{what}: the diagnosis writes");
    let identity = wal::Identity { cluster: CLUSTER, member: member.0 };
    match Storage::start(disk.copy(), identity, Options::default(), 1) {
        Ok(started) => {
            assert!(!needs_others, "{what}: {damages:?}");
            let log = started.restored.log;
            assert_eq!([*log.positions.last().unwrap_or(&log.base.position); 2], [has, held]);
        }
        Err(error) => assert!(needs_others && has < held, "{what}: {error}; {has}, {held}"),
    }
    needs_others
}

/// A member starts again by itself, long before somebody finds that the others are gone for good.
#[test]
fn what_could_be_read_before_a_repair_began_is_not_lost_to_a_new_cluster() {
    let (mut cluster, victim) = cluster_with_one_down(7);
    let disk = cluster.slots[&victim].disk.clone();
    let newest = disk.names().unwrap().into_iter().filter(|name| name.ends_with(".wal")).max();
    let newest = newest.unwrap();
    let first_batch = 4096;
    disk.open(&newest).unwrap().write_durably(&[0xa5; SECTOR], first_batch).unwrap();
    // So that there are some entries between the checkpoint and the damage.
    let manifest = disk.names().unwrap().into_iter().filter(|name| name.ends_with("point")).max();
    disk.remove(&manifest.unwrap()).unwrap();
    let before = replica::diagnose(&disk).unwrap();
    assert!(before.starts_after < before.has && before.has < before.held, "{before:?}");
    let revision = new_cluster(&mut cluster, victim, &disk.copy());

    cluster.alive().into_iter().for_each(|member| cluster.crash(member, || true));
    cluster.start(victim);
    cluster.crash(victim, || true);
    let after = replica::diagnose(&disk).unwrap();
    assert_eq!((after.has, after.held), (before.has, before.held));
    assert!(after.needs_others && !after.damages.is_empty());
    assert_eq!(new_cluster(&mut cluster, victim, &disk), revision);
}

/// Makes a new cluster of a member's disk, and returns its revision.
fn new_cluster(cluster: &mut Cluster, member: NodeId, disk: &MemoryDisk) -> i64 {
    let log = (wal::Identity { cluster: CLUSTER, member: member.0 }, Options::default());
    let first = cluster.config(member).members;
    let own = first.iter().find(|one| one.id == member).unwrap().clone();
    replica::force_new_cluster(
        &wal::Lockable::locked(disk.clone()).unwrap(),
        log,
        (first, &own),
        1,
        (Term(0), replica::Bump::default()),
        None,
    )
    .unwrap()
    .1
    .kept
    .0
}

#[test]
fn a_log_with_an_older_meta_is_refused_as_foretold_and_makes_a_new_cluster() {
    let (mut cluster, _) = Cluster::led(1, 3);
    let (member, disk) = (id(1), cluster.slots[&id(1)].disk.clone());
    let older = disk.files().into_iter().filter(|(name, _)| name.starts_with("META"));
    for _ in 0..2 {
        cluster.crash(member, || true);
        cluster.start(member);
        cluster.elect();
        for key in ["one", "other"] {
            cluster.put(member, key, "value");
            cluster.settle();
        }
    }
    let revision = cluster.contents(member).0;
    cluster.crash(member, || true);
    older.for_each(|(name, bytes)| disk.put(&name, bytes));
    let identity = wal::Identity { cluster: CLUSTER, member: member.0 };
    let refused = Storage::start(disk.copy(), identity, Options::default(), 1).err().unwrap();
    assert_eq!(replica::diagnose(&disk).unwrap().refusal, Some(refused.to_string()));
    assert_eq!(new_cluster(&mut cluster, member, &disk), revision);
}

/// The voter that could replace the log may be lost before it has done so.
#[test]
fn checkpoint_that_was_set_aside_can_still_be_completed() {
    let (mut cluster, victim) = cluster_with_one_down(7);
    let disk = cluster.slots[&victim].disk.clone();
    let (whole, mut data) = (replica::diagnose(&disk).unwrap().has, disk.files());
    data.retain(|name, _| name.ends_with(".data") && disk.take(name).is_some());
    cluster.start(victim);
    cluster.crash(victim, || true);
    let (completed, other) = (disk.copy(), MemoryDisk::default());
    data.into_iter().for_each(|(name, bytes)| other.put(&name, bytes));
    assert!(replica::diagnose(&completed).unwrap().has < whole);
    replica::combine(&completed, &[other], &[], &mut drop).unwrap();
    assert_eq!(replica::diagnose(&completed).unwrap().has, whole);
    comes_back_whole(cluster, victim, "without data files");
    assert!(!disk.names().unwrap().iter().any(|name| name.ends_with(".damaged")));
}

#[test]
fn members_heal_lost_files() {
    let lose = |suffixes: &[&str]| {
        let (cluster, victim) = cluster_with_one_down(7);
        let disk: MemoryDisk = cluster.slots[&victim].disk.clone();
        for name in disk.names().unwrap() {
            if suffixes.iter().any(|suffix| name.ends_with(suffix)) {
                disk.remove(&name).unwrap();
            }
        }
        disk.sync_directory().unwrap();
        let what = format!("without {suffixes:?}");
        assert!(check_diagnosis(&disk, victim, &what));
        comes_back_whole(cluster, victim, &what);
    };
    lose(&[".wal"]);
    lose(&[".data"]);
    lose(&[".checkpoint"]);
    lose(&[".wal", ".data", ".checkpoint"]);
}

/// A member whose memory changed by itself serves what nobody wrote, and no checksum of its disk tells.
#[test]
fn member_with_another_state_is_outvoted_and_starts_anew() {
    let (mut cluster, leader) = Cluster::led(3, 8);
    for (one, other) in [(1, 2), (2, 3), (3, 1)] {
        cluster.connect(id(one), id(other));
    }
    cluster.tick(1);
    let put_some = |cluster: &mut Cluster| {
        for number in 0..60 {
            cluster.put(leader, &format!("key {}", number % 20), &"v".repeat(300));
            cluster.settle();
        }
    };
    put_some(&mut cluster);
    assert_eq!(cluster.diverged, [], "equal states are equal");
    let faulty = cluster.follower();
    cluster.faulty = Some(faulty);
    put_some(&mut cluster);
    let is_outvoted = |(_, found): &&(NodeId, Divergence)| found.verdict == Verdict::Outvoted;
    let outvoted: Vec<NodeId> =
        cluster.diverged.iter().filter(is_outvoted).map(|it| it.0).collect();
    assert!(
        !outvoted.is_empty() && outvoted.iter().all(|member| *member == faulty),
        "{outvoted:?}"
    );
    cluster.faulty = None;
    cluster.crash(faulty, || true);
    comes_back_whole(cluster, faulty, "after another state");
}

/// An entry that changed before it got its checksum makes the same wrong state at each start.
#[test]
fn outvoted_member_does_not_apply_its_log_again() {
    for starts_are_interrupted in [false, true] {
        let (mut cluster, leader) = Cluster::led(3, 8);
        for (one, other) in [(1, 2), (2, 3), (3, 1)] {
            cluster.connect(id(one), id(other));
        }
        cluster.tick(1);
        let faulty = cluster.follower();
        cluster.put(leader, "key", "right");
        for mut envelope in cluster.take(|envelope| envelope.to == faulty) {
            if let PeerMessage::Raft(Message { body: Body::Append { entries, .. }, .. }) =
                &mut envelope.message
            {
                let before = entries[0].payload.strip_suffix(b"right").unwrap();
                entries[0].payload = [before, b"wrong"].concat().into();
            }
            cluster.deliver(envelope);
        }
        let is_outvoted = (0..20).any(|_| {
            cluster.put(leader, "other", &"v".repeat(300));
            cluster.settle();
            cluster.diverged.iter().any(|(_, found)| found.verdict == Verdict::Outvoted)
        });
        assert!(is_outvoted);
        cluster.crash(faulty, || false);
        let disk = cluster.slots[&faulty].disk.clone();
        let diagnosis = replica::diagnose(&disk).unwrap();
        if starts_are_interrupted {
            // The log has begun anew, and the note is still there.
            cluster.start(faulty);
            disk.create("OUTVOTED").unwrap();
            cluster.crash(faulty, || true);
        }
        comes_back_whole(cluster, faulty, "after a wrong entry");
        assert!(diagnosis.needs_others);
        assert_eq!(replica::diagnose(&disk).unwrap().damages, Vec::<String>::new());
    }
}

/// Reads everything on the disk of a running member.
fn scrub(cluster: &Cluster, member: NodeId) -> std::io::Result<()> {
    let mut scrubber = Scrubber::new(cluster.life(member).writer.storage());
    scrubber.begin(0)?;
    while scrubber.step()?.is_some() {}
    Ok(())
}

/// Nobody is told of a file that a later start would miss, unless the scrubber finds it.
#[test]
fn scrubber_has_lost_files_written_anew() {
    let (mut cluster, _) = cluster_with_one_down(5);
    let leader = cluster.leader().unwrap();
    let disk = cluster.slots[&leader].disk.clone();
    scrub(&cluster, leader).unwrap();
    // The second time it is a segment that nothing was written to.
    for suffix in [".wal", ".wal", ".data", ".checkpoint"] {
        for name in disk.names().unwrap().iter().filter(|name| name.ends_with(suffix)) {
            disk.remove(name).unwrap();
        }
        let why = scrub(&cluster, leader).unwrap_err();
        assert!(wal::is_damage(&why) && why.to_string().ends_with(" is missing"), "{why}");
        cluster.round(leader, vec![Input::Damaged(why.to_string())]);
        cluster.tick(1);
        scrub(&cluster, leader).unwrap();
        assert!(!check_diagnosis(&disk, leader, suffix));
    }
}

/// A start needs neither, as long as the other copies and the newest checkpoint are intact.
#[test]
fn scrubber_has_meta_and_the_older_checkpoint_repaired() {
    let (mut cluster, _) = cluster_with_one_down(5);
    let leader = cluster.leader().unwrap();
    let disk = cluster.slots[&leader].disk.clone();
    let mut manifests = disk.names().unwrap();
    manifests.retain(|name| name.ends_with(".checkpoint"));
    assert_eq!(manifests.len(), 2);
    // The last one finds a segment that nothing was written to.
    for (name, is_lost) in [(&*manifests[0], false), ("META.1", false), ("META.2", true)] {
        match is_lost {
            true => disk.remove(name).unwrap(),
            false => disk.open(name).unwrap().write_durably(&[0xa5; SECTOR], 0).unwrap(),
        }
        let why = scrub(&cluster, leader).unwrap_err();
        assert!(wal::is_damage(&why) && why.to_string().starts_with(name), "{why}");
        cluster.round(leader, vec![Input::Damaged(why.to_string())]);
        cluster.tick(1);
        scrub(&cluster, leader).unwrap();
    }
    disk.put("META.3", cluster.slots[&cluster.follower()].disk.read("META.3").unwrap());
    let why = scrub(&cluster, leader).unwrap_err();
    assert!(wal::is_damage(&why), "{why}");
    cluster.round(leader, vec![Input::Damaged(why.to_string())]);
    cluster.tick(1);
    assert_eq!(replica::diagnose(&disk).unwrap().damages, Vec::<String>::new());
}

/// A running member has all of it in memory.
#[test]
fn running_member_writes_anew_what_is_damaged() {
    let (mut cluster, leader) = Cluster::led(3, 9);
    for (one, other) in [(1, 2), (2, 3), (3, 1)] {
        cluster.connect(id(one), id(other));
    }
    for number in 0..150 {
        cluster.put(leader, &format!("key {}", number % 50), &"v".repeat(300));
        cluster.settle();
    }
    let disk = cluster.slots[&leader].disk.clone();
    for suffix in [".wal", ".data", ".checkpoint"] {
        let name = disk.names().unwrap().into_iter().filter(|name| name.ends_with(suffix)).max();
        let file = disk.open(&name.unwrap()).unwrap();
        file.write_at(&[0xa5; SECTOR], 4096 + 512).unwrap();
        file.sync().unwrap();
        assert!(!replica::diagnose(&disk).unwrap().damages.is_empty(), "{suffix}");
        cluster.hung = Some(Vec::new());
        cluster.round(leader, vec![Input::Damaged("a test".to_owned())]);
        // While everything is written anew, writes go on.
        cluster.put(leader, "after", suffix);
        cluster.settle();
        for work in cluster.hung.take().unwrap() {
            let life = cluster.slots.get_mut(&leader).unwrap().life.as_mut().unwrap();
            let event = life.checkpoints.carry_out(work, &mut |_| Ok(false)).unwrap().unwrap();
            cluster.round(leader, vec![Input::Checkpoints(event)]);
        }
        cluster.settle();
        assert_eq!(replica::diagnose(&disk).unwrap().damages, Vec::<String>::new(), "{suffix}");
    }
    cluster.crash(leader, || true);
    comes_back_whole(cluster, leader, "after damage while it ran");
}

/// The leader commits nothing without the follower, and the follower needs what is damaged.
#[test]
fn a_leader_repairs_what_the_only_follower_needs() {
    let (mut cluster, late) = cluster_with_one_down(3);
    let (leader, other) = (cluster.leader().unwrap(), cluster.follower());
    for number in 0..200 {
        cluster.put(leader, &format!("key {number}"), &"v".repeat(300));
        cluster.settle();
    }
    let disk = cluster.slots[&leader].disk.clone();
    for name in disk.names().unwrap().iter().filter(|name| name.ends_with(".data")) {
        disk.take(name);
    }
    cluster.crash(other, || true);
    cluster.put(leader, "waits", "for the follower");
    cluster.start(late);
    cluster.connect_all();
    cluster.tick(200);
    assert!(cluster.get(late, "waits").is_some());
}

/// Each try reads all data files.
#[test]
fn a_repair_that_waits_for_a_quorum_is_repeated_only_for_new_damage() {
    let (mut cluster, _) = cluster_with_one_down(3);
    let (leader, other) = (cluster.leader().unwrap(), cluster.follower());
    cluster.crash(other, || true);
    cluster.put(leader, "waits", "for a follower");
    cluster.settle();
    let damage = || vec![Input::Damaged("a test".to_owned())];
    cluster.round(leader, damage());
    cluster.tick(100);
    cluster.hung = Some(Vec::new());
    cluster.tick(500);
    assert!(cluster.hung.take().unwrap().is_empty());
    cluster.round(leader, damage());
    cluster.tick(50);
    cluster.hung = Some(Vec::new());
    cluster.round(leader, vec![Input::Damaged("another file".to_owned())]);
    cluster.tick(50);
    let work = cluster.hung.unwrap();
    assert!(
        matches!(&work[..], [replica::CheckpointWork::Repair(_, it, _)] if it == "another file")
    );
}
