//! A cluster is upgraded one member after the other: its log holds nothing that one of them cannot read.

// Tests may unwrap, and so may what only they use.

use prost::Message;
use raft::NodeId;
use replica::{FeatureLevel, Input, PeerMessage, RequestKind};

use crate::cluster::{Cluster, id};

const OLD: FeatureLevel = FeatureLevel::FIRST;

/// Three members of which one runs an older release, connected and with a leader.
fn upgrading(seed: u64, old: NodeId) -> Cluster {
    let mut cluster = Cluster::new(3, seed);
    cluster.supports.insert(old, OLD);
    cluster.crash(old, || true);
    cluster.start(old);
    connect_all(&mut cluster);
    cluster.elect();
    cluster.tick(5);
    cluster
}

fn connect_all(cluster: &mut Cluster) {
    for (one, other) in [(1, 2), (2, 3), (3, 1)] {
        cluster.connect(id(one), id(other));
    }
}

fn levels(cluster: &Cluster) -> Vec<FeatureLevel> {
    cluster.alive().into_iter().map(|id| cluster.life(id).published.cluster.feature_level).collect()
}

#[test]
fn the_level_rises_when_the_last_member_is_upgraded() {
    for seed in 0..20 {
        let old = id(seed % 3 + 1);
        let mut cluster = upgrading(seed, old);
        assert_eq!(levels(&cluster), [OLD; 3], "seed {seed}");
        cluster.crash(old, || true);
        cluster.supports.clear();
        cluster.start(old);
        connect_all(&mut cluster);
        cluster.elect();
        cluster.tick(5);
        assert_eq!(levels(&cluster), [FeatureLevel::LATEST; 3], "seed {seed}");
        // Who starts again finds it in its log, and a later leader proposes nothing.
        let leader = cluster.elect();
        cluster.crash(leader, || true);
        cluster.elect();
        cluster.start(leader);
        connect_all(&mut cluster);
        cluster.tick(30);
        assert_eq!(levels(&cluster), [FeatureLevel::LATEST; 3], "seed {seed}");
        let last = cluster.status(old).last;
        cluster.tick(50);
        assert_eq!(cluster.status(old).last, last, "seed {seed}: nothing more is proposed");
    }
}

#[test]
fn a_member_that_is_not_connected_holds_the_level() {
    let mut cluster = Cluster::new(3, 7);
    cluster.connect(id(1), id(2));
    cluster.elect();
    cluster.tick(50);
    assert_eq!(levels(&cluster), [OLD; 3], "nobody knows which release the others run");
}

#[test]
fn a_member_that_went_down_holds_the_level() {
    for seed in 0..20 {
        let (old, down) = (id(1), id(3));
        let mut cluster = upgrading(seed, old);
        cluster.crash(down, || true);
        for peer in cluster.alive() {
            cluster.round(peer, vec![Input::Disconnected(down)]);
        }
        cluster.crash(old, || true);
        cluster.supports.clear();
        cluster.start(old);
        cluster.connect(id(1), id(2));
        cluster.elect();
        cluster.tick(20);
        // It comes back with the older release, which must be able to read the log.
        cluster.supports.insert(down, OLD);
        cluster.start(down);
        connect_all(&mut cluster);
        cluster.tick(50);
        assert_eq!(levels(&cluster), [OLD; 3], "seed {seed}");
    }
}

#[test]
#[should_panic(expected = "start the newer release")]
fn an_older_release_says_that_it_cannot_go_on_with_the_log() {
    let mut cluster = Cluster::new(3, 7);
    connect_all(&mut cluster);
    cluster.elect();
    cluster.tick(5);
    assert_eq!(levels(&cluster), [FeatureLevel::LATEST; 3]);
    cluster.crash(id(2), || true);
    cluster.supports.insert(id(2), OLD);
    cluster.start(id(2));
    cluster.tick(50);
}

/// An entry that ends a member ends all, and again at each start, because it stays in the log.
#[test]
fn no_peer_gets_an_entry_into_the_log_that_ends_members() {
    let (mut cluster, leader) = Cluster::led(3, 7);
    let (from, term) = (cluster.follower(), cluster.status(leader).term);
    let unsupported = wire::log::RaiseFeatureLevel { level: FeatureLevel::LATEST.0 + 1 };
    // A level that no release supports, and layout 2 before its level.
    let raise = (RequestKind::RaiseFeatureLevel, 1, 0, unsupported.encode_to_vec());
    let with_caller = (RequestKind::Put, 2, 40, vec![0; 8]);
    for (sequence, (kind, layout, header_bytes, rest)) in (1u64..).zip([raise, with_caller]) {
        let mut entry = vec![layout, kind as u8, header_bytes, 0, 0, 0, 0, 0];
        entry.extend([from.0, 77, sequence].into_iter().flat_map(u64::to_le_bytes));
        entry.extend(rest);
        let message = PeerMessage::Forward { term, proposals: vec![entry.into()] };
        cluster.round(leader, vec![Input::Peer(from, message)]);
        cluster.tick(5);
        assert_eq!(levels(&cluster), [OLD; 3]);
    }
}
