//! A cluster is upgraded one member after the other, under writes: nothing that was acknowledged is lost,
//! and the log holds nothing new as long as one member runs the earlier build.
//!
//! `RAFT_KV_EARLIER` names the earlier program; without it there is nothing to test. `.ci/run` builds it
//! from [`EARLIER_COMMIT`], or says that it could not, and leaves the variable empty.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::{Duration, Instant};

use proto::etcdserverpb as pb;
use tokio::task::LocalSet;

use crate::support::cluster::{Cluster, Kind, Member, START_LIMIT, wait_until_member_serves};
use crate::support::kv::Connection;
use crate::support::{print_note, run_alone};

/// The build that the upgrade begins with: the last one whose cluster has no feature level.
const EARLIER_COMMIT: &str = "e7554dcbd698";

const RISEN: &str = "cluster feature level raised";

/// State that the writer and the test share.
#[derive(Default)]
struct Load {
    stop: Cell<bool>,
    acknowledged: Cell<usize>,
}

impl Load {
    /// Waits until some more puts are acknowledged.
    async fn progress(&self) {
        let (start, from) = (Instant::now(), self.acknowledged.get());
        while self.acknowledged.get() < from + 50 {
            assert!(start.elapsed() < START_LIMIT, "no 50 puts within {START_LIMIT:?}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

#[test]
#[ignore = "needs an earlier build in RAFT_KV_EARLIER"]
fn members_are_upgraded_one_by_one_and_lose_nothing() {
    let Some(earlier) = std::env::var_os("RAFT_KV_EARLIER").map(PathBuf::from) else {
        panic!("set RAFT_KV_EARLIER to a build of commit {EARLIER_COMMIT}");
    };
    assert!(earlier.is_file(), "there is no program at {}", earlier.display());
    run_alone(async {
        let mut cluster = Cluster::new(Kind::RaftKv, 3, &[]);
        for member in &mut cluster.members {
            member.program = Some(earlier.clone());
            member.start();
        }
        cluster.wait_until_serving().await;
        let (load, endpoints) = (Rc::new(Load::default()), cluster.endpoints());
        let local = LocalSet::new();
        let writer = local.spawn_local(write(Rc::clone(&load), endpoints.clone()));
        let acknowledged = local
            .run_until(async {
                // The leader last: until then an older leader leads members of both builds.
                let leader = cluster.leader().await;
                for n in [(leader + 1) % 3, (leader + 2) % 3, leader] {
                    let rises = |member: &Member| member.log().contains(RISEN);
                    assert!(!cluster.members.iter().any(rises), "an earlier build is still there");
                    let member = &mut cluster.members[n];
                    stop_member(member).await;
                    member.program = None;
                    member.start();
                    wait_until_member_serves(member).await;
                    load.progress().await;
                }
                let start = Instant::now();
                while !cluster.members.iter().all(|member| member.log().contains(RISEN)) {
                    assert!(start.elapsed() < START_LIMIT, "the feature level does not rise");
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
                load.stop.set(true);
                writer.await.unwrap()
            })
            .await;
        print_note(format!("{} puts acknowledged during the upgrade", acknowledged.len()));
        for endpoint in &endpoints {
            assert_eq!(read_all(endpoint).await, acknowledged, "at {endpoint}");
        }
        leaves_newer_data_alone(&mut cluster.members[0], earlier).await;
        assert_eq!(read_all(&endpoints[0]).await, acknowledged);
    });
}

/// An earlier build that is started on the data of this one says so, ends, and changes nothing.
async fn leaves_newer_data_alone(member: &mut Member, earlier: PathBuf) {
    stop_member(member).await;
    member.program = Some(earlier);
    member.start();
    let start = Instant::now();
    while member.is_running() {
        assert!(start.elapsed() < START_LIMIT, "an earlier build goes on with a newer log");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(member.log().contains("start the newer release"), "{}", member.log());
    member.kill();
    member.program = None;
    member.start();
    wait_until_member_serves(member).await;
}

/// Stops a member in good order while the writer goes on.
async fn stop_member(member: &mut Member) {
    member.ask_to_stop();
    let start = Instant::now();
    while member.is_running() {
        assert!(start.elapsed() < START_LIMIT, "{} does not stop", member.name);
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    member.kill();
}

/// Puts one key after another, each until it is acknowledged; returns all with their values.
async fn write(load: Rc<Load>, endpoints: Vec<String>) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let limit = Duration::from_secs(2);
    let connections: Vec<_> =
        endpoints.iter().map(|endpoint| Connection::new(endpoint, limit)).collect();
    let mut acknowledged = BTreeMap::new();
    let mut at = 0;
    while !load.stop.get() {
        let (key, value) = (format!("key/{:06}", acknowledged.len()), at.to_string());
        let put = pb::PutRequest {
            key: key.clone().into(),
            value: value.clone().into(),
            ..Default::default()
        };
        if connections[at % connections.len()].put(put).await.is_ok() {
            acknowledged.insert(key.into_bytes(), value.into_bytes());
            load.acknowledged.set(acknowledged.len());
        } else {
            // A member that is restarted answers nothing.
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        at += 1;
    }
    acknowledged
}

async fn read_all(endpoint: &str) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let all =
        pb::RangeRequest { key: "key/".into(), range_end: "key0".into(), ..Default::default() };
    let found = Connection::new(endpoint, START_LIMIT).range(all).await.unwrap();
    found.kvs.into_iter().map(|kv| (kv.key.into(), kv.value.into())).collect()
}
