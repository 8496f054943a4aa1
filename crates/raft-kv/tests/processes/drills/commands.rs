//! Runs commands of the program under test, as the user root, without blocking the drill's tasks.

use std::fs::File;
use std::io::{Read as _, Seek as _};
use std::path::PathBuf;
use std::process::Child;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::support::command::{BINARY, Run as _, isolated};

/// Timeout of a command that must succeed. It includes a catch-up over a slow link.
pub const COMMAND_LIMIT: Duration = Duration::from_secs(120);

/// Returns the path of the program that members and commands run.
pub fn program() -> PathBuf {
    let given = std::env::var_os("RAFT_KV_BINARY").filter(|path| !path.is_empty());
    given.map_or(BINARY.into(), PathBuf::from)
}

/// The whole environment of commands: certificates, the archive, and endpoints.
#[derive(Clone, Default)]
pub struct Shell(Vec<(&'static str, String)>);

#[derive(Debug)]
pub struct Finished {
    /// The exit status; none if the command was killed at its timeout.
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl Finished {
    pub fn has_succeeded(&self) -> bool {
        self.code == Some(0)
    }

    /// Returns the standard output as JSON; null if it is not JSON.
    pub fn json(&self) -> Value {
        self.stdout.parse().unwrap_or_default()
    }

    /// Returns both outputs in one line.
    pub fn text(&self) -> String {
        self.stdout.lines().chain(self.stderr.lines()).collect::<Vec<_>>().join(" | ")
    }
}

impl Shell {
    pub fn with(mut self, name: &'static str, value: impl ToString) -> Shell {
        self.0.push((name, value.to_string()));
        self
    }

    /// Runs the blank-separated `words`, and kills the command after `limit`.
    pub async fn run(&self, words: &str, limit: Duration) -> Finished {
        let [stdout, stderr] = [(); 2].map(|()| tempfile::tempfile().unwrap());
        let mut command = isolated(program());
        command.env_clear().envs(self.0.clone()).words(words);
        command.stdout(stdout.try_clone().unwrap()).stderr(stderr.try_clone().unwrap());
        let mut process = Process(command.spawn().unwrap());
        let start = Instant::now();
        while process.0.try_wait().unwrap().is_none() && start.elapsed() < limit {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let code = process.0.try_wait().unwrap().and_then(|status| status.code());
        drop(process);
        Finished { code, stdout: read(stdout), stderr: read(stderr) }
    }

    /// Runs a command that must succeed at the first attempt.
    pub async fn succeeds(&self, words: &str) -> Finished {
        let finished = self.run(words, COMMAND_LIMIT).await;
        assert!(finished.has_succeeded(), "`raft-kv {words}` failed: {finished:?}");
        finished
    }

    /// Repeats a command until it succeeds, which it must within `limit`.
    pub async fn succeeds_within(&self, words: &str, limit: Duration) -> Finished {
        let start = Instant::now();
        loop {
            let is_last = start.elapsed() > limit;
            let finished = self.run(words, COMMAND_LIMIT).await;
            if finished.has_succeeded() {
                return finished;
            }
            assert!(!is_last, "`raft-kv {words}` still fails after {limit:?}: {finished:?}");
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    }
}

/// A child that is killed when the value is dropped.
pub struct Process(pub Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn read(mut file: File) -> String {
    let mut bytes = Vec::new();
    file.rewind().unwrap();
    file.read_to_end(&mut bytes).unwrap();
    String::from_utf8_lossy(&bytes).into_owned()
}
