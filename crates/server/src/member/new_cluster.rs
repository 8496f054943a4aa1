//! A new cluster of one member, out of its data directory: `--force-new-cluster`, and `raft-kv recover`.

use crate::base::cluster::{Cluster, label};
use crate::base::os::random::random_u64;
use crate::datadir::exclusion;
use crate::datadir::text_files::{self, FORCED};
use crate::member::start_error::StartError;
use crate::net::addresses::PeerAddresses;
use crate::node::peers::calls::{find_running, find_unidentified};
use raft::Term;
use replica::{Report, diagnose};
use std::path::Path;
use std::time::SystemTime;
use std::{fs, io};
use store::Revision;
use tracing::warn;
use wal::{FileDisk, LockedDisk};

/// Returns whether `--force-new-cluster` acted at an earlier start, and is now ignored.
pub fn was_forced(data_dir: &Path) -> bool {
    data_dir.join(FORCED).exists()
}

/// Makes the member of this directory the only one of a new cluster, and returns the revision of
/// its store. A corrupt directory is first copied to its subdirectory `damaged-...`, and then
/// completed with pieces of the `others`.
///
/// # Errors
/// When a member of the cluster runs, or the directory cannot be used.
pub fn force_new_cluster(
    locked: &LockedDisk<FileDisk>,
    (others, report): (&[FileDisk], Report<'_>),
    cluster: &mut Cluster,
    addresses: &PeerAddresses,
) -> Result<Revision, StartError> {
    let data_dir = locked.disk().path();
    let at = |error| StartError::DataDir { path: data_dir.to_owned(), error };
    let was_removed = || {
        at(io::Error::other(
            "its member was removed from the cluster; use the data directory of a current member",
        ))
    };
    let own = cluster.known.get(cluster.own.into()).ok_or_else(was_removed)?;
    check_nobody_runs(cluster, addresses)?;
    let draw = random_u64()?;
    if is_damaged(data_dir).map_err(at)? {
        keep_copy(data_dir, &data_dir.join(format!("damaged-{draw:x}"))).map_err(at)?;
        let combined = replica::combine(locked.disk(), others, report);
        combined.map_err(|error| StartError::Storage { path: data_dir.to_owned(), error })?;
    }
    let log = (cluster.identity(), wal::Options::default());
    let (members, revision) =
        replica::force_new_cluster(locked, log, (cluster.first.clone(), own), draw, first_term())
            .map_err(at)?;
    cluster.known = members;
    text_files::write_members(data_dir, cluster).map_err(at)?;
    exclusion::clear(data_dir).map_err(at)?;
    Ok(revision)
}

/// Returns the term in which a restored or forced cluster begins: the Unix time in milliseconds.
///
/// Such a cluster keeps its id, and clients such as Patroni reject a lower term under one id. The
/// data does not show the terms that followed it, but terms rise more slowly than this clock.
pub(super) fn first_term() -> Term {
    Term(SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_millis() as u64))
}

/// Does what `--force-new-cluster` asks for, if it `is_given`: once. A flag that was forgotten in a service's file
/// would otherwise part the cluster in two when that has grown again.
///
/// # Errors
/// Those of [`force_new_cluster`], and when anything would be given up for damage.
pub fn follow_flag(
    is_given: bool,
    locked: &LockedDisk<FileDisk>,
    cluster: &mut Cluster,
    addresses: &PeerAddresses,
) -> Result<(), StartError> {
    let data_dir = locked.disk().path();
    let at = |error| StartError::DataDir { path: data_dir.to_owned(), error };
    let mark = data_dir.join(FORCED);
    if !is_given {
        let _ = fs::remove_file(mark);
    } else if was_forced(data_dir) {
        warn!(
            "ignoring --force-new-cluster, which was applied at an earlier start: remove the \
             flag. To force a new cluster again, run `raft-kv recover`"
        );
    } else if is_damaged(data_dir).map_err(at)? {
        return Err(at(io::Error::other(
            "its log is corrupt; run `raft-kv recover` to see what can be recovered",
        )));
    } else {
        if let Some(warning) = unchecked_members(cluster, addresses) {
            warn!("{warning}");
        }
        let revision = force_new_cluster(locked, (&[], &mut drop), cluster, addresses)?.0;
        fs::write(mark, "").and_then(|()| fs::File::open(data_dir)?.sync_all()).map_err(at)?;
        warn!(revision, "forced a new cluster with this member as its only member");
    }
    Ok(())
}

/// Returns a warning if other members have no known address, as after the loss of `MEMBERS`.
pub fn unchecked_members(cluster: &Cluster, addresses: &PeerAddresses) -> Option<String> {
    let others = cluster.known.all.iter().filter(|member| member.id != cluster.own.into());
    let unknown = others.filter(|member| addresses.of(member).is_empty());
    let mut labels: Vec<String> = unknown.map(|member| label(&cluster.known, member.id)).collect();
    labels.sort_unstable();
    (!labels.is_empty()).then(|| {
        format!(
            "cannot check that {} stopped, because the addresses were lost with the MEMBERS file; \
             make sure that no other member is running",
            labels.join(", ")
        )
    })
}

/// Checks that no member answers, this one included: the directory may be a copy. That one has no leader says
/// nothing, for it may have one in a moment.
fn check_nobody_runs(cluster: &Cluster, addresses: &PeerAddresses) -> Result<(), StartError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let members: Vec<_> = cluster.known.present().collect();
    let running = runtime.block_on(find_running(&members, addresses));
    let running = running.or_else(|| runtime.block_on(find_unidentified(&members, addresses)));
    runtime.shutdown_background();
    running.map_or(Ok(()), |(id, _)| Err(StartError::StillRuns(label(&cluster.known, id))))
}

fn is_damaged(data_dir: &Path) -> io::Result<bool> {
    Ok(!diagnose(&FileDisk::open_read_only(data_dir)?).map_err(io::Error::other)?.is_whole())
}

/// Copies the files of a directory into a new one, durably. A copy that fails leaves nothing, for it may have filled the disk.
fn keep_copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    copy_files(from, to).map_err(|error| {
        let _ = fs::remove_dir_all(to);
        let why = "cannot back up its corrupt files, which needs free space equal to the \
                   size of the directory";
        io::Error::new(error.kind(), format!("{why}: {error}. Nothing was changed"))
    })
}

fn copy_files(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            let copy = to.join(entry.file_name());
            fs::copy(entry.path(), &copy)?;
            fs::File::open(copy)?.sync_all()?;
        }
    }
    fs::File::open(to)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_that_fails_leaves_nothing() {
        let folder = tempfile::tempdir().unwrap();
        for name in ["short", &"long".repeat(60)] {
            fs::write(folder.path().join(name), "content").unwrap();
        }
        // With the long name the path is longer than the system allows, even for root.
        let padding = "./".repeat((3950 - folder.path().as_os_str().len()) / 2);
        let error = keep_copy(folder.path(), &folder.path().join(padding + "copy")).unwrap_err();
        assert!(error.to_string().ends_with("Nothing was changed"), "{error}");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 2);
    }
}
