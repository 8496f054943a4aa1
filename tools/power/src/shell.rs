//! Runs shell commands, through which this process uses the file systems under test.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// The working directory, on a tmpfs that only this process and its children see.
pub const HOME: &str = "/run/power";
/// The prefix that runs a command as the service's user, who has no privileges.
pub const AS_SERVICE: &str = "setpriv --reuid=65534 --regid=65534 --clear-groups";
/// Ends a wait that hangs.
pub const TIMEOUT: Duration = Duration::from_secs(120);

/// The result of a step, with a message for the developer.
pub type Result<T = ()> = std::result::Result<T, String>;

/// Prepares a script. It has no variable of the caller's, which could name a real cluster.
pub fn command(script: &str) -> Command {
    let mut command = Command::new("/bin/sh");
    command.args(["-ec", script]).stdin(Stdio::null()).env_clear();
    command.env("PATH", format!("{HOME}/bin:/usr/sbin:/usr/bin:/sbin:/bin"));
    command
}

/// Runs a script that must succeed, and returns its output.
pub fn run(script: &str) -> Result<String> {
    let output = command(script).output().map_err(|error| format!("`{script}`: {error}"))?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        return Err(format!("`{script}` ended with {}:\n{text}{errors}", output.status));
    }
    Ok(text)
}

/// Waits until a condition holds.
pub fn until(what: &str, mut holds: impl FnMut() -> Result<bool>) -> Result {
    let began = Instant::now();
    while !holds()? {
        if began.elapsed() > TIMEOUT {
            return Err(format!("timed out waiting until {what}"));
        }
        std::thread::sleep(Duration::from_millis(5).max(began.elapsed() / 20));
    }
    Ok(())
}

/// Fails with a message unless a condition holds.
pub fn require(holds: bool, message: impl Into<String>) -> Result {
    if holds { Ok(()) } else { Err(message.into()) }
}
