//! Warnings about frequent events: one line in a while.

use crate::base::limits::{PEER_WARNING_INTERVAL, PEER_WARNINGS_MAX, WARNING_INTERVAL};
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use tracing::warn;

/// Counts an event, and tells when a line about it is due.
pub struct WarnInterval {
    /// The time of the last line, and the count since; taken for a few instructions.
    state: Mutex<(Option<Instant>, u64)>,
    interval: Duration,
}

impl WarnInterval {
    /// Creates a count of zero.
    pub const fn new() -> WarnInterval {
        WarnInterval::every(WARNING_INTERVAL)
    }

    /// Creates a count of zero, with another interval than the usual one.
    pub const fn every(interval: Duration) -> WarnInterval {
        WarnInterval { state: Mutex::new((None, 0)), interval }
    }

    /// Counts one event. Returns the count since the last line, if one is due now.
    pub fn count(&self, now: Instant) -> Option<u64> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let (last, times) = &mut *state;
        *times += 1;
        if last.is_some_and(|last| now.duration_since(last) < self.interval) {
            return None;
        }
        *last = Some(now);
        Some(std::mem::take(times))
    }
}

/// Counts an event that gets a line each time, unless there are too many in one second.
#[derive(Default)]
pub struct LinesPerSecond {
    /// The beginning of the current second, its lines, and the events without a line since the last.
    state: Mutex<(Option<Instant>, u64, u64)>,
}

impl LinesPerSecond {
    /// Counts one event. If it may be logged, returns the number of earlier ones that were not.
    pub fn count(&self, now: Instant, lines_max: u64) -> Option<u64> {
        let (began, lines, skipped) =
            &mut *self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if began.is_none_or(|began| now.duration_since(began) >= Duration::from_secs(1)) {
            (*began, *lines) = (Some(now), 0);
        }
        *lines += 1;
        *skipped += u64::from(*lines > lines_max);
        (*lines <= lines_max).then(|| std::mem::take(skipped))
    }
}

/// The warnings of one source that were logged a moment ago.
pub struct RecentWarnings {
    /// The time at which each was last logged. Taken for a look-up and an insertion.
    logged: Mutex<BTreeMap<String, Instant>>,
}

impl RecentWarnings {
    /// Creates an empty record.
    pub const fn new() -> RecentWarnings {
        RecentWarnings { logged: Mutex::new(BTreeMap::new()) }
    }

    /// Returns whether this warning may be logged now, and records it if so.
    pub fn is_due(&self, warning: &str) -> bool {
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        logged.retain(|_, since| now.duration_since(*since) < PEER_WARNING_INTERVAL);
        let is_due = !logged.contains_key(warning) && logged.len() < PEER_WARNINGS_MAX;
        if is_due {
            logged.insert(warning.to_owned(), now);
        }
        is_due
    }
}

/// Logs a warning, unless the same line was logged a moment ago.
pub fn warn_rate_limited(line: String) {
    static RECENT: RecentWarnings = RecentWarnings::new();
    if RECENT.is_due(&line) {
        warn!("{line}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_due_at_once_and_then_once_in_a_while() {
        let (warnings, start) = (WarnInterval::new(), Instant::now());
        assert_eq!(warnings.count(start), Some(1));
        assert_eq!(warnings.count(start), None);
        assert_eq!(warnings.count(start + WARNING_INTERVAL / 2), None);
        assert_eq!(warnings.count(start + WARNING_INTERVAL), Some(3));
        assert_eq!(warnings.count(start + WARNING_INTERVAL), None);
    }
}
