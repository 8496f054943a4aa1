//! The end of a member whose log no longer belongs to its cluster, and the file `EXCLUDED`, which
//! keeps it from serving again when it is restarted where no peer can reach it.

use crate::config::Config;
use crate::config::urls::Url;
use crate::os::exit::fatal;
use crate::process::data_dir::TEXT_FILES;
use crate::process::new_cluster::FORCED;
use replica::{Exclusion, ReadState};
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;
use tracing::{info, warn};
use wal::{FileDisk, LockedDisk};

/// The first line is one of the three reasons below, and the second line is the message.
const EXCLUDED: &str = "EXCLUDED";
/// The log never held an entry, so the next start discards it.
const EMPTY: &str = "empty";
/// A start that joins the cluster sets the files aside.
const STALE: &str = "stale";
/// Only an operator may decide which history to keep.
const DIVERGED: &str = "diverged";

/// Records the exclusion in the data directory, and exits. `via` is a member of the cluster.
pub fn exit(config: &Config, state: &ReadState, exclusion: Exclusion, via: Option<Url>) -> ! {
    let (path, join) = (config.data_dir.display(), join_flag(via.as_ref()));
    let (reason, message) = match exclusion {
        Exclusion::Stale if state.status.last.index == raft::Index(0) => {
            (EMPTY, already_bootstrapped(&config.data_dir, via.as_ref()))
        }
        Exclusion::Stale => (
            STALE,
            format!(
                "this member has already been bootstrapped with another log: data directory {path} \
                 was wiped or is a stale copy. Put the current directory back, or replace the \
                 member: start it with its usual flags and {join}"
            ),
        ),
        Exclusion::Diverged => (
            DIVERGED,
            format!(
                "the cluster has continued with another history than this member: a majority was \
                 restored from copies or wiped, or a new cluster was forced. Data directory {path} \
                 may hold acknowledged writes that the cluster lacks. To rejoin, move it away and \
                 start with {join}. To keep its history instead, stop all other members and run \
                 `raft-kv recover {path} --new-cluster`"
            ),
        ),
    };
    if let Err(error) = write(&config.data_dir, &format!("{reason}\n{message}\n")) {
        warn!(%error, "cannot write the {EXCLUDED} file; do not restart this member as it is");
    }
    fatal(&message)
}

/// Returns the message for a member that starts empty although its cluster knows it.
pub fn already_bootstrapped(data_dir: &Path, via: Option<&Url>) -> String {
    format!(
        "this member has already been bootstrapped, but data directory {} has none of its data: \
         check --data-dir. If the data is lost, replace the member: start it with its usual flags \
         and {}",
        data_dir.display(),
        join_flag(via)
    )
}

/// Returns whether a start treats the directory as empty, and [sets its files aside](set_aside).
pub fn is_obsolete(data_dir: &Path, is_joining: bool) -> bool {
    read(data_dir).is_some_and(|(reason, _)| reason == EMPTY || reason == STALE && is_joining)
}

/// Returns why the member of this directory must not start, if it was excluded.
pub fn refusal(data_dir: &Path) -> Option<String> {
    let (_, message) = read(data_dir)?;
    let file = data_dir.join(EXCLUDED);
    Some(format!("{message} (recorded at an earlier start in {})", file.display()))
}

/// Removes the files of an obsolete log from the directory. Those that hold entries are moved to a
/// new subdirectory. The marker goes last, so an interrupted call is repeated at the next start.
///
/// # Errors
/// The system's error.
pub fn set_aside(locked: &LockedDisk<FileDisk>, draw: u64) -> io::Result<()> {
    let data_dir = locked.disk().path();
    let is_empty = read(data_dir).is_some_and(|(reason, _)| reason == EMPTY);
    let aside = data_dir.join(format!("stale-{draw:x}"));
    if !is_empty {
        fs::create_dir(&aside)?;
        info!(to = %aside.display(), "moving the stale files aside; they can be deleted");
    }
    for entry in fs::read_dir(data_dir)? {
        let name = entry?.file_name();
        match (name.to_str().is_some_and(is_member_file), is_empty) {
            (false, _) => {}
            (true, true) => fs::remove_file(data_dir.join(name))?,
            (true, false) => fs::rename(data_dir.join(&name), aside.join(name))?,
        }
    }
    File::open(data_dir)?.sync_all()?;
    clear(data_dir)
}

/// Lifts the exclusion, if there is one.
///
/// # Errors
/// The system's error.
pub fn clear(data_dir: &Path) -> io::Result<()> {
    match fs::remove_file(data_dir.join(EXCLUDED)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| File::open(data_dir)?.sync_all()),
    }
}

fn join_flag(via: Option<&Url>) -> String {
    format!("--join={}", via.map_or("ADDRESS_OF_ANOTHER_MEMBER".to_owned(), Url::to_string))
}

fn is_member_file(name: &str) -> bool {
    wal::is_log_file(name)
        || replica::is_checkpoint_file(name)
        || name == FORCED
        || TEXT_FILES.contains(&name)
}

fn write(data_dir: &Path, text: &str) -> io::Result<()> {
    let mut file = File::create(data_dir.join(EXCLUDED))?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    File::open(data_dir)?.sync_all()
}

/// Reads the reason and the message. A file that is torn or unreadable still excludes the member.
fn read(data_dir: &Path) -> Option<(String, String)> {
    let path = data_dir.join(EXCLUDED);
    let text = path.is_file().then(|| fs::read_to_string(&path).unwrap_or_default())?;
    let mut lines = text.lines().map(str::to_owned);
    Some(lines.next().zip(lines.next()).unwrap_or_else(|| {
        let message = "this member was excluded from its cluster: see its earlier log, then move \
                       the data directory away and start with --join";
        (DIVERGED.to_owned(), message.to_owned())
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use wal::Lockable as _;

    fn names(path: &Path) -> Vec<String> {
        let names = fs::read_dir(path).unwrap().map(|entry| entry.unwrap().file_name());
        let mut names: Vec<String> = names.map(|name| name.into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn obsolete_files_are_set_aside_and_other_files_stay() {
        for (reason, left) in [(EMPTY, "LOCK notes.data"), (STALE, "LOCK notes.data stale-7")] {
            let folder = tempfile::tempdir().unwrap();
            let path = folder.path();
            for name in ["0000000000000001.wal", "META.0", "notes.data"] {
                fs::write(path.join(name), "content").unwrap();
            }
            write(path, &format!("{reason}\nwhy\n")).unwrap();
            assert_eq!(
                [is_obsolete(path, false), is_obsolete(path, true)],
                [reason == EMPTY, true]
            );
            set_aside(&FileDisk::open(path).unwrap().locked().unwrap(), 7).unwrap();
            assert_eq!(names(path).join(" "), left);
            if reason == STALE {
                assert_eq!(names(&path.join("stale-7")), ["0000000000000001.wal", "META.0"]);
            }
        }
    }

    #[test]
    fn diverged_or_torn_marker_blocks_even_a_join() {
        for text in ["diverged\nwhy\n", "sta", ""] {
            let folder = tempfile::tempdir().unwrap();
            write(folder.path(), text).unwrap();
            assert!(
                !is_obsolete(folder.path(), true) && refusal(folder.path()).is_some(),
                "{text}"
            );
        }
    }
}
