//! Runs a program at a pseudo-terminal of its own.

use std::fs::{File, OpenOptions};
use std::io::{Read, Write};
use std::process::{Child, Command, ExitStatus};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{LocalModes, Winsize, tcgetattr, tcsetwinsize};

/// Timeout for everything, on a machine that is busy.
const LIMIT: Duration = Duration::from_secs(60);

/// The user's side of the terminal. Dropping it closes the terminal.
pub struct Terminal {
    master: File,
    /// Output that was not waited for yet.
    unread: String,
    pub child: Child,
}

impl Terminal {
    /// Runs a program as the leader of a session at a new terminal.
    pub fn run(command: &Command) -> Terminal {
        // No other process may have it, or it stays open when it is closed here.
        let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
        let master = openpt(flags).unwrap();
        grantpt(&master).unwrap();
        unlockpt(&master).unwrap();
        let size = Winsize { ws_row: 50, ws_col: 200, ws_xpixel: 0, ws_ypixel: 0 };
        tcsetwinsize(&master, size).unwrap();
        let path = ptsname(&master, Vec::new()).unwrap().into_string().unwrap();
        let slave = OpenOptions::new().read(true).write(true).open(path).unwrap();
        let mut session = Command::new("setsid");
        session.arg("--ctty").arg(command.get_program()).args(command.get_args());
        session.env("TERM", "xterm");
        for (name, value) in command.get_envs() {
            match value {
                Some(value) => session.env(name, value),
                None => session.env_remove(name),
            };
        }
        if let Some(folder) = command.get_current_dir() {
            session.current_dir(folder);
        }
        session.stdin(slave.try_clone().unwrap());
        let child = session.stdout(slave.try_clone().unwrap()).stderr(slave).spawn().unwrap();
        Terminal { master: File::from(master), unread: String::new(), child }
    }

    pub fn type_keys(&mut self, keys: &str) {
        self.master.write_all(keys.as_bytes()).unwrap();
    }

    /// Waits until this text is written, and returns the output before it.
    pub fn wait_for(&mut self, text: &str) -> String {
        let deadline = Instant::now() + LIMIT;
        loop {
            if let Some(at) = self.unread.find(text) {
                let rest = self.unread.split_off(at + text.len());
                return std::mem::replace(&mut self.unread, rest);
            }
            assert!(self.read(), "the program ended without {text:?}: {}", self.unread);
            assert!(Instant::now() < deadline, "no {text:?} within {LIMIT:?} in: {}", self.unread);
        }
    }

    /// Reads the output that exists or comes in a moment. Returns false once nobody has the
    /// terminal open.
    fn read(&mut self) -> bool {
        let moment = Timespec { tv_sec: 0, tv_nsec: 20_000_000 };
        if poll(&mut [PollFd::new(&self.master, PollFlags::IN)], Some(&moment)) == Ok(0) {
            return true;
        }
        let mut bytes = [0; 4096];
        let read = self.master.read(&mut bytes);
        self.unread += &String::from_utf8_lossy(&bytes[..*read.as_ref().unwrap_or(&0)]);
        read.is_ok()
    }

    /// Whether the terminal is in raw mode: keys are passed on one by one, ctrl-C included.
    pub fn is_raw(&self) -> bool {
        !tcgetattr(&self.master)
            .unwrap()
            .local_modes
            .contains(LocalModes::ISIG | LocalModes::ICANON)
    }

    /// Waits until the program has ended.
    pub fn wait(&mut self) -> ExitStatus {
        while self.child.try_wait().unwrap().is_none() && self.read() {}
        wait(&mut self.child)
    }

    /// Waits until the program has ended, and returns the output that was not waited for.
    pub fn finish(&mut self) -> (ExitStatus, String) {
        let deadline = Instant::now() + LIMIT;
        while self.read() {
            assert!(Instant::now() < deadline, "it runs on after {LIMIT:?}: {}", self.unread);
        }
        (wait(&mut self.child), std::mem::take(&mut self.unread))
    }

    /// Closes the terminal, as when its window is closed.
    pub fn close(self) -> Child {
        self.child
    }
}

/// Waits for the end of a process.
pub fn wait(child: &mut Child) -> ExitStatus {
    let deadline = Instant::now() + LIMIT;
    loop {
        if let Some(status) = child.try_wait().unwrap() {
            return status;
        }
        if Instant::now() > deadline {
            let _ = child.kill();
            panic!("it runs on after {LIMIT:?}");
        }
        std::thread::sleep(Duration::from_millis(10));
    }
}
