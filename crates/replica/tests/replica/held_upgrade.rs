//! With `--hold-upgrade` at any member, or with an unprotected member, the feature level rises
//! beyond that of the previous release only on request.

use raft::NodeId;
use replica::{Declared, FeatureLevel, Input, PeerMessage, Reply, UpgradeStage};

use crate::cluster::{Cluster, id};

const OLD: FeatureLevel = FeatureLevel::PREVIOUS;

/// Returns three members that were upgraded from `OLD`, of which only one has the flag.
fn held(seed: u64, holder: NodeId) -> Cluster {
    let mut cluster = Cluster::new(3, seed);
    cluster.supports.insert(holder, OLD);
    restart(&mut cluster, holder);
    cluster.supports.clear();
    cluster.holders.push(holder);
    restart(&mut cluster, holder);
    assert_stage(&cluster, OLD, UpgradeStage::Held);
    cluster
}

fn stop(cluster: &mut Cluster, member: NodeId) {
    cluster.crash(member, || true);
    for peer in cluster.alive() {
        cluster.round(peer, vec![Input::Disconnected(member)]);
    }
}

fn start(cluster: &mut Cluster, member: NodeId) {
    cluster.start(member);
    cluster.connect_all();
    cluster.elect();
    cluster.tick(30);
}

fn restart(cluster: &mut Cluster, member: NodeId) {
    stop(cluster, member);
    start(cluster, member);
}

/// Sends the request without the server's own check, as a member with an outdated view would.
fn finish(cluster: &mut Cluster, at: NodeId) {
    let proposal = cluster.life(at).published.upgrade().finish();
    let request = cluster.propose(at, proposal);
    cluster.tick(5);
    assert_eq!(cluster.reply(request), Some(&Reply::Recorded));
}

#[track_caller]
fn assert_stage(cluster: &Cluster, level: FeatureLevel, stage: UpgradeStage) {
    for member in cluster.alive() {
        let upgrade = cluster.life(member).published.upgrade();
        assert_eq!((upgrade.level, upgrade.stage()), (level, stage), "at {member}");
    }
}

#[test]
fn new_cluster_starts_at_the_latest_level() {
    let mut cluster = Cluster::new(3, 7);
    cluster.holders.push(id(1));
    restart(&mut cluster, id(1));
    assert_stage(&cluster, FeatureLevel::LATEST, UpgradeStage::Finished);
}

#[test]
fn lower_level_rises_to_that_of_the_previous_release_once_all_members_are_connected() {
    for low in [2, 15, 19].map(FeatureLevel) {
        let mut cluster = Cluster::new(3, 7);
        cluster.supports.insert(id(1), low);
        restart(&mut cluster, id(1));
        stop(&mut cluster, id(3));
        cluster.supports.clear();
        cluster.holders.push(id(1));
        restart(&mut cluster, id(1));
        cluster.tick(100);
        assert_stage(&cluster, low, UpgradeStage::Waiting);
        start(&mut cluster, id(3));
        assert_stage(&cluster, OLD, UpgradeStage::Held);
    }
}

#[test]
fn one_flag_holds_through_outages_and_elections_until_any_member_finishes() {
    for seed in 0..6 {
        let mut cluster = held(seed, id(seed % 3 + 1));
        for member in cluster.alive() {
            stop(&mut cluster, member);
            // Longer than the leader waits for a member that has never started.
            cluster.tick(100);
            start(&mut cluster, member);
            assert_stage(&cluster, OLD, UpgradeStage::Held);
        }
        let at = if seed < 3 { cluster.elect() } else { cluster.follower() };
        for _ in 0..2 {
            finish(&mut cluster, at);
            assert_stage(&cluster, FeatureLevel::LATEST, UpgradeStage::Finished);
        }
    }
}

#[test]
fn leader_voids_a_finish_while_a_member_is_down_or_old() {
    let mut cluster = held(7, id(1));
    let old = cluster.follower();
    stop(&mut cluster, old);
    let others = cluster.alive();
    others.iter().for_each(|at| finish(&mut cluster, *at));
    assert_stage(&cluster, OLD, UpgradeStage::Waiting);
    cluster.supports.insert(old, OLD);
    start(&mut cluster, old);
    others.iter().for_each(|at| finish(&mut cluster, *at));
    assert_stage(&cluster, OLD, UpgradeStage::Waiting);
    // No request is remembered.
    cluster.supports.clear();
    restart(&mut cluster, old);
    assert_stage(&cluster, OLD, UpgradeStage::Held);
}

#[test]
fn level_rises_once_no_member_has_the_flag() {
    let mut cluster = held(7, id(1));
    cluster.holders.clear();
    restart(&mut cluster, id(1));
    assert_stage(&cluster, FeatureLevel::LATEST, UpgradeStage::Finished);
}

fn root_password() -> Vec<Input> {
    vec![Input::Declared(Declared { has_root_password: true, ..Declared::default() })]
}

#[test]
fn unprotected_member_holds_the_upgrade_from_its_handshake_on() {
    for member in [1, 2, 3].map(id) {
        let mut cluster = held(7, member);
        stop(&mut cluster, member);
        cluster.elect();
        cluster.holders.clear();
        cluster.start(member);
        cluster.round(member, root_password());
        cluster.connect_all();
        cluster.tick(100);
        assert_stage(&cluster, OLD, UpgradeStage::Held);
        restart(&mut cluster, member);
        assert_stage(&cluster, FeatureLevel::LATEST, UpgradeStage::Finished);
    }
}

#[test]
fn handshake_reports_the_root_password_before_the_first_tick() {
    let mut cluster = Cluster::new(3, 7);
    cluster.round(id(1), root_password());
    cluster.connect(id(1), id(2));
    let reports = cluster.take(|sent| match &sent.message {
        PeerMessage::HealthReport(report) => report.declared.has_root_password,
        _ => false,
    });
    assert!(reports.iter().any(|it| (it.from, it.to) == (id(1), id(2))));
}

#[test]
fn new_cluster_of_unprotected_members_starts_at_the_latest_level() {
    let mut cluster = Cluster::new(3, 7);
    cluster.alive().into_iter().for_each(|at| cluster.round(at, root_password()));
    cluster.elect();
    cluster.connect_all();
    assert_stage(&cluster, FeatureLevel::LATEST, UpgradeStage::Finished);
}
