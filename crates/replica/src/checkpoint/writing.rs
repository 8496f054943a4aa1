//! The queue of frozen states, and whether the checkpoint thread is writing one.

use crate::state::frozen::FrozenState;
use raft::Index;
use std::collections::VecDeque;

/// Maximum number of queued states. Each keeps memory from being freed, and writes never wait for
/// a checkpoint, so a further state replaces the newest one in the queue.
const QUEUED_MAX: usize = 4;

/// Checkpoints that are due and not yet on disk. One is written at a time.
#[derive(Debug, Default)]
pub(super) struct Writing {
    /// Oldest first.
    queue: VecDeque<FrozenState>,
    thread: Thread,
}

/// The activity of the checkpoint thread.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Thread {
    #[default]
    Idle,
    /// Writes at a limited rate, which leaves the disk to the log.
    Throttled,
    /// Writes at full speed, because more work is queued.
    Hurried,
}

impl Writing {
    /// Queues a state for which a checkpoint is due.
    pub(super) fn push(&mut self, state: FrozenState) {
        self.queue.truncate(QUEUED_MAX - 1);
        self.queue.push_back(state);
    }

    /// Discards the queued states, because a later checkpoint was installed.
    pub(super) fn clear(&mut self) {
        self.queue.clear();
    }

    pub(super) fn has_queued(&self) -> bool {
        !self.queue.is_empty()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.thread == Thread::Idle
    }

    /// Returns the next state to write, if the thread is idle and the log is `durable` up to that
    /// state. A checkpoint must hold no entry that the log on the same disk may still lose.
    pub(super) fn begin_next(&mut self, durable: Index) -> Option<FrozenState> {
        let is_idle = self.is_idle();
        let state = self.queue.pop_front_if(|state| is_idle && state.at().index <= durable)?;
        self.begin();
        Some(state)
    }

    /// Notes that the thread was given a state to write.
    pub(super) fn begin(&mut self) {
        self.thread = Thread::Throttled;
    }

    /// Stops throttling the current write. Returns whether the thread must be notified.
    pub(super) fn hurry(&mut self) -> bool {
        let is_throttled = self.thread == Thread::Throttled;
        if is_throttled {
            self.thread = Thread::Hurried;
        }
        is_throttled
    }

    /// Notes that the write succeeded or failed.
    pub(super) fn end(&mut self) {
        self.thread = Thread::Idle;
    }

    pub(super) fn assert_invariants(&self, applied: Index, durable: Index) {
        let indexes = || self.queue.iter().map(|state| state.at().index);
        assert!(self.queue.len() <= QUEUED_MAX, "the queue of frozen states is bounded");
        assert!(indexes().chain([applied]).is_sorted(), "states are queued as they are applied");
        assert!(
            !self.is_idle() || indexes().all(|index| index > durable),
            "a queued state waits only for the checkpoint thread or the log"
        );
    }
}
