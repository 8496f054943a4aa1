//! Reads text files, and replaces them atomically with modes that do not depend on the umask.

use std::fs::{self, File, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _, chown, fchown};
use std::path::{Path, PathBuf};

const FILE_BYTES_MAX: u64 = 4 << 20;

/// Paths with their contents.
pub type Files = Vec<(PathBuf, String)>;

/// The readers of a file or directory, besides its owner.
#[derive(Clone, Copy)]
pub enum Readers {
    Owner,
    Group(u32),
    All,
}

impl Readers {
    /// Returns the mode of a directory, and the group.
    fn access(self) -> (u32, Option<u32>) {
        match self {
            Readers::Owner => (0o700, None),
            Readers::Group(id) => (0o750, Some(id)),
            Readers::All => (0o755, None),
        }
    }
}

/// Reads a file without its byte order mark, and with Unix line endings.
pub fn read(path: &Path) -> Result<String, String> {
    read_if_present(path)?
        .ok_or_else(|| format!("{} is missing; check the path, or put it back", path.display()))
}

pub fn read_if_present(path: &Path) -> Result<Option<String>, String> {
    let mut text = String::new();
    match File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_string(&mut text)) {
        Ok(_) => Ok(Some(text.replace('\u{feff}', "").replace("\r\n", "\n").replace('\r', "\n"))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(format!("cannot read {}: {error}", path.display())),
    }
}

/// Returns whether a file exists with this text.
pub fn has(path: &Path, text: &str) -> bool {
    read(path).is_ok_and(|present| present == text)
}

/// Writes a file durably. A missing directory is created for the same readers.
pub fn write(path: &Path, text: &str, readers: Readers) -> Result<(), String> {
    let (directory, (mode, group)) = (parent(path), readers.access());
    let replace = || -> io::Result<()> {
        create_directory(directory, readers)?;
        let mut file = tempfile::NamedTempFile::new_in(directory)?;
        file.write_all(text.as_bytes())?;
        fchown(file.as_file(), None, group)?;
        file.as_file().set_permissions(Permissions::from_mode(mode & 0o666))?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        File::open(directory)?.sync_all()
    };
    replace().map_err(|error| cannot_write(path, &error))
}

/// Creates a directory unless it exists. All users may read the ancestors that it creates.
pub fn create_directory(path: &Path, readers: Readers) -> io::Result<()> {
    if path.try_exists()? {
        return Ok(());
    }
    let (mode, group) = readers.access();
    create_directory(parent(path), Readers::All)?;
    fs::DirBuilder::new().mode(0o700).create(path)?;
    chown(path, None, group)?;
    fs::set_permissions(path, Permissions::from_mode(mode))?;
    File::open(parent(path))?.sync_all()
}

pub fn parent(path: &Path) -> &Path {
    path.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

pub fn cannot_write(path: &Path, error: &io::Error) -> String {
    format!("cannot write {}: {error}", path.display())
}
