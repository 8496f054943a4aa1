//! Checks that the files of a log in use are still those that the next start will open. A file that
//! was removed or replaced can still be read and written through its handle, so no write fails.

use std::io;

use crate::disk::{Disk, DiskFile};
use crate::entry_index::Reader;
use crate::meta::check_meta;
use crate::segment;

impl<D: Disk> Reader<D> {
    /// Checks that each copy of META is intact and current, and that each segment's name leads to
    /// the open file, at its full length. Reads no batch.
    ///
    /// # Errors
    /// An error that [is damage](crate::is_damage) and names the file; else another one of the disk.
    pub fn check_files(&self, disk: &D) -> io::Result<()> {
        let sequence = self.with(|index| index.meta_sequence);
        if check_meta(disk)? < sequence {
            return Err(damaged("META has a copy that was replaced by an older one".to_owned()));
        }
        for (number, file, len) in self.with(|index| index.segment_files()) {
            let checked = check_segment(disk, number, &file, len);
            // It may have been released meanwhile.
            if self.with(|index| index.segment_numbers().any(|kept| kept == number)) {
                checked?;
            }
        }
        Ok(())
    }
}

/// Checks that the name of segment `number` leads to the `open` file, and that it has `len` bytes.
pub(crate) fn check_segment<D: Disk>(
    disk: &D,
    number: u64,
    open: &D::File,
    len: u64,
) -> io::Result<()> {
    let name = segment::name(number);
    let fault = match disk.open(&name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => "is missing",
        Err(error) if crate::is_damage(&error) => &format!("cannot be opened: {error}"),
        Err(error) => return Err(error),
        Ok(named) if named.identity()? != open.identity()? => "was replaced by another file",
        Ok(named) if named.len()? != len => "has the wrong length",
        Ok(_) => return Ok(()),
    };
    Err(damaged(format!("{name} {fault}")))
}

fn damaged(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}
