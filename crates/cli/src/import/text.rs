//! Reads the file of an import, up to a limit.

use std::fs::File;
use std::io::Read;
use std::path::Path;

/// Maximum size of a file. The file and its decoded keys are both held in memory.
pub(crate) const FILE_BYTES_MAX: u64 = 1 << 30;

/// Like [`read`], but refuses a large file without reading it.
pub(super) fn read_file(path: &Path) -> Result<Vec<u8>, String> {
    let file = File::open(path).map_err(|error| error.to_string())?;
    let len = file.metadata().map_or(0, |metadata| metadata.len());
    check_len(len)?;
    read(file, len as usize)
}

/// Returns the bytes of a source, with space for `expected_len` of them from the start.
pub(super) fn read(source: impl Read, expected_len: usize) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::with_capacity(expected_len);
    source.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(|error| error.to_string())?;
    check_len(bytes.len() as u64)?;
    Ok(bytes)
}

fn check_len(bytes: u64) -> Result<(), String> {
    if bytes <= FILE_BYTES_MAX {
        return Ok(());
    }
    let limit = FILE_BYTES_MAX >> 30;
    Err(format!("the file is larger than {limit} GiB; export and import its subfolders"))
}
