//! Commands beyond the cost of one step, at each feature level.

use proto::etcdserverpb as pb;
use raft::NodeId;
use replica::{FeatureLevel, Input, LeaseQuery, Proposal, Reply, RequestKind};
use store::{CostLimits, LeaseId, Outcome, Refusal};

use crate::cluster::{Cluster, id};

const KEYS: i64 = 200;

/// Returns a cluster at this level whose keys are too many for one step.
fn cluster_at(level: FeatureLevel) -> (Cluster, NodeId) {
    let mut cluster = Cluster::new(3, 5);
    cluster.cost_limits = CostLimits { keys_max: 100, slice_keys: 10, ..CostLimits::default() };
    for member in [1, 2, 3].map(id) {
        cluster.supports.insert(member, level);
        cluster.crash(member, || true);
        cluster.start(member);
    }
    let leader = cluster.elect();
    cluster.connect_all();
    assert_eq!(cluster.life(leader).published.cluster.feature_level, level);
    for number in 0..KEYS {
        cluster.put(leader, &format!("k{number}"), "v");
        cluster.settle();
    }
    (cluster, leader)
}

fn delete_all() -> Proposal {
    let all = pb::DeleteRangeRequest { key: "k".into(), range_end: "l".into(), prev_kv: true };
    Proposal::new(RequestKind::DeleteRange, &all)
}

fn keys(cluster: &Cluster) -> Vec<usize> {
    cluster.alive().into_iter().map(|member| cluster.contents(member).1.len()).collect()
}

#[test]
fn large_delete_is_refused_only_at_the_levels_whose_release_refused_it() {
    for level in [1, 2, 6, 8, 9] {
        let (mut cluster, _) = cluster_at(FeatureLevel(level));
        let request = cluster.propose(cluster.follower(), delete_all());
        cluster.tick(50);
        let Reply::Applied { outcome, revision } =
            cluster.reply(request).unwrap().clone().evaluated()
        else {
            panic!("not applied at level {level}");
        };
        match outcome {
            Ok(Outcome::DeleteRange { deleted: KEYS, prevs }) if [1, 9].contains(&level) => {
                assert_eq!((prevs.len() as i64, revision.0), (KEYS, KEYS + 2));
                assert_eq!(keys(&cluster), [0; 3]);
            }
            Err(Refusal::TooManyKeys { .. }) if (2..9).contains(&level) => {
                assert_eq!(keys(&cluster), [KEYS as usize; 3]);
            }
            other => panic!("level {level}: {other:?}"),
        }
    }
}

#[test]
fn readers_see_all_keys_or_none_and_the_leader_stays_during_a_long_delete() {
    let (mut cluster, leader) = cluster_at(FeatureLevel::LATEST);
    let term = cluster.status(leader).term;
    let request = cluster.propose(leader, delete_all());
    cluster.settle();
    cluster.round(leader, vec![Input::Cancel(request)]);
    let (later, read) = (cluster.put(leader, "later", "v"), cluster.read(leader));
    let mut ticks = 0;
    while cluster.reply(read).is_none() {
        assert_eq!(cluster.contents(leader).1.len() as i64, KEYS);
        cluster.tick(1);
        ticks += 1;
    }
    assert!(ticks > 1 && cluster.get(leader, "k0").is_none(), "{ticks} ticks");
    cluster.tick(20);
    assert_eq!(crate::cluster::put_at(cluster.reply(later)), Some(KEYS + 3));
    assert_eq!((cluster.reply(request), cluster.status(leader).term), (None, term));
    assert_eq!(keys(&cluster), [1; 3]);
}

#[test]
fn renewals_do_not_wait_for_a_long_delete_unless_their_grant_does() {
    let (mut cluster, leader) = cluster_at(FeatureLevel::LATEST);
    let grant = |id| Proposal::new(RequestKind::LeaseGrant, &pb::LeaseGrantRequest { id, ttl: 60 });
    cluster.propose(leader, grant(1));
    cluster.settle();
    let delete = cluster.propose(leader, delete_all());
    cluster.propose(leader, grant(2));
    cluster.settle();
    let [earlier, later] = [1, 2].map(|lease| {
        let (request, lease) = (cluster.request(), LeaseId(lease));
        let input = Input::Lease { request, lease, query: LeaseQuery::Renew };
        cluster.round(cluster.follower(), vec![input]);
        request
    });
    cluster.settle();
    let renewed = Some(&Reply::LeaseRenewed { ttl: 60 });
    assert_eq!([earlier, later, delete].map(|it| cluster.reply(it)), [renewed, None, None]);
    cluster.tick(50);
    assert_eq!(cluster.reply(later), renewed);
}
