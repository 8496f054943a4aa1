//! Decides whether a member's disk is slow, from the durations of writes and of probes.

use raft::{Persist, Ticket};
use std::time::Duration;

/// A write is slow if it takes the election timeout divided by this, and at least [`SLOW_MIN`].
const ELECTION_PART: u32 = 5;
const SLOW_MIN: Duration = Duration::from_millis(200);

/// The speed of the disk. The verdict changes when two writes in a row contradict it.
#[derive(Debug, Default)]
pub(crate) struct DiskSpeed {
    slow_from: Duration,
    pub(crate) now: Duration,
    /// The write that is being timed, and its beginning.
    timed: Option<(Ticket, Duration)>,
    was_last_slow: bool,
    is_slow: bool,
}

impl DiskSpeed {
    pub(crate) fn new(election: Duration) -> DiskSpeed {
        DiskSpeed { slow_from: SLOW_MIN.max(election / ELECTION_PART), ..DiskSpeed::default() }
    }

    pub(crate) fn is_slow(&self) -> bool {
        self.is_slow
    }

    pub(crate) fn on_write(&mut self, persist: &Persist) {
        // Promises alone need no sync.
        if !persist.entries.is_empty() || persist.hard_state.is_some() {
            self.timed.get_or_insert((persist.ticket, self.now));
        }
    }

    /// Returns whether a sync has completed.
    pub(crate) fn on_persisted(&mut self, ticket: Ticket) -> bool {
        let synced = self.timed.take_if(|(timed, _)| *timed <= ticket);
        synced.map(|(_, began)| self.note(self.now.saturating_sub(began))).is_some()
    }

    /// Returns whether the next write may change the verdict.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.was_last_slow != self.is_slow
    }

    /// Notes the duration of a durable write.
    pub(crate) fn note(&mut self, took: Duration) {
        let is_slow = took >= self.slow_from;
        if std::mem::replace(&mut self.was_last_slow, is_slow) == is_slow {
            self.is_slow = is_slow;
        }
    }
}
