//! System calls that only Linux has. They make the log faster; its durability does not need them.

use std::fs::{File, OpenOptions};
use std::io::{self, IoSlice, IoSliceMut};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use rustix::fs::{
    Advice, FallocateFlags, IFlags, Mode, OFlags, ResolveFlags, fadvise, fallocate, ioctl_getflags,
    ioctl_setflags, openat, openat2, statfs,
};
use rustix::io::{Errno, ReadWriteFlags, preadv2, pwritev2};

use crate::block_buffer::BlockBuffer;
use crate::sector::BLOCK;

/// `O_DIRECT`: writes bypass the page cache.
const DIRECT: i32 = OFlags::DIRECT.bits() as i32;

/// The `f_type` of ext4 and of XFS, on which direct writes are tested against power loss.
///
/// Other file systems accept them too, but need not recover them. btrfs can log an extent that does
/// not exist for a direct write into preallocated space, and then does not mount after a power loss.
const DIRECT_FILE_SYSTEMS: [u32; 2] = [0xef53, 0x5846_5342];

/// Returns whether [`write_through`] is safe on this directory's file system, and works on an
/// unnamed file. Some mounts reject `O_DIRECT` or `O_TMPFILE`, and some sandboxes reject `pwritev2`.
pub(super) fn supports_direct_writes(directory: &Path) -> bool {
    if !statfs(directory).is_ok_and(|found| DIRECT_FILE_SYSTEMS.contains(&(found.f_type as u32))) {
        return false;
    }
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

/// Advises the kernel to read the neighbours of a value, which a list needs soon in another order.
pub(super) fn read_around(file: &File, offset: u64) {
    // Even a cloud's disk takes hardly longer for this than for one block.
    const WINDOW_BYTES: u64 = 32 << 10;
    let start = offset - offset % WINDOW_BYTES;
    let _ = fadvise(file, start, std::num::NonZeroU64::new(WINDOW_BYTES), Advice::WillNeed);
}

/// Fills `buffer` from the page cache, and returns false if that would have to wait for the disk.
pub(super) fn read_cached(file: &File, buffer: &mut [u8], offset: u64) -> Result<bool, Errno> {
    let len = buffer.len();
    Ok(preadv2(file, &mut [IoSliceMut::new(buffer)], offset, ReadWriteFlags::NOWAIT)? == len)
}

/// Opens a file for reading, unless that would have to wait for the disk or for another process.
pub(super) fn open_cached(directory: &File, name: &str) -> Result<File, Errno> {
    let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NONBLOCK;
    match openat2(directory, name, flags, Mode::empty(), ResolveFlags::CACHED) {
        // Kernels before 5.12 and some sandboxes lack it. Then only an uncached inode can wait.
        Err(Errno::NOSYS | Errno::INVAL | Errno::PERM) => {
            openat(directory, name, flags, Mode::empty())
        }
        opened => opened,
    }
    .map(File::from)
}
