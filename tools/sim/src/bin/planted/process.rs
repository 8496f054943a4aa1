//! Runs child processes, with or without a time limit.

use crate::Result;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, io};

/// Runs a command. If it fails, the error contains its standard error.
pub(crate) fn succeed(command: &mut Command) -> Result<()> {
    let tool = command.get_program().to_string_lossy().into_owned();
    let ran = command.output().map_err(|error| format!("{tool}: {error}"))?;
    match ran.status.success() {
        true => Ok(()),
        false => Err(format!("{tool}: {}", String::from_utf8_lossy(&ran.stderr).trim())),
    }
}

/// The result of a process.
pub(crate) struct Ran {
    pub(crate) succeeded: bool,
    /// Whether the process was killed because it exceeded its time limit.
    pub(crate) killed: bool,
    pub(crate) output: String,
}

/// Runs a command and writes its output to `log`. Kills its process group after `limit`.
pub(crate) fn run(command: &mut Command, log: &Path, limit: Duration) -> Result<Ran> {
    let tool = command.get_program().to_string_lossy().into_owned();
    let wrong = |error: io::Error| format!("{tool}: {error}");
    let file = fs::File::create(log).map_err(wrong)?;
    let again = file.try_clone().map_err(wrong)?;
    let mut child = command.stdout(file).stderr(again).process_group(0).spawn().map_err(wrong)?;
    let deadline = Instant::now() + limit;
    let (mut killed, mut status) = (false, None);
    while status.is_none() {
        if !killed && Instant::now() > deadline {
            let group = format!("-{}", child.id());
            succeed(Command::new("kill").args(["-KILL", "--", &group]))?;
            killed = true;
        }
        std::thread::sleep(Duration::from_millis(20));
        status = child.try_wait().map_err(wrong)?;
    }
    let output = fs::read(log).map_err(wrong)?;
    let output = String::from_utf8_lossy(&output).into_owned();
    Ok(Ran { succeeded: status.is_some_and(|status| status.success()), killed, output })
}
