//! Measures whether a member is behind, with a linearizable read at each interval.
//!
//! The commit index in a leader's messages cannot show this, because those messages are as late as
//! the entries, and come from a deposed leader too. A confirmed read proves that its index covered
//! everything that was committed when the read began.

use super::Times;
use raft::{Index, ReadId};
use std::collections::VecDeque;

/// The reads that measure the lag.
#[derive(Debug, Default)]
pub(crate) struct Lag {
    /// The tick at which the read in flight began.
    asked_at: Option<u64>,
    due_at: u64,
    /// The beginning and the index of confirmed reads whose index is not reached yet.
    confirmed: VecDeque<(u64, Index)>,
    /// The last tick of which this member is known to hold all committed entries.
    current_at: Option<u64>,
    was_current: bool,
}

impl Lag {
    /// The id of these reads. Those of clients count from 1.
    pub(crate) const READ: ReadId = ReadId(0);

    pub(crate) fn is_due(&self, now: u64) -> bool {
        self.asked_at.is_none() && self.due_at <= now
    }

    pub(crate) fn on_asked(&mut self, now: u64, times: Times) {
        (self.asked_at, self.due_at) = (Some(now), now + times.interval);
        // Reaching these would no longer make the member current.
        self.confirmed.retain(|(at, _)| at + times.timeout >= now);
    }

    pub(crate) fn on_confirmed(&mut self, index: Index) {
        // An index of an earlier leader may lie beyond the log of this one.
        self.confirmed.iter_mut().for_each(|(_, earlier)| *earlier = index.min(*earlier));
        self.confirmed.extend(self.asked_at.take().map(|at| (at, index)));
    }

    pub(crate) fn on_lost(&mut self) {
        (self.asked_at, self.due_at) = (None, 0);
    }

    /// Notes the last entry that is applied and synced. Returns whether that completes a read.
    pub(crate) fn advance(&mut self, reached: Index) -> bool {
        let before = self.current_at;
        while let Some((at, _)) = self.confirmed.pop_front_if(|(_, index)| *index <= reached) {
            self.current_at = Some(at);
        }
        self.current_at != before
    }

    /// Returns whether the member is behind. It stays so until its lag has halved, so that a lag
    /// near the limit does not make probes flap.
    pub(crate) fn is_behind(&mut self, now: u64, times: Times) -> bool {
        let lag_max = if self.was_current { times.timeout } else { times.timeout / 2 };
        self.was_current = self.current_at.is_some_and(|at| now - at <= lag_max);
        !self.was_current
    }
}
