//! The revisions that clients may have seen: those in old data directories, and in the archive.

use server::DataDir;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};
use wal::{FileDisk, Identity};

/// The time for reading the directories near a data directory. One of them may be a dead mount.
const NEAR_TIMEOUT: Duration = Duration::from_secs(10);

/// The highest revision that was found in a place.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Used {
    pub revision: i64,
    /// The data directory; `None` for the archive.
    pub directory: Option<PathBuf>,
}

impl Used {
    /// Takes the archive's highest revision. An archive that cannot be listed must not prevent a
    /// restore from other data, so that is only reported.
    pub fn in_archive(highest: Result<i64, String>) -> Used {
        let revision = highest.unwrap_or_else(|error| {
            warn_unchecked(&format!("the archive's ({error})"));
            0
        });
        Used { revision, directory: None }
    }

    /// Names the place in a sentence.
    pub fn place(&self) -> String {
        let member = self.directory.as_ref().map(|it| format!("the member in {}", it.display()));
        member.unwrap_or_else(|| "a history in the archive".to_owned())
    }
}

/// Returns the highest revision in the archive and in all data directories [`near`] one.
pub fn highest(data_dir: &Path, archived: Result<i64, String>) -> i64 {
    Used::in_archive(archived).revision.max(near(data_dir, |_| true).unwrap_or_default().revision)
}

/// Returns the highest revision in the newest checkpoints of the data directories beside and within
/// one, as far as their owner `counts`. Runbooks rename the old directory or its `member`, or
/// restore into a new one next to it.
pub fn near(data_dir: &Path, counts: impl Fn(Identity) -> bool) -> Option<Used> {
    let own = data_dir.canonicalize().or_else(|_| std::path::absolute(data_dir)).ok()?;
    let entries = own.ancestors().take(2).flat_map(Path::read_dir).flatten().flatten();
    let others =
        entries.filter(|it| it.file_type().is_ok_and(|kind| kind.is_dir())).map(|it| it.path());
    let own = DataDir::new(&own);
    let others = others.filter(|it| *it != own.root && *it != own.files);
    let reads = Vec::from_iter(others.map(|path| (read_in_thread(path.clone()), path)));
    let deadline = Instant::now() + NEAR_TIMEOUT;
    let used = |(read, path): (Receiver<_>, PathBuf)| {
        let read = read.recv_timeout(deadline.saturating_duration_since(Instant::now()));
        let warn = |_: &_| warn_unchecked(&format!("{}, which does not respond", path.display()));
        let (revision, owner) = read.inspect_err(warn).ok()??;
        counts(owner).then_some(Used { revision, directory: Some(path) })
    };
    reads.into_iter().filter_map(used).max()
}

/// Reads the revision and the owner of a data directory, in a thread that may hang for ever.
fn read_in_thread(path: PathBuf) -> Receiver<Option<(i64, Identity)>> {
    let read = move || {
        let disk = FileDisk::open_read_only(DataDir::existing(&path).ok()?.files).ok()?;
        Some((replica::served_revision(&disk)?, wal::owner(&disk).ok()?))
    };
    let (sender, receiver) = mpsc::channel();
    // If the thread cannot start, the receiver fails.
    let _ = tasks::spawn_thread("old-revision", move || _ = sender.send(read()));
    receiver
}

fn warn_unchecked(place: &str) {
    cli::print_error(format_args!("Warning: {}.", server::unchecked_revision(place)));
}
