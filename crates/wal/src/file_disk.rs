//! The real disk: files in a directory.
//!
//! The portable path works on any Unix: it writes into the page cache and then syncs. All syncs go
//! through the standard library, which issues `F_FULLFSYNC` on Apple systems. A plain `fsync`, as
//! in `rustix`, would leave the data in the drive's volatile cache there.
//!
//! On Linux with ext4 or XFS, whole blocks bypass the page cache and a durable write is one system
//! call. Reads always go through the page cache: the kernel flushes and drops its copy of a block
//! before a direct write to it.

mod deadlines;
mod handle;
#[cfg(target_os = "linux")]
mod linux;
mod reading;

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use rustix::fs::{Timespec, Timestamps, UTIME_NOW, futimens};
use rustix::io::Errno;

use crate::disk::{Disk, Job, Rest};
use deadlines::Deadlines;
pub use handle::DiskFileHandle;
use handle::FileCalls;
use reading::FILE_TIMEOUT;

/// Name of the file that carries the lock. It stays empty.
const LOCK_NAME: &str = "LOCK";

/// Bytes that are read at once. For more the system would queue megabytes at the disk, ahead of the log's next write.
const READ_AT_ONCE: usize = 256 << 10;
/// Maximum number of threads that run jobs. Each may hold a whole file in memory.
const JOB_THREADS_MAX: usize = 8;

/// Bytes of a removed file that are freed at once. A file system that discards them keeps the disk busy for about a
/// millisecond for each MiB.
const FREED_AT_ONCE: u64 = 1 << 20;

/// A file system with fewer free inodes counts as full: a checkpoint and a segment need this many.
const FREE_INODES_MIN: u64 = 16;

/// A data directory of the operating system.
#[derive(Clone, Debug)]
pub struct FileDisk {
    directory: Arc<Directory>,
}

#[derive(Debug)]
struct Directory {
    path: PathBuf,
    /// The open directory, to sync its entries.
    handle: File,
    /// The inode of the file whose lock this process took last; 0 if there is none.
    locked_inode: AtomicU64,
    /// Whether the files were found wiped or replaced, and the locked one has not returned since.
    has_lost_files: AtomicBool,
    read_only: bool,
    calls: Calls,
    /// Held by the thread that frees a removed file: one at a time does.
    freeing: Mutex<()>,
    /// Maximum number of threads that run jobs.
    job_threads_max: AtomicUsize,
    deadlines: Deadlines,
    /// Whether the file system can refuse a read that would wait, as far as is known.
    #[cfg(target_os = "linux")]
    reads_without_waiting: AtomicBool,
}

/// The system calls that the files of a directory use.
#[derive(Clone, Copy, Debug)]
enum Calls {
    /// Only those of every Unix.
    Portable,
    /// Linux's as well. `is_direct` is whether the file system supports direct writes.
    #[cfg(target_os = "linux")]
    Linux { is_direct: bool },
}

impl Calls {
    #[cfg(target_os = "linux")]
    fn fastest(path: &Path, read_only: bool) -> Calls {
        Calls::Linux { is_direct: !read_only && linux::supports_direct_writes(path) }
    }

    #[cfg(not(target_os = "linux"))]
    fn fastest(_path: &Path, _read_only: bool) -> Calls {
        Calls::Portable
    }
}

impl FileDisk {
    /// Opens a directory, creating it and its parents as needed (readable by this user alone).
    pub fn create(path: impl Into<PathBuf>) -> io::Result<FileDisk> {
        let path = path.into();
        create_directories(&path)?;
        FileDisk::open(path)
    }

    /// Opens an existing directory.
    pub fn open(path: impl Into<PathBuf>) -> io::Result<FileDisk> {
        FileDisk::new(path.into(), false, Calls::fastest)
    }

    /// Opens an existing directory with the system calls that are used outside Linux, so that tests
    /// on Linux can cover them.
    pub fn open_portable(path: impl Into<PathBuf>) -> io::Result<FileDisk> {
        FileDisk::new(path.into(), false, |_, _| Calls::Portable)
    }

    /// Opens an existing directory to look at it; every change is refused by the system.
    pub fn open_read_only(path: impl Into<PathBuf>) -> io::Result<FileDisk> {
        FileDisk::new(path.into(), true, Calls::fastest)
    }

    /// Returns the directory.
    pub fn path(&self) -> &Path {
        &self.directory.path
    }

    /// Lowers the number of threads that run jobs, for all clones of this disk.
    pub fn limit_job_threads(&self, threads: usize) {
        self.directory.job_threads_max.fetch_min(threads, Ordering::Relaxed);
    }

    fn new(
        path: PathBuf,
        read_only: bool,
        calls: fn(&Path, bool) -> Calls,
    ) -> io::Result<FileDisk> {
        let handle = File::open(&path)?;
        if !handle.metadata()?.is_dir() {
            return Err(io::Error::from(io::ErrorKind::NotADirectory));
        }
        let calls = calls(&path, read_only);
        let (freeing, job_threads_max) = (Mutex::new(()), AtomicUsize::new(JOB_THREADS_MAX));
        let locked_inode = AtomicU64::new(0);
        let directory = Directory {
            path,
            handle,
            locked_inode,
            has_lost_files: false.into(),
            read_only,
            calls,
            freeing,
            job_threads_max,
            deadlines: Deadlines::default(),
            #[cfg(target_os = "linux")]
            reads_without_waiting: matches!(calls, Calls::Linux { .. }).into(),
        };
        Ok(FileDisk { directory: Arc::new(directory) })
    }

    /// Opens a file with these options, and a second time for direct writes if they are supported.
    fn open_file(&self, name: &str, options: &OpenOptions) -> io::Result<DiskFileHandle> {
        let path = self.file_path(name)?;
        let file = Arc::new(options.open(&path)?);
        let calls = match self.directory.calls {
            Calls::Portable => FileCalls::Portable,
            #[cfg(target_os = "linux")]
            Calls::Linux { is_direct } => FileCalls::Linux {
                direct: is_direct.then(|| linux::open_direct(&path).map(Arc::new)).transpose()?,
            },
        };
        Ok(DiskFileHandle { file, calls, disk: self.clone(), name: name.to_owned() })
    }

    /// Removes a name, and returns its file unless that cannot be opened or hangs.
    fn open_and_remove(&self, name: &str) -> io::Result<Option<File>> {
        let path = self.file_path(name)?;
        let file = self.within(FILE_TIMEOUT, name, || OpenOptions::new().write(true).open(path));
        self.remove(name).map(|()| file.ok())
    }

    /// Returns the directory's path, unless that now names another directory, holds the files of one,
    /// or was wiped. Restored files must not be taken for corrupt ones, and a wipe must not be repaired.
    pub fn own_path(&self) -> io::Result<&Path> {
        let gone = |how: &str| {
            Err(io::Error::other(format!(
                "{} was {how} while it was in use",
                self.path().display()
            )))
        };
        let named = self.path().metadata().map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => {
                let text =
                    format!("{} was moved or removed while it was in use", self.path().display());
                io::Error::new(error.kind(), text)
            }
            _ => error,
        })?;
        let open = self.directory.handle.metadata()?;
        if (named.dev(), named.ino()) != (open.dev(), open.ino()) {
            return gone("replaced");
        }
        let locked = self.directory.locked_inode.load(Ordering::Relaxed);
        let is_missing = |name: String| matches!(self.path().join(name).try_exists(), Ok(false));
        let has_lost_files = &self.directory.has_lost_files;
        let loss = match (locked != 0).then(|| self.path().join(LOCK_NAME).metadata()) {
            Some(Ok(lock)) if lock.is_file() && lock.ino() != locked => Some("replaced"),
            // A copy of restored files may bring META before LOCK.
            Some(Err(_)) if has_lost_files.load(Ordering::Relaxed) => Some("wiped"),
            // No fault of one file removes LOCK and all copies of META.
            Some(Err(_)) if crate::meta::names().all(is_missing) => Some("wiped"),
            Some(Err(_)) => return Ok(self.path()),
            _ => None,
        };
        has_lost_files.store(loss.is_some(), Ordering::Relaxed);
        loss.map_or(Ok(self.path()), gone)
    }

    /// Returns the size of the directory's file system in bytes; 0 if that is unknown.
    pub fn volume_bytes(&self) -> u64 {
        let found = rustix::fs::fstatvfs(&self.directory.handle);
        found.map_or(0, |found| found.f_blocks.saturating_mul(found.f_frsize))
    }

    fn file_path(&self, name: &str) -> io::Result<PathBuf> {
        Ok(self.own_path()?.join(name))
    }
}

/// Creates the missing directories of `path`, each durable in its parent before the next.
fn create_directories(path: &Path) -> io::Result<()> {
    if path.as_os_str().is_empty() || path.is_dir() {
        return Ok(());
    }
    let parent = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    create_directories(parent)?;
    let mut builder = std::fs::DirBuilder::new();
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    match builder.create(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => {}
        other => other?,
    }
    File::open(parent)?.sync_all()
}

impl Disk for FileDisk {
    type File = DiskFileHandle;
    /// The directory, and its `LOCK`.
    type Lock = (File, Option<File>);

    fn lock(&self) -> io::Result<Self::Lock> {
        // Operators remove or replace lock files that look stale, so the directory is locked too, in
        // shared mode. Other programs lock directories exclusively for their own purposes, as
        // release 0.4.0 does, so such a lock counts only without the file.
        let (directory, path) = (File::open(self.path())?, self.file_path(LOCK_NAME)?);
        let is_held = |locked| matches!(locked, Err(TryLockError::WouldBlock));
        let is_in_use = match is_held(directory.try_lock_shared()) {
            true => !path.exists(),
            // Only an exclusive lock shows the other holders of a shared one.
            false => is_held(directory.try_lock()) || is_held(directory.try_lock_shared()),
        };
        if is_in_use {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let writes = !self.directory.read_only;
        let mut options = OpenOptions::new();
        options.create(writes).truncate(false).read(true).write(writes);
        let file = match options.open(path) {
            // A copy may lack the file. Then no process holds the lock, and a reader creates nothing.
            Err(error) if !writes && error.kind() == io::ErrorKind::NotFound => {
                return Ok((directory, None));
            }
            file => file?,
        };
        match file.try_lock() {
            Ok(()) => {
                self.directory.locked_inode.store(file.metadata()?.ino(), Ordering::Relaxed);
                Ok((directory, Some(file)))
            }
            Err(TryLockError::WouldBlock) => Err(io::Error::from(io::ErrorKind::WouldBlock)),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    fn check_place(&self) -> io::Result<()> {
        self.own_path().map(drop)
    }

    fn probe(&self) -> io::Result<()> {
        // A new modification time needs no space, and a sync must write it to the device.
        let touch = || {
            let file = match OpenOptions::new().write(true).open(self.file_path(LOCK_NAME)?) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => File::open(self.path())?,
                file => file?,
            };
            // Unlike a given time, this needs no ownership of the file.
            let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
            futimens(&file, &Timestamps { last_access: now, last_modification: now })?;
            file.sync_all()
        };
        let is_fatal = |error: &io::Error| {
            matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::ROFS))
        };
        touch().or_else(|error| if is_fatal(&error) { Err(error) } else { Ok(()) })
    }

    fn names(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in std::fs::read_dir(self.own_path()?)? {
            let entry = entry?;
            // A name that is not UTF-8 is not one of ours.
            if entry.file_type()?.is_file()
                && let Ok(name) = entry.file_name().into_string()
            {
                names.push(name);
            }
        }
        Ok(names)
    }

    fn create(&self, name: &str) -> io::Result<DiskFileHandle> {
        let mut options = OpenOptions::new();
        self.open_file(name, options.mode(0o600).read(true).write(true).create(true).truncate(true))
    }

    fn open(&self, name: &str) -> io::Result<DiskFileHandle> {
        let (disk, owned, writes) = (self.clone(), name.to_owned(), !self.directory.read_only);
        self.within(FILE_TIMEOUT, name, move || {
            disk.open_file(&owned, OpenOptions::new().read(true).write(writes))
        })
    }

    fn read_at(&self, name: &str, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.read_named(name, buffer, offset, |_, _| {})
    }

    #[cfg(target_os = "linux")]
    fn scan_at(&self, name: &str, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.read_named(name, buffer, offset, linux::read_around)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        std::fs::rename(self.file_path(from)?, self.file_path(to)?)
            .map(|()| self.directory.deadlines.forget(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        std::fs::remove_file(self.file_path(name)?).map(|()| self.directory.deadlines.forget(name))
    }

    fn remove_in_background(&self, name: &str) -> io::Result<()> {
        let file = self.open_and_remove(name)?;
        // Whatever fails, the system frees the rest when the file is closed.
        let Some(file) = file else { return Ok(()) };
        let directory = Arc::clone(&self.directory);
        let _ = std::thread::Builder::new().name("free".to_owned()).spawn(move || {
            let _turn = directory.freeing.lock();
            let mut began = Instant::now();
            let _ = free(file, &mut || {
                std::thread::sleep(3 * began.elapsed());
                began = Instant::now();
                Ok(false)
            });
        });
        Ok(())
    }

    fn remove_in_steps(&self, name: &str, rest: Rest<'_>) -> io::Result<()> {
        let file = self.open_and_remove(name)?;
        file.map_or(Ok(()), |file| free(file, rest))
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.directory.handle.sync_all()
    }

    fn free_bytes(&self) -> u64 {
        match rustix::fs::fstatvfs(&self.directory.handle) {
            Ok(found) if found.f_files > 0 && found.f_favail < FREE_INODES_MIN => 0,
            // A file system without a size, such as ramfs, reports no blocks.
            Ok(found) if found.f_blocks > 0 => found.f_bavail.saturating_mul(found.f_frsize),
            _ => u64::MAX,
        }
    }

    fn run_jobs(&self, jobs: Vec<Job<'_>>) {
        // Twice the cores, because about half of the threads wait for the disk.
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let threads_max = self.directory.job_threads_max.load(Ordering::Relaxed);
        let threads = jobs.len().min(2 * cores).min(threads_max);
        let jobs = Mutex::new(jobs.into_iter());
        let next = || jobs.lock().ok()?.next();
        let work = || std::iter::from_fn(next).for_each(|job| job());
        std::thread::scope(|scope| {
            for _ in 1..threads {
                // If it cannot start, the others do its share.
                let _ =
                    std::thread::Builder::new().name("load".to_owned()).spawn_scoped(scope, work);
            }
            work();
        });
    }

    fn unique_number(&self) -> io::Result<u64> {
        let mut bytes = [0; 8];
        File::open("/dev/urandom")?.read_exact(&mut bytes)?;
        Ok(u64::from_le_bytes(bytes))
    }
}

/// Frees the room of a file that has no name any more, with rests. One that a backup has linked stays as it is.
///
/// # Errors
/// Those of `rest`. What cannot be freed in steps is freed when the file is closed.
fn free(file: File, rest: Rest<'_>) -> io::Result<()> {
    let unnamed = file.metadata().ok().filter(|found| found.nlink() == 0);
    let steps = unnamed.map_or(0, |found| found.len().div_ceil(FREED_AT_ONCE));
    for left in (1..steps).rev() {
        if file.set_len(left * FREED_AT_ONCE).is_err() || rest()? {
            break;
        }
    }
    drop(file);
    rest().map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::block_buffer::BlockBuffer;
    use crate::disk::DiskFile;
    use crate::sector::BLOCK;

    /// Writes blocks of the given byte in both ways, and reads them back after each.
    fn write_and_read(file: &DiskFileHandle) {
        let mut block = BlockBuffer::zeroed(BLOCK);
        let mut back = [0; 3 * BLOCK];
        file.write_at(&BlockBuffer::zeroed(3 * BLOCK), 0).unwrap();
        file.sync().unwrap();
        for byte in 1..20 {
            // What was read just before must not be remembered.
            file.read_at(&mut back, 0).unwrap();
            block.fill(byte);
            file.write_durably(&block, BLOCK as u64).unwrap();
            // Not in whole blocks: through the page cache.
            file.write_durably(&block[512..1024], 2 * BLOCK as u64).unwrap();
            file.read_at(&mut back, 0).unwrap();
            assert!(back[..BLOCK].iter().all(|found| *found == 0));
            assert!(back[BLOCK..2 * BLOCK + 512].iter().all(|found| *found == byte));
            assert!(back[2 * BLOCK + 512..].iter().all(|found| *found == 0));
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn direct_writes_are_read_through_the_cache() {
        let directory = tempfile::tempdir().unwrap();
        let disk = FileDisk::open(directory.path()).unwrap();
        let file = disk.create("file").unwrap();
        let is_direct = matches!(file.calls, FileCalls::Linux { direct: Some(_) });
        assert_eq!(is_direct, linux::supports_direct_writes(directory.path()));
        write_and_read(&file);
        write_and_read(&disk.open("file").unwrap());
        let names = disk.names().unwrap();
        assert_eq!(names, ["file"], "the trial of direct writes leaves nothing behind");
    }

    #[test]
    fn a_removed_file_is_freed_in_steps_unless_it_has_another_name() {
        let directory = tempfile::tempdir().unwrap();
        let disk = FileDisk::open(directory.path()).unwrap();
        let lengths_at_rests = |name, hurries| {
            let (file, mut lengths) = (disk.open(name).unwrap(), Vec::new());
            let mut rest = || {
                lengths.push(file.len()? / FREED_AT_ONCE);
                Ok(hurries)
            };
            disk.remove_in_steps(name, &mut rest).unwrap();
            lengths
        };
        for name in ["file", "hurried"] {
            disk.create(name).unwrap().allocate(4 * FREED_AT_ONCE).unwrap();
        }
        std::fs::hard_link(disk.path().join("file"), disk.path().join("backup")).unwrap();
        assert_eq!(lengths_at_rests("file", false), [4]);
        assert_eq!(lengths_at_rests("backup", false), [3, 2, 1, 1]);
        assert_eq!(lengths_at_rests("hurried", true), [3, 3]);
        assert!(disk.names().unwrap().is_empty());
    }

    #[test]
    fn portable_writes_are_read_back_and_allocated_space_is_zero() {
        let directory = tempfile::tempdir().unwrap();
        let file = FileDisk::open_portable(directory.path()).unwrap().create("file").unwrap();
        assert!(matches!(file.calls, FileCalls::Portable));
        file.allocate(4 * BLOCK as u64).unwrap();
        write_and_read(&file);
        let mut unwritten = [1; BLOCK];
        file.read_at(&mut unwritten, 3 * BLOCK as u64).unwrap();
        assert_eq!(unwritten, [0; BLOCK]);
    }

    #[test]
    fn jobs_stay_in_the_calling_thread_when_one_is_the_limit() {
        let directory = tempfile::tempdir().unwrap();
        let disk = FileDisk::open(directory.path()).unwrap();
        disk.clone().limit_job_threads(1);
        let threads = Mutex::new(Vec::new());
        let job = || {
            disk.sync_directory().unwrap();
            threads.lock().unwrap().push(std::thread::current().id());
        };
        disk.run_jobs((0..500).map(|_| Box::new(job) as Job<'_>).collect());
        assert_eq!(*threads.lock().unwrap(), [std::thread::current().id(); 500]);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn writes_go_through_the_cache_without_direct_io() {
        let directory = tempfile::tempdir().unwrap();
        let disk = FileDisk::open(directory.path()).unwrap();
        let calls = FileCalls::Linux { direct: None };
        let file = DiskFileHandle { calls, ..disk.create("file").unwrap() };
        write_and_read(&file);
        // tmpfs accepts direct writes since Linux 6.6.
        assert!(!linux::supports_direct_writes(Path::new("/dev/shm")));
    }
}
