//! Builds and runs commands of the program under test, and of the programs that it is compared with.

use std::ffi::OsStr;
use std::io::Write as _;
use std::process::{Command, Output, Stdio};

use serde_json::Value;

use super::cluster::Cluster;

/// The path of the program under test.
pub const BINARY: &str = env!("CARGO_BIN_EXE_raft-kv");

/// Prepares a command with empty input, and without the variables `ETCD*` and `RAFTKV_*` of the shell
/// that runs the tests, because they could name a real cluster or change a default.
pub fn isolated(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        if ["ETCD", "RAFTKV_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            command.env_remove(name);
        }
    }
    command.stdin(Stdio::null());
    command
}

/// Prepares an [`isolated`] command of the program under test, with these [`Run::words`].
pub fn raft_kv(words: &str) -> Command {
    let mut command = isolated(BINARY);
    command.words(words);
    command
}

/// The steps that tests need besides those of [`Command`].
pub trait Run {
    /// Adds blank-separated arguments. `''` is an empty argument.
    fn words(&mut self, words: &str) -> &mut Self;

    /// Adds the flag `--endpoints`.
    fn endpoints(&mut self, endpoints: &[String]) -> &mut Self;

    /// Waits for the command to exit, with any status.
    fn run(&mut self) -> Output;

    /// Writes `input` to the command, and waits for it to exit, with any status.
    fn run_with_input(&mut self, input: impl AsRef<[u8]>) -> Output;

    /// Waits for the command to exit with status 0, and returns its standard output.
    #[track_caller]
    fn succeeds(&mut self) -> String {
        stdout(self.run())
    }
}

impl Run for Command {
    fn words(&mut self, words: &str) -> &mut Command {
        self.args(words.split_whitespace().map(|word| word.replace("''", "")))
    }

    fn endpoints(&mut self, endpoints: &[String]) -> &mut Command {
        self.arg(format!("--endpoints={}", endpoints.join(",")))
    }

    fn run(&mut self) -> Output {
        self.output().unwrap()
    }

    fn run_with_input(&mut self, input: impl AsRef<[u8]>) -> Output {
        self.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = self.spawn().unwrap();
        // A command that reads no input may have exited already.
        let _ = child.stdin.take().unwrap().write_all(input.as_ref());
        child.wait_with_output().unwrap()
    }
}

/// Runs the program without blocking the test's other tasks. `variables`, each `NAME=value`, are its
/// whole environment, so that no proxy or cloud account is ever used.
pub async fn run(variables: &[String], words: &str) -> Output {
    let mut command = raft_kv(words);
    command.env_clear().envs(variables.iter().filter_map(|it| it.split_once('=')));
    tokio::task::spawn_blocking(move || command.run()).await.unwrap()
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
