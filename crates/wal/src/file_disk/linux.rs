//! System calls that only Linux has. They make the log faster; its durability does not need them.

use std::fs::{File, OpenOptions};
use std::io::{self, IoSlice};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use rustix::fs::{
    Advice, FallocateFlags, IFlags, OFlags, fadvise, fallocate, ioctl_getflags, ioctl_setflags,
};
use rustix::io::{Errno, ReadWriteFlags, pwritev2};

use crate::block_buffer::BlockBuffer;
use crate::sector::BLOCK;

/// `O_DIRECT`: writes bypass the page cache.
const DIRECT: i32 = OFlags::DIRECT.bits() as i32;

/// Returns whether [`write_through`] works in this directory, by trying it on an unnamed file.
///
/// Some file systems reject `O_DIRECT` or `O_TMPFILE`, and some sandboxes reject `pwritev2`.
pub(super) fn supports_direct_writes(directory: &Path) -> bool {
    let flags = DIRECT | OFlags::TMPFILE.bits() as i32;
    let file = OpenOptions::new().write(true).mode(0o600).custom_flags(flags).open(directory);
    file.is_ok_and(|file| write_through(&file, &BlockBuffer::zeroed(BLOCK), 0).is_ok())
}

/// Opens an existing file for block-aligned reads and writes that bypass the page cache.
pub(super) fn open_direct(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).custom_flags(DIRECT).open(path)
}

/// Writes all of `bytes` with `RWF_DSYNC`, so that no separate sync is needed.
pub(super) fn write_through(direct: &File, mut bytes: &[u8], mut offset: u64) -> io::Result<()> {
    while !bytes.is_empty() {
        match pwritev2(direct, &[IoSlice::new(bytes)], offset, ReadWriteFlags::DSYNC) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => {
                bytes = &bytes[written..];
                offset += written as u64;
            }
            // A signal came first: nothing was written.
            Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Extends an empty file to `len` zeros, and reserves their disk space if the file system can.
pub(super) fn allocate(file: &File, len: u64) -> io::Result<()> {
    match fallocate(file, FallocateFlags::empty(), 0, len) {
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => file.set_len(len),
        result => Ok(result?),
    }
}

/// Sets the `C` attribute of an empty file. Without it, btrfs needs free space for each overwrite,
/// even of preallocated blocks.
pub(super) fn disable_copy_on_write(file: &File) {
    // Other file systems refuse the flag.
    let _ = ioctl_getflags(file).and_then(|flags| ioctl_setflags(file, flags | IFlags::NOCOW));
}

/// Advises the kernel to drop the file from the page cache.
pub(super) fn forget_cached(file: &File) {
    // After a failure, the next read comes from the cache once more.
    let _ = fadvise(file, 0, None, Advice::DontNeed);
}
