//! Finds the disk that a directory is on.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Name of the block device that a directory is on, if there is one: that of the whole disk,
/// because the kernel counts flushes by disk.
pub fn device_of(directory: &Path) -> Option<String> {
    let block = Path::new("/sys/dev/block").join(numbers_of(directory)?);
    let real = fs::canonicalize(block).ok()?;
    let disk = if real.join("partition").exists() { real.parent()? } else { &real };
    Some(disk.file_name()?.to_str()?.to_owned())
}

/// Device numbers, `major:minor`, of the file system that a directory is on.
pub fn numbers_of(directory: &Path) -> Option<String> {
    let device = fs::metadata(directory).ok()?.dev();
    Some(format!("{}:{}", rustix::fs::major(device), rustix::fs::minor(device)))
}
