//! Lets commands for one cluster or pair run one at a time, because each checks before it changes.

use std::collections::BTreeSet;
use std::fs::{File, TryLockError};
use std::path::PathBuf;

use super::cluster_directory::ClusterDirectory;

/// Locks these directories and those of their primaries and standbys, until the result is dropped.
///
/// Skips a directory that cannot be opened, which the command then creates or reports, and a file
/// system without locks.
pub fn acquire(named: &[&PathBuf]) -> Vec<File> {
    let mut all = Vec::new();
    for &dir in named {
        let family = ClusterDirectory { dir: dir.clone() }.family().unwrap_or_default();
        all.extend(family.into_iter().map(|it| it.1.dir).chain([dir.clone()]));
    }
    // All commands lock in the same order, so they cannot deadlock.
    let sorted = BTreeSet::from_iter(all.iter().filter_map(|it| it.canonicalize().ok()));
    let lock = |path: PathBuf| {
        let file = File::open(&path).ok()?;
        if matches!(file.try_lock(), Err(TryLockError::WouldBlock)) {
            let path = path.display();
            cli::print_error(format_args!("Waiting for another `raft-kv setup` in {path}."));
            file.lock().ok()?;
        }
        Some(file)
    };
    sorted.into_iter().filter(|it| it.is_dir()).filter_map(lock).collect()
}
