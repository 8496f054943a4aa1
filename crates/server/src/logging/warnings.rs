//! Warnings about frequent events: one line in a while.

use crate::limits::{PEER_WARNING_INTERVAL, PEER_WARNINGS_MAX, WARNING_INTERVAL};
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;
use tracing::warn;

/// Counts an event, and tells when a line about it is due.
pub struct WarnInterval {
    /// The time of the last line, and the count since; taken for a few instructions.
    state: Mutex<(Option<Instant>, u64)>,
}

impl WarnInterval {
    /// Creates a count of zero.
    pub const fn new() -> WarnInterval {
        WarnInterval { state: Mutex::new((None, 0)) }
    }

    /// Counts one event. Returns the count since the last line, if one is due now.
    pub fn count(&self, now: Instant) -> Option<u64> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let (last, times) = &mut *state;
        *times += 1;
        if last.is_some_and(|last| now.duration_since(last) < WARNING_INTERVAL) {
            return None;
        }
        *last = Some(now);
        Some(std::mem::take(times))
    }
}

/// Logs a warning, unless the same line was logged a moment ago.
pub fn warn_rate_limited(line: String) {
    /// The time at which each line was last logged. Taken by threads that log, for a look-up and an
    /// insertion.
    static RECENT: Mutex<BTreeMap<String, Instant>> = Mutex::new(BTreeMap::new());
    let now = Instant::now();
    {
        let mut recent = RECENT.lock().unwrap_or_else(PoisonError::into_inner);
        recent.retain(|_, since| now.duration_since(*since) < PEER_WARNING_INTERVAL);
        if recent.contains_key(&line) || recent.len() >= PEER_WARNINGS_MAX {
            return;
        }
        recent.insert(line.clone(), now);
    }
    warn!("{line}");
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
