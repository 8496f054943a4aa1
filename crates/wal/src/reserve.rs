//! The reserve: a file that holds free space back from other users of the disk.
//!
//! On a full disk the log and the checkpoints draw on it, so that deletes and compactions can still
//! be written and can free more. Its content means nothing, and it is never synced.

use std::io;

use crate::disk::{Disk, DiskFile};
use crate::error::is_full;
use crate::sector::BLOCK;

pub(crate) const NAME: &str = "raft-kv.reserve";

/// The reserve grows in steps of at least its full length divided by this.
pub(crate) const STEPS: u64 = 16;

/// Creates the reserve, or enlarges it towards `bytes_max` by up to half of the free space. Returns
/// its length.
///
/// # Errors
/// The disk's, unless it is full.
pub(crate) fn restore<D: Disk>(disk: &D, bytes_max: u64) -> io::Result<u64> {
    let len = reserve_len(disk);
    let wanted = whole_blocks(bytes_max.min(len + disk.free_bytes() / 2));
    if wanted <= len || wanted < whole_blocks(bytes_max.min(len + bytes_max / STEPS)) {
        return Ok(len);
    }
    let file = if len == 0 { disk.create(NAME) } else { disk.open(NAME) };
    // A failed allocation may keep a part of the space.
    match file.and_then(|file| file.allocate(wanted).inspect_err(|_| drop(file.allocate(len)))) {
        Err(error) if is_full(&error) || error.kind() == io::ErrorKind::NotFound => {
            Ok(reserve_len(disk))
        }
        done => done.map(|()| wanted),
    }
}

/// Frees these bytes of the reserve, or all that it has. Another program may take whatever is not
/// used at once.
pub fn draw_on_reserve<D: Disk>(disk: &D, bytes: u64) {
    let left = whole_blocks(reserve_len(disk).saturating_sub(bytes));
    if bytes > 0 && (left == 0 || disk.open(NAME).and_then(|file| file.allocate(left)).is_err()) {
        release_reserve(disk);
    }
}

fn whole_blocks(bytes: u64) -> u64 {
    bytes / BLOCK as u64 * BLOCK as u64
}

/// Returns the bytes that [`release_reserve`] would free.
pub fn reserve_len<D: Disk>(disk: &D) -> u64 {
    disk.open(NAME).and_then(|file| file.len()).unwrap_or(0)
}

/// Frees the space of the reserve. Returns whether there was one.
pub fn release_reserve<D: Disk>(disk: &D) -> bool {
    disk.open(NAME).is_ok() && disk.remove(NAME).is_ok()
}
