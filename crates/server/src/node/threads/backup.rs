//! The thread that uploads to the backup archive while this member leads, and otherwise checks it.

use crate::base::limits::{BACKUP_FINISH_TIMEOUT, BACKUP_OPEN_TIMEOUT, BACKUP_POLL};
use crate::datadir::text_files::{has_seen_archive, note_seen_archive};
use crate::node::client::{self, PendingHandle};
use crate::node::handle::MemberHandle;
use crate::node::threads::inbox::NodeInbox;
use crate::settings::backup::{BackupConfig, Encryption, UNDECIDED};
use archive::{Archive, UploadStatus};
use futures_util::future::LocalBoxFuture;
use raft::Index;
use replica::{BackupSource, Input, NodeEvent, ReadState};
use std::cell::Cell;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tasks::spawn_blocking;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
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
    service: Arc<MemberHandle>,
    config: BackupConfig,
    files: BackupSource<FileDisk>,
    inbox: NodeInbox,
    /// Whether this process has recorded that the archive's directory has a backup.
    has_noted_archive: Cell<bool>,
}

impl BackupThread {
    /// Starts the thread, if the member has an archive.
    ///
    /// # Errors
    /// When the system gives no thread.
    pub fn start(
        service: &Arc<MemberHandle>,
        files: BackupSource<FileDisk>,
        inbox: &NodeInbox,
        handle: PendingHandle,
    ) -> io::Result<Option<BackupThread>> {
        let Some(config) = service.config.backup.clone() else { return Ok(None) };
        let (service, inbox) = (Arc::clone(service), inbox.clone());
        let member = Member { service, config, files, inbox, has_noted_archive: Cell::new(false) };
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .max_blocking_threads(BLOCKING_THREADS_MAX)
            .thread_name("backup-io")
            .build()?;
        let (stop, stopped) = oneshot::channel();
        let thread = tasks::spawn_thread("backup", move || {
            tasks::block_on(&runtime, async {
                client::install(handle);
                let stopped = Box::pin(async { _ = stopped.await });
                archive::run_backup(&member, member.config.schedule, stopped).await;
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
    /// Returns whether the archive is a directory that has had a backup, and must still have one.
    fn expects_backup(&self) -> bool {
        let has_seen = |it| has_seen_archive(&self.service.setup.dir.files, it);
        !self.config.begins_again && self.config.location.directory().is_some_and(has_seen)
    }

    /// Records that the archive has a backup.
    fn note_archive(&self) {
        if let Some(directory) = self.config.location.directory()
            && !self.has_noted_archive.get()
        {
            let files = &self.service.setup.dir.files;
            // A full data disk must not stop the backup. The next call retries.
            let is_noted =
                has_seen_archive(files, directory) || note_seen_archive(files, directory).is_ok();
            self.has_noted_archive.set(is_noted);
        }
    }
}

impl archive::Member for Member {
    fn files(&self) -> &dyn replica::BackupFiles {
        &self.files
    }

    fn archive(&self) -> LocalBoxFuture<'_, io::Result<Archive>> {
        Box::pin(async {
            if self.state().cluster.ancestry.is_trial() {
                return Err(io::Error::other(
                    "a trial restore uploads nothing; remove --backup-url",
                ));
            }
            let location = self.config.location.clone();
            let may_create = !self.expects_backup();
            let opened = spawn_blocking(move || {
                if let Some(directory) = location.directory().filter(|_| may_create) {
                    create_directory(directory)?;
                }
                Archive::open(&location)
            });
            let hangs =
                |_| io::Error::other("the archive's directory does not respond; check its mount");
            let archive = timeout(BACKUP_OPEN_TIMEOUT, opened).await.map_err(hangs)???;
            let is_directory = self.config.location.directory().is_some();
            if is_directory && !self.has_noted_archive.get() && archive.has_base().await? {
                self.note_archive();
            }
            Ok(archive.with_keys(self.service.setup.keys.backup.clone()))
        })
    }

    fn check_new_history(&self, is_empty: bool) -> io::Result<()> {
        if is_empty && self.expects_backup() {
            return Err(io::Error::other(
                "the archive's directory has had a backup, and has none now; check its mount. If the \
                 backup is lost, restart the members once with --backup-begin-again",
            ));
        }
        let is_first = is_empty || has_had_no_archive(&self.state());
        if is_first && self.config.encryption == Encryption::Undecided {
            return Err(io::Error::other(UNDECIDED));
        }
        Ok(())
    }

    fn cluster(&self) -> u64 {
        self.service.setup.cluster.id.0
    }

    fn state(&self) -> Arc<ReadState> {
        self.service.published.load_full()
    }

    fn catch_up(&self) -> LocalBoxFuture<'_, ()> {
        Box::pin(async {
            while client::read_barrier().await.is_err() {
                sleep(BACKUP_POLL).await;
            }
        })
    }

    fn send(&self, input: Input) {
        // The node ends only when the member stops.
        let _ = self.inbox.send(NodeEvent::Inputs(vec![input]).into());
    }

    fn take_base_request(&self) -> Option<Index> {
        self.service.backup.take_base_request()
    }

    fn unix_time(&self) -> Duration {
        self.service.agreed_time()
    }

    fn report(&self, status: &UploadStatus) {
        if status.is_restorable {
            self.note_archive();
        }
        self.service.backup.report(status.clone());
    }
}

/// Returns whether a cluster is known to have had no archive. A restore and a forced new cluster
/// forget that they had one, so they prove nothing.
pub fn has_had_no_archive(state: &ReadState) -> bool {
    state.cluster.archived == Index(0) && state.cluster.members.refoundings() == 0
}

/// Creates an archive's directory. Creates no parent, which may be a missing mount. Opening reports that.
fn create_directory(directory: &Path) -> io::Result<()> {
    match whole_files::create_directory(directory, 0o700) {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(io::Error::new(
            error.kind(),
            format!(
                "cannot create {}: {error}; let the member's user write to its parent",
                directory.display()
            ),
        )),
    }
}
