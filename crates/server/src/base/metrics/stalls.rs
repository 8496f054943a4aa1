//! The recent times at which a part of the member kept requests waiting. A slow request is compared
//! with them afterwards, so that fast requests need no timestamps on their way.

use crate::base::limits::{STALL_MIN, STALLS_MAX};
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The stalls of each kind.
#[derive(Default)]
pub struct AllStalls {
    /// Writes to the log, each from its beginning until it is durable.
    pub disk: Stalls,
    /// Uninterrupted work of the node's thread, which is long only when it applies entries.
    pub apply: Stalls,
    /// Times at which writes waited for capacity in the leader's log.
    pub backlog: Stalls,
}

/// The last stalls of one kind.
#[derive(Default)]
pub struct Stalls(
    /// Taken for a few instructions by the thread that stalls, and for a scan by a slow request.
    Mutex<State>,
);

#[derive(Default)]
struct State {
    /// The beginning of the stall in progress.
    since: Option<Instant>,
    past: VecDeque<(Instant, Instant)>,
}

impl Stalls {
    /// Begins a stall, unless one is in progress.
    pub fn begin(&self, now: Instant) {
        self.lock().since.get_or_insert(now);
    }

    /// Ends the stall in progress, and returns its duration. A short one is not kept.
    pub fn end(&self, now: Instant) -> Option<Duration> {
        let mut state = self.lock();
        let since = state.since.take()?;
        let duration = now - since;
        if duration >= STALL_MIN {
            if state.past.len() == STALLS_MAX {
                state.past.pop_front();
            }
            state.past.push_back((since, now));
        }
        Some(duration)
    }

    /// Returns the parts of an interval that the stalls cover, longest first.
    pub fn overlaps(&self, from: Instant, until: Instant) -> Vec<Duration> {
        let state = self.lock();
        let recent = state.past.iter().rev().copied().take_while(|(_, end)| *end > from);
        let stalls = state.since.map(|since| (since, until)).into_iter().chain(recent);
        let mut parts: Vec<_> =
            stalls.map(|(begin, end)| end.min(until) - begin.max(from)).collect();
        parts.sort_unstable_by(|a, b| b.cmp(a));
        parts
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlaps_are_clipped_and_include_the_stall_in_progress() {
        let (stalls, zero) = (Stalls::default(), Instant::now());
        let at = |millis| zero + Duration::from_millis(millis);
        for (begin, end) in [(0, 40), (50, 120), (130, 131), (140, 190)] {
            stalls.begin(at(begin));
            stalls.begin(at(end));
            assert_eq!(stalls.end(at(end)), Some(at(end) - at(begin)));
        }
        assert_eq!(stalls.end(at(200)), None);
        stalls.begin(at(270));
        assert_eq!(stalls.overlaps(at(100), at(300)), [50, 30, 20].map(Duration::from_millis));
    }
}
