//! Steps and checks for clusters whose members join, move or must not start.

use std::time::{Duration, Instant};

use raft_kv_client::Client;

use super::cluster::{Cluster, Kind, Member, START_LIMIT, wait_until_member_serves};
use super::command::{Run as _, raft_kv};

/// Runs a command of the program. Returns its output, or its errors if it fails.
pub fn run(cluster: &Cluster, words: &str) -> Result<String, String> {
    let output = raft_kv(words)
        .arg("--command-timeout=20s")
        .env("RAFTKV_ENDPOINTS", cluster.endpoints().join(","))
        .run();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

/// Runs a command until the cluster is healthy enough for it: on a busy machine a member may lag for a moment.
pub fn succeeds(cluster: &Cluster, words: &str) -> String {
    let start = Instant::now();
    loop {
        match run(cluster, words) {
            Ok(output) => return output,
            Err(why) => assert!(start.elapsed() < START_LIMIT, "{words}: {why}"),
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}

pub async fn votes(cluster: &mut Cluster, n: usize) {
    wait_until_member_serves(&mut cluster.members[n]).await;
    let progress = succeeds(cluster, &format!("member wait {}", cluster.members[n].name));
    assert!(progress.ends_with("(voter): up to date\n"), "{progress}");
}

/// Starts a member that must refuse to, with this in its last line.
pub async fn is_refused(member: &mut Member, why: &str) {
    member.start();
    assert_eq!(member.ends().await.code(), Some(1));
    let log = member.log();
    assert!(log.lines().last().unwrap().contains(why), "{log}");
}

pub async fn has_key(member: &mut Member) {
    wait_until_member_serves(member).await;
    let found = Client::new(member.endpoint()).unwrap().get("key").await.unwrap();
    assert_eq!(found.kvs[0].value, "kept");
}

pub async fn with_key(size: usize) -> Cluster {
    let cluster = Cluster::start(Kind::RaftKv, size, &[]).await;
    succeeds(&cluster, "put key kept");
    cluster
}
