//! A disk whose syncs take a fixed time: ext4 on a loop device over [`crate::delayed_file`].
//!
//! The loop device turns each flush into an `fsync` of that file, so the delay applies to every kind
//! of sync of any program. It needs neither `dm-delay` nor `null_blk`, which many kernels lack.

use std::fs::File;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use super::{Processes, Testbed, command};
use crate::error::{Context, Error, Result};

/// A mounted file system, which is unmounted and discarded when the value is dropped.
pub struct DelayedDisk {
    folder: String,
    image: String,
    server: Processes,
}

impl DelayedDisk {
    /// Creates `folder`, and mounts an empty file system on it. Without a delay, that has a journal.
    pub fn mount(testbed: &Testbed, folder: &Path, sync_time: Duration) -> Result<DelayedDisk> {
        let image = folder.with_extension("image").display().to_string();
        let folder = folder.display().to_string();
        let mut disk = DelayedDisk { folder, image, server: Processes(Vec::new()) };
        let needs = "a delayed disk needs root, FUSE, loop devices, mount and mkfs.ext4";
        disk.serve_image(&testbed.programs.this, sync_time).context(needs)?;
        // With a journal, a sync that changes metadata would take the delay twice.
        disk.mount_image(sync_time.is_zero()).context(needs)?;
        Ok(disk)
    }

    /// Returns the process ids of the disk's server.
    pub fn pids(&self) -> Vec<u32> {
        self.server.pids()
    }

    fn serve_image(&mut self, bench: &Path, sync_time: Duration) -> Result {
        let device = File::options().read(true).write(true).open("/dev/fuse");
        let device = device.context("/dev/fuse")?;
        File::create_new(&self.image).context(&self.image)?;
        let options = "fd=0,rootmode=100000,user_id=0,group_id=0";
        let mount = ["mount", "--internal-only", "-t", "fuse", "-o", options, "bench", &self.image];
        run(&mount, device.try_clone().context("/dev/fuse")?.into())?;
        let sync = format!("--sync-micros={}", sync_time.as_micros());
        let words = [bench.display().to_string(), "delayed-file".to_owned(), sync];
        self.server.0.push(command(&words).stdin(device).spawn().context(&words[0])?);
        Ok(())
    }

    fn mount_image(&self, has_journal: bool) -> Result {
        let journal = if has_journal { "-Ohas_journal" } else { "-O^has_journal" };
        run(&["mkfs.ext4", "-q", journal, "-Enodiscard", &self.image], Stdio::null())?;
        std::fs::create_dir(&self.folder).context(&self.folder)?;
        run(&["mount", "-o", "loop,noinit_itable", &self.image, &self.folder], Stdio::null())?;
        std::fs::remove_dir(Path::new(&self.folder).join("lost+found")).context(&self.folder)
    }
}

impl Drop for DelayedDisk {
    fn drop(&mut self) {
        // The loop device detaches itself. After a failed `mount`, a path may not be mounted.
        for path in [&self.folder, &self.image] {
            let _ = run(&["umount", "--lazy", path], Stdio::null());
        }
    }
}

/// Runs a short command to its end. Unlike [`super::run`], it also does so after a signal.
fn run(words: &[&str], input: Stdio) -> Result {
    let words: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
    let output = command(&words).stdin(input).output().context(&words[0])?;
    if output.status.success() {
        return Ok(());
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    let first = errors.lines().next().unwrap_or_default();
    Err(Error(format!("{} ended ({}): {first}", words[0], output.status)))
}
