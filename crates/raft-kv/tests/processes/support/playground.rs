//! Prepares a playground.

use std::path::Path;
use std::process::Command;

use super::cluster::free_port;
use super::command::raft_kv;

/// Creates a data directory with ports of its own for each member, so that tests may run side by
/// side.
pub fn data_dir(members: usize) -> tempfile::TempDir {
    let folder = tempfile::Builder::new().prefix("raft-kv-playground-").tempdir().unwrap();
    let line = |n| format!("m{n} {} {}\n", free_port(), free_port());
    std::fs::write(folder.path().join("members"), (1..=members).map(line).collect::<String>())
        .unwrap();
    folder
}

pub fn playground(data_dir: &Path) -> Command {
    let mut command = raft_kv("playground --data-dir");
    command.arg(data_dir);
    command
}
