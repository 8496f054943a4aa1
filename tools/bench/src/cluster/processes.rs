//! Starts child processes that do not outlive this one.

use std::io::Seek;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::error::{Context, Error, Result};
use crate::interrupt;

/// Prepares a command that the kernel kills if this process is killed, where there is `setpriv`. It
/// runs in a group of its own: a ctrl-C at the terminal is for this process, which then stops the
/// others.
pub fn command(words: &[String]) -> Command {
    let setpriv = Path::new("/usr/bin/setpriv");
    let mut command = if setpriv.exists() {
        let mut command = Command::new(setpriv);
        command.args(["--pdeathsig", "KILL", "--"]).arg(&words[0]);
        command
    } else {
        Command::new(&words[0])
    };
    command.args(&words[1..]).process_group(0).stdin(Stdio::null());
    // These could lead a member or a client to real data.
    for (name, _) in std::env::vars_os() {
        if ["ETCD", "RAFTKV_"].iter().any(|it| name.to_string_lossy().starts_with(it)) {
            command.env_remove(name);
        }
    }
    command
}

/// Runs a command to its end, and fails with its last line of errors unless it succeeds.
pub fn run(words: &[String], limit: Duration) -> Result {
    let what = words.join(" ");
    let mut errors = tempfile::tempfile().context(&what)?;
    let stderr = errors.try_clone().context(&what)?;
    let mut child = command(words).stdout(Stdio::null()).stderr(stderr).spawn().context(&what)?;
    let status = interrupt::wait(&mut child, limit, &what)?;
    if status.success() {
        return Ok(());
    }
    let text = errors.rewind().and_then(|()| std::io::read_to_string(errors)).context(&what)?;
    Err(Error(format!("{what} ended ({status}): {}", text.lines().last().unwrap_or_default())))
}

/// Processes that are killed when the value is dropped.
pub struct Processes(pub(super) Vec<Child>);

impl Processes {
    /// Starts a process for each command line, and discards what they print.
    pub fn start(commands: impl Iterator<Item = Vec<String>>) -> Result<Processes> {
        let mut processes = Processes(Vec::new());
        for words in commands {
            let child = command(&words).stdout(Stdio::null()).spawn();
            processes.0.push(child.context(&words[0])?);
        }
        Ok(processes)
    }

    pub fn pids(&self) -> Vec<u32> {
        self.0.iter().map(Child::id).collect()
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        for process in &mut self.0 {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}
