//! Continuous backup and snapshots, and the data that is restored from them.

mod directory;
mod encryption;
mod health;
mod restored;
mod revisions;
#[cfg(feature = "s3")]
mod s3;
mod snapshots;
mod stores;
mod trials;
mod undelete;

use std::fs;
use std::path::{Path, PathBuf};

use splitmix64::SplitMix64;

use crate::support::archive::until_archived;
use crate::support::cluster::Cluster;
use crate::support::command::revision;

/// Kills the leader, and starts it again once another member leads.
async fn replace_leader(cluster: &mut Cluster) {
    let leader = cluster.leader().await;
    cluster.members[leader].kill();
    cluster.leader().await;
    cluster.members[leader].start();
    cluster.wait_until_serving().await;
}

/// Kills leaders while they upload the writes of a load.
async fn kill_uploaders(cluster: &mut Cluster, kills: usize, random: &mut SplitMix64) {
    for _ in 0..kills {
        until_archived(cluster, revision(cluster).await + 10 + random.below(30) as i64, "").await;
        replace_leader(cluster).await;
    }
}

/// Returns the objects in a folder of the only history, in the order of their entries.
fn objects(archive: &Path, folder: &str) -> Vec<PathBuf> {
    let history = fs::read_dir(archive).unwrap().next().unwrap().unwrap().path();
    let files = fs::read_dir(history.join(folder)).unwrap().map(|file| file.unwrap().path());
    let mut files: Vec<_> = files.filter(|path| !path.to_string_lossy().contains('#')).collect();
    files.sort();
    files
}

/// Unpacks a snapshot of release 0.5.0, at feature level 21, and returns its path.
fn released_snapshot(folder: &std::path::Path) -> String {
    use crate::support::command::{Run as _, isolated};
    let packed = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/released/0.5.0/snapshot.db.gz");
    let file = folder.join("released.db");
    std::fs::write(&file, isolated("gzip").args(["-dc", packed]).run().stdout).unwrap();
    file.display().to_string()
}
