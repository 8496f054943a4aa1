//! The command that runs under a lock, with all processes that it starts.
//!
//! The command stays in this program's process group, so that it can use the terminal and gets the
//! signals for that group. Its processes are found by their parents in `/proc` instead, which also
//! finds those in a group or session of their own. Without `/proc`, only the command itself is known.

use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, ExitStatus};
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until};

/// Pause between two searches for the processes of a job that is being stopped.
const SEARCH_PAUSE: Duration = Duration::from_millis(20);

/// A running command and its descendants.
pub(crate) struct Job {
    command: Pid,
    /// The `NAME=value` by which the command's orphans are recognized. It is needed only if this
    /// program had children before, as after a script's `exec`, because it adopts their orphans too.
    mark: Option<String>,
    /// The result of the last search. These stay part of the job when their parents exit.
    found: Vec<Pid>,
    exit: JoinHandle<io::Result<ExitStatus>>,
}

impl Job {
    /// Starts a command with an environment variable whose value no other process has.
    pub(crate) fn start(command: &mut Command, name: &str, value: &str) -> io::Result<Job> {
        let has_children = children(&processes().unwrap_or_default(), getpid()).next().is_some();
        // A process whose parent exits then becomes a child of this program, and is still found.
        #[cfg(target_os = "linux")]
        let _ = rustix::process::set_child_subreaper(Some(getpid()));
        let command = Pid::from_child(&command.env(name, value).spawn()?);
        Ok(Job {
            command,
            mark: has_children.then(|| format!("{name}={value}")),
            found: vec![command],
            exit: tokio::task::spawn_blocking(move || reap_until(command)),
        })
    }

    /// Waits for the exit of the command itself. Must not be called again once it has returned.
    pub(crate) async fn wait(&mut self) -> io::Result<ExitStatus> {
        (&mut self.exit).await?
    }

    /// Sends a signal to the command itself.
    pub(crate) fn signal(&self, signal: Signal) {
        let _ = kill_process(self.command, signal);
    }

    /// Sends SIGTERM to all processes, and SIGKILL to those that are left after `grace`. Returns
    /// when they have exited, with the processes that this user may not kill.
    pub(crate) async fn stop(&mut self, grace: Duration) -> Vec<Pid> {
        let deadline = Instant::now() + grace;
        for process in self.running() {
            let _ = kill_process(process, Signal::TERM);
        }
        while Instant::now() < deadline && !self.running().is_empty() {
            sleep_until(deadline.min(Instant::now() + SEARCH_PAUSE)).await;
        }
        // Repeated, because a process may start another between the search and its signal.
        loop {
            let running = self.running();
            let is_denied = |it: &Pid| kill_process(*it, Signal::KILL) == Err(Errno::PERM);
            let denied: Vec<Pid> = running.iter().copied().filter(is_denied).collect();
            if denied == running {
                return denied;
            }
            sleep(SEARCH_PAUSE).await;
        }
    }

    /// Returns the processes that have not exited. Parents come first, so that a shell gets its
    /// signal before it can continue with its next line.
    fn running(&mut self) -> Vec<Pid> {
        let Some(all) = processes() else {
            return Vec::from_iter((!self.exit.is_finished()).then_some(self.command));
        };
        let is_own = |id: &Pid| {
            self.found.contains(id) || self.mark.as_ref().is_none_or(|it| has_variable(*id, it))
        };
        let (mut found, mut next) = (Vec::from_iter(children(&all, getpid()).filter(is_own)), 0);
        while let Some(&parent) = found.get(next) {
            found.extend(children(&all, parent));
            next += 1;
        }
        self.found.clone_from(&found);
        found
    }
}

/// Returns whether a process was started with this `NAME=value`.
fn has_variable(process: Pid, variable: &str) -> bool {
    let all = std::fs::read(format!("/proc/{}/environ", process.as_raw_nonzero()));
    all.is_ok_and(|all| all.split(|byte| *byte == 0).any(|it| it == variable.as_bytes()))
}

/// Waits for a child, and meanwhile collects the adopted processes that exit.
fn reap_until(command: Pid) -> io::Result<ExitStatus> {
    loop {
        match rustix::process::wait(WaitOptions::empty()) {
            Ok(Some((id, status))) if id == command => {
                return Ok(ExitStatus::from_raw(status.as_raw()));
            }
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

#[derive(Debug, PartialEq)]
struct Process {
    id: Pid,
    parent: Pid,
}

fn children(all: &[Process], parent: Pid) -> impl Iterator<Item = Pid> {
    all.iter().filter(move |process| process.parent == parent).map(|process| process.id)
}

/// Lists the running processes, unless `/proc` is missing or has the ids of another namespace.
fn processes() -> Option<Vec<Process>> {
    if std::fs::read_link("/proc/self").ok()?.to_str()? != std::process::id().to_string() {
        return None;
    }
    let read = |entry: std::fs::DirEntry| {
        let id = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        let stat = std::fs::read(entry.path().join("stat")).ok()?;
        Some(Process { id, parent: parent_if_running(&String::from_utf8_lossy(&stat))? })
    };
    Some(std::fs::read_dir("/proc").ok()?.flatten().filter_map(read).collect())
}

/// Returns the parent in the text of `/proc/PID/stat`, unless the process has exited.
fn parent_if_running(stat: &str) -> Option<Pid> {
    // The program's name is in parentheses, and may have any characters.
    let fields: Vec<&str> = stat.rsplit_once(") ")?.1.split(' ').collect();
    let (state, parent, threads) = (*fields.first()?, fields.get(1)?, *fields.get(17)?);
    // A process also counts as a zombie if only its first thread has exited.
    let has_exited = matches!(state, "Z" | "X") && matches!(threads, "0" | "1");
    Pid::from_raw(parent.parse().ok().filter(|_| !has_exited)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_runs_until_its_last_thread_has_exited() {
        let parent = |state, threads| {
            parent_if_running(&format!("9 (a) Z 1 b) {state} 7 {}{threads} 0", "0 ".repeat(15)))
        };
        let seven = Pid::from_raw(7);
        assert_eq!([parent("S", 1), parent("Z", 2), parent("Z", 1)], [seven, seven, None]);
    }
}
