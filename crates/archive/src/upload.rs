//! A leader's uploads. Entries and bases are uploaded side by side, so that a large base never
//! delays new writes.
//!
//! The archive is the only state. After an error, as after an election, the uploader lists the end
//! of its history and continues from there.

mod bases;
mod entries;
mod tail;

use crate::history::Archive;
use raft::{Index, Lineage};
use replica::BackupSource;
use std::cell::RefCell;
use std::convert::Infallible;
use std::io;
use std::time::Duration;
use store::Revision;
use tail::{Tail, last_gap};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};
use wal::Disk;

/// The pause after the first failure. It doubles with each further one, up to the maximum.
const RETRY_MIN: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(8);
/// The time between two warnings while uploads fail.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// The time between two looks at something that the member does in a moment.
const POLL: Duration = Duration::from_millis(20);

/// The member for which an [`Uploader`] works.
pub trait Leader {
    /// The disk of its data directory.
    type Disk: Disk;
    /// Returns its files.
    fn files(&self) -> &BackupSource<Self::Disk>;
    /// Opens the archive.
    ///
    /// # Errors
    /// Those of [`Archive::open`].
    fn archive(&self) -> impl Future<Output = io::Result<Archive>>;
    /// Returns the state that it has applied, once those entries are on its own disk.
    fn head(&self) -> impl Future<Output = Head>;
    /// Waits until it has applied all entries that were committed before the call.
    fn catch_up(&self) -> impl Future<Output = ()>;
    /// Asks for a checkpoint. The request may be lost.
    fn request_checkpoint(&self);
    /// Returns the Unix time.
    fn unix_time(&self) -> Duration;
    /// Receives the state of the uploads whenever it may have changed.
    fn report(&self, status: &UploadStatus);
}

/// The committed state of a member.
#[derive(Clone, Debug)]
pub struct Head {
    /// The id of the cluster.
    pub cluster: u64,
    /// The last entry that is applied.
    pub index: Index,
    /// The revision after it.
    pub revision: Revision,
    /// The marks of the log up to there.
    pub lineage: Lineage,
    /// Whether any leader of this log has uploaded to an archive.
    pub was_archived: bool,
}

/// The timing of uploads.
#[derive(Clone, Copy, Debug)]
pub struct Schedule {
    /// The time between two uploads of entries.
    pub interval: Duration,
    /// The time for which states stay restorable; `None` keeps all.
    pub retention: Option<Duration>,
    /// Entries of these bytes, or of the last base's size if that is more, call for a new base.
    pub base_bytes_min: u64,
    /// The bytes of entries after which a segment ends.
    pub segment_bytes_max: usize,
}

/// The state of the uploads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UploadStatus {
    /// The name of the history; empty until it is known.
    pub history: String,
    /// The last entry that needs no upload any more.
    pub index: Index,
    /// The newest revision that can be restored.
    pub revision: Revision,
    /// Whether a base precedes the entries that are being uploaded.
    pub has_base: bool,
    /// The last moment at which the member's whole state could be restored.
    pub complete_at: Option<Instant>,
    /// The revisions on both sides of the last gap. The second one is
    /// 0 until a new base is complete.
    pub gap: Option<(Revision, Revision)>,
    /// The error of the last attempt to upload entries, if it failed.
    pub error: Option<String>,
    /// The same for a base.
    pub base_error: Option<String>,
}

/// Uploads a leader's entries and checkpoints, and applies the retention.
pub struct Uploader<'a, L: Leader> {
    leader: &'a L,
    schedule: Schedule,
    /// The Unix time of its creation, which names a history that it begins.
    began: u64,
    /// The end of the history; `None` until it is listed, and after an error.
    tail: RefCell<Option<Tail>>,
    status: RefCell<UploadStatus>,
}

impl<'a, L: Leader> Uploader<'a, L> {
    /// Creates the uploader of a member that has become the leader.
    pub fn new(leader: &'a L, schedule: Schedule) -> Uploader<'a, L> {
        let began = leader.unix_time().as_secs();
        Uploader { leader, schedule, began, tail: RefCell::default(), status: RefCell::default() }
    }

    /// Uploads until the future is dropped, which is safe at any moment. Retries after errors.
    pub async fn run(&self) -> Infallible {
        let (mut pause, mut warn_at) = (RETRY_MIN, Instant::now());
        loop {
            let Err(error) = self.upload().await;
            if self.status.borrow().error.is_none() {
                pause = RETRY_MIN;
            }
            self.update(|status| status.error = Some(error.to_string()));
            if Instant::now() >= warn_at {
                warn_at = Instant::now() + WARNING_INTERVAL;
                warn!(%error, "backup failed, so new writes are not archived; retrying. Check --backup-url");
            }
            // A full archive may only need this, and the next attempt may fail before it.
            if let Some(Tail { history, .. }) = self.tail.take() {
                let _ = self.expire(&history).await;
            }
            sleep(pause).await;
            pause = RETRY_MAX.min(2 * pause);
        }
    }

    /// Uploads the remaining entries, after [`Uploader::run`] was dropped.
    ///
    /// # Errors
    /// When writes remain that cannot be restored.
    pub async fn finish(&self) -> io::Result<()> {
        if self.tail.borrow().is_some() {
            self.upload_entries().await?;
        }
        let revision = self.leader.head().await.revision;
        let is_complete = self.status.borrow().revision >= revision;
        is_complete.then_some(()).ok_or_else(|| io::Error::other("the backup is behind"))
    }

    async fn upload(&self) -> io::Result<Infallible> {
        let tail = Tail::find(self.leader, self.began).await?;
        let (history, gap) = (tail.history.name(), last_gap(&tail.history).await?);
        let before = self.status.borrow().clone();
        let is_other = before.history != history;
        if tail.is_new && (before.has_base || is_other && self.leader.head().await.was_archived) {
            warn!(
                history,
                "the archive lacks this cluster's earlier backup; starting a new history. Check \
                 that all members have the same --backup-url, and that it is mounted"
            );
        }
        if is_other {
            info!(history, "this member uploads the backup");
        }
        // The archive may have less than before.
        let (history, revision, has_base) =
            (history.to_owned(), tail.restorable_revision(), tail.has_base());
        self.update(|status| *status = UploadStatus { history, revision, has_base, gap, ..before });
        self.tail.replace(Some(tail));
        tokio::select! {
            biased;
            failed = self.follow_entries() => failed,
            never = self.follow_checkpoints() => match never {},
        }
    }

    /// Returns a copy of the tail, because the other half of the uploader changes it at each wait.
    fn tail(&self) -> Tail {
        self.tail.borrow().clone().expect("the tail is found before anything is uploaded")
    }

    /// Changes the tail, and reports the result.
    fn change_tail(&self, change: impl FnOnce(&mut Tail)) {
        let mut tail = self.tail();
        change(&mut tail);
        self.update(|status| {
            (status.index, status.has_base) = (tail.index, tail.has_base());
            status.revision = status.revision.max(tail.restorable_revision());
            if !tail.has_base() && tail.base.is_some() {
                status.gap = Some((status.revision, Revision(0)));
            }
        });
        self.tail.replace(Some(tail));
    }

    fn update(&self, change: impl FnOnce(&mut UploadStatus)) {
        change(&mut self.status.borrow_mut());
        self.leader.report(&self.status.borrow());
    }
}

/// Returns the second of Unix time that begins next.
fn next_second(leader: &impl Leader) -> u64 {
    leader.unix_time().as_secs() + 1
}
