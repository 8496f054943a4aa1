//! Reads and verifies the files of checkpoints, which the checkpoint thread may remove meanwhile.

use crate::checkpoint::files::names::{DATA_SUFFIX, data_name, data_names, is_set_aside};
use crate::checkpoint::files::{damaged, in_file, manifest};
use raft::LogBase;
use std::collections::BTreeSet;
use std::io;
use wal::{ContentId, Disk, DiskFile, read_checked_file, read_checked_once};
use wire::checkpoint::{DataFile, Manifest};

/// Reads a data file that a manifest names, and returns its content as a part of `buffer`.
pub(crate) fn read_data_file<'a, D: Disk>(
    disk: &D,
    file: &DataFile,
    buffer: &'a mut Vec<u8>,
) -> io::Result<&'a [u8]> {
    let name = data_name(file.digest);
    let content = read_unless_removed(disk, &name, |opened| {
        // Or the system would find memory for everything twice.
        read_checked_once(opened, buffer).inspect(|_| opened.forget_cached())
    });
    match content {
        Ok((id, content)) if id == (ContentId { digest: file.digest, len: file.len }) => {
            Ok(content)
        }
        Ok(_) => Err(damaged("the content does not match the digest in the file name")),
        Err(error) => Err(error),
    }
    .map_err(|error| in_file(&name, &error))
}

/// Returns the names of the files of the newest `checkpoints`, as far as there are so many.
///
/// # Errors
/// The disk's, or that one of their manifests is damaged.
pub(crate) fn newest_files<D: Disk>(disk: &D, checkpoints: usize) -> io::Result<BTreeSet<String>> {
    let mut manifests = disk.names()?;
    manifests.retain(|name| manifest::is_name(name));
    manifests.sort_unstable();
    let (mut files, mut buffer) = (BTreeSet::new(), Vec::new());
    for name in manifests.into_iter().rev().take(checkpoints) {
        let read = read_unless_removed(disk, &name, |file| read_checked_file(file, &mut buffer));
        let manifest = match read.and_then(|_| manifest::decode(&buffer)) {
            // A later one has taken its place just now.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            read => read.map_err(|error| in_file(&name, &error))?,
        };
        files.extend(data_names(&manifest).chain([name]));
    }
    Ok(files)
}

/// Reads a file of a checkpoint from the disk, not from the system's memory, and leaves its content in `buffer`.
///
/// # Errors
/// The disk's, or damage. A data file that has the content of another one is damaged.
pub(crate) fn check_file<D: Disk>(
    disk: &D,
    name: &str,
    buffer: &mut Vec<u8>,
) -> io::Result<ContentId> {
    let content = read_unless_removed(disk, name, |file| {
        file.forget_cached();
        read_checked_file(file, buffer).inspect(|_| file.forget_cached())
    })?;
    let is_named_so = !name.ends_with(DATA_SUFFIX) || name == data_name(content.digest);
    if is_named_so {
        Ok(content)
    } else {
        Err(damaged("the content does not match the digest in the file name"))
    }
}

/// Reads a file that another thread may remove. It becomes shorter then: that is no damage, the file is not found.
pub(crate) fn read_unless_removed<D: Disk, T>(
    disk: &D,
    name: &str,
    read: impl FnOnce(&D::File) -> io::Result<T>,
) -> io::Result<T> {
    let read = read(&disk.open(name)?);
    disk.open(name).and(read)
}

/// Returns the newest manifest of this cluster that can be read, even if it was set aside or its
/// data files are corrupt.
pub(crate) fn newest_readable_manifest<D: Disk>(
    disk: &D,
    cluster: u64,
) -> io::Result<Option<(LogBase, Manifest)>> {
    let newest = readable_manifests(disk, cluster)?.next();
    Ok(newest.map(|manifest| (manifest::base(&manifest), manifest)))
}

/// Iterates over all such manifests, newest first.
pub(super) fn readable_manifests<D: Disk>(
    disk: &D,
    cluster: u64,
) -> io::Result<impl Iterator<Item = Manifest>> {
    let mut names = disk.names()?;
    names.retain(|name| manifest::is_name(name) || is_set_aside(name));
    names.sort_unstable();
    let mut buffer = Vec::new();
    Ok(names.into_iter().rev().filter_map(move |name| {
        read_checked_file(&disk.open(&name).ok()?, &mut buffer).ok()?;
        manifest::decode_own(&buffer, cluster).ok()
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use wal::{MemoryDisk, is_damage};

    #[test]
    fn a_file_that_is_removed_while_it_is_read_is_not_damaged() {
        let disk = MemoryDisk::default();
        disk.create("file").unwrap();
        let read = |file: &_| read_checked_file(file, &mut Vec::new());
        assert!(is_damage(&read_unless_removed(&disk, "file", read).unwrap_err()));
        let removed = |file: &_| disk.remove("file").and_then(|()| read(file));
        let error = read_unless_removed(&disk, "file", removed).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::NotFound);
    }
}
