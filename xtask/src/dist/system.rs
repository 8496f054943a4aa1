//! Programs and files, with errors that name them.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// A result whose error is only printed.
pub type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// Returns the command of the cargo that runs this program, in the workspace.
pub fn cargo() -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or("cargo".into()));
    command.current_dir(xtask::root());
    command
}

/// Runs a program, and returns its standard output.
pub fn output(command: &mut Command) -> Result<String> {
    let program = command.get_program().display().to_string();
    let output = command.env("LC_ALL", "C").stderr(Stdio::inherit()).output();
    let output = output.map_err(|error| format!("cannot run {program}: {error}"))?;
    if !output.status.success() {
        return Err(format!("{program} failed with {}", output.status).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}

/// Reads a text file of the project.
pub fn source(path: &str) -> Result<String> {
    let path = xtask::root().join(path);
    at(&path, fs::read_to_string(&path))
}

/// Writes a file, and creates the directories above it.
pub fn write(path: &Path, bytes: impl AsRef<[u8]>, mode: u32) -> Result<()> {
    at(path, path.parent().map_or(Ok(()), fs::create_dir_all))?;
    at(path, fs::write(path, bytes))?;
    at(path, fs::set_permissions(path, Permissions::from_mode(mode)))
}

/// Copies a file, and creates the directories above the copy.
pub fn copy(from: &Path, to: &Path, mode: u32) -> Result<()> {
    write(to, at(from, fs::read(from))?, mode)
}

/// Removes a directory if it exists.
pub fn remove(folder: &Path) -> Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => at(folder, result),
    }
}

/// Returns the regular files below a directory, sorted and relative to it.
pub fn files(folder: &Path) -> Result<Vec<PathBuf>> {
    let list = output(Command::new("find").arg(folder).args(["-type", "f", "-printf", "%P\\0"]))?;
    let mut paths: Vec<PathBuf> = list.split_terminator('\0').map(PathBuf::from).collect();
    paths.sort();
    Ok(paths)
}

/// Removes the influence of the clock and the umask from a tree.
pub fn settle(root: &Path, time: u64) -> Result<()> {
    let find =
        |words: &[&str]| output(Command::new("find").arg(root).args(words).args(["{}", "+"]));
    find(&["-type", "d", "-exec", "chmod", "00755"])?;
    find(&["-exec", "touch", "--no-dereference", &format!("--date=@{time}")]).map(drop)
}

/// Adds a path to an error.
pub fn at<T>(path: &Path, result: io::Result<T>) -> Result<T> {
    Ok(result.map_err(|error| format!("{}: {error}", path.display()))?)
}
