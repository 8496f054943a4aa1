//! Lets a member that runs as root create its files for the owner of its data directory.

use std::io;
use std::path::Path;

/// Makes the directory's owner the effective user and group of this thread, and of those that it
/// starts. They keep root's capabilities, because keys and older files may belong to root. Does
/// nothing if the process is not root's.
///
/// # Errors
/// When it may not change its user.
#[cfg(target_os = "linux")]
pub fn create_files_for_owner_of(directory: &Path) -> io::Result<()> {
    use rustix::process::{self, Gid, Uid};
    use rustix::thread;
    use std::os::unix::fs::MetadataExt as _;

    let Ok(owner) = directory.metadata() else { return Ok(()) };
    if !process::getuid().is_root() || owner.uid() == 0 {
        return Ok(());
    }
    let mut capabilities = thread::capabilities(None)?;
    let death_signal = process::parent_process_death_signal().unwrap_or_default();
    thread::set_thread_res_gid(None, Gid::from_raw(owner.gid()), None)?;
    thread::set_thread_res_uid(None, Uid::from_raw(owner.uid()), None)?;
    // The change has cleared both.
    capabilities.effective = capabilities.permitted;
    thread::set_capabilities(None, capabilities)?;
    Ok(process::set_parent_process_death_signal(death_signal)?)
}

/// Undoes [`create_files_for_owner_of`] for this thread. A program that it executes would otherwise
/// begin without root's capabilities.
///
/// # Errors
/// When it may not change its user.
#[cfg(target_os = "linux")]
pub fn return_to_root() -> io::Result<()> {
    use rustix::{process, thread};

    if process::getuid().is_root() && !process::geteuid().is_root() {
        let death_signal = process::parent_process_death_signal().unwrap_or_default();
        thread::set_thread_res_uid(None, process::getuid(), None)?;
        thread::set_thread_res_gid(None, process::getgid(), None)?;
        process::set_parent_process_death_signal(death_signal)?;
    }
    Ok(())
}

/// Does nothing, because a thread cannot keep root's rights under another user.
#[cfg(not(target_os = "linux"))]
pub fn create_files_for_owner_of(_: &Path) -> io::Result<()> {
    Ok(())
}

/// Does nothing, because the user has not changed.
#[cfg(not(target_os = "linux"))]
pub fn return_to_root() -> io::Result<()> {
    Ok(())
}
