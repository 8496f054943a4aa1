//! Progress of long work on standard error: a bar on a terminal, else a line now and then.

use std::io::{IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

/// Work that is shorter than this shows nothing on a terminal. Also the time between two drawings.
const DRAW_INTERVAL: Duration = Duration::from_millis(100);
/// The same for lines in a log.
const LINE_INTERVAL: Duration = Duration::from_secs(5);
const BAR_CELLS: u64 = 30;

/// The progress of one step. Its bar is erased when it is dropped.
#[derive(Debug)]
pub struct Progress {
    label: &'static str,
    shows_size: bool,
    is_terminal: bool,
    is_drawn: bool,
    shown_at: Instant,
}

impl Progress {
    /// Begins a step, whose `label` is a verb such as `writing`.
    pub fn new(label: &'static str) -> Progress {
        let is_terminal = std::io::stderr().is_terminal();
        Progress { label, shows_size: true, is_terminal, is_drawn: false, shown_at: Instant::now() }
    }

    /// Begins a step whose parts need not be bytes, so that only a percentage is shown.
    pub fn without_size(label: &'static str) -> Progress {
        let mut progress = Progress::new(label);
        progress.shows_size = false;
        progress
    }

    /// Continues with another step, without restarting the interval between two drawings.
    pub fn rename(&mut self, label: &'static str) {
        self.label = label;
    }

    /// Notes that `done` of about `total` bytes, or other parts, are done.
    pub fn set(&mut self, done: u64, total: u64) {
        if self.shown_at.elapsed() < if self.is_terminal { DRAW_INTERVAL } else { LINE_INTERVAL } {
            return;
        }
        self.shown_at = Instant::now();
        let (label, total) = (self.label, total.max(done).max(1));
        let part = |whole: u64| (u128::from(done) * u128::from(whole) / u128::from(total)) as usize;
        let mut amount = format!("{:3}%", part(100));
        if self.shows_size {
            amount += &format!(" of {} MiB", total.div_ceil(1 << 20));
        }
        let text = if self.is_terminal {
            self.is_drawn = true;
            let (bar, width) = ("#".repeat(part(BAR_CELLS)), BAR_CELLS as usize);
            format!("\r{label} [{bar:width$}] {amount}\x1b[K")
        } else {
            format!("{label}: {amount}\n")
        };
        let _ = std::io::stderr().write_all(text.as_bytes());
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_drawn {
            let _ = std::io::stderr().write_all(b"\r\x1b[K");
        }
    }
}
