//! The member for which continuous backup works, and its settings.

use super::status::UploadStatus;
use crate::history::Archive;
use futures_util::future::LocalBoxFuture;
use raft::{Index, Mark};
use replica::{BackupFiles, FeatureLevel, Input, ReadState};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use store::Revision;
use tokio::time::sleep;

/// The time between two looks at something that the member does in a moment.
pub(super) const POLL: Duration = Duration::from_millis(20);
/// The time after which a checkpoint is requested again, as a multiple of [`POLL`].
const POLLS_PER_REQUEST: u32 = 50;
/// The longest time between two bases while keys change. It bounds the entries that a restore replays.
const BASE_INTERVAL_MAX: Duration = Duration::from_secs(3600);
/// The longest time between two listings of the end of the history.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(30);

/// A running member.
pub trait Member {
    /// Returns its files.
    fn files(&self) -> &dyn BackupFiles;
    /// Returns the id of its cluster.
    fn cluster(&self) -> u64;
    /// Opens the archive.
    ///
    /// # Errors
    /// Those of [`Archive::open`].
    fn archive(&self) -> LocalBoxFuture<'_, io::Result<Archive>>;
    /// Decides whether it may begin an archive history, in an archive that `is_empty` or not.
    ///
    /// # Errors
    /// The reason why it may not.
    fn check_new_history(&self, _is_empty: bool) -> io::Result<()> {
        Ok(())
    }
    /// Returns its state, which must not be held across a wait.
    fn state(&self) -> Arc<ReadState>;
    /// Waits until it has applied all entries that were committed before the call.
    fn catch_up(&self) -> LocalBoxFuture<'_, ()>;
    /// Passes an input to its replica.
    fn send(&self, input: Input);
    /// Returns the entry after which an operator wants a full base, once for each request.
    fn take_base_request(&self) -> Option<Index>;
    /// Returns the Unix time.
    fn unix_time(&self) -> Duration;
    /// Receives the state of the backup whenever it may have changed.
    fn report(&self, status: &UploadStatus);
}

/// The timing of uploads.
#[derive(Clone, Copy, Debug)]
pub struct Schedule {
    /// The time between two uploads of entries.
    pub interval: Duration,
    /// The time for which states stay restorable; `None` keeps all.
    pub retention: Option<Duration>,
    /// The number of bases that the retention leaves, at least 1.
    pub bases_min: usize,
    /// The time after which the new objects of the newest state are read back.
    pub verify_interval: Duration,
    /// The time after which the others are read again.
    pub reread_interval: Duration,
    /// The seconds whose small segments are merged into one.
    pub merged_seconds: u64,
    /// The time in which a member that stops, or no longer leads, may upload its last entries.
    pub finish_timeout: Duration,
    /// Entries of these bytes, or of the last base's size if that is more, call for a new base.
    pub base_bytes_min: u64,
    /// The bytes of entries after which a segment ends.
    pub segment_bytes_max: usize,
}

impl Schedule {
    pub(super) fn base_interval(&self) -> Duration {
        self.within_retention(BASE_INTERVAL_MAX)
    }

    pub(super) fn check_interval(&self) -> Duration {
        self.within_retention(CHECK_INTERVAL_MAX.min(self.verify_interval))
    }

    /// Shortens an interval so that it passes four times before a state expires.
    pub(super) fn within_retention(&self, interval: Duration) -> Duration {
        self.retention.map_or(interval, |retention| interval.min(retention / 4))
    }
}

/// Returns whether a member is the one that uploads, as far as it knows.
pub(super) fn leads(member: &dyn Member) -> bool {
    let state = member.state();
    state.status.leader == Some(state.status.id)
        && state.cluster.feature_level >= FeatureLevel::TIMES
        && !state.is_restoring()
}

/// Returns the last entry that has emptied the member's store. No history continues past it.
pub(super) fn discarded_at(member: &dyn Member) -> Index {
    Index(member.state().cluster.following.discarded_at)
}

/// Returns whether the member's store holds a part of a standby's first copy, which no restore accepts.
pub(super) fn is_in_first_copy(member: &dyn Member) -> bool {
    member.state().cluster.following.is_in_first_copy()
}

/// Waits until the member's store holds a state that a restore accepts.
pub(super) async fn until_restorable(member: &dyn Member) {
    while is_in_first_copy(member) {
        sleep(POLL).await;
    }
}

/// Waits until a quorum has confirmed that the member leads.
pub(super) async fn confirm_leadership(member: &dyn Member) {
    member.catch_up().await;
    while !leads(member) {
        sleep(POLL).await;
    }
}

/// Returns `None` for a file that the member has removed. Starts the repair of a corrupt one.
pub(super) fn own_file<T>(member: &dyn Member, read: io::Result<T>) -> io::Result<Option<T>> {
    match read {
        Ok(read) => Ok(Some(read)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) if wal::is_damage(&error) => {
            member.send(Input::Damaged(error.to_string()));
            Err(io::Error::other(format!("this member is repairing its data directory: {error}")))
        }
        Err(error) => Err(io::Error::other(format!("cannot read the data directory: {error}"))),
    }
}

/// Waits for a restorable checkpoint at or after `oldest` whose later entries are still in the log,
/// and requests one if there is none. Returns its index, revision and mark.
pub(super) async fn usable_checkpoint(
    member: &dyn Member,
    oldest: Index,
) -> io::Result<(Index, Revision, Mark)> {
    let (files, mut polls) = (member.files(), 0);
    loop {
        until_restorable(member).await;
        // A restored checkpoint has no mark, like that of a release without marks.
        if let Some(index) =
            files.newest_checkpoint()?.filter(|it| *it >= oldest && files.has_entries_after(*it))
            && let Some(manifest) = own_file(member, files.manifest(index))?
            && !manifest.is_in_first_copy()
            && let Some(mark) = manifest.mark()
        {
            return Ok((index, manifest.revision(), mark));
        }
        if polls == 0 {
            member.send(Input::CheckpointWanted);
        }
        polls = (polls + 1) % POLLS_PER_REQUEST;
        sleep(POLL).await;
    }
}
