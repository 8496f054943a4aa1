//! Client commands that go on in the background, as a shell's do after `&`.

use rustix::process::{Pid, Signal, getpid, kill_process_group};
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, PipeReader, pipe};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::SyncSender;

use super::cluster::{PARENT, wait};
use super::display::print_line;
use super::error::{Context, Error, Result};

/// The commands that run in the background. Each line that one writes is news, behind its number.
pub struct Background {
    news: SyncSender<String>,
    running: BTreeMap<u32, (String, Child)>,
    last: u32,
}

impl Background {
    pub fn new(news: SyncSender<String>) -> Background {
        Background { news, running: BTreeMap::new(), last: 0 }
    }

    /// Starts a command, and says its number.
    pub fn start(&mut self, line: &str, mut command: Command) -> Result {
        let (output, writer) = pipe().context("cannot create a pipe")?;
        command
            // A group of its own: ctrl-C at the terminal is not for it.
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(writer.try_clone().context("cannot duplicate a pipe")?)
            .stderr(writer);
        let child = command.env(PARENT, getpid().to_string()).spawn();
        let child = child.context("cannot run the command")?;
        self.last += 1;
        let (number, news) = (self.last, self.news.clone());
        print_line(format_args!(
            "[{number}] running in the background; stop it with `kill %{number}`"
        ));
        self.running.insert(number, (line.to_owned(), child));
        std::thread::spawn(move || pass_on(output, number, &news));
        Ok(())
    }

    /// Ends a command, named `%N`.
    pub fn end(&mut self, name: &str) -> Result {
        self.forget_ended();
        let number = name.strip_prefix('%').and_then(|number| number.parse().ok());
        let (_, mut child) = number
            .and_then(|number| self.running.remove(&number))
            .ok_or_else(|| Error(format!("no background command {name}{}", self.list())))?;
        interrupt(&child);
        wait(&mut child).map(drop)
    }

    fn list(&self) -> String {
        let running =
            self.running.iter().map(|(number, (line, _))| format!("; %{number} is `{line}`"));
        running.collect()
    }

    /// Forgets the commands that ended by themselves.
    fn forget_ended(&mut self) {
        self.running.retain(|_, (_, child)| matches!(child.try_wait(), Ok(None)));
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        self.running.values().for_each(|(_, child)| interrupt(child));
        for (_, child) in self.running.values_mut() {
            let _ = wait(child);
        }
    }
}

/// Asks a command to end, as ctrl-C does: it may want to leave something behind in order. What it runs itself is asked, too, for it may
/// wait for that.
fn interrupt(child: &Child) {
    let _ = kill_process_group(Pid::from_child(child), Signal::INT);
}

fn pass_on(output: PipeReader, number: u32, news: &SyncSender<String>) {
    for line in BufReader::new(output).split(b'\n').map_while(|line| line.ok()) {
        let _ = news.send(format!("[{number}] {}", String::from_utf8_lossy(&line)));
    }
    let _ = news.send(format!("[{number}] exited"));
}
