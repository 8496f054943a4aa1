//! A new cluster of one member, out of its data directory: `--force-new-cluster`, and `raft-kv recover`.

use crate::base::cluster::{Cluster, Join, label};
use crate::base::identity::Id;
use crate::base::os::random::random_u64;
use crate::base::urls::Url;
use crate::datadir::exclusion;
use crate::datadir::restore_record::RestoreRecord;
use crate::datadir::text_files::{self, FORCED};
use crate::member::cancel::unless_cancelled;
use crate::member::join;
use crate::member::start_error::StartError;
use crate::net::addresses::PeerAddresses;
use crate::node::peers::probes::{Found, Probe, has_other_timeline, probe_all};
use crate::settings::backup::BackupConfig;
use archive::Archive;
use raft::Term;
use replica::{Bump, Forced, Report, diagnose};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::SystemTime;
use std::{fs, io};
use tracing::warn;
use wal::{FileDisk, LockedDisk};
use whole_files::Part;

/// Bytes that a copy reads at once, and after a failure.
const COPIED_BYTES: usize = 1 << 20;
const SECTOR_BYTES: usize = 4096;

/// Makes the member of this directory the only one of a new cluster, and returns its
/// revisions. The directory is completed with its own pieces and those of the `others`, which are
/// `None` if the caller has found it intact. `on_loss` is that of [`replica::force_new_cluster`].
/// With it, or if a start would fail, the files are first copied to the subdirectory `damaged-...`.
/// Call [`check_all_stopped`] first.
///
/// # Errors
/// When the directory cannot be used.
pub fn force_new_cluster(
    locked: &LockedDisk<FileDisk>,
    others: Option<&[FileDisk]>,
    report: Report<'_>,
    cluster: &mut Cluster,
    bump: Bump,
    on_loss: Option<&dyn Fn(raft::Index)>,
) -> Result<Forced, StartError> {
    let data_dir = locked.disk().path();
    let at = |error| StartError::DataDir { path: data_dir.to_owned(), error };
    let was_removed = || {
        at(io::Error::other(
            "its member was removed from the cluster; use the data directory of a current member",
        ))
    };
    let own = cluster.known.get(cluster.own.into()).ok_or_else(was_removed)?;
    let draw = random_u64()?;
    if on_loss.is_some() || is_damaged(data_dir).map_err(at)? {
        keep_copy(data_dir, &data_dir.join(format!("damaged-{draw:x}"))).map_err(at)?;
    }
    if let Some(others) = others {
        let combined = replica::combine(locked.disk(), others, &cluster.first, report);
        combined.map_err(|error| StartError::Storage { path: data_dir.to_owned(), error })?;
    }
    // The file `MEMBERS` and the mark of an exclusion may know more than the log.
    let has_voters = cluster.known.present().any(|it| it.id != own.id && !it.is_learner);
    let is_behind = bump.is_behind || has_voters || exclusion::find(data_dir).is_some();
    let bump = Bump { is_behind, clock: clock_revision(), ..bump };
    let log = (cluster.identity(), wal::Options::default());
    let (members, forced) = replica::force_new_cluster(
        locked,
        log,
        (cluster.first.clone(), own),
        draw,
        (first_term(), bump),
        on_loss,
    )
    .map_err(at)?;
    cluster.known = members;
    text_files::write_members(data_dir, cluster).map_err(at)?;
    RestoreRecord::remove(data_dir).and_then(|()| exclusion::clear(data_dir)).map_err(at)?;
    Ok(forced)
}

/// Returns the term in which a restored or forced cluster begins: the Unix time in milliseconds.
///
/// Such a cluster keeps its id, and clients such as Patroni reject a lower term under one id. The
/// data does not show the terms that followed it, but terms rise more slowly than this clock.
pub(super) fn first_term() -> Term {
    Term(SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_millis() as u64))
}

/// Returns the revision of this machine's clock.
pub fn clock_revision() -> i64 {
    replica::clock_revision(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default())
}

/// Forces a new cluster for `--force-new-cluster`, and records that the flag has acted. `archived` is
/// the [`archived_revision`].
///
/// # Errors
/// Those of [`force_new_cluster`], and when corrupt data would be discarded.
pub(super) fn follow_flag(
    locked: &LockedDisk<FileDisk>,
    cluster: &mut Cluster,
    addresses: &PeerAddresses,
    archived: i64,
) -> Result<(), StartError> {
    let data_dir = locked.disk().path();
    let at = StartError::at(data_dir);
    if is_damaged(data_dir).map_err(at)? {
        return Err(at(io::Error::other(
            "its log is corrupt; run `raft-kv recover` to see what can be recovered",
        )));
    }
    let corrupt = replica::corrupt_values(locked.disk(), &mut |_, _| {}).map_err(at)?;
    if let count @ 1.. = corrupt.iter().map(|file| file.versions.len()).sum::<usize>() {
        return Err(at(io::Error::other(format!(
            "{count} of its values are corrupt; pass the directories of all members to `raft-kv recover`"
        ))));
    }
    if let Some(warning) = unchecked_members(cluster, addresses) {
        warn!("{warning}");
    }
    let bump = Bump { archived, ..Bump::default() };
    let forced = force_new_cluster(locked, None, &mut drop, cluster, bump, None)?;
    let recorded = text_files::with_reserve(data_dir, || fs::write(data_dir.join(FORCED), ""));
    recorded.and_then(|()| whole_files::sync_directory(data_dir)).map_err(at)?;
    forced.fallback.into_iter().for_each(|fallback| warn!("{fallback}"));
    let (revision, kept_revision) = (forced.first.0, forced.kept.0);
    warn!(revision, kept_revision, "forced a new cluster with this member as its only member");
    Ok(())
}

/// Returns the highest revision in the member's archive. An archive that cannot be listed, or is empty
/// although it `was_used`, must not prevent a recovery, so that is only logged.
pub(super) async fn archived_revision(backup: Option<&BackupConfig>, was_used: bool) -> i64 {
    let Some(backup) = backup else { return 0 };
    let report = |error: &io::Error| warn!(%error, "cannot list the archive; retrying");
    let highest = Archive::highest_revision_at(backup.location.clone(), was_used, report).await;
    highest.inspect_err(|error| warn!("{}", unchecked_revision(error))).unwrap_or(0)
}

/// Returns the warning for an archive whose highest revision is unknown because of an `error`.
pub fn unchecked_revision(error: &dyn std::fmt::Display) -> String {
    format!(
        "cannot compare the revision with the archive's ({error}); check that this machine's date is \
         right"
    )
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

/// Checks that no member runs, this one included, because the directory may be a copy. A member
/// without a leader counts, because it may have one in a moment. Returns a message if a failing
/// name server leaves a member unchecked. One that lacks a name which this member still advertises
/// counts as failing. Members with another timeline than the `restored` files do not count.
///
/// # Errors
/// When a member runs, or a process at its address cannot be told from it.
pub fn check_all_stopped(
    (cluster, restored): (&Cluster, Option<&Path>),
    addresses: &PeerAddresses,
    advertised: &[Url],
    cancelled: &dyn Fn() -> bool,
) -> Result<Option<String>, StartError> {
    let (members, mut unchecked) = (&cluster.known, None);
    let still_runs = |id| Err(StartError::StillRuns(label(members, id)));
    let probes = unless_cancelled(probe_all(members.present(), addresses), cancelled)?;
    let lacks_own_name =
        probes.iter().any(|it| it.found == Found::NoName && advertised.contains(&it.url));
    let cannot_check = |id, why: &str| {
        Some(format!("cannot check that member {} has stopped ({why})", label(members, id)))
    };
    for Probe { member, url, found } in probes {
        if let (Found::Member(_), Some(files)) = (&found, restored)
            && unless_cancelled(has_other_timeline(&addresses.dialer, &url, files), cancelled)?
        {
            continue;
        }
        match found {
            // Members may have exchanged addresses.
            Found::Member(id) if members.get(id).is_some() => return still_runs(id),
            // The list of an old copy lacks the members that have replaced its own.
            Found::Member(id) => {
                let mut request = Join::request("", std::slice::from_ref(&url));
                request.member_id = id.0;
                let told =
                    unless_cancelled(join::ask(&addresses.dialer, &url, &request), cancelled)?;
                if !told.is_ok_and(|(told, _)| told.id != cluster.id) {
                    return Err(StartError::StillRuns(format!("{} at {url}", Id::from(id))));
                }
            }
            // A copy would accept this member's certificate, so a proxy holds its own port.
            Found::Refusing if member == cluster.own.into() && addresses.dialer.tls.is_some() => {}
            Found::Refusing | Found::Silent => return still_runs(member),
            Found::Unknown(why) => unchecked = cannot_check(member, &why),
            Found::NoName if lacks_own_name && member != cluster.own.into() => {
                unchecked = cannot_check(member, "neither its name nor this member's resolves");
            }
            Found::Nothing | Found::NoName => {}
        }
    }
    Ok(unchecked)
}

/// Returns the members at whose peer URLs they, or a process with TLS, respond.
pub fn running_members(cluster: &Cluster) -> Vec<raft::NodeId> {
    let addresses = PeerAddresses::default();
    let probes = unless_cancelled(probe_all(cluster.known.present(), &addresses), &|| false);
    let responds = |it: &Probe| [Found::Member(it.member), Found::Refusing].contains(&it.found);
    probes.into_iter().flatten().filter(responds).map(|it| it.member).collect()
}

fn is_damaged(data_dir: &Path) -> io::Result<bool> {
    Ok(!diagnose(&FileDisk::open_read_only(data_dir)?).map_err(io::Error::other)?.is_whole())
}

/// Copies the files of a directory into a new one inside it, durably. A copy that fails leaves
/// nothing, because it may have filled the disk.
fn keep_copy(from: &Path, to: &Path) -> io::Result<()> {
    // The part has one name for all copies, so that the next run frees that of an interrupted one.
    let copied = Part::directory(&to.with_file_name("damaged"), 0o777)
        .and_then(|part| copy_files(from, &part.contents()).and_then(|()| part.publish_as(to)));
    copied.map_err(|error| {
        let why = "cannot back up its corrupt files, which needs free space equal to the \
                   size of the directory";
        io::Error::new(error.kind(), format!("{why}: {error}. Nothing was changed"))
    })
}

fn copy_files(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            let (file, metadata) = (fs::File::open(entry.path())?, entry.metadata()?);
            let mut copy = fs::File::create(to.join(entry.file_name()))?;
            copy.set_permissions(metadata.permissions())?;
            copy_readable(&|buffer, at| file.read_exact_at(buffer, at), metadata.len(), &mut copy)?;
        }
    }
    Ok(())
}

/// Copies `len` bytes. A bad sector becomes ones, because zeros would look like a torn write.
fn copy_readable(
    read: &dyn Fn(&mut [u8], u64) -> io::Result<()>,
    len: u64,
    to: &mut dyn io::Write,
) -> io::Result<()> {
    let mut buffer = vec![0; COPIED_BYTES];
    for start in (0..len).step_by(COPIED_BYTES) {
        let part = &mut buffer[..(len - start).min(COPIED_BYTES as u64) as usize];
        if read(part, start).is_err() {
            for (sector, at) in part.chunks_mut(SECTOR_BYTES).zip((start..).step_by(SECTOR_BYTES)) {
                match read(sector, at) {
                    Err(error) if wal::is_damage(&error) => sector.fill(0xff),
                    result => result?,
                }
            }
        }
        to.write_all(part)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_replaces_only_the_unreadable_sector() {
        let read = |buffer: &mut [u8], at: u64| {
            if (at..at + buffer.len() as u64).contains(&5000) {
                return Err(rustix::io::Errno::IO.into());
            }
            buffer.fill(7);
            Ok(())
        };
        let mut copy = Vec::new();
        copy_readable(&read, 10_000, &mut copy).unwrap();
        assert!(copy == [vec![7; 4096], vec![0xff; 4096], vec![7; 1808]].concat());
    }

    #[test]
    fn copy_replaces_that_of_an_interrupted_run() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name| folder.path().join(name);
        fs::create_dir(path("unfinished-damaged.part")).unwrap();
        for name in ["file", "unfinished-damaged.part/old"] {
            fs::write(path(name), "content").unwrap();
        }
        keep_copy(folder.path(), &path("copy")).unwrap();
        assert!(path("copy/file").exists());
        assert!(!path("copy/old").exists() && !path("unfinished-damaged.part").exists());
    }

    #[test]
    fn a_copy_that_fails_leaves_nothing() {
        let folder = tempfile::tempdir().unwrap();
        for name in ["short", &"long".repeat(60)] {
            fs::write(folder.path().join(name), "content").unwrap();
        }
        // With the long name the path is longer than the system allows, even for root.
        let padding = "./".repeat((3950 - folder.path().as_os_str().len()) / 2);
        let error =
            keep_copy(&folder.path().join(padding), &folder.path().join("copy")).unwrap_err();
        assert!(error.to_string().ends_with("Nothing was changed"), "{error}");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 2);
    }
}
