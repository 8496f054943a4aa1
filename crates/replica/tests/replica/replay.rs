//! Whatever a member has applied under a memory limit, it can replay or catch up on under the same
//! limit, without an alarm.

use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};
use raft::NodeId;
use replica::{Input, Proposal, Reply, RequestKind, SpaceLimits};
use splitmix64::{SplitMix64, sized, test_seeds};

use crate::cluster::*;

fn limited(size: u64, seed: u64, limit: u64, checkpoint_bytes: usize) -> Cluster {
    let mut cluster = Cluster::new(size, seed);
    cluster.space = SpaceLimits { memory_bytes: Some(limit), ..SpaceLimits::default() };
    cluster.checkpoint_bytes = (1..=size).map(|it| (id(it), checkpoint_bytes)).collect();
    cluster.budget.sweep_bytes = 1000;
    cluster.restart_all();
    cluster
}

/// Runs rounds, and some ticks, until the condition holds.
fn run_until(cluster: &mut Cluster, holds: impl Fn(&Cluster) -> bool) {
    for round in 1..200_000 {
        cluster.settle();
        if holds(cluster) {
            return;
        }
        cluster.alive().into_iter().for_each(|member| cluster.round(member, Vec::new()));
        cluster.tick(u32::from(round % 20 == 0));
    }
    panic!("the condition never holds");
}

fn write(cluster: &mut Cluster, proposal: Proposal) -> Reply {
    let leader = cluster.elect();
    let request = cluster.propose(leader, proposal);
    run_until(cluster, |it| it.reply(request).is_some());
    cluster.reply(request).unwrap().clone()
}

fn catch_up(cluster: &mut Cluster, revision: i64) {
    let is_done = |it: &Cluster, member| {
        let life = it.life(member);
        life.published.view.revision().0 >= revision && !life.replica.is_sweeping()
    };
    run_until(cluster, |it| it.alive().into_iter().all(|member| is_done(it, member)));
    cluster.tick(30);
}

fn puts(keys: std::ops::Range<u64>, value_bytes: u64) -> Proposal {
    let put = |key| {
        let (key, value) = (format!("key {key}").into(), vec![b'v'; value_bytes as usize].into());
        RequestOp {
            request: Some(Request::RequestPut(PutRequest { key, value, ..Default::default() })),
        }
    };
    Proposal::new(
        RequestKind::Txn,
        &TxnRequest { success: keys.map(put).collect(), ..Default::default() },
    )
}

#[test]
fn random_log_is_replayed_within_the_memory_limit_and_without_an_alarm() {
    for seed in test_seeds(sized(12, 200)) {
        let mut random = SplitMix64::new(seed);
        let mut below = |end: u64| random.below(end);
        let (size, limit) = ([1, 3][below(2) as usize], 100_000 + below(200_000));
        let checkpoint_bytes = [50_000, 1 << 30, 1 << 30][below(3) as usize];
        let mut cluster = limited(size, seed, limit, checkpoint_bytes);
        let (value_max, mut away) = ([40, 400, 700][below(3) as usize], None::<NodeId>);
        for _ in 0..1 + below(4) {
            if size > 1 && below(2) == 0 {
                cluster.elect();
                away = Some(cluster.follower());
                cluster.crash(away.unwrap(), || true);
            }
            let mut revision = 0;
            for _ in 0..1 + below(5) {
                let (leader, fill) = (cluster.elect(), limit / 100 * (40 + below(45)));
                while cluster.life(leader).published.view.memory() < fill {
                    let first = below(10);
                    let reply =
                        write(&mut cluster, puts(first..first + 1 + below(20), below(value_max)));
                    assert!(matches!(reply, Reply::Applied { .. }), "seed {seed}: {reply:?}");
                }
                revision = cluster.contents(leader).0;
                write(&mut cluster, compact(revision, true));
            }
            if let Some(member) = away.take() {
                cluster.start(member);
                cluster.connect_all();
            } else {
                cluster.restart_all();
            }
            catch_up(&mut cluster, revision);
            // One entry may exceed the limit.
            assert!(cluster.peak_memory < limit + 12_000, "seed {seed}: {}", cluster.peak_memory);
            assert!(cluster.alarmed.is_empty(), "seed {seed}");
        }
    }
}

#[test]
fn follower_that_catches_up_on_a_time_with_a_full_store_raises_no_alarm() {
    let mut cluster = limited(3, 7, 100_000, 1 << 30);
    let (leader, away) = (cluster.elect(), cluster.follower());
    cluster.crash(away, || true);
    let is_applied = |reply| matches!(reply, Reply::Applied { .. });
    let keys = (0..).take_while(|key| is_applied(write(&mut cluster, puts(*key..key + 1, 100))));
    let keys = keys.count();
    // The tombstones exceed the quota.
    for key in 0..keys {
        let delete = DeleteRangeRequest { key: format!("key {key}").into(), ..Default::default() };
        write(&mut cluster, Proposal::new(RequestKind::DeleteRange, &delete));
    }
    let revision = cluster.contents(leader).0;
    write(&mut cluster, compact(revision, true));
    cluster.tick(30);
    cluster.start(away);
    cluster.connect(leader, away);
    // The follower ticks, and its client writes, between any two messages.
    let mut requests = Vec::new();
    while cluster.contents(away).0 < revision {
        cluster.round(leader, vec![Input::Tick]);
        for envelope in cluster.take(|_| true) {
            let is_for_follower = envelope.to == away;
            cluster.deliver(envelope);
            let state = &cluster.life(away).published;
            let is_full = state.view.memory() > 97_000 && state.view.revision().0 < revision;
            if is_for_follower && is_full && state.cluster.alarms.is_empty() {
                requests.push(cluster.put(away, "new", &"v".repeat(3000)));
            }
            if is_for_follower && is_full {
                cluster.round(away, vec![Input::Tick]);
            }
        }
        cluster.alive().into_iter().for_each(|member| assert!(cluster.run_disk(member)));
        cluster.round(away, vec![Input::Tick]);
    }
    catch_up(&mut cluster, revision);
    assert!(!requests.is_empty());
    assert!(!cluster.alarmed.contains(&away));
}
