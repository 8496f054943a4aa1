//! The reserve: a file that holds free space back from other users of the disk.
//!
//! On a full disk the log and the checkpoints remove it, so that deletes and compactions can still
//! be written and can free more. Its content means nothing, and it is never synced.

use std::io;

use crate::disk::{Disk, DiskFile};
use crate::error::is_full;
use crate::sector::BLOCK;

pub(crate) const NAME: &str = "raft-kv.reserve";

/// The reserve takes at most the free space divided by this.
const PART_OF_FREE: u64 = 4;

/// Creates the reserve, or enlarges it towards `bytes_max` if it can at least double. Returns its
/// length.
///
/// # Errors
/// The disk's, unless it is full.
pub(crate) fn restore<D: Disk>(disk: &D, bytes_max: u64) -> io::Result<u64> {
    let len = reserve_len(disk);
    let possible = disk.free_bytes().saturating_add(len) / PART_OF_FREE;
    let wanted = bytes_max.min(possible) / BLOCK as u64 * BLOCK as u64;
    if wanted <= len || wanted < bytes_max.min(2 * len) {
        return Ok(len);
    }
    match disk.create(NAME).and_then(|file| file.allocate(wanted)) {
        Err(error) if is_full(&error) => {
            release_reserve(disk);
            Ok(0)
        }
        done => done.map(|()| wanted),
    }
}

/// Returns the bytes that [`release_reserve`] would free.
pub fn reserve_len<D: Disk>(disk: &D) -> u64 {
    disk.open(NAME).and_then(|file| file.len()).unwrap_or(0)
}

/// Frees the space of the reserve. Returns whether there was one.
pub fn release_reserve<D: Disk>(disk: &D) -> bool {
    disk.open(NAME).is_ok() && disk.remove(NAME).is_ok()
}
