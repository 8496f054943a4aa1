//! The end of a member whose log no longer belongs to its cluster, and the marker file that keeps
//! it from serving again when it is restarted where no peer can reach it.
//!
//! The marker's name holds the reason and the incarnation of the excluded log. So it works on a full
//! disk, where it stays empty, and does not apply to other files that are put into the directory.

use crate::base::urls::Url;
use crate::datadir::layout::DataDir;
use crate::datadir::text_files::{FORCED, TEXT_FILES, with_reserve};
use replica::{Exclusion, ReadState};
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use tracing::{info, warn};
use wal::{FileDisk, LockedDisk};

const MARKER_PREFIX: &str = "EXCLUDED.";

/// Records the exclusion in the data directory, and returns the message for the operator. `via` is
/// a member of the cluster.
pub fn record(dir: &DataDir, state: &ReadState, exclusion: Exclusion, via: Option<Url>) -> String {
    let (data_dir, own) = (&dir.files, state.logs.own);
    // A repair also empties a log, but begins a later incarnation.
    if own.start == 1 && state.status.last.index == raft::Index(0) {
        if let Err(error) = remove_empty_log(data_dir) {
            warn!(%error, "cannot remove the empty log; delete it before you use --join");
        }
        return already_bootstrapped(&dir.root, via.as_ref());
    }
    let marker = marker(data_dir, exclusion, own.id);
    let message = message(&dir.root, exclusion, &marker, via.as_ref());
    if let Err(error) = write(data_dir, &marker, &message) {
        warn!(%error, marker = %marker.display(), "cannot record the exclusion; check the disk");
    }
    message
}

/// Records that a start has found another cluster where its own should be, and returns the message
/// for the operator, which begins with the `cause`.
pub fn record_other_cluster(dir: &DataDir, cause: &str) -> String {
    let log = FileDisk::open_read_only(&dir.files).ok().and_then(|it| wal::incarnation(&it).ok());
    let marker = marker(&dir.files, Exclusion::Diverged, log.map_or(0, |it| it.id));
    let message = format!(
        "{cause}, so this member would accept writes beside it. Either side may hold the only copy \
         of acknowledged writes, so compare them first. To join that cluster, move {} away and \
         start again. To keep this member's data instead, stop that cluster's members, move their \
         data away, delete {}, and start again",
        dir.files.display(),
        marker.display()
    );
    if let Err(error) = write(&dir.files, &marker, &message) {
        warn!(%error, marker = %marker.display(), "cannot record the exclusion; check the disk");
    }
    message
}

/// Returns the message for a member that starts empty although its cluster knows it.
pub fn already_bootstrapped(data_dir: &Path, via: Option<&Url>) -> String {
    format!(
        "this member has already been bootstrapped, but data directory {} has none of its data: \
         check --data-dir. If the cluster is being restored from a backup, restore this member \
         too. If the data is lost, replace the member: start it with its usual flags and {}",
        data_dir.display(),
        join_flag(via)
    )
}

/// Returns the reason and the message, if the directory's log was excluded.
pub fn read(dir: &DataDir) -> Option<(Exclusion, String)> {
    let (exclusion, marker) = find(&dir.files)?;
    let recorded = fs::read_to_string(&marker).ok();
    let recorded = recorded.as_deref().and_then(|text| text.strip_suffix('\n'));
    let recorded = recorded.map(quoting::one_line);
    let message = recorded.unwrap_or_else(|| message(&dir.root, exclusion, &marker, None));
    Some((exclusion, format!("excluded at an earlier start: {message}")))
}

/// Moves the member's files to a new subdirectory. META goes last, so the marker applies to an
/// interrupted call, which the next start repeats.
///
/// # Errors
/// The system's error.
pub fn set_aside(locked: &LockedDisk<FileDisk>, draw: u64) -> io::Result<()> {
    let data_dir = locked.disk().path();
    let aside = data_dir.join(format!("stale-{draw:x}"));
    with_reserve(data_dir, || fs::create_dir(&aside))?;
    info!(to = %aside.display(), "moving the stale files aside; delete them when no longer needed");
    let is_own = |name: &str| is_log_or_text(name) || replica::is_checkpoint_file(name);
    for name in names_with_meta_last(data_dir, is_own)? {
        fs::rename(data_dir.join(&name), aside.join(name))?;
    }
    whole_files::sync_directory(data_dir)?;
    clear(data_dir)
}

/// Removes all markers, including those of logs that the directory no longer holds.
///
/// # Errors
/// The system's error.
pub fn clear(data_dir: &Path) -> io::Result<()> {
    let markers = names_with_meta_last(data_dir, |name| name.starts_with(MARKER_PREFIX))?;
    markers.iter().try_for_each(|name| fs::remove_file(data_dir.join(name)))?;
    whole_files::sync_directory(data_dir)
}

fn message(data_dir: &Path, exclusion: Exclusion, marker: &Path, via: Option<&Url>) -> String {
    let (path, join) = (data_dir.display(), join_flag(via));
    match exclusion {
        Exclusion::Stale => format!(
            "this member has already been bootstrapped with another log: data directory {path} \
             was wiped or is a stale copy. Put the current directory back, or replace the member: \
             start it with its usual flags and {join} (that needs a quorum; without one, stop all \
             members and run `raft-kv recover` on their directories)"
        ),
        Exclusion::Diverged => format!(
            "another member has another history of this cluster: members were restored from \
             copies or wiped, or a new cluster was forced. Data directory {path} may hold \
             acknowledged writes that the other history lacks. To adopt the other history, move \
             the directory away and start with {join} (that needs a quorum). To keep this one, \
             stop the members of the other for good, delete {}, and start again; without a \
             quorum, run `raft-kv recover {} --new-cluster` first",
            marker.display(),
            quoting::shell_word(data_dir)
        ),
    }
}

fn join_flag(via: Option<&Url>) -> String {
    let address = via.map_or("ADDRESS_OF_ANOTHER_MEMBER".to_owned(), Url::to_string);
    format!("--join={}", quoting::shell_word(address))
}

fn marker(data_dir: &Path, exclusion: Exclusion, incarnation_id: u64) -> PathBuf {
    let reason = match exclusion {
        Exclusion::Stale => "stale",
        Exclusion::Diverged => "diverged",
    };
    data_dir.join(format!("{MARKER_PREFIX}{reason}.{incarnation_id:x}"))
}

/// Finds the marker of the log that the directory holds now.
pub fn find(data_dir: &Path) -> Option<(Exclusion, PathBuf)> {
    let incarnation = wal::incarnation(&FileDisk::open_read_only(data_dir).ok()?).ok()?;
    let markers = [Exclusion::Diverged, Exclusion::Stale]
        .map(|exclusion| (exclusion, marker(data_dir, exclusion, incarnation.id)));
    markers.into_iter().find(|(_, marker)| marker.exists())
}

fn write(data_dir: &Path, marker: &Path, message: &str) -> io::Result<()> {
    let mut file = with_reserve(data_dir, || File::create(marker))?;
    whole_files::sync_directory(data_dir)?;
    file.write_all(format!("{message}\n").as_bytes())
}

/// Removes a log that has never held an entry, so that the directory is new again.
fn remove_empty_log(data_dir: &Path) -> io::Result<()> {
    let names = names_with_meta_last(data_dir, is_log_or_text)?;
    names.iter().try_for_each(|name| fs::remove_file(data_dir.join(name)))?;
    whole_files::sync_directory(data_dir)
}

fn is_log_or_text(name: &str) -> bool {
    wal::is_log_file(name) || name == FORCED || TEXT_FILES.contains(&name)
}

fn names_with_meta_last(data_dir: &Path, keep: impl Fn(&str) -> bool) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(data_dir)? {
        names.extend(entry?.file_name().into_string().ok().filter(|name| keep(name)));
    }
    names.sort_by_key(|name| name.starts_with("META."));
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;
    use wal::{Identity, Lockable as _, Options, Wal};

    /// Creates a log, and returns the id of its incarnation.
    fn create_log(path: &Path) -> u64 {
        let options = Options { segment_bytes: 64 << 10, ..Options::default() };
        let disk = FileDisk::open(path).unwrap();
        Wal::create(disk, Identity { cluster: 1, member: 2 }, options).unwrap().incarnation().id
    }

    fn refusal(path: &Path) -> Option<String> {
        read(&DataDir::locate(path).unwrap()).map(|(_, message)| message)
    }

    fn is_stale(path: &Path) -> bool {
        matches!(find(path), Some((Exclusion::Stale, _)))
    }

    fn names(path: &Path) -> String {
        let mut names = names_with_meta_last(path, |_| true).unwrap();
        names.sort();
        names.join(" ")
    }

    #[test]
    fn stale_files_are_set_aside_and_other_files_stay() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path();
        write(path, &marker(path, Exclusion::Stale, create_log(path)), "why").unwrap();
        fs::write(path.join("notes.data"), "content").unwrap();
        assert!(is_stale(path));
        set_aside(&FileDisk::open(path).unwrap().locked().unwrap(), 7).unwrap();
        assert_eq!(names(path), "LOCK notes.data stale-7");
        assert!(names(&path.join("stale-7")).ends_with("META.0 META.1 META.2 META.3"));
    }

    #[test]
    fn marker_applies_only_to_the_log_that_was_excluded() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path();
        write(path, &marker(path, Exclusion::Stale, create_log(path)), "why").unwrap();
        assert_eq!(refusal(path).unwrap(), "excluded at an earlier start: why");
        remove_empty_log(path).unwrap();
        assert_eq!(refusal(path), None);
        create_log(path);
        assert_eq!((refusal(path), is_stale(path)), (None, false));
    }

    #[test]
    fn marker_that_a_full_disk_left_empty_keeps_its_reason() {
        for (exclusion, words) in [(Exclusion::Stale, "stale"), (Exclusion::Diverged, "history")] {
            let folder = tempfile::tempdir().unwrap();
            let path = folder.path();
            fs::write(marker(path, exclusion, create_log(path)), "").unwrap();
            assert!(refusal(path).unwrap().contains(words));
            assert_eq!(is_stale(path), exclusion == Exclusion::Stale);
        }
    }
}
