//! Archives of continuous backup, the clusters that write to them, and the commands that read them.

use std::path::Path;
use std::process::Output;

use serde_json::{Value, json};
use splitmix64::SplitMix64;

use super::cluster::{Cluster, Kind, Member, connect};
use super::command::{assert_prints, client, put, run, stdout};
use super::store::until;

const FAST: [&str; 4] = [
    "--backup-interval=20ms",
    "--heartbeat-interval=50",
    "--election-timeout=500",
    "--bcrypt-cost=4",
];

/// The URL of an archive, and the whole environment of the processes that use it.
#[derive(Clone)]
pub struct Archive {
    pub url: String,
    /// `NAME=value`. Nothing is inherited, so that no proxy or cloud account is ever used.
    variables: Vec<String>,
}

impl Archive {
    pub fn in_directory(path: &Path) -> Archive {
        Archive { url: format!("file://{}", path.display()), variables: Vec::new() }
    }

    /// Always names the endpoint and both keys, because the defaults are addresses in a cloud.
    pub fn in_bucket(port: u16, path: &str, (id, secret): (&str, &str)) -> Archive {
        let variables =
            vec![format!("AWS_ACCESS_KEY_ID={id}"), format!("AWS_SECRET_ACCESS_KEY={secret}")];
        Archive { url: format!("s3://{path}?endpoint=http://127.0.0.1:{port}"), variables }
    }

    /// Adds or overrides a variable.
    pub fn with_variable(mut self, name: &str, value: &str) -> Archive {
        self.variables.push(format!("{name}={value}"));
        self
    }

    /// Replaces the keys with a mock of an instance's credentials endpoint on loopback.
    pub fn with_credentials_from(self, port: u16) -> Archive {
        let variables = vec![format!("AWS_METADATA_ENDPOINT=http://127.0.0.1:{port}")];
        Archive { variables, ..self }
    }

    /// Returns a cluster that will upload to this archive once it is started.
    pub fn cluster(&self, size: usize) -> Cluster {
        let mut cluster = Cluster::new(Kind::RaftKv, size, &FAST);
        for member in &mut cluster.members {
            member.flags.push(format!("--backup-url={}", self.url));
            member.wrapper = ["env", "-i"].map(str::to_owned).into();
            member.wrapper.extend(self.variables.clone());
        }
        cluster
    }

    /// Starts a cluster that uploads to this archive. Does not wait for an upload.
    pub async fn start_cluster(&self, size: usize) -> Cluster {
        let mut cluster = self.cluster(size);
        cluster.members.iter_mut().for_each(Member::start);
        cluster.wait_until_serving().await;
        cluster
    }

    /// Runs `raft-kv backup` with the blank-separated `words`, and the URL in its variable.
    pub async fn command(&self, words: &str) -> Output {
        let mut variables = self.variables.clone();
        variables.push(format!("ETCD_BACKUP_URL={}", self.url));
        run(&variables, &format!("backup {words}")).await
    }

    /// Returns the histories that `backup list` prints.
    pub async fn histories(&self) -> Vec<Value> {
        let listed: Value = stdout(self.command("list -w json").await).parse().unwrap();
        listed["histories"].as_array().unwrap().clone()
    }

    /// Replaces the data directory of a member that is not running.
    pub async fn restore(&self, member: &Member, more: &str) -> Output {
        if member.data_dir().exists() {
            std::fs::remove_dir_all(member.data_dir()).unwrap();
        }
        self.command(&format!("restore {} {more}", member.restore_flags().join(" "))).await
    }
}

/// Returns the output of `backup status`; null if no leader has responded.
pub async fn status(cluster: &Cluster, flags: &str) -> Value {
    let output = client(cluster, &format!("backup status -w json {flags}")).await;
    serde_json::from_slice(&output.stdout).unwrap_or_default()
}

/// Waits until the leader reports that a revision can be restored.
pub async fn until_archived(cluster: &Cluster, revision: i64, flags: &str) {
    until(&format!("revision {revision} is archived"), async || {
        let status = status(cluster, flags).await;
        status["state"] == "running" && status["archivedRevision"].as_i64() >= Some(revision)
    })
    .await;
}

/// Checks that the archive has one history without a gap, and compares `restores` random revisions
/// and the newest one with the cluster. The load must have ended.
pub async fn assert_restorable(
    (archive, cluster): (&Archive, &Cluster),
    restores: usize,
    random: &mut SplitMix64,
) {
    until_archived(cluster, put(cluster, "last value").await, "").await;
    let histories = archive.histories().await;
    let [history] = &histories[..] else { panic!("{histories:?}") };
    assert_eq!(history["gaps"], json!([]));
    let [first, last] =
        ["first", "last"].map(|end| history["ranges"][0][end]["revision"].as_i64().unwrap());
    let original = connect(&cluster.members[cluster.leader().await]);
    let hash = original.hash_kv(last).await.unwrap().hash;
    let verified = format!("ok, revision {last}, hash {hash}\n");
    assert_prints(&archive.command("verify").await, true, &[&verified]);

    let earlier = (0..restores).map(|_| first + random.below((last - first) as u64) as i64);
    for revision in earlier.chain([last]) {
        let mut restored = Cluster::new(Kind::RaftKv, 1, &[]);
        let flags = format!("--to-revision={revision} --bump-revision=0");
        let output = archive.restore(&restored.members[0], &flags).await;
        assert_prints(&output, true, &[&format!("at revision {revision} into")]);
        restored.members[0].start();
        restored.wait_until_serving().await;
        let found = connect(&restored.members[0]).hash_kv(0).await.unwrap();
        let expected = original.hash_kv(revision).await.unwrap().hash;
        assert_eq!((found.header.unwrap().revision, found.hash), (revision, expected));
    }
}
