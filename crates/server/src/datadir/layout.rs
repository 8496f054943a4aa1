//! The place of a member's files within its data directory.
//!
//! A new directory has them in `member/`, because runbooks for etcd remove that folder to wipe a
//! member, and copy it to restore one. Release 53932d2a and earlier ones kept them in the directory
//! itself, and there they stay, so that a member can return to its previous release.

use crate::datadir::text_files::is_own_text;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use tracing::warn;
use wal::{FileDisk, Wal};

/// The folder of the member's files.
pub const FOLDER: &str = "member";
/// A regular file in that folder, where etcd needs a directory. etcd therefore exits instead of
/// serving an empty store, and release 53932d2a refuses the data directory as etcd's.
pub const GUARD: &str = "snap";
/// The contents of that file.
pub const GUARD_TEXT: &str = "raft-kv keeps this file so that etcd does not start on its data\n";

/// A data directory, which may not exist yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataDir {
    /// The path that the operator names.
    pub root: PathBuf,
    /// The directory of the log, the checkpoints and the text files.
    pub files: PathBuf,
}

impl DataDir {
    /// Returns the layout of a new directory.
    pub fn new(root: &Path) -> DataDir {
        DataDir { root: root.to_owned(), files: root.join(FOLDER) }
    }

    /// Finds the member's files.
    ///
    /// # Errors
    /// When the directory cannot be read, or holds two sets of data.
    pub fn locate(root: &Path) -> io::Result<DataDir> {
        let folder = root.join(FOLDER);
        let (is_flat, is_nested) = (has_log(root)?, folder.is_dir() && has_log(&folder)?);
        let of_etcd: Vec<&str> =
            ["wal", "snap"].into_iter().filter(|name| folder.join(name).is_dir()).collect();
        if !of_etcd.is_empty() && (is_flat || is_nested) {
            return Err(beside_etcd(root, &of_etcd));
        }
        if is_flat && is_nested {
            return Err(two_members(root));
        }
        Ok(DataDir { root: root.to_owned(), files: if is_flat { root.to_owned() } else { folder } })
    }

    /// Does the same for a tool that only examines a directory. Without `member/`, the files are
    /// looked for in `root`, so that errors are about the path that was given.
    ///
    /// # Errors
    /// Those of [`DataDir::locate`].
    pub fn existing(root: &Path) -> io::Result<DataDir> {
        let dir = DataDir::locate(root)?;
        Ok(if dir.files.is_dir() { dir } else { DataDir { files: root.to_owned(), ..dir } })
    }

    /// Returns the files of a restore into this directory that is running or was interrupted.
    pub fn unfinished_restore(&self) -> Option<PathBuf> {
        whole_files::unfinished(&self.root.join(FOLDER)).pop()
    }

    /// Creates the directory of the files if it is missing.
    pub(crate) fn create(&self) -> io::Result<FileDisk> {
        self.remove_old_guard()?;
        FileDisk::create(&self.files)
    }

    /// Removes the guard of the old layout, whose log is gone.
    pub(crate) fn remove_old_guard(&self) -> io::Result<()> {
        if is_own_text(&self.files) { fs::remove_file(&self.files) } else { Ok(()) }
    }

    /// Keeps etcd from starting on this directory. In the old layout, `member` itself is the guard.
    pub(crate) fn guard(&self) -> io::Result<()> {
        let folder = self.root.join(FOLDER);
        let (parent, name) = if folder.is_dir() { (&folder, GUARD) } else { (&self.root, FOLDER) };
        let mut guard = match File::create_new(parent.join(name)) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(()),
            guard => guard?,
        };
        // An empty file has the same effect, so a full disk does not matter.
        let _ = guard.write_all(GUARD_TEXT.as_bytes());
        if self.files == self.root {
            warn!(
                data = %self.root.display(),
                "this data directory has its files at the top, not in member/, so removing or \
                 replacing member/ neither wipes nor restores it; handle the whole directory"
            );
        } else if has_log(&self.files)? {
            warn!(
                data = %self.root.display(),
                "member/snap was removed, but the member still has its data; to wipe a member, \
                 remove all of member/"
            );
        }
        whole_files::sync_directory(parent)
    }
}

/// Returns whether a directory holds a member's log; one that does not exist holds none.
pub fn has_log(path: &Path) -> io::Result<bool> {
    match FileDisk::open_read_only(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        disk => Wal::exists(&disk?).map_err(io::Error::other),
    }
}

fn beside_etcd(root: &Path, folders: &[&str]) -> io::Error {
    let folders: Vec<String> = folders.iter().map(|name| format!("{FOLDER}/{name}")).collect();
    let (root, folders) = (absolute_word(root), folders.join(" "));
    io::Error::other(format!(
        "it holds two sets of data, Raft-KV's and etcd's ({folders}); nothing was changed. To keep \
         Raft-KV's, run `cd {root} && mv {folders} \"$(mktemp -d -p .)\"`. To use etcd's, \
         run `raft-kv snapshot restore` on its snapshot, with an empty --data-dir"
    ))
}

fn two_members(root: &Path) -> io::Error {
    let root = absolute_word(root);
    io::Error::other(format!(
        "it holds two sets of data, one at its top and one in member/; nothing was changed. To \
         keep the one at the top, run `cd {root} && mv member \"$(mktemp -d -p .)\"`. To keep \
         member/, as after a restore, run `cd {root} && mv $(ls | grep -E \
         '^(META|MEMBERS|ADVERTISED|ARCHIVE|FORCED|LOCK|raft-kv[.]reserve)|\
         [0-9a-f]{{16}}[.](wal|checkpoint|data)') \"$(mktemp -d -p .)\"`"
    ))
}

/// Returns the absolute path as one word for a shell.
fn absolute_word(path: &Path) -> String {
    quoting::shell_word(std::path::absolute(path).unwrap_or_else(|_| path.to_owned()))
}
