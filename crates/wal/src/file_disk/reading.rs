//! Reads of the real disk: from the page cache at once, and otherwise within a deadline.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::Duration;

use rustix::fs::{Mode, OFlags, openat};

use super::{FileDisk, READ_AT_ONCE};
use crate::block_buffer::BlockBuffer;
use crate::disk::Disk;
use crate::sector::BLOCK;

/// Half the time after which a file counts as hanging.
pub(super) const FILE_TIMEOUT: Duration = Duration::from_secs(5);
/// The same for a value, for which a client waits.
const VALUE_TIMEOUT: Duration = Duration::from_secs(1);

impl FileDisk {
    /// Runs a call that may hang.
    pub(super) fn within<T: Send + 'static>(
        &self,
        timeout: Duration,
        name: &str,
        call: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let probe =
            || drop(if self.directory.read_only { self.sync_directory() } else { self.probe() });
        self.directory.deadlines.run(name, (timeout, &probe), call)
    }

    /// Reads a short file of the directory as a whole.
    ///
    /// # Errors
    /// The disk's, and [`io::ErrorKind::TimedOut`] if the file hangs.
    pub fn read_file(&self, name: &str) -> io::Result<Vec<u8>> {
        let path = self.file_path(name)?;
        self.within(FILE_TIMEOUT, name, || std::fs::read(path))
    }

    /// Reads from a file that is not kept open. Calls `on_miss` with the offset of each read that
    /// needs the disk.
    pub(super) fn read_named(
        &self,
        name: &str,
        buffer: &mut [u8],
        offset: u64,
        on_miss: fn(&File, u64),
    ) -> io::Result<()> {
        for (piece, offset) in pieces(buffer, offset, READ_AT_ONCE) {
            if self.read_cached(name, None, piece, offset) {
                continue;
            }
            let (directory, owned, len) =
                (Arc::clone(&self.directory), name.to_owned(), piece.len());
            let read = move || {
                let flags = OFlags::RDONLY | OFlags::CLOEXEC;
                let file = openat(&directory.handle, owned, flags, Mode::empty())?.into();
                on_miss(&file, offset);
                read_aligned(&file, len, offset)
            };
            piece.copy_from_slice(&self.within(VALUE_TIMEOUT, name, read)?[..len]);
        }
        Ok(())
    }

    /// Reads from an open file.
    pub(super) fn read_open(
        &self,
        name: &str,
        file: &Arc<File>,
        piece: &mut [u8],
        offset: u64,
    ) -> io::Result<()> {
        let (file, len) = (Arc::clone(file), piece.len());
        piece.copy_from_slice(
            &self.within(FILE_TIMEOUT, name, move || read_aligned(&file, len, offset))?[..len],
        );
        Ok(())
    }

    /// Fills `piece` from a file, which may be `open` already, and returns false if that would wait.
    #[cfg(target_os = "linux")]
    pub(super) fn read_cached(
        &self,
        name: &str,
        open: Option<&File>,
        piece: &mut [u8],
        offset: u64,
    ) -> bool {
        use super::linux::{open_cached, read_cached};
        use std::sync::atomic::Ordering::Relaxed;
        let read = match open {
            _ if !self.directory.reads_without_waiting.load(Relaxed) => return false,
            Some(file) => read_cached(file, piece, offset),
            None => open_cached(&self.directory.handle, name)
                .and_then(|file| read_cached(&file, piece, offset)),
        };
        if read == Err(rustix::io::Errno::OPNOTSUPP) {
            self.directory.reads_without_waiting.store(false, Relaxed);
        }
        read == Ok(true)
    }

    #[cfg(not(target_os = "linux"))]
    pub(super) fn read_cached(&self, _: &str, _: Option<&File>, _: &mut [u8], _: u64) -> bool {
        false
    }
}

/// Splits a read into pieces of at most `len` bytes, each with its offset.
pub(super) fn pieces(
    buffer: &mut [u8],
    offset: u64,
    len: usize,
) -> impl Iterator<Item = (&mut [u8], u64)> {
    buffer.chunks_mut(len).zip((offset..).step_by(len))
}

/// Reads into a new buffer, because the caller's may be gone when a call that hangs returns.
fn read_aligned(file: &File, len: usize, offset: u64) -> io::Result<BlockBuffer> {
    let mut buffer = BlockBuffer::zeroed(len.next_multiple_of(BLOCK));
    file.read_exact_at(&mut buffer[..len], offset).map(|()| buffer)
}
