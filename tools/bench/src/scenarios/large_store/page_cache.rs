//! Moves the files of one directory into and out of the kernel's page cache.

use std::fs::{self, File};
use std::io::{self, BufReader, ErrorKind};
use std::path::Path;

use rustix::fs::{Advice, fadvise};

use crate::error::{Context, Result};
use crate::interrupt;

/// Evicts all files below `folder`. No process may have them mapped.
pub fn evict(folder: &Path) -> Result {
    for_each_file(folder, |file| {
        // Dirty pages would stay.
        file.sync_all()?;
        Ok(fadvise(&file, 0, None, Advice::DontNeed)?)
    })
}

/// Reads all files below `folder`.
pub fn load(folder: &Path) -> Result {
    for_each_file(folder, |file| {
        io::copy(&mut BufReader::with_capacity(1 << 20, file), &mut io::sink()).map(drop)
    })
}

fn for_each_file(folder: &Path, action: fn(File) -> io::Result<()>) -> Result {
    for entry in fs::read_dir(folder).context(folder.display())? {
        interrupt::check()?;
        let path = entry.context(folder.display())?.path();
        if path.is_dir() {
            for_each_file(&path, action)?;
        } else if path.is_file() {
            match File::open(&path).and_then(action) {
                // A running member may have removed the file.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                done => done.context(path.display())?,
            }
        }
    }
    Ok(())
}
