//! Runs the Python snippets of docs/clients.md as they are written.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind};
use crate::support::command::{BINARY, Run as _, isolated};

const PAGE: &str = include_str!("../../../../../docs/clients.md");

/// The part of the page between two texts.
fn between(start: &str, end: &str) -> &'static str {
    let (_, rest) = PAGE.split_once(start).unwrap();
    rest.split_once(end).unwrap().0
}

/// Finds or installs a Python with the packages that the page names.
fn python() -> PathBuf {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("snippet-python");
    let python = folder.join("bin/python");
    let succeeds =
        |command: &mut Command| command.output().is_ok_and(|output| output.status.success());
    let install =
        format!("'{}' -m pip install {}", python.display(), between("(`pip install ", "`)"));
    let is_there = succeeds(Command::new(&python).args(["-c", "import pyetcd"]))
        || succeeds(Command::new("python3").args(["-m", "venv"]).arg(&folder))
            && succeeds(Command::new("sh").args(["-c", &install]));
    assert!(is_there, "this test needs `python3 -m venv`, and `{install}` must succeed");
    python
}

#[test]
#[ignore = "needs Python and a package registry"]
fn python_lines_write_and_read() {
    let python = python();
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        let port = cluster.members[0].client_port.to_string();
        let lines = between("```python\n", "```").replace("2379", &port);
        let output = Command::new(python).args(["-c", &lines]).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout), "hello\n", "{output:?}");
    });
}

#[test]
#[ignore = "needs Python"]
fn recipe_for_tests_starts_a_member_that_serves_at_once() {
    let (_, recipe) =
        between("## A member for your tests", "\n```\n").split_once("```python\n").unwrap();
    let folder = Path::new(BINARY).parent().unwrap().display();
    let put = "raft-kv --endpoints=$ETCD_ENDPOINT put key value";
    let output = isolated("python3")
        .env("PATH", format!("{folder}:{}", std::env::var("PATH").unwrap()))
        .args(["-c", recipe, "sh", "-c", put])
        .succeeds();
    assert_eq!(output, "OK\n");
}
