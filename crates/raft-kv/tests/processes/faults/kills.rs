//! Kills and pauses members under load: no acknowledged write is lost, members agree, revisions
//! never decrease, and the clients' history is linearizable.
//!
//! | variable | what |
//! |---|---|
//! | `RAFT_KV_LEADER_KILLS` | rounds in which the leader is killed, 3 |
//! | `RAFT_KV_CLUSTER_KILLS` | rounds in which all members are killed at once, 1 |
//! | `RAFT_KV_PAUSES` | rounds in which the leader is stopped and continued, 1 (2 at full size) |
//! | `RAFT_KV_SEED` | repeats the choices of a run; the timing is the machine's |
//! | `RAFT_KV_MEMBERS=etcd` | etcd in the place of our members, to test the test |

use std::rc::Rc;
use std::time::{Duration, Instant};

use proto::etcdserverpb as pb;
use sim::check::linearizability::{self, Operation, Response};
use splitmix64::sized;
use tokio::task::{JoinHandle, LocalSet};
use tonic::{Status, TimeoutExpired};

use crate::support::cluster::{Cluster, Kind, wait_until_member_serves};
use crate::support::history::{Load, Recording};
use crate::support::kv::{Connection, put_request, status, was_never_sent};
use crate::support::store::until;
use crate::support::{block_on, count_from_env, distant, print_note, seed};

/// Timeout after which a request counts as hanging.
const RESPONSE_LIMIT: Duration = Duration::from_secs(60);
/// How long a leader is paused: longer than any election timeout.
const PAUSE: Duration = Duration::from_secs(4);

/// The outcome of one put of a key that only one writer uses.
#[derive(Clone, Copy)]
enum PutOutcome {
    Done { revision: i64 },
    Unknown,
}

/// Asserts that a put failed because of the fault itself, and did not wait for a timeout.
fn assert_no_timeout(status: &Status) {
    assert_ne!(status.message(), TimeoutExpired(()).to_string(), "a put hung");
    // etcd reports a write that a leader change lost only at its request timeout.
    if Kind::under_test() == Kind::RaftKv {
        assert_ne!(status.message(), "etcdserver: request timed out");
    }
}

/// Puts `key/0`, `key/1`, ... at the members in turn until told to stop.
async fn write(load: Rc<Load>, endpoints: Vec<String>, writer: usize) -> Vec<(String, PutOutcome)> {
    let connections: Vec<_> =
        endpoints.iter().map(|endpoint| Connection::new(endpoint, RESPONSE_LIMIT)).collect();
    let mut outcomes = Vec::new();
    let mut revision = 0;
    while !load.stop.get() {
        let n = outcomes.len();
        let key = format!("writer-{writer}/{n:06}");
        let put = pb::PutRequest {
            key: key.clone().into(),
            value: format!("{n}").into(),
            ..Default::default()
        };
        let response = connections[(n + writer) % connections.len()].put(put).await;
        match response {
            Ok(response) => {
                let now = response.header.expect("a put's answer has a header").revision;
                assert!(now > revision, "{key} got revision {now} after {revision}");
                revision = now;
                outcomes.push((key, PutOutcome::Done { revision }));
                load.acknowledged.set(load.acknowledged.get() + 1);
            }
            Err(status) => {
                assert_no_timeout(&status);
                if !was_never_sent(&status) {
                    load.unknown.set(load.unknown.get() + 1);
                }
                outcomes.push((key, PutOutcome::Unknown));
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
    }
    outcomes
}

async fn everything(endpoint: &str, revision: i64, serializable: bool) -> pb::RangeResponse {
    let connection = Connection::new(endpoint, Duration::from_secs(20));
    let (key, range_end) = ("\0".into(), "\0".into());
    let range = pb::RangeRequest { key, range_end, revision, serializable, ..Default::default() };
    connection.range(range).await.unwrap()
}

/// Checks that all members hold the same data; returns it.
async fn members_agree(cluster: &Cluster) -> pb::RangeResponse {
    let endpoints = cluster.endpoints();
    let first = everything(&endpoints[0], 0, false).await;
    let revision = first.header.as_ref().unwrap().revision;
    for endpoint in &endpoints {
        // A linearizable read first: from then on the member has applied all.
        everything(endpoint, 0, false).await;
        let other = everything(endpoint, revision, true).await;
        assert!(first.kvs == other.kvs, "{endpoint} holds other keys at revision {revision}");
    }
    first
}

/// Checks that every acknowledged put is there, once, and that the others have their value or are missing.
fn nothing_lost(contents: &pb::RangeResponse, outcomes: &[(String, PutOutcome)]) {
    let found: std::collections::BTreeMap<_, _> =
        contents.kvs.iter().map(|kv| (kv.key.as_ref(), kv)).collect();
    for (key, outcome) in outcomes {
        let kv = found.get(key.as_bytes());
        if let Some(kv) = kv {
            let value = key.rsplit('/').next().unwrap().parse::<u64>().unwrap().to_string();
            assert!(kv.value == value && kv.version == 1, "{key} holds {kv:?}");
        }
        if let PutOutcome::Done { revision } = outcome {
            let kv = kv.unwrap_or_else(|| panic!("{key}, acknowledged at {revision}, is lost"));
            assert_eq!(kv.mod_revision, *revision, "{key} moved");
        }
    }
    assert!(found.len() <= outcomes.len(), "there are keys that nobody wrote");
    let last = contents.header.as_ref().unwrap().revision;
    assert!(contents.kvs.iter().all(|kv| kv.mod_revision <= last), "the revision went back");
}

#[test]
fn acknowledged_writes_survive_killed_members() {
    block_on(LocalSet::new().run_until(async {
        let limit = ["--memory-limit=128MiB"];
        let flags = if Kind::under_test() == Kind::RaftKv { &limit[..] } else { &[] };
        let mut cluster = Cluster::start(Kind::under_test(), 3, flags).await;
        let load = Rc::new(Load::default());
        let writers: Vec<JoinHandle<_>> = (0..4)
            .map(|n| tokio::task::spawn_local(write(load.clone(), cluster.endpoints(), n)))
            .collect();
        for _ in 0..count_from_env("RAFT_KV_LEADER_KILLS", 3) {
            load.progress(100).await;
            let leader = cluster.leader().await;
            cluster.members[leader].kill();
            load.progress(100).await;
            cluster.members[leader].start();
            wait_until_member_serves(&mut cluster.members[leader]).await;
        }
        for _ in 0..count_from_env("RAFT_KV_CLUSTER_KILLS", 1) {
            load.progress(100).await;
            for member in &mut cluster.members {
                member.kill();
            }
            for member in &mut cluster.members {
                member.start();
            }
            cluster.wait_until_serving().await;
        }
        load.progress(100).await;
        load.stop.set(true);
        let mut outcomes = Vec::new();
        for writer in writers {
            outcomes.extend(writer.await.unwrap());
        }
        nothing_lost(&members_agree(&cluster).await, &outcomes);
        print_note(format!(
            "killed members: {} puts acknowledged, {} with unknown outcome",
            load.acknowledged.get(),
            load.unknown.get()
        ));
    }));
}

/// Pauses the leader for longer than an election takes. Requests wait there meanwhile, and reach a
/// former leader when it continues.
async fn pause_leader(cluster: &Cluster, load: &Load) {
    let leader = cluster.leader().await;
    cluster.members[leader].pause();
    tokio::time::sleep(PAUSE).await;
    cluster.members[leader].resume();
    load.progress(sized(150, 500)).await;
}

#[test]
fn raised_election_timeout_delays_the_replacement_of_a_paused_leader() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 3, &["--election-timeout=3000"]).await;
        let leader = cluster.leader().await;
        let connection = Connection::new(&cluster.members[leader].endpoint(), RESPONSE_LIMIT);
        // The put resets a follower's timer after this instant, so delays only add to the time.
        let began = Instant::now();
        let put = connection.put(put_request("key", "value")).await.unwrap();
        let term = put.header.unwrap().raft_term;
        cluster.members[leader].pause();
        let follower = cluster.members[(leader + 1) % 3].endpoint();
        // The default timeout would have caused an election by then.
        let bound = Duration::from_secs(2);
        until("the bound has passed", async || {
            let has_new_term = status(&follower).await.is_some_and(|it| it.raft_term > term);
            let waited = began.elapsed();
            assert!(!has_new_term || waited >= bound, "an election began after {waited:?}");
            waited >= bound
        })
        .await;
    });
}

async fn kill_leader(cluster: &mut Cluster, load: &Load) {
    let leader = cluster.leader().await;
    cluster.members[leader].kill();
    load.progress(100).await;
    cluster.members[leader].start();
    wait_until_member_serves(&mut cluster.members[leader]).await;
}

/// Records the history of random operations while leaders are paused and killed.
async fn record_history(seed: u64, mut cluster: Cluster) -> Vec<Operation> {
    // Longer than a pause: a request at a paused leader gets a response after it.
    let connection = |endpoint: &String| Connection::new(endpoint, 5 * PAUSE);
    let connect = || cluster.endpoints().iter().map(connection).collect();
    let recording = Recording::start(seed, 12, connect);
    let load = Rc::clone(&recording.load);
    load.progress(sized(300, 1000)).await;
    for _ in 0..count_from_env("RAFT_KV_PAUSES", sized(1, 2)) {
        pause_leader(&cluster, &load).await;
    }
    for _ in 0..count_from_env("RAFT_KV_LEADER_KILLS", 3).div_ceil(3) {
        kill_leader(&mut cluster, &load).await;
    }
    let history = recording.finish().await;
    members_agree(&cluster).await;
    history
}

#[test]
fn histories_under_faults_are_linearizable() {
    check_histories(async || Cluster::start(Kind::under_test(), 3, &[]).await);
}

/// A follower then responds to a put long before the leader knows that it is committed.
#[test]
fn histories_of_three_distant_members_are_linearizable() {
    check_histories(async || distant::start(3).await);
}

/// A follower's reads then need other followers.
#[test]
fn histories_of_five_distant_members_are_linearizable() {
    check_histories(async || distant::start(5).await);
}

fn check_histories(start: impl AsyncFn() -> Cluster) {
    let seed = seed("faults::kills");
    block_on(LocalSet::new().run_until(async move {
        // A rare history has too many possible orders for the checker. Another one replaces it.
        for _ in 0..3 {
            let history = record_history(seed, start().await).await;
            match linearizability::check(&history) {
                Ok(report) => {
                    print_note(format!("history: linearizable; {report:?}"));
                    return a_stale_read_would_show(&history);
                }
                Err(why) if why.is_undecided() => print_note(format!("history: {why}")),
                Err(why) => panic!("seed {seed}: {why}"),
            }
        }
        panic!("seed {seed}: the checker could not decide any of three histories");
    }));
}

/// Proves that the check can fail on this very history: the last read gets the response of the
/// first one of its key that had another response.
fn a_stale_read_would_show(history: &[Operation]) {
    let mut history = history.to_vec();
    let read = |operation: &Operation| match &operation.response {
        Some(Response::Range(result, revision)) => Some((result.clone(), *revision)),
        _ => None,
    };
    let last = history.iter().rposition(|operation| read(operation).is_some());
    let last = last.expect("somebody read something");
    let (new, revision) = read(&history[last]).expect("it was found so");
    let is_older = |operation: &&Operation| {
        operation.request == history[last].request
            && operation.end.is_some_and(|end| end < history[last].call)
    };
    let mut older = history.iter().filter(is_older).filter_map(read);
    let old = older.find(|(old, _)| *old != new).expect("the history is long enough");
    history[last].response = Some(Response::Range(old.0, revision));
    assert!(linearizability::check(&history).is_err(), "the check misses a stale read");
}
