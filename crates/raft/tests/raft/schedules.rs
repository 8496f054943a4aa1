//! Random schedules: messages are lost, doubled and reordered, disks are slow, members are killed,
//! leadership is transferred, members change, with reads and writes all the while. The oracle of `cluster` checks
//! every step. Each run ends without faults, and must then make progress.
//!
//! `RAFT_SEEDS` is the number of runs, and `RAFT_KV_SEED` is the seed of the first one.

use raft::{Index, NodeId, RoleName};
use splitmix64::{SplitMix64, count_from_env, test_seeds};

use crate::cluster::Cluster;

/// The faults of one run. Numbers are the n of "once in n times".
struct Faults {
    loss: u64,
    copies: u64,
    crashes: u64,
    /// Whether leaders are asked for other members. Then no disk is lost or damaged: who may forget its
    /// promises would depend on who the members are.
    changes: bool,
    /// How often a crash loses the disk, or puts an older copy in its place.
    losses: Option<u64>,
    /// How often a crash finds the log damaged.
    damages: Option<u64>,
    /// Whether members purge their logs, and peers that need them get checkpoints.
    purges: bool,
    /// Pairs (from, to) whose messages are lost; changed now and then.
    cut: Vec<(NodeId, NodeId)>,
}

#[test]
fn every_schedule_is_safe_and_progress_resumes_without_faults() {
    let mut total = [0; 4];
    for seed in test_seeds(count_from_env("RAFT_SEEDS", 1000)) {
        let Ok(progress) = std::panic::catch_unwind(|| run(seed)) else {
            panic!("repeat with: RAFT_KV_SEED={seed} RAFT_SEEDS=1 cargo test -p raft schedules::");
        };
        total.iter_mut().zip(progress).for_each(|(total, progress)| *total += progress);
    }
    let [applied, reads, checkpoints, changes] = total;
    eprint!("{applied} entries applied, {reads} reads confirmed, {checkpoints} checkpoints, ");
    eprintln!("{changes} memberships");
    assert!(applied > 0 && reads > 0, "the runs do something");
}

fn run(seed: u64) -> [u64; 4] {
    let mut rng = SplitMix64::new(seed);
    let size = *rng.pick(&[1, 2, 3, 3, 3, 5]);
    let small = rng.one_in(2);
    let (pre_vote, check_quorum) = (!rng.one_in(4), !rng.one_in(4));
    let named = !rng.one_in(4);
    let changes = rng.one_in(3);
    let mut cluster = Cluster::with_names(size, named, |config| {
        config.seed = seed;
        config.pre_vote = pre_vote;
        config.silence_ticks_min = seed.is_multiple_of(2).then_some(7);
        config.check_quorum = check_quorum;
        if small {
            // Tiny limits: one entry in an append, two in flight, nothing kept in memory.
            config.append_bytes_max = 1;
            config.inflight_bytes_max = 80;
            config.tail_bytes_max = 1;
        }
    });
    if changes {
        (size + 1..=size.max(2) + 2).for_each(|id| cluster.join(NodeId(id)));
    }
    let mut faults = Faults {
        loss: *rng.pick(&[3, 10, 100, 1000]),
        copies: *rng.pick(&[5, 20, 100]),
        crashes: *rng.pick(&[50, 300, 2000]),
        changes,
        losses: (named && size > 2 && !changes).then(|| *rng.pick(&[2, 10])),
        damages: (named && size > 1 && !changes && rng.one_in(2)).then(|| *rng.pick(&[1, 2, 10])),
        purges: rng.one_in(2),
        cut: Vec::new(),
    };
    // From the start, in the middle one member after another, or never.
    let fast_from = *rng.pick(&[0, 0, 0, 2000, 6000]);
    for step in 0..6000 {
        if step >= fast_from {
            cluster.use_fast_paths(*rng.pick(&cluster.ids()));
        }
        random_step(&mut cluster, &mut rng, &mut faults, step);
    }
    heal_and_make_progress(&mut cluster);
    cluster.progress()
}

fn random_step(cluster: &mut Cluster, rng: &mut SplitMix64, faults: &mut Faults, step: u64) {
    cluster.trace.clear();
    let ids = cluster.ids();
    let id = *rng.pick(&ids);
    let runs = cluster.members[&id].node.is_some();
    match rng.below(20) {
        0..=9 if !cluster.network.is_empty() => deliver(cluster, rng, faults),
        10..=12 if runs => cluster.tick(id),
        13 | 14 => {
            cluster.sync(id);
        }
        15 if faults.changes && rng.one_in(4) => change_members(cluster, rng),
        15 => propose(cluster, rng, step),
        16 if runs => {
            let _ = cluster.read(id, step);
            if step.is_multiple_of(2) {
                cluster.with(id, |node| node.overlap_reads());
            }
        }
        17 if !runs => cluster.restart(id),
        18 if runs && rng.one_in(faults.crashes / 10) => {
            cluster.crash(id);
            if faults.losses.is_some_and(|losses| rng.one_in(losses)) {
                lose_disk(cluster, rng, id);
            }
            if faults.damages.is_some_and(|damages| rng.one_in(damages)) {
                damage_log(cluster, id);
            }
        }
        19 if runs => random_fault(cluster, rng, faults, id),
        _ => {}
    }
}

/// Loses the disk of a crashed member, or puts an older copy in its place, where the cluster must
/// survive that. Disks are lost of a minority only, and not before a majority of the others is
/// admitted and knows it: a cluster that has just begun needs all its members, and a majority of
/// empty ones cannot be told from a cluster that never ran. An older copy is recognised by members
/// that know a later incarnation of it; a checkpoint may tell them before they are admitted.
fn lose_disk(cluster: &mut Cluster, rng: &mut SplitMix64, id: NodeId) {
    if !may_forget(cluster, id) {
        return;
    }
    let others = || cluster.members.iter().filter(|(other, _)| **other != id);
    let copy = cluster.members[&id].copy.incarnation;
    let knows_later = |disk: &crate::cluster::DiskImage| {
        disk.committed_incarnation(id).is_some_and(|incarnation| incarnation.start > copy.start)
    };
    if rng.one_in(2) && copy.start > 0 && others().all(|(_, member)| knows_later(&member.disk)) {
        cluster.restore(id);
    } else {
        cluster.wipe(id);
    }
    cluster.lost.insert(id);
    end_connections(cluster, id);
}

/// Connections are between processes: messages from and to the former disk end with them. Promises that wait
/// for other disks do not.
fn end_connections(cluster: &mut Cluster, id: NodeId) {
    cluster.network.retain(|message| message.to != id && message.from != id);
    for other in cluster.ids() {
        cluster.with(other, |node| node.connected(id));
    }
}

/// Returns whether promises survive that one more member, this one, lacks some that it gave: a quorum of
/// the others lacks none, and all of these know that they count.
fn may_forget(cluster: &Cluster, id: NodeId) -> bool {
    let mut forgetful = cluster.forgetful();
    forgetful.insert(id);
    let whole = || cluster.members.iter().filter(|(other, _)| !forgetful.contains(other));
    let knows = |of: NodeId| whole().all(|(_, m)| m.disk.committed_incarnation(of).is_some());
    whole().filter(|(other, _)| knows(**other)).count() > cluster.ids().len() / 2
}

/// Damages the log of a crashed member, if a quorum of the others is whole.
fn damage_log(cluster: &mut Cluster, id: NodeId) {
    // Of two members the other one has all that was committed. If its log is empty, it cannot be told
    // from a wiped founder and gets no vote (see scripts/damage_vote_refuses_wiped_founder).
    let has_entries = |other: &NodeId| {
        let disk = &cluster.members[other].disk;
        !disk.entries.is_empty() || disk.base.position.index > Index(0)
    };
    let is_other_whole = cluster.ids().len() == 2
        && cluster.forgetful().iter().all(|one| *one == id)
        && cluster.ids().iter().filter(|other| **other != id).all(has_entries);
    if !cluster.lost.contains(&id) && (may_forget(cluster, id) || is_other_whole) {
        cluster.damage(id);
        end_connections(cluster, id);
    }
}

/// Proposes a command to one of the leaders, if there is any.
fn propose(cluster: &mut Cluster, rng: &mut SplitMix64, step: u64) {
    if let Some(id) = any_leader(cluster, rng) {
        let _ = cluster.propose(id, &format!("{step}"));
    }
}

fn any_leader(cluster: &Cluster, rng: &mut SplitMix64) -> Option<NodeId> {
    let leads = |id: &NodeId| cluster.status(*id).is_some_and(|s| s.role == RoleName::Leader);
    let leaders: Vec<NodeId> = cluster.ids().into_iter().filter(leads).collect();
    (!leaders.is_empty()).then(|| *rng.pick(&leaders))
}

/// Asks a leader for random voters among its members. Most of the others are learners, so that they can
/// become voters at the next change.
fn change_members(cluster: &mut Cluster, rng: &mut SplitMix64) {
    let Some(leader) = any_leader(cluster, rng) else { return };
    let node = cluster.members[&leader].node.as_ref().expect("it leads");
    let is_voter = |id: &NodeId| node.membership().contains(*id) && rng.one_in(2);
    let (voters, others): (Vec<_>, Vec<_>) = cluster.ids().into_iter().partition(is_voter);
    let learners: Vec<_> = others.into_iter().filter(|_| !rng.one_in(8)).collect();
    cluster.with(leader, |node| node.change_members(voters, learners));
}

fn deliver(cluster: &mut Cluster, rng: &mut SplitMix64, faults: &Faults) {
    // Delivers one of the oldest messages: it may overtake a few.
    let reach = 1 + rng.below(12);
    let n = rng.below(reach.min(cluster.network.len() as u64)) as usize;
    let message = &cluster.network[n];
    if rng.one_in(faults.loss) || faults.cut.contains(&(message.from, message.to)) {
        cluster.network.remove(n);
        return;
    }
    if rng.one_in(faults.copies) {
        let copy = message.clone();
        cluster.network.push_back(copy);
    }
    cluster.deliver(n);
}

fn random_fault(cluster: &mut Cluster, rng: &mut SplitMix64, faults: &mut Faults, id: NodeId) {
    let ids = cluster.ids();
    let peer = *rng.pick(&ids);
    match rng.below(12) {
        0 => cluster.member(id).slow = true,
        1 => {
            cluster.member(id).slow = false;
            while cluster.sync(id) {}
        }
        2 => {
            cluster.with(id, |node| node.transfer((peer != id).then_some(peer)));
        }
        3 => {
            cluster.with(id, |node| node.disconnected(peer));
        }
        4 => faults.cut.clear(),
        5 => faults.cut.push((id, peer)),
        6 if !cluster.lost.contains(&id) => cluster.backup(id),
        7 | 8 if faults.purges => {
            let applied = cluster.status(id).map(|status| status.applied.0).unwrap_or_default();
            cluster.purge(id, Index(rng.below(applied + 1)));
        }
        9 => send_checkpoints(cluster),
        10 => cluster.take_checkpoint(id),
        11 => {
            let applied = cluster.members[&peer].applied.len() as u64;
            let index = Index(applied - rng.below(applied + 1).min(rng.below(4)));
            ids.iter().for_each(|id| cluster.install(peer, *id, index));
        }
        _ => {}
    }
}

/// Brings checkpoints to running members that need one, from the leader that reported it.
fn send_checkpoints(cluster: &mut Cluster) {
    for (to, from) in cluster.needs_checkpoint.clone() {
        if cluster.members[&to].node.is_some() {
            cluster.send_checkpoint(from, to);
        }
    }
}

/// Runs everybody without faults: a leader must be elected, a new command applied by all, and a
/// read confirmed.
fn heal_and_make_progress(cluster: &mut Cluster) {
    for id in cluster.ids() {
        cluster.member(id).slow = false;
        while cluster.sync(id) {}
        if cluster.members[&id].node.is_none() {
            cluster.restart(id);
        }
    }
    let mut proposed = None;
    // After the faults an election timeout may have doubled five times, to 640 ticks.
    for round in 0..400 + 640 {
        cluster.trace.clear();
        send_checkpoints(cluster);
        for id in cluster.ids() {
            cluster.tick(id);
        }
        while !cluster.network.is_empty() {
            cluster.deliver(0);
        }
        let leads = |id: &NodeId| cluster.status(*id).unwrap().role == RoleName::Leader;
        let leader = cluster.ids().into_iter().find(leads);
        let node = |id| cluster.members[&id].node.as_ref().expect("all run");
        let members = leader.map(|leader| node(leader).membership().clone()).unwrap_or_default();
        if let (None, Some(leader), true) = (proposed, leader, round > 100) {
            proposed = cluster.propose(leader, "after all faults").ok();
            let _ = cluster.read(leader, u64::MAX);
        }
        let everywhere = |at: raft::Position| {
            let whole = cluster.members.iter().filter(|(id, _)| !cluster.lost.contains(id));
            let whole = whole.filter(|(id, _)| members.contains(**id));
            !members.is_joint()
                && whole.into_iter().all(|(_, member)| member.applied.iter().any(|e| e.at == at))
        };
        if proposed.is_some_and(everywhere) {
            return;
        }
    }
    for (id, member) in &cluster.members {
        let restored = member.disk.restored();
        eprintln!(
            "n{id} [{}] {:?} {:?} {} {:?} commit {} lost {}",
            member.node.as_ref().expect("all run").membership(),
            member.disk.hard_state,
            cluster.status(*id),
            member.disk.incarnation,
            restored.admissions,
            restored.commit,
            cluster.lost.contains(id)
        );
    }
    panic!("no progress without faults");
}
