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

    /// Notes that `done` of about `total` bytes, or other parts, are done. A `total` of 0 means
    /// that it is unknown, and shows a plain count.
    pub fn set(&mut self, done: u64, total: u64) {
        if self.shown_at.elapsed() < if self.is_terminal { DRAW_INTERVAL } else { LINE_INTERVAL } {
            return;
        }
        self.shown_at = Instant::now();
        self.is_drawn = self.is_terminal;
        let _ = std::io::stderr().write_all(self.text(done, total).as_bytes());
    }

    fn text(&self, done: u64, total: u64) -> String {
        let (label, is_known, total) = (self.label, total > 0, total.max(done));
        let part = |whole: u64| (u128::from(done) * u128::from(whole) / u128::from(total)) as usize;
        let amount = match (is_known, self.shows_size) {
            (true, true) => format!("{:3}% of {} MiB", part(100), total.div_ceil(1 << 20)),
            (true, false) => format!("{:3}%", part(100)),
            (false, true) => format!("{} MiB", done >> 20),
            (false, false) => done.to_string(),
        };
        match (self.is_terminal, is_known) {
            (true, true) => {
                let (bar, width) = ("#".repeat(part(BAR_CELLS)), BAR_CELLS as usize);
                format!("\r{label} [{bar:width$}] {amount}\x1b[K")
            }
            (true, false) => format!("\r{label}: {amount}\x1b[K"),
            (false, _) => format!("{label}: {amount}\n"),
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_drawn {
            let _ = std::io::stderr().write_all(b"\r\x1b[K");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_total_shows_a_count() {
        let mut progress = Progress::without_size("listing");
        progress.is_terminal = false;
        assert_eq!(progress.text(7000, 0), "listing: 7000\n");
        assert_eq!(progress.text(1, 4), "listing:  25%\n");
        (progress.is_terminal, progress.shows_size) = (true, true);
        assert_eq!(progress.text(0, 0), "\rlisting: 0 MiB\x1b[K");
    }
}
