//! Creates, syncs and gives away directories with their contents.
//!
//! No symbolic link is followed below the given path, because root may work in the directory of a
//! user, who could point one at another user's files.

use rustix::fs::{AtFlags, CWD, Dir, FileType, Gid, Mode, OFlags, Uid, chownat, openat, statat};
use std::ffi::{OsStr, OsString};
use std::fs::{DirBuilder, File};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, fchown};
use std::path::{Path, PathBuf};

/// Creates a directory unless it exists, and makes its name durable. The umask applies to `mode`.
///
/// # Errors
/// Those of the file system, also when the parent is missing.
pub fn create_directory(path: &Path, mode: u32) -> io::Result<()> {
    match DirBuilder::new().mode(mode).create(path) {
        // Its creator may have crashed before the sync.
        Err(_) if path.is_dir() => match sync_directory(parent(path)) {
            // The parent of a mount point may be unreadable, or on a read-only file system.
            Err(error) if is_refusal(&error) => Ok(()),
            synced => synced,
        },
        created => created.and_then(|()| sync_name(path)),
    }
}

/// Creates the missing directories of a path with [`create_directory`].
///
/// # Errors
/// Those of the file system.
pub fn create_directories(path: &Path, mode: u32) -> io::Result<()> {
    // Without a final `.`, which `ancestors` would skip together with the name before it.
    let path = PathBuf::from_iter(path.components());
    let is_missing = |path: &&Path| !path.as_os_str().is_empty() && !path.is_dir();
    let missing = Vec::from_iter(path.ancestors().take_while(is_missing));
    missing.into_iter().rev().try_for_each(|path| create_directory(path, mode))
}

/// Gives a path and everything below it to a user and a group, durably.
///
/// # Errors
/// Those of the file system, also when the path is a symbolic link.
pub fn give(path: &Path, user: u32, group: u32) -> io::Result<()> {
    sync_all(&open(CWD, path, OFlags::empty())?, Some((user, group)))
}

/// Gives everything in a directory to the directory's owner, durably. The path may be a symbolic
/// link. If root owns the directory, it goes to the owner of `outer`, but never through a link.
///
/// # Errors
/// Those of the file system.
pub fn give_to_owner(path: &Path, outer: &Path) -> io::Result<()> {
    let (directory, outer) = (File::open(path)?, outer.metadata()?);
    let own = directory.metadata()?;
    if own.uid() != 0 {
        sync_all(&directory, Some((own.uid(), own.gid())))
    } else if outer.uid() != 0 && !path.is_symlink() {
        give(path, outer.uid(), outer.gid())
    } else {
        Ok(())
    }
}

/// Makes the names in a directory durable.
///
/// # Errors
/// Those of the file system.
pub fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Returns the directory that has the last name of a path.
pub fn parent(path: &Path) -> &Path {
    path.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Returns whether an operation is not permitted or not supported, as opposed to having failed.
pub fn is_refusal(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem, Unsupported};
    matches!(error.kind(), InvalidInput | PermissionDenied | ReadOnlyFilesystem | Unsupported)
}

/// Makes the last name of a path durable.
pub(crate) fn sync_name(path: &Path) -> io::Result<()> {
    match sync_directory(parent(path)) {
        // A directory that may only be written cannot be opened, so everything is synced.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => rustix::fs::sync(),
        synced => synced?,
    }
    Ok(())
}

/// Syncs a file, or a directory with everything below it, after giving each to the `owner`.
pub(crate) fn sync_all(file: &File, owner: Option<(u32, u32)>) -> io::Result<()> {
    let names = if file.metadata()?.is_dir() { names(file)? } else { Vec::new() };
    for name in names {
        let kind = FileType::from_raw_mode(statat(file, &name, AtFlags::SYMLINK_NOFOLLOW)?.st_mode);
        if matches!(kind, FileType::Directory | FileType::RegularFile) {
            sync_all(&open(file, name.as_ref(), OFlags::empty())?, owner)?;
        } else if let Some((user, group)) = owner {
            let (user, group) = (Some(Uid::from_raw(user)), Some(Gid::from_raw(group)));
            chownat(file, &name, user, group, AtFlags::SYMLINK_NOFOLLOW)?;
        }
    }
    if let Some((user, group)) = owner {
        fchown(file, Some(user), Some(group))?;
    }
    file.sync_all()
}

pub(crate) fn names(directory: &File) -> io::Result<Vec<OsString>> {
    let mut names = Vec::new();
    for entry in Dir::read_from(directory)? {
        names.push(OsStr::from_bytes(entry?.file_name().to_bytes()).to_owned());
    }
    names.retain(|name| name != "." && name != "..");
    Ok(names)
}

pub(crate) fn open_directory(path: &Path) -> io::Result<File> {
    open(CWD, path, OFlags::DIRECTORY)
}

pub(crate) fn open(within: impl AsFd, path: &Path, flags: OFlags) -> io::Result<File> {
    let flags = flags | OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    Ok(openat(within, path, flags, Mode::empty())?.into())
}
