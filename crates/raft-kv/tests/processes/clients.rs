//! Clients of etcd that are not ours, while members die: each program in `tests/clients` has a watch, a lease, a lock and an
//! election, and asks for every member to be killed under each of them.

mod python_snippet;

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Seek, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind, wait_until_member_serves};

/// Timeout for what a program does between two requests to kill members, on a machine that is busy.
const STEP_LIMIT: Duration = Duration::from_secs(90);

/// A program that runs, and ends with its test.
struct Program {
    process: Child,
    /// The lines that it prints; the channel ends with the program.
    lines: mpsc::Receiver<String>,
    errors: File,
}

impl Program {
    fn start(folder: &Path, command: &str, endpoints: &str) -> Program {
        let errors = tempfile::tempfile().unwrap();
        let mut process = Command::new("sh")
            .args(["-c", &format!("exec {command} {endpoints}")])
            .current_dir(folder)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(errors.try_clone().unwrap())
            .spawn()
            .unwrap();
        let output = BufReader::new(process.stdout.take().unwrap());
        let (sender, lines) = mpsc::channel();
        std::thread::spawn(move || {
            output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        Program { process, lines, errors }
    }

    /// Does what the program asks for until it ends, and fails unless it ends well.
    async fn serve(&mut self, cluster: &mut Cluster) {
        loop {
            match self.lines.recv_timeout(STEP_LIMIT) {
                Ok(line) if line.starts_with("Kill") => {
                    kill_in_turn(cluster).await;
                    // If it failed meanwhile it reads nothing, and its status tells.
                    let _ = self.process.stdin.as_mut().unwrap().write_all(b"\n");
                }
                Ok(_) => {}
                Err(mpsc::RecvTimeoutError::Timeout) => {
                    panic!("nothing happens for {STEP_LIMIT:?}: {}", self.errors())
                }
                Err(mpsc::RecvTimeoutError::Disconnected) => break,
            }
        }
        let status = self.process.wait().unwrap();
        assert!(status.success(), "{status}: {}", self.errors());
    }

    fn errors(&mut self) -> String {
        let mut text = Vec::new();
        self.errors.rewind().unwrap();
        self.errors.read_to_end(&mut text).unwrap();
        String::from_utf8_lossy(&text).into_owned()
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Kills the leader and starts it again, then the others: every connection and stream breaks.
async fn kill_in_turn(cluster: &mut Cluster) {
    let (leader, size) = (cluster.leader().await, cluster.members.len());
    for n in (leader..leader + size).map(|n| n % size) {
        cluster.members[n].kill();
        cluster.leader().await;
        cluster.members[n].start();
        wait_until_member_serves(&mut cluster.members[n]).await;
    }
}

/// Builds the program in `tests/clients/<language>` with the shell command `build`, and runs it with `run`.
fn survives_killed_members(language: &str, build: &str, run: &str) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/clients").join(language);
    let built = Command::new("sh").args(["-c", build]).current_dir(&folder).output().unwrap();
    let output = [built.stdout, built.stderr].concat();
    assert!(built.status.success(), "`{build}` failed: {}", String::from_utf8_lossy(&output));
    block_on(async {
        let mut cluster = Cluster::start(Kind::under_test(), 3, &[]).await;
        let endpoints = cluster.endpoints().join(",");
        Program::start(&folder, run, &endpoints).serve(&mut cluster).await;
    });
}

#[test]
#[ignore = "needs Go and a package registry"]
fn clientv3_for_go() {
    survives_killed_members("go", "go build -buildvcs=false -o target/example .", "target/example");
}

#[test]
#[ignore = "needs Node.js, npm and a package registry"]
fn etcd3_for_node() {
    survives_killed_members("node", "npm ci", "node main.js");
}

#[test]
#[ignore = "needs protoc and a package registry"]
fn etcd_client_for_rust() {
    survives_killed_members("rust", "cargo build --locked", "cargo run --locked --quiet --");
}

#[test]
#[ignore = "needs Python and a package registry"]
fn etcd_sdk_for_python() {
    let build = "python3 -m venv target && target/bin/pip install --requirement requirements.txt";
    survives_killed_members("python", build, "target/bin/python main.py");
}

#[test]
#[ignore = "needs a JDK, Maven and a package registry"]
fn jetcd_for_java() {
    let build = "mvn --batch-mode --quiet compile dependency:copy-dependencies";
    survives_killed_members("java", build, "java -cp 'target/classes:target/dependency/*' Example");
}
