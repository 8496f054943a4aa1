//! The thread that uploads to the backup archive while this member leads.

use crate::api::ApiService;
use crate::config::backup::BackupConfig;
use crate::limits::{BACKUP_FINISH_TIMEOUT, BACKUP_OPEN_TIMEOUT, BACKUP_POLL};
use crate::threads::inbox::NodeInbox;
use crate::threads::pending_requests::{self, PendingHandle};
use archive::{Archive, Head, Leader, UploadStatus, Uploader};
use replica::{BackupSource, FeatureLevel, Input, NodeEvent};
use std::cell::Cell;
use std::os::unix::fs::DirBuilderExt as _;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime};
use std::{fs, io};
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tracing::warn;
use wal::FileDisk;

/// Threads for file operations. An archive on a mount that hangs would take one at each attempt.
const BLOCKING_THREADS_MAX: usize = 16;

/// The thread.
pub struct BackupThread {
    stop: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

/// The member as the uploader sees it.
struct Member {
    service: Arc<ApiService>,
    config: BackupConfig,
    files: BackupSource<FileDisk>,
    inbox: NodeInbox,
    /// Whether a missing directory is created. Only the first attempt after a start does that.
    may_create: Cell<bool>,
}

impl BackupThread {
    /// Starts the thread, if the member has an archive.
    ///
    /// # Errors
    /// When the system gives no thread.
    pub fn start(
        service: &Arc<ApiService>,
        files: BackupSource<FileDisk>,
        inbox: &NodeInbox,
        handle: PendingHandle,
    ) -> io::Result<Option<BackupThread>> {
        let Some(config) = service.config.backup.clone() else { return Ok(None) };
        let (service, inbox) = (Arc::clone(service), inbox.clone());
        let member = Member { service, config, files, inbox, may_create: Cell::new(true) };
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .max_blocking_threads(BLOCKING_THREADS_MAX)
            .thread_name("backup-io")
            .build()?;
        let (stop, stopped) = oneshot::channel();
        let thread = std::thread::Builder::new().name("backup".to_owned()).spawn(move || {
            runtime.block_on(async {
                pending_requests::install(handle);
                member.run(stopped).await;
            });
            runtime.shutdown_background();
        })?;
        Ok(Some(BackupThread { stop, thread }))
    }

    /// Lets a leader upload its last entries, and waits a short time for that.
    pub fn stop(self) {
        let (_, deadline) = (self.stop.send(()), Instant::now() + BACKUP_FINISH_TIMEOUT);
        while !self.thread.is_finished() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

impl Member {
    async fn run(&self, mut stopped: oneshot::Receiver<()>) {
        // Every member, so that a wrong URL shows before the member leads.
        tokio::select! {
            _ = &mut stopped => return,
            opened = self.archive() => if let Err(error) = opened {
                warn!(%error, "cannot open the backup archive; check --backup-url");
            }
        }
        loop {
            tokio::select! {
                _ = &mut stopped => return,
                () = self.wait_until_uploading_is(true) => {}
            }
            let uploader = Uploader::new(self, self.config.schedule);
            self.report(&UploadStatus::default());
            let is_stopped = tokio::select! {
                _ = &mut stopped => true,
                () = self.wait_until_uploading_is(false) => false,
                never = uploader.run() => match never {},
            };
            // The whole cluster may be stopping, so that no successor uploads these entries.
            let finished = timeout(BACKUP_FINISH_TIMEOUT, uploader.finish()).await;
            let status = self.service.upload.send_replace(None).unwrap_or_default();
            // A member that stops hands its leadership over first.
            let is_reported = is_stopped || status.error.is_some();
            if is_reported && !matches!(finished, Ok(Ok(()))) {
                warn!(
                    archived_revision = status.revision.0,
                    revision = self.service.published.load().view.revision().0,
                    "the last writes are not in the backup; the next leader uploads them"
                );
            }
            if is_stopped {
                return;
            }
        }
    }

    async fn wait_until_uploading_is(&self, wanted: bool) {
        let is_uploading = || {
            let published = self.service.published.load();
            published.status.leader == Some(published.status.id)
                && published.cluster.feature_level >= FeatureLevel::TIMES
        };
        while is_uploading() != wanted {
            sleep(BACKUP_POLL).await;
        }
    }

    fn send(&self, input: Input) {
        // The node ends only when the member stops.
        let _ = self.inbox.send(NodeEvent::Inputs(vec![input]).into());
    }
}

impl Leader for Member {
    type Disk = FileDisk;

    fn files(&self) -> &BackupSource<FileDisk> {
        &self.files
    }

    async fn archive(&self) -> io::Result<Archive> {
        let (location, creates) = (self.config.location.clone(), self.may_create.replace(false));
        let opened = spawn_blocking(move || {
            // No parent is created, because it may be a missing mount. Opening reports a failure.
            if let Some(directory) = location.directory().filter(|_| creates) {
                let _ = fs::DirBuilder::new().mode(0o700).create(directory);
            }
            Archive::open(&location)
        });
        let hangs =
            |_| io::Error::other("the archive's directory does not respond; check its mount");
        timeout(BACKUP_OPEN_TIMEOUT, opened).await.map_err(hangs)??
    }

    async fn head(&self) -> Head {
        let head = {
            let published = self.service.published.load();
            let (index, revision) = (published.status.applied, published.view.revision());
            let (cluster, lineage) = (self.service.config.cluster.id.0, &published.logs.lineage);
            let was_archived = published.cluster.archived.0 > 0;
            Head { cluster, index, revision, lineage: lineage.up_to(index), was_archived }
        };
        // A leader applies entries before its own disk has them.
        while self.service.published.load().status.durable < head.index {
            sleep(Duration::from_millis(2)).await;
        }
        head
    }

    async fn catch_up(&self) {
        while self.service.read_barrier().await.is_err() {
            sleep(BACKUP_POLL).await;
        }
    }

    fn request_checkpoint(&self) {
        self.send(Input::CheckpointWanted);
    }

    fn unix_time(&self) -> Duration {
        SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
    }

    fn report(&self, status: &UploadStatus) {
        let mut status = status.clone();
        let before = self.service.upload.borrow().clone();
        // Until the first upload, the lag counts from the election.
        let since = before.as_ref().and_then(|before| before.complete_at);
        status.complete_at = status.complete_at.or(since).or(Some(tokio::time::Instant::now()));
        if before.is_none_or(|before| before.index != status.index) {
            self.send(Input::Archived(status.index));
        }
        self.service.upload.send_replace(Some(status));
    }
}
