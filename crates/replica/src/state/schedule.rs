//! The entries after which checkpoints are due.

use raft::Index;
use wire::checkpoint as pb;

/// The log is kept from the checkpoint on that was due so many checkpoints ago: a peer that was away for a while
/// needs entries only.
const KEPT: usize = 2;

/// The value of `Schedule::since` after an entry that requests a checkpoint.
const REQUESTED: u64 = u64::MAX;

/// The schedule of checkpoints: a function of the log alone, so that all members take theirs after the same entries,
/// however often they start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Schedule {
    /// Bytes of the entries that were applied since the last checkpoint was due.
    since: u64,
    /// The last entries after which one was due, oldest first.
    due: Vec<Index>,
}

impl Schedule {
    /// Notes an applied entry.
    pub(crate) fn note(&mut self, bytes: usize) {
        self.since = self.since.saturating_add(bytes as u64);
    }

    /// Notes that the last entry asks for a checkpoint.
    pub(crate) fn note_request(&mut self) {
        self.since = REQUESTED;
    }

    /// Returns whether at least `bytes` of entries were applied since a checkpoint was last due.
    pub(crate) fn has_reached(&self, bytes: usize) -> bool {
        self.since >= bytes as u64
    }

    /// Returns whether a checkpoint is due after the entry `at`, which was noted last: because the
    /// entry requests it, or because the `interval_bytes` are reached, if there is such a limit.
    pub(crate) fn is_due(&mut self, at: Index, interval_bytes: Option<usize>) -> bool {
        if self.since < interval_bytes.map_or(REQUESTED, |bytes| bytes as u64) {
            return false;
        }
        self.since = 0;
        if self.due.len() == KEPT {
            self.due.remove(0);
        }
        self.due.push(at);
        true
    }

    /// Returns the last entry that no peer which is only a little behind needs.
    pub(crate) fn kept_from(&self) -> Index {
        if self.due.len() < KEPT { Index(0) } else { self.due[0] }
    }

    pub(crate) fn encode(&self) -> pb::Schedule {
        pb::Schedule { since: self.since, due: self.due.iter().map(|index| index.0).collect() }
    }

    pub(crate) fn decode(schedule: pb::Schedule) -> Schedule {
        let due = schedule.due.into_iter().take(KEPT).map(Index).collect();
        Schedule { since: schedule.since, due }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schedule_goes_on_after_a_start() {
        let (mut schedule, mut found) = (Schedule::default(), Vec::new());
        for index in 1..=20 {
            schedule.note(10);
            if schedule.is_due(Index(index), Some(30)) {
                found.push((index, schedule.kept_from().0));
            }
            schedule = Schedule::decode(schedule.encode());
        }
        assert_eq!(found, [(3, 0), (6, 3), (9, 6), (12, 9), (15, 12), (18, 15)]);
    }
}
