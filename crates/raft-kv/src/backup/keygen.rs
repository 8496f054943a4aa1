//! The command `backup keygen`.

use archive::Keys;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

pub(super) fn run(path: &Path) -> Result<(), String> {
    let (id, text) = Keys::generate()?;
    write_new(path, &text).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => {
            format!("{path:?} exists, and an archive may need its key; choose another name")
        }
        _ => format!("cannot write {path:?}: {error}; choose another path"),
    })?;
    super::print(format!(
        "Wrote the key {id} to {}. Give it to every member as --backup-key-file.\n\
         Keep a copy away from the cluster and the archive: nothing can be restored without it.\n",
        path.display()
    ))
}

/// Writes a file for its owner alone, durably.
fn write_new(path: &Path, text: &str) -> io::Result<()> {
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    file.write_all(text.as_bytes())
        .and_then(|()| file.sync_all())
        .and_then(|()| File::open(parent.unwrap_or(Path::new(".")))?.sync_all())
        .inspect_err(|_| _ = fs::remove_file(path))
}
