//! The temporary file for the long values of a store that a command builds, such as a restore.
//!
//! It has no name, so that no kill leaves values behind, and it is created only for a store that
//! exceeds [`MEMORY_BYTES`].

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use store::{Cache, Scratch, Threads, ValueFile};

/// The memory for long values, in bytes.
const MEMORY_BYTES: u64 = 32 << 20;
/// Maximum number of threads that compress. Each has buffers of its own.
const THREADS_MAX: usize = 8;
/// Values are not compressed while the file takes at most the free space divided by this.
const UNCOMPRESSED_PART: u64 = 16;

struct ScratchFile {
    directory: PathBuf,
    /// The file and its length. Taken to reserve an extent.
    file: Mutex<Option<(Arc<File>, u64)>>,
}

/// A part of the file. Where the file system allows it, its space is freed with it.
struct Extent {
    file: Arc<File>,
    offset: u64,
    len: u64,
}

/// Returns a cache whose scratch file is on the file system that has `path`, or will have it.
pub fn cache(path: &Path) -> Arc<Cache> {
    let directory = path.ancestors().find(|it| it.is_dir()).unwrap_or(Path::new(".")).to_owned();
    Cache::with_scratch(Box::new(ScratchFile { directory, file: Mutex::default() }), MEMORY_BYTES)
}

/// Calls `work` on a thread for each core. Its result does not depend on their number, so a thread
/// that cannot be started is left out.
fn on_all_cores(work: &(dyn Fn() + Sync)) {
    static CORES: LazyLock<usize> =
        LazyLock::new(|| std::thread::available_parallelism().map_or(1, usize::from));
    std::thread::scope(|scope| {
        for _ in 1..THREADS_MAX.min(*CORES) {
            let _ = std::thread::Builder::new().spawn_scoped(scope, work);
        }
        work();
    });
}

/// Returns 0 for a tmpfs, whose free space says nothing about the memory that the process may use.
#[cfg(target_os = "linux")]
fn free_disk_bytes(directory: &Path) -> u64 {
    const TMPFS: u32 = 0x0102_1994;
    let disk = rustix::fs::statfs(directory).ok().filter(|it| it.f_type as u32 != TMPFS);
    disk.map_or(0, |it| it.f_bavail * it.f_frsize as u64)
}

#[cfg(not(target_os = "linux"))]
fn free_disk_bytes(_: &Path) -> u64 {
    0
}

impl ScratchFile {
    fn append(&self, bytes: &[u8]) -> io::Result<Extent> {
        let mut opened = self.file.lock().unwrap_or_else(PoisonError::into_inner);
        let (file, offset) = match opened.clone() {
            Some(opened) => opened,
            None => (Arc::new(tempfile::tempfile_in(&self.directory)?), 0),
        };
        let len = bytes.len() as u64;
        *opened = Some((Arc::clone(&file), offset + len));
        drop(opened);
        file.write_all_at(bytes, offset).map(|()| Extent { file, offset, len })
    }
}

impl Scratch for ScratchFile {
    fn threads(&self) -> Option<Threads> {
        Some(on_all_cores)
    }

    fn has_ample_space(&self, bytes: u64) -> bool {
        let opened = self.file.lock().unwrap_or_else(PoisonError::into_inner);
        let len = opened.as_ref().map_or(0, |(_, len)| *len) + bytes;
        len <= free_disk_bytes(&self.directory) / UNCOMPRESSED_PART
    }

    fn store(&self, bytes: &[u8]) -> io::Result<Arc<dyn ValueFile>> {
        match self.append(bytes) {
            Ok(extent) => Ok(Arc::new(extent)),
            // Not of the kind that marks a corrupt object of an archive.
            Err(error) => Err(io::Error::new(
                io::ErrorKind::StorageFull,
                format!(
                    "cannot write a temporary file in {}: {error}; it may need as much space as the store",
                    self.directory.display()
                ),
            )),
        }
    }
}

impl ValueFile for Extent {
    fn name(&self) -> &'static str {
        "the temporary file"
    }

    fn read(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        if offset.saturating_add(buffer.len() as u64) > self.len {
            return Err(io::ErrorKind::InvalidData.into());
        }
        self.file.read_exact_at(buffer, self.offset + offset)
    }
}

impl Drop for Extent {
    fn drop(&mut self) {
        #[cfg(target_os = "linux")]
        {
            use rustix::fs::{FallocateFlags, fallocate};
            let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            let _ = fallocate(&self.file, hole, self.offset, self.len);
        }
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn values_in_a_tmpfs_are_always_compressed() {
        let scratch = ScratchFile { directory: "/dev/shm".into(), file: Mutex::default() };
        assert!(!scratch.has_ample_space(1));
    }
}
