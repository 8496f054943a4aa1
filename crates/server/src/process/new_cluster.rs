//! A new cluster of one member, out of its data directory: `--force-new-cluster`, and `raft-kv recover`.

use crate::config::cluster::{Cluster, label};
use crate::peers::calls::progress_of;
use crate::process::start_error::StartError;
use crate::random::random_u64;
use futures_util::future::join_all;
use replica::Storage;
use std::path::Path;
use store::Revision;
use wal::FileDisk;

/// Makes the member of this directory the only one of a new cluster, and returns the revision of its store. If its
/// log is damaged and `accepts_damage`, all that follows its newest intact checkpoint is given up.
///
/// # Errors
/// When another member still has a leader, or the directory cannot be used.
pub fn force_new_cluster(
    data_dir: &Path,
    cluster: &Cluster,
    accepts_damage: bool,
) -> Result<Revision, StartError> {
    let path = || data_dir.to_owned();
    let at = |error| StartError::DataDir { path: path(), error };
    let own = cluster.known.get(cluster.own.into()).ok_or_else(|| StartError::Removed(path()))?;
    check_quorum_is_lost(cluster)?;
    let disk = FileDisk::open(data_dir).map_err(at)?;
    let (identity, options, draw) = (cluster.identity(), wal::Options::default(), random_u64()?);
    let started = match Storage::start(disk.clone(), identity, options.clone(), draw) {
        Err(error) if error.can_be_repaired() && accepts_damage => {
            Storage::start_over(disk, identity, options, draw)
        }
        started => started,
    };
    let started = started.map_err(|error| StartError::Storage { path: path(), error })?;
    if started.restored.log.lost != raft::Position::ORIGIN && !accepts_damage {
        return Err(at(std::io::Error::other(
            "its log was damaged; `raft-kv recover` says what is left",
        )));
    }
    replica::force_new_cluster(started, cluster.first.clone(), own, random_u64()?).map_err(at)
}

/// Checks that no other member has a leader. A flag that was forgotten in a service's file would otherwise part a
/// healthy cluster in two, at the next start.
fn check_quorum_is_lost(cluster: &Cluster) -> Result<(), StartError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let others = cluster.known.present().filter(|member| member.id != cluster.own.into());
    let answers = runtime.block_on(join_all(others.map(progress_of)));
    runtime.shutdown_background();
    let mut answers = answers.into_iter().flatten();
    match answers.find(|progress| ![0, cluster.own.0].contains(&progress.leader)) {
        Some(led) => Err(StartError::HasQuorum(label(&cluster.known, raft::NodeId(led.member_id)))),
        None => Ok(()),
    }
}
