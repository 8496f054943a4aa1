//! Archives of continuous backup, the clusters that write to them, and the commands that read them.

use std::path::Path;
use std::process::{Command, Output, Stdio};

use serde_json::Value;

use super::cluster::{Cluster, Kind, Member, START_LIMIT};
use super::kv::Connection;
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

/// Runs the program without blocking the test's other tasks.
pub async fn run(variables: &[String], words: &str) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_raft-kv"));
    command.env_clear().envs(variables.iter().filter_map(|it| it.split_once('=')));
    command.args(words.split_whitespace()).stdin(Stdio::null());
    tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap()
}

/// Runs a client command with the blank-separated `words`.
pub async fn client(cluster: &Cluster, words: &str) -> Output {
    let endpoints = cluster.endpoints().join(",");
    run(&[], &format!("--endpoints={endpoints} --command-timeout=60s {words}")).await
}

/// Runs `put`, and returns the new revision.
pub async fn put(cluster: &Cluster, words: &str) -> i64 {
    let put: Value =
        stdout(client(cluster, &format!("put -w json {words}")).await).parse().unwrap();
    put["header"]["revision"].as_i64().unwrap()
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

pub fn connect(member: &Member) -> Connection {
    Connection::new(&member.endpoint(), START_LIMIT)
}

#[track_caller]
pub fn stdout(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Checks whether a command succeeded, and that either of its outputs has each text.
#[track_caller]
pub fn assert_prints(output: &Output, succeeds: bool, texts: &[&str]) {
    let printed = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it)).concat();
    let is_expected = output.status.success() == succeeds;
    assert!(is_expected && texts.iter().all(|it| printed.contains(it)), "{texts:?}: {output:?}");
}
