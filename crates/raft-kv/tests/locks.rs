//! Locks and elections that members take part in for their clients: the same steps at three members of ours and at a real
//! etcd 3.7 must have the same answers.

// Tests may unwrap, and so may what only they use.
#![allow(clippy::unwrap_used)]

mod support;

use std::fmt::Debug;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use proto::etcdserverpb::lease_client::LeaseClient;
use proto::etcdserverpb::request_op::Request as Op;
use proto::etcdserverpb::watch_client::WatchClient;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{
    Compare, LeaseGrantRequest, LeaseRevokeRequest, PutRequest, RangeRequest, RequestOp,
    ResponseHeader, TxnRequest, WatchCreateRequest, WatchRequest,
};
use proto::v3electionpb::election_client::ElectionClient;
use proto::v3electionpb::{
    CampaignRequest, LeaderKey, LeaderRequest, ProclaimRequest, ResignRequest,
};
use proto::v3lockpb::lock_client::LockClient;
use proto::v3lockpb::{LockRequest, UnlockRequest};
use rustix::process::{Pid, Signal, kill_process};
use support::cluster::{Cluster, Kind};
use support::kv::Connection;
use support::{peer, run_alone};
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status};

/// Longer than anything takes that does not wait for somebody.
const LIMIT: Duration = Duration::from_secs(20);
/// Time in which a call that waits shows that it does.
const WHILE: Duration = Duration::from_millis(300);

/// The answers, step by step.
struct Transcript(Vec<String>);

impl Transcript {
    /// Adds an answer, without what is each cluster's own.
    fn add<T: Debug>(&mut self, step: &str, answer: Result<Response<T>, Status>) {
        let text = match answer {
            Ok(answer) => format!("{:?}", answer.into_inner()),
            Err(status) => format!("{:?}: {}", status.code(), status.message()),
        };
        let own = ["cluster_id: ", "member_id: ", "raft_term: "];
        let masked = own.iter().fold(text, |text, name| match text.split_once(name) {
            Some((before, after)) => {
                let after = after.trim_start_matches(|c: char| c.is_ascii_digit());
                format!("{before}{name}#{after}")
            }
            None => text,
        });
        self.0.push(format!("{step}: {masked}"));
    }
}

struct Clients {
    channel: Channel,
    lock: LockClient<Channel>,
    election: ElectionClient<Channel>,
    lease: LeaseClient<Channel>,
    keys: Connection,
}

impl Clients {
    fn new(endpoint: &str) -> Clients {
        let channel = Endpoint::from_shared(format!("http://{endpoint}")).unwrap().connect_lazy();
        Clients {
            lock: LockClient::new(channel.clone()),
            election: ElectionClient::new(channel.clone()),
            lease: LeaseClient::new(channel.clone()),
            keys: Connection::new(endpoint, LIMIT),
            channel,
        }
    }

    async fn exists(&self, key: &'static str) -> bool {
        let range = RangeRequest { key: key.into(), ..Default::default() };
        self.keys.range(range).await.unwrap().count > 0
    }

    async fn until_exists(&self, key: &'static str, exists: bool) {
        let begin = Instant::now();
        while self.exists(key).await != exists {
            assert!(begin.elapsed() < LIMIT, "{key} should exist: {exists}");
            sleep(Duration::from_millis(5)).await;
        }
    }
}

fn request(name: &'static str, lease: i64) -> LockRequest {
    LockRequest { name: name.into(), lease }
}

async fn locks(clients: &Clients, seen: &mut Transcript) {
    let (mut lock, mut lease) = (clients.lock.clone(), clients.lease.clone());
    seen.add("locked", lock.lock(request("a", 17)).await);
    seen.add("locked by the same lease", lock.lock(request("a", 17)).await);
    let mut other = lock.clone();
    let next = tokio::spawn(async move { other.lock(request("a", 18)).await });
    clients.until_exists("a/12", true).await;
    sleep(WHILE).await;
    assert!(!next.is_finished(), "two have the lock");
    let unlock = |key: &'static str| UnlockRequest { key: key.into() };
    seen.add("unlocked", lock.unlock(unlock("a/11")).await);
    seen.add("next", timeout(LIMIT, next).await.unwrap().unwrap());
    seen.add("unlocked twice", lock.unlock(unlock("a/11")).await);
    seen.add("unknown lease", lock.lock(request("a", 99)).await);

    // Who gives up leaves no claim behind.
    let mut late = Request::new(request("a", 17));
    late.set_timeout(WHILE);
    let answer = lock.lock(late).await;
    assert!(answer.is_err(), "two have the lock");
    clients.until_exists("a/11", false).await;

    // A lease that ends while its client waits.
    let mut other = lock.clone();
    let waits = tokio::spawn(async move { other.lock(request("a", 19)).await });
    clients.until_exists("a/13", true).await;
    seen.add("revoked", lease.lease_revoke(LeaseRevokeRequest { id: 19 }).await);
    seen.add("unlocked", lock.unlock(unlock("a/12")).await);
    seen.add("expired", timeout(LIMIT, waits).await.unwrap().unwrap());
}

async fn elections(clients: &Clients, seen: &mut Transcript) {
    let mut election = clients.election.clone();
    let leader = || LeaderRequest { name: "e".into() };
    seen.add("nobody leads", election.leader(leader()).await);
    let campaign = |lease, value: &'static str| CampaignRequest {
        name: "e".into(),
        lease,
        value: value.into(),
    };
    seen.add("elected", election.campaign(campaign(17, "x")).await);
    // No answer begins before somebody leads.
    let mut observed = election.observe(leader()).await.unwrap().into_inner();
    seen.add("elected again", election.campaign(campaign(17, "y")).await);
    seen.add("leader", election.leader(leader()).await);
    let found = election.leader(leader()).await.unwrap().into_inner().kv.unwrap();
    let key = |rev| LeaderKey { name: "e".into(), key: "e/11".into(), rev, lease: 17 };
    let proclaim = |leader, value: &'static str| ProclaimRequest { leader, value: value.into() };
    seen.add(
        "proclaimed",
        election.proclaim(proclaim(Some(key(found.create_revision)), "z")).await,
    );
    seen.add("not the leader", election.proclaim(proclaim(Some(key(1)), "z")).await);
    seen.add("no leader given", election.proclaim(proclaim(None, "z")).await);
    let mut other = election.clone();
    let next = campaign(18, "next");
    let next = tokio::spawn(async move { other.campaign(next).await });
    clients.until_exists("e/12", true).await;
    sleep(WHILE).await;
    assert!(!next.is_finished(), "two lead");
    seen.add(
        "resigned",
        election.resign(ResignRequest { leader: Some(key(found.create_revision)) }).await,
    );
    seen.add("next", timeout(LIMIT, next).await.unwrap().unwrap());
    seen.add(
        "resigned twice",
        election.resign(ResignRequest { leader: Some(key(found.create_revision)) }).await,
    );
    seen.add("no leader given", election.resign(ResignRequest { leader: None }).await);
    // Who leads is told; of quick changes, perhaps only the last one.
    let mut values = Vec::new();
    while values.last().is_none_or(|value| value != "next") {
        let told = timeout(LIMIT, observed.message()).await.unwrap().unwrap().unwrap();
        values.push(String::from_utf8(told.kv.unwrap().value.to_vec()).unwrap());
    }
    assert!(
        values.is_sorted_by_key(|value| ["x", "y", "z", "next"].iter().position(|v| v == value))
    );
}

async fn transcript(kind: Kind) -> Vec<String> {
    let cluster = Cluster::start(kind, if kind == Kind::Etcd { 1 } else { 3 }, &[]).await;
    let mut seen = Transcript(Vec::new());
    let clients = Clients::new(&cluster.endpoints()[0]);
    for id in 17..20 {
        clients.lease.clone().lease_grant(LeaseGrantRequest { ttl: 600, id }).await.unwrap();
    }
    locks(&clients, &mut seen).await;
    elections(&clients, &mut seen).await;
    // With a lease of the member's own.
    let header = |header: Option<ResponseHeader>| header.unwrap().revision > 0;
    let locked = clients.lock.clone().lock(request("b", 0)).await.unwrap().into_inner();
    assert!(header(locked.header) && locked.key.starts_with(b"b/"));
    seen.0
}

#[test]
fn locks_and_elections_are_etcds() {
    if peer::program().is_none() {
        return peer::skip("locks", "no Go here to build a real etcd");
    }
    run_alone(async {
        let ours = timeout(3 * LIMIT, transcript(Kind::under_test())).await.unwrap();
        let theirs = timeout(3 * LIMIT, transcript(Kind::Etcd)).await.unwrap();
        for (ours, theirs) in ours.iter().zip(&theirs) {
            assert_eq!(ours, theirs);
        }
        assert_eq!(ours.len(), theirs.len());
    });
}

/// Writes a value if the lock with this key is still the one that was got at this revision. Returns whether it was.
async fn write_guarded(keys: &Connection, lock: &[u8], revision: i64, value: &str) -> bool {
    let guard = Compare {
        target: CompareTarget::Create.into(),
        key: lock.to_vec().into(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
        ..Default::default()
    };
    let value = value.to_owned().into();
    let put = PutRequest { key: "guarded".into(), value, ..Default::default() };
    let write = RequestOp { request: Some(Op::RequestPut(put)) };
    let txn = TxnRequest { compare: vec![guard], success: vec![write], ..Default::default() };
    keys.txn(txn).await.unwrap().succeeded
}

/// Jepsen, etcd 3.4.3: an owner that stands still loses its lock, and goes on to write beside the next one. The revision at which it
/// got the lock tells them apart.
#[test]
fn who_lost_a_lock_writes_nothing_that_is_guarded_by_its_revision() {
    run_alone(async {
        let cluster = Cluster::start(Kind::under_test(), 3, &[]).await;
        let clients: Vec<Clients> =
            cluster.endpoints().iter().map(|endpoint| Clients::new(endpoint)).collect();
        let mut last = 0;
        let mut lost: Vec<(Vec<u8>, i64)> = Vec::new();
        for (id, owner) in (17..).zip(&clients) {
            let grant = LeaseGrantRequest { ttl: 600, id };
            owner.lease.clone().lease_grant(grant).await.unwrap();
            let locked = owner.lock.clone().lock(request("a", id)).await.unwrap().into_inner();
            let key = RangeRequest { key: locked.key.clone(), ..Default::default() };
            let revision = owner.keys.range(key).await.unwrap().kvs[0].create_revision;
            assert!(revision > last, "storage cannot tell owner {id} from the last one");
            last = revision;
            for (key, revision) in &lost {
                assert!(!write_guarded(&owner.keys, key, *revision, "late").await);
            }
            assert!(write_guarded(&owner.keys, &locked.key, revision, "current").await);
            lost.push((locked.key.to_vec(), revision));
            // As when it expires while its owner stands still.
            owner.lease.clone().lease_revoke(LeaseRevokeRequest { id }).await.unwrap();
        }
        for (key, revision) in &lost {
            assert!(!write_guarded(&clients[0].keys, key, *revision, "late").await);
        }
        let guarded = RangeRequest { key: "guarded".into(), ..Default::default() };
        assert_eq!(clients[0].keys.range(guarded).await.unwrap().kvs[0].value, "current");
    });
}

/// All keys below a name are looked at for the oldest one, and there may be a million that are no claims.
#[test]
fn who_asks_for_the_owner_of_a_name_with_many_keys_holds_up_nobody_else() {
    const ASKED: usize = 50;
    run_alone(async {
        let flags = ["--network-threads=1", "--max-txn-ops=1000"];
        let cluster = Cluster::start(Kind::under_test(), 1, &flags).await;
        let endpoint = &cluster.endpoints()[0];
        let clients = Clients::new(endpoint);
        for part in 0..200 {
            let put = |n| {
                let key = format!("a/{part}/{n}").into();
                let put = PutRequest { key, ..Default::default() };
                RequestOp { request: Some(Op::RequestPut(put)) }
            };
            let txn = TxnRequest { success: (0..1000).map(put).collect(), ..Default::default() };
            clients.keys.txn(txn).await.unwrap();
        }
        let other = Connection::new(endpoint, LIMIT);
        other.range(RangeRequest { key: "b".into(), ..Default::default() }).await.unwrap();
        let mut asked = tokio::task::JoinSet::new();
        for _ in 0..ASKED {
            let mut election = clients.election.clone();
            asked.spawn(async move { election.leader(LeaderRequest { name: "a".into() }).await });
        }
        asked.join_next().await.unwrap().unwrap().unwrap();
        other.range(RangeRequest { key: "b".into(), ..Default::default() }).await.unwrap();
        let mut answered = 1;
        while let Some(answer) = asked.try_join_next() {
            answer.unwrap().unwrap();
            answered += 1;
        }
        assert!(answered < ASKED / 2, "the other client waited for {answered} of them");
    });
}

/// A call that waits for a lock watches the key of its owner.
#[test]
fn nobody_waits_for_a_lock_at_a_member_that_takes_no_more_watchers() {
    run_alone(async {
        // Each thread has its part of the memory for watchers, and serves this one connection.
        let flags = ["--network-threads=255"];
        let cluster = Cluster::start(Kind::under_test(), 1, &flags).await;
        let clients = Clients::new(&cluster.endpoints()[0]);
        let (requests, sent) = tokio::sync::mpsc::unbounded_channel();
        let mut watch = WatchClient::new(clients.channel.clone());
        for bytes in [1_000_000, 10_000, 1000, 1].into_iter().flat_map(|bytes| [bytes; 100]) {
            let create = WatchCreateRequest { key: vec![b'k'; bytes].into(), ..Default::default() };
            let request_union = Some(RequestUnion::CreateRequest(create));
            requests.send(WatchRequest { request_union }).unwrap();
        }
        let mut watching =
            watch.watch(UnboundedReceiverStream::new(sent)).await.unwrap().into_inner();
        let mut is_full = false;
        for _ in 0..400 {
            is_full = watching.message().await.unwrap().unwrap().canceled;
        }
        assert!(is_full);
        let mut lock = clients.lock.clone();
        lock.lock(request("a", 0)).await.unwrap();
        let refused = timeout(LIMIT, lock.lock(request("a", 0))).await.expect("it never wakes");
        assert_eq!(refused.unwrap_err().message(), "etcdserver: too many requests");
    });
}

/// Runs `raft-kv lock a` for as long as its standard input is open.
fn lock_command(endpoints: &[String]) -> Child {
    let mut command = Command::new(env!("CARGO_BIN_EXE_raft-kv"));
    command
        .arg(format!("--endpoints={}", endpoints.join(",")))
        .args(["lock", "a", "--", "sh", "-c"]);
    command.arg("echo $ETCD_LOCK_KEY; cat");
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap()
}

/// Waits until the command has the lock. Returns its key.
async fn until_locked(command: &mut Child) -> String {
    let mut output = BufReader::new(command.stdout.take().unwrap());
    let read = tokio::task::spawn_blocking(move || {
        let mut line = String::new();
        output.read_line(&mut line).map(|_| line.trim().to_owned())
    });
    timeout(2 * LIMIT, read).await.expect("it gets the lock").unwrap().unwrap()
}

/// Whoever ends a service sends SIGTERM to the process that it has started.
#[test]
fn a_command_that_has_a_lock_is_told_to_end() {
    run_alone(async {
        let cluster = Cluster::start(Kind::under_test(), 1, &[]).await;
        let endpoints = cluster.endpoints();
        let mut owner = lock_command(&endpoints);
        until_locked(&mut owner).await;
        kill_process(Pid::from_child(&owner), Signal::TERM).unwrap();
        let start = Instant::now();
        let status = loop {
            if let Some(status) = owner.try_wait().unwrap() {
                break status;
            }
            if start.elapsed() > LIMIT {
                owner.kill().unwrap();
                panic!("it runs on after {LIMIT:?}");
            }
            sleep(WHILE / 10).await;
        };
        assert_eq!(status.code(), Some(128 + Signal::TERM.as_raw()));
        let mut next = lock_command(&endpoints);
        timeout(LIMIT / 4, until_locked(&mut next)).await.expect("the lock is free");
        drop(next.stdin.take());
        assert!(next.wait().unwrap().success());
    });
}

#[test]
fn who_cannot_say_that_it_leads_does_not() {
    run_alone(async {
        let cluster = Cluster::start(Kind::under_test(), 1, &[]).await;
        let endpoint = &cluster.endpoints()[0];
        let mut elect = Command::new(env!("CARGO_BIN_EXE_raft-kv"));
        elect.arg(format!("--endpoints={endpoint}")).args(["elect", "e", "me"]);
        let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
        let output = elect.stdout(full).output().unwrap();
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        let range = RangeRequest { key: "e/".into(), range_end: "e0".into(), ..Default::default() };
        assert_eq!(Connection::new(endpoint, LIMIT).range(range).await.unwrap().count, 0);
    });
}

/// The member that was asked first stands still, and gives up the place of a client that has left it long after another
/// member has given that client the lock.
#[test]
fn a_lock_is_kept_when_the_member_that_was_asked_first_awakes() {
    run_alone(async {
        let cluster = Cluster::start(Kind::under_test(), 3, &[]).await;
        let (leader, endpoints) = (cluster.leader().await, cluster.endpoints());
        let (first, second) = ((leader + 1) % 3, (leader + 2) % 3);
        let keys = Connection::new(&endpoints[second], LIMIT);
        let queue = || {
            let (key, range_end) = ("a/".into(), "a0".into());
            keys.range(RangeRequest { key, range_end, ..Default::default() })
        };
        let mut owner = lock_command(&endpoints[second..=second]);
        until_locked(&mut owner).await;
        let mut next = lock_command(&[endpoints[first].clone(), endpoints[second].clone()]);
        while queue().await.unwrap().count < 2 {
            sleep(WHILE / 10).await;
        }
        let last = queue().await.unwrap().kvs.iter().map(|kv| kv.create_revision).max();
        cluster.members[first].pause();
        // By then it waits at the other member, in another place if that is how it does it.
        let start = Instant::now();
        while start.elapsed() < LIMIT
            && queue().await.unwrap().kvs.iter().map(|kv| kv.create_revision).max() == last
        {
            sleep(WHILE).await;
        }
        drop(owner.stdin.take());
        let key = until_locked(&mut next).await;
        cluster.members[first].resume();
        let start = Instant::now();
        while start.elapsed() < 10 * WHILE {
            let kvs = queue().await.unwrap().kvs;
            assert!(kvs.iter().any(|kv| kv.key == key), "its owner still works, and it is free");
            sleep(WHILE / 10).await;
        }
        drop(next.stdin.take());
        assert!(next.wait().unwrap().success() && owner.wait().unwrap().success());
    });
}
