//! The verdicts on members and the cluster follow injected faults, and leadership follows priorities.

use crate::cluster::{Cluster, id, put_at};
use raft::{Index, NodeId};
use replica::{Ailment, ClusterHealth, Impairment, Input, PeerMessage};

/// The ticks after which a fault counts, and a few more for the health reports to spread.
const DETECTION: u32 = 30 + 6;

fn settled(cluster: &mut Cluster) -> NodeId {
    cluster.elect();
    cluster.connect_all();
    cluster.tick(6);
    cluster.leader().unwrap()
}

fn healthy(size: u64) -> (Cluster, NodeId, Vec<NodeId>) {
    let mut cluster = Cluster::new(size, 1);
    let leader = settled(&mut cluster);
    let followers = cluster.alive().into_iter().filter(|it| *it != leader).collect();
    assert_eq!(verdict(&cluster, leader).tolerated_failures, Some((size as usize - 1) / 2));
    (cluster, leader, followers)
}

fn ailment(cluster: &Cluster, member: NodeId) -> Option<Ailment> {
    cluster.life(member).published.health.own.ailment
}

fn verdict(cluster: &Cluster, observer: NodeId) -> ClusterHealth {
    cluster.life(observer).published.cluster_health(Index(0))
}

fn stoppable(health: &ClusterHealth) -> Vec<NodeId> {
    health.members.iter().filter(|(_, it)| it.can_stop).map(|(id, _)| *id).collect()
}

/// Commits a test entry, and judges by the health reports that were sent since.
fn verified(cluster: &mut Cluster, observer: NodeId) -> ClusterHealth {
    cluster.put(observer, "test", "entry");
    cluster.settle();
    let since = cluster.status(observer).applied;
    cluster.tick(6);
    cluster.life(observer).published.cluster_health(since)
}

#[test]
fn members_without_a_quorum_stay_unhealthy_when_the_leader_steps_down() {
    for disconnects in [false, true] {
        let (mut cluster, leader, followers) = healthy(5);
        let survivors = [leader, followers[0]];
        cluster.put(leader, "key", "value");
        followers[1..].iter().for_each(|dead| cluster.crash(*dead, || true));
        for member in survivors.into_iter().filter(|_| disconnects) {
            cluster
                .round(member, followers[1..].iter().copied().map(Input::Disconnected).collect());
        }
        let mut were_unhealthy = [false; 2];
        for tick in 0..4 * DETECTION {
            cluster.tick(1);
            for (member, was_unhealthy) in survivors.into_iter().zip(&mut were_unhealthy) {
                let is_unhealthy = ailment(&cluster, member).is_some();
                assert!(
                    is_unhealthy || !*was_unhealthy,
                    "{member} is healthy again at tick {tick}"
                );
                *was_unhealthy = is_unhealthy;
            }
        }
        assert_eq!(were_unhealthy, [true; 2]);
    }
}

#[test]
fn busy_or_idle_cluster_stays_healthy_through_a_transfer() {
    let (mut cluster, leader, followers) = healthy(3);
    for tick in 0..200 {
        if tick < 100 {
            cluster.put(followers[0], "key", "value");
        }
        if tick == 50 {
            let request = cluster.request();
            cluster.round(leader, vec![Input::Transfer { request, to: Some(followers[1]) }]);
        }
        cluster.tick(1);
        for member in cluster.alive() {
            assert_eq!(verdict(&cluster, member).tolerated_failures, Some(1), "tick {tick}");
        }
    }
    assert_eq!(cluster.leader(), Some(followers[1]));
    assert_eq!(stoppable(&verified(&mut cluster, leader)), cluster.alive());
}

#[test]
fn writes_are_not_paced_while_no_member_is_behind() {
    let (mut cluster, leader, _) = healthy(3);
    for tick in 0..4 * DETECTION {
        let put = cluster.put(leader, "key", "value");
        cluster.tick(1);
        assert!(put_at(cluster.reply(put)).is_some(), "tick {tick}");
    }
}

#[test]
fn frozen_disks_show_with_and_without_writes() {
    for has_writes in [false, true] {
        let (mut cluster, leader, followers) = healthy(3);
        cluster.frozen.push(followers[0]);
        cluster.tick(DETECTION);
        if has_writes {
            // A write that begins late must not restart the clock.
            cluster.put(leader, "key", "value");
            cluster.tick(3);
        }
        let health = verdict(&cluster, leader);
        assert_eq!(health.members[&followers[0]].ailment, Some(Ailment::DiskStalled));
        assert_eq!((health.tolerated_failures, stoppable(&health)), (Some(0), vec![followers[0]]));

        cluster.frozen.push(followers[1]);
        cluster.tick(DETECTION);
        assert_eq!(ailment(&cluster, leader), Some(Ailment::CannotCommit));
        assert_eq!(verdict(&cluster, followers[0]).tolerated_failures, None);

        cluster.frozen.clear();
        cluster.tick(10);
        assert_eq!(verdict(&cluster, leader).tolerated_failures, Some(1));
    }
}

#[test]
fn test_entry_shows_a_fault_at_once() {
    let faults: [fn(&mut Cluster, &[NodeId]); 2] = [
        |cluster, followers| cluster.frozen.push(followers[0]),
        |cluster, followers| cluster.cut.push((followers[0], followers[1])),
    ];
    for fault in faults {
        let (mut cluster, leader, followers) = healthy(3);
        fault(&mut cluster, &followers);
        assert!(!verified(&mut cluster, leader).members[&leader].can_stop);
        assert!(verdict(&cluster, leader).members[&leader].can_stop, "no timeout has passed yet");
    }
}

#[test]
fn broken_link_between_followers_costs_the_margin() {
    let (mut cluster, leader, followers) = healthy(3);
    cluster.cut.push((followers[0], followers[1]));
    cluster.tick(DETECTION);
    let health = verdict(&cluster, leader);
    assert_eq!(health.members[&followers[0]].cut_off_from, [followers[1]].into());
    // The member that hears nothing must not take the other for dead, and itself for well.
    let deaf = verdict(&cluster, followers[1]);
    assert_eq!(deaf.members[&followers[1]].cut_off_from, [followers[0]].into());
    assert_eq!((health.tolerated_failures, stoppable(&health)), (Some(0), followers));
}

#[test]
fn five_voters_lose_one_tolerated_failure_for_each_fault() {
    let (mut cluster, leader, followers) = healthy(5);
    cluster.cut.push((followers[0], followers[1]));
    cluster.tick(DETECTION);
    assert_eq!(verdict(&cluster, leader).tolerated_failures, Some(1));
    cluster.crash(followers[2], || true);
    cluster.tick(DETECTION);
    let health = verdict(&cluster, leader);
    assert_eq!(health.members[&followers[2]].ailment, Some(Ailment::Unreachable));
    assert_eq!((health.tolerated_failures, stoppable(&health)), (Some(0), followers[..3].to_vec()));
}

#[test]
fn leader_without_a_working_quorum_transfers_only_to_a_member_that_reaches_one() {
    let (mut cluster, leader, followers) = healthy(5);
    let links = |one: NodeId| {
        [(one, followers[2]), (followers[2], one), (one, followers[3]), (followers[3], one)]
    };
    cluster.frozen.push(followers[1]);
    cluster.cut = [links(leader), links(followers[0])].concat();
    cluster.tick(3 * DETECTION);
    assert_eq!(cluster.leader(), Some(leader));

    cluster.cut = links(leader).to_vec();
    cluster.tick(2 * DETECTION);
    assert_eq!(cluster.leader(), Some(followers[0]));
    let put = cluster.put(leader, "key", "value");
    cluster.tick(2);
    assert!(put_at(cluster.reply(put)).is_some());
}

#[test]
fn isolated_member_has_no_leader_and_can_stop_nobody() {
    let (mut cluster, leader, followers) = healthy(3);
    cluster.isolate(leader);
    cluster.tick(DETECTION + 20);
    assert_eq!(ailment(&cluster, leader), Some(Ailment::NoLeader));
    assert_eq!(stoppable(&verdict(&cluster, leader)), []);
    assert_eq!(stoppable(&verdict(&cluster, followers[0])), [leader]);
}

#[test]
fn member_that_hears_heartbeats_but_gets_no_entries_is_behind() {
    let (mut cluster, leader, followers) = healthy(3);
    cluster.put(leader, "key", "value");
    let is_append = |message: &PeerMessage| matches!(message, PeerMessage::Raft(it) if matches!(it.body, raft::Body::Append { .. }));
    for _ in 0..DETECTION {
        cluster.alive().into_iter().for_each(|member| {
            let space = cluster.slots.get_mut(&member).unwrap().life.as_mut().unwrap();
            let space = space.writer.measure_space().unwrap();
            cluster.round(member, vec![space, Input::Tick]);
        });
        while let Some(envelope) = (!cluster.network.is_empty()).then(|| cluster.network.remove(0))
        {
            if envelope.to != followers[0] || !is_append(&envelope.message) {
                cluster.deliver(envelope);
            }
            cluster.alive().into_iter().for_each(|member| assert!(cluster.run_disk(member)));
        }
    }
    assert_eq!(ailment(&cluster, followers[0]), Some(Ailment::Behind));
    cluster.tick(6);
    assert_eq!(ailment(&cluster, followers[0]), None);
}

#[test]
fn stopping_member_is_not_counted_on() {
    let (mut cluster, leader, followers) = healthy(3);
    cluster.round(followers[0], vec![Input::Stopping]);
    cluster.tick(2);
    assert_eq!(stoppable(&verdict(&cluster, leader)), [followers[0]]);
}

/// Returns a cluster in which the members 1 to 3 have these priorities.
fn with_priorities(priorities: [u32; 3], seed: u64) -> Cluster {
    let mut cluster = Cluster::new(3, seed);
    for (number, priority) in (1..).zip(priorities) {
        cluster.priorities.insert(id(number), priority);
        cluster.crash(id(number), || true);
        cluster.start(id(number));
    }
    settled(&mut cluster);
    cluster
}

#[test]
fn leadership_follows_priorities_without_a_failed_write() {
    for seed in 1..=10 {
        let mut cluster = with_priorities([0, 200, 100], seed);
        for expected in [2, 3] {
            let mut puts = Vec::new();
            for _ in 0..100 {
                puts.extend(cluster.leader().map(|_| cluster.put(id(1), "key", "value")));
                cluster.tick(1);
            }
            assert_eq!(cluster.leader(), Some(id(expected)), "seed {seed}");
            assert!(puts.iter().all(|put| put_at(cluster.reply(*put)).is_some()), "seed {seed}");
            let term = cluster.status(id(1)).term;
            cluster.tick(100);
            assert_eq!(cluster.status(id(1)).term, term, "seed {seed}");
            cluster.crash(id(2), || true);
        }
    }
}

#[test]
fn distant_member_gets_the_leadership_under_load() {
    let mut cluster = with_priorities([100, 100, 200], 1);
    cluster.tick(2 * DETECTION);
    let request = cluster.request();
    cluster.round(id(3), vec![Input::Transfer { request, to: Some(id(1)) }]);
    cluster.settle();
    for tick in 0..4 * DETECTION {
        cluster.put(id(1), "key", "value");
        // Its acknowledgements come in batches, later than those of the quorum.
        cluster.frozen = if tick % 3 == 0 { vec![] } else { vec![id(3)] };
        cluster.tick(1);
    }
    cluster.frozen.clear();
    cluster.tick(2);
    assert_eq!(cluster.leader(), Some(id(3)));
}

#[test]
fn unfit_member_gets_no_leadership_whatever_its_priority() {
    let faults: [fn(&mut Cluster); 2] =
        [|cluster| cluster.frozen.push(id(2)), |cluster| cluster.cut.push((id(2), id(3)))];
    for fault in faults {
        let mut cluster = with_priorities([100, 200, 0], 1);
        cluster.tick(2 * DETECTION);
        fault(&mut cluster);
        cluster.tick(DETECTION);
        let request = cluster.request();
        cluster.round(id(2), vec![Input::Transfer { request, to: Some(id(1)) }]);
        cluster.tick(2);
        let status = cluster.status(id(1));
        cluster.tick(300);
        assert_eq!((status.leader, status.term), (Some(id(1)), cluster.status(id(1)).term));
    }
}

#[test]
fn member_that_keeps_losing_the_leadership_waits_longer_each_time() {
    let mut cluster = with_priorities([100, 200, 0], 1);
    cluster.tick(3 * DETECTION);
    let mut waits = Vec::new();
    for _ in 0..3 {
        let request = cluster.request();
        cluster.round(id(2), vec![Input::Transfer { request, to: None }]);
        cluster.settle();
        assert_eq!(cluster.leader(), Some(id(1)), "a stopping leader prefers the next priority");
        let mut wait = 0;
        while cluster.leader() != Some(id(2)) {
            cluster.tick(1);
            wait += 1;
        }
        waits.push(wait);
    }
    assert!(waits[1] > waits[0] * 3 / 2 && waits[2] > waits[1] * 3 / 2, "{waits:?}");
}

#[test]
fn slow_member_is_named_and_gets_no_leadership_by_its_priority() {
    let mut cluster = with_priorities([100, 200, 0], 1);
    cluster.tick(2 * DETECTION);
    let request = cluster.request();
    cluster.round(id(2), vec![Input::Transfer { request, to: Some(id(1)) }]);
    cluster.tick(2);
    for (milliseconds, leader) in [(700, id(1)), (5, id(2))] {
        let probed = || Input::DiskProbed(std::time::Duration::from_millis(milliseconds));
        cluster.round(id(2), vec![probed(), probed()]);
        cluster.tick(300);
        let seen = &verdict(&cluster, id(3)).members[&id(2)];
        assert_eq!(seen.impairments.contains(replica::Impairment::DiskSlow), leader == id(1));
        assert_eq!((seen.ailment, cluster.leader()), (None, Some(leader)));
    }
}

#[test]
fn member_whose_clock_differs_from_the_others_reports_it() {
    let (mut cluster, leader, followers) = healthy(3);
    let differs = |cluster: &Cluster, member: NodeId| {
        cluster.life(member).published.health.own.impairments.contains(Impairment::ClockDiffers)
    };
    for ahead in [60, 0] {
        for (member, slot) in &mut cluster.slots {
            let second = 1_800_000_000 + if *member == leader { ahead } else { 0 };
            slot.life.as_mut().unwrap().replica.set_next_second(second);
        }
        cluster.tick(2 * DETECTION);
        assert_eq!(differs(&cluster, leader), ahead > 0);
        assert!(!followers.iter().any(|it| differs(&cluster, *it)));
    }
}
