//! Runs the program under test.

use std::process::{Command, Output, Stdio};

use serde_json::Value;

use super::cluster::Cluster;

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

/// Returns the revision of a linearizable read.
pub async fn revision(cluster: &Cluster) -> i64 {
    let read = client(cluster, "get none -w json").await;
    stdout(read).parse::<serde_json::Value>().unwrap()["header"]["revision"].as_i64().unwrap()
}
