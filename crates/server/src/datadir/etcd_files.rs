//! The files of a stopped etcd: their locks, and their exchange for a member's.
//!
//! etcd starts empty on a directory without its files, unless a guard stops it. The exchange
//! therefore has these steps, each durable before the next:
//!
//! 1. The member's files are written to a [`Part`] in `member/`, which etcd ignores.
//! 2. The file `proxy` is created. etcd refuses a directory with both `member` and `proxy`.
//! 3. `snap/` and `wal/` move to `member/etcd.old/`.
//! 4. The part is published, with the lasting guard `member/snap`.
//! 5. `proxy` is removed, and only then does the member serve.
//!
//! After an interruption, [`settle`] undoes the steps before the fourth, or completes the last.

use crate::datadir::foreign_files::names;
use crate::datadir::layout::{DataDir, GUARD_TEXT, has_log};
use crate::datadir::text_files::is_own_text;
use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::io::Errno;
use snapshot::{EtcdLog, TakeoverError};
use std::fs::{self, File, TryLockError};
use std::io::{self, BufReader, Write as _};
use whole_files::{Part, sync_directory};

/// The folder in `member/` that keeps etcd's files.
pub const SET_ASIDE: &str = "etcd.old";
const FOLDERS: [&str; 2] = ["snap", "wal"];
const INTERIM_GUARD: &str = "proxy";

/// etcd's database and log, which etcd cannot open while this exists.
pub struct EtcdFiles {
    /// The file `snap/db`.
    pub database: File,
    /// The segments in their order, each with the index at which it begins.
    segments: Vec<(u64, File)>,
    dir: DataDir,
    _exchanging: File,
}

impl EtcdFiles {
    /// Opens and locks the files.
    ///
    /// # Errors
    /// When etcd runs, or they are not in their places.
    pub fn open(dir: &DataDir) -> io::Result<EtcdFiles> {
        let exchanging = lock_exchange(dir)?;
        let (database, log) = (dir.files.join("snap/db"), dir.files.join("wal"));
        if !database.is_file() || !log.is_dir() {
            return Err(io::Error::other(
                "it lacks member/snap/db or member/wal. Give etcd's own --data-dir; if etcd had a \
                 --wal-dir, make member/wal a symbolic link to that directory",
            ));
        }
        if FOLDERS.iter().any(|name| dir.files.join(SET_ASIDE).join(name).exists()) {
            let why =
                format!("member/{SET_ASIDE} has the files of an earlier takeover; move it away");
            return Err(io::Error::other(why));
        }
        let running = || io::Error::other("etcd is still running on it; stop etcd with SIGTERM");
        let database = snapshot::open(&database).map_err(|error| match error {
            snapshot::Error::InUse => running(),
            error => io::Error::other(error),
        })?;
        let mut segments = Vec::new();
        for name in names(&log)? {
            let Some(index) = EtcdLog::first_index_of(&name) else { continue };
            let segment = File::open(log.join(name))?;
            // etcd releases the lock of its database during a defragmentation, but not these.
            match fcntl_lock(&segment, FlockOperation::NonBlockingLockShared) {
                Err(Errno::AGAIN | Errno::ACCESS) => return Err(running()),
                _ => segments.push((index, segment)),
            }
        }
        Ok(EtcdFiles { database, segments, dir: dir.clone(), _exchanging: exchanging })
    }

    /// Reads the entries after an index.
    ///
    /// # Errors
    /// When the log cannot be read, is corrupt, or lacks some of them.
    pub fn log_after(&self, index: u64) -> Result<EtcdLog, TakeoverError> {
        let first = self.segments.iter().rposition(|(first, _)| *first <= index.saturating_add(1));
        let mut log = EtcdLog::after(index);
        let mut rest = &self.segments[first.ok_or(TakeoverError::LogTooShort)?..];
        while let Some((_, file)) = rest.split_off_first() {
            log.read_segment(BufReader::new(file), file.metadata()?.len(), rest.is_empty())?;
        }
        Ok(log)
    }

    /// Moves the files aside, and publishes the member's in their place.
    ///
    /// # Errors
    /// Those of the file system. The directory is then etcd's again, or the member's.
    pub fn exchange_for(self, part: Part) -> io::Result<()> {
        let DataDir { root, files } = &self.dir;
        let exchange = || {
            whole_files::create_directory(&files.join(SET_ASIDE), 0o700)?;
            File::create_new(root.join(INTERIM_GUARD))?.write_all(GUARD_TEXT.as_bytes())?;
            sync_directory(root)?;
            for name in FOLDERS {
                fs::rename(files.join(name), files.join(SET_ASIDE).join(name))?;
            }
            sync_directory(&files.join(SET_ASIDE))?;
            sync_directory(files)?;
            part.publish()
        };
        exchange().and(settle_locked(&self.dir))
    }
}

/// Leaves a directory in which an exchange was interrupted as etcd's, or as the member's.
///
/// # Errors
/// Those of the file system, or when the exchange still runs.
pub fn settle(dir: &DataDir) -> io::Result<()> {
    let is_staged = dir.files.join("wal").is_dir() && dir.unfinished_restore().is_some();
    if !is_staged && !is_guarded(dir) {
        return Ok(());
    }
    let _exchanging = lock_exchange(dir)?;
    settle_locked(dir)
}

fn settle_locked(dir: &DataDir) -> io::Result<()> {
    whole_files::clean(&dir.files)?;
    if !is_guarded(dir) {
        return Ok(());
    }
    let aside = dir.files.join(SET_ASIDE);
    if !has_log(&dir.files)? {
        for name in FOLDERS.iter().filter(|name| aside.join(name).is_dir()) {
            fs::rename(aside.join(name), dir.files.join(name))?;
        }
        sync_directory(&aside)?;
        sync_directory(&dir.files)?;
    }
    fs::remove_file(dir.root.join(INTERIM_GUARD))?;
    sync_directory(&dir.root)
}

fn is_guarded(dir: &DataDir) -> bool {
    is_own_text(&dir.root.join(INTERIM_GUARD)) && dir.files.join(SET_ASIDE).is_dir()
}

/// Keeps other members from exchanging or settling, where the file system has locks.
fn lock_exchange(dir: &DataDir) -> io::Result<File> {
    let root = File::open(&dir.root)?;
    match root.try_lock() {
        Err(TryLockError::WouldBlock) => {
            Err(io::Error::other("another process is taking over etcd's data in it"))
        }
        _ => Ok(root),
    }
}
