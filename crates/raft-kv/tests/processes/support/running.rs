//! A client command that runs beside a test.

use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::timeout;

use super::command::{BINARY, Run as _, isolated};

/// The time after which a wait for a command fails.
pub const LIMIT: Duration = Duration::from_secs(30);

/// A running `raft-kv`, which is killed when this value is dropped.
pub struct Running {
    pub child: Child,
    lines: UnboundedReceiver<String>,
}

impl Running {
    pub fn start(endpoints: &[String], words: &str) -> Running {
        let mut command = isolated(BINARY);
        command.endpoints(endpoints).words(words);
        let (output, writer) = std::io::pipe().unwrap();
        command.stdin(Stdio::piped()).stdout(writer.try_clone().unwrap()).stderr(writer);
        let (sender, lines) = unbounded_channel();
        std::thread::spawn(move || {
            BufReader::new(output).lines().try_for_each(|line| sender.send(line.unwrap()))
        });
        Running { child: command.spawn().unwrap(), lines }
    }

    /// Waits for a line of standard output or standard error that begins with `text`, and returns
    /// it.
    pub async fn prints(&mut self, text: &str) -> String {
        let mut seen: Vec<String> = Vec::new();
        while !seen.last().is_some_and(|line| line.starts_with(text)) {
            let line = timeout(LIMIT, self.lines.recv()).await.ok().flatten();
            seen.push(line.unwrap_or_else(|| panic!("no {text:?} in {seen:?}")));
        }
        seen.pop().unwrap()
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
