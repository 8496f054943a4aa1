//! The revisions that clients may have seen, by the old data directories near a restored one.

use crate::datadir::layout::DataDir;
use replica::SKIPPED_REVISIONS;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};
use wal::{FileDisk, Identity};

/// The time for reading the directories near a data directory. One of them may be a dead mount.
const NEAR_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the lowest revision in a checkpoint or an upload that a restore could reuse, if it raises the
/// `found` revision to the `first` one. Writes have followed those, so it must pass them by far.
pub fn reused_from(found: i64, first: i64) -> i64 {
    first.saturating_sub(first.saturating_sub(found).min(SKIPPED_REVISIONS) / 2)
}

/// Returns the highest revision in the newest checkpoints of the data directories beside and within
/// one, as far as their owner `counts`, and that directory. Runbooks rename the old directory or its
/// `member`, or restore into a new one next to it.
pub fn near(
    data_dir: &Path,
    counts: impl Fn(Identity) -> bool,
    warn: impl Fn(&str),
) -> Option<(i64, PathBuf)> {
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
        let place = || format!("{}, which does not respond", path.display());
        let (revision, owner) =
            read.inspect_err(|_| warn(&unchecked_revision(&place()))).ok()??;
        counts(owner).then_some((revision, path))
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

/// Returns the warning for a `place` whose revisions a restore or recovery could not read.
pub fn unchecked_revision(place: &str) -> String {
    format!(
        "cannot compare the revision with {place}; check that the new revision is above the last \
         one that the cluster has used"
    )
}
