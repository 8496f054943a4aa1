//! Log retention: which entries and data files are kept for peers that are catching up, and for
//! the backup archive.

use raft::{Index, NodeId};
use std::collections::{BTreeMap, VecDeque};

/// Data files and log are kept for a peer that is at most this many checkpoints behind. A slower
/// peer is offered a later checkpoint, of which it has most files by then.
const KEPT_FOR_RECEIVERS: usize = 16;

/// Retention is extended while the log is smaller than a checkpoint divided by this. A peer reads
/// all of a checkpoint, however little it lacked, so with a fixed bound it would never catch up
/// with a large store. It reads several times as fast as clients write.
const KEPT_PART_OF_CHECKPOINT: usize = 4;

/// The recent checkpoints, and the peers that depend on them.
#[derive(Debug)]
pub(super) struct Retention {
    /// The indexes of the newest checkpoints, oldest first.
    recent: VecDeque<Index>,
    /// The checkpoints of as much log as `recent` has at the usual interval, each with the value of
    /// `log_bytes` at its time. Frequent checkpoints thus do not shorten the archive's backlog.
    backlog: VecDeque<(Index, u64)>,
    log_bytes: u64,
    holds: BTreeMap<NodeId, Hold>,
    /// The checkpoints whose files the checkpoint thread was last told to keep.
    pins: Vec<Index>,
    /// The entry after which the backup archive needs the log, if it is kept for that.
    pub(super) archived: Option<Index>,
}

/// A peer's need for the checkpoint or the entries after an index.
#[derive(Clone, Copy, Debug, Default)]
struct Hold {
    after: Index,
    /// The tick at which the hold expires, unless the peer renews it.
    until: u64,
}

impl Retention {
    /// Creates the retention of a member that starts with the state after this entry.
    pub(super) fn new(applied: Index) -> Retention {
        let recent = (applied > Index(0)).then_some(applied);
        Retention {
            recent: recent.into_iter().collect(),
            // The archive may also lack entries from before the start.
            backlog: recent.map(|_| (Index(0), 0)).into_iter().collect(),
            log_bytes: 0,
            holds: BTreeMap::new(),
            pins: Vec::new(),
            archived: None,
        }
    }

    /// Notes a write of the log.
    pub(super) fn note_write(&mut self, bytes: u64) {
        self.log_bytes += bytes;
    }

    /// Notes a checkpoint of `bytes` that is on disk. One is due every `interval_bytes` of entries.
    pub(super) fn note_checkpoint(&mut self, index: Index, bytes: u64, interval_bytes: usize) {
        if self.newest() >= Some(index) {
            return;
        }
        self.recent.push_back(index);
        let log_bytes = bytes as usize / KEPT_PART_OF_CHECKPOINT;
        let kept = KEPT_FOR_RECEIVERS.max(log_bytes / interval_bytes.max(1));
        self.recent.drain(..self.recent.len().saturating_sub(kept));
        self.backlog.push_back((index, self.log_bytes));
        let oldest =
            self.log_bytes.saturating_sub((kept - 1).saturating_mul(interval_bytes) as u64);
        while self.backlog.pop_front_if(|(_, log_bytes)| *log_bytes < oldest).is_some() {}
    }

    /// Returns the index of the newest checkpoint.
    pub(super) fn newest(&self) -> Option<Index> {
        self.recent.back().copied()
    }

    /// Keeps the checkpoint at `after`, if there is one, and the entries after it for a peer.
    pub(super) fn hold(&mut self, peer: NodeId, after: Index, until: u64) {
        self.holds.insert(peer, Hold { after, until });
    }

    /// Extends a peer's hold. If it has none, holds the checkpoint that it is `offered`.
    pub(super) fn extend_hold(&mut self, peer: NodeId, offered: Index, now: u64, until: u64) {
        let held = self.holds.get(&peer).filter(|hold| hold.until > now);
        self.hold(peer, held.map_or(offered, |hold| hold.after), until);
    }

    /// Returns the checkpoints whose data files peers still need, for the checkpoint thread.
    pub(super) fn pinned(&mut self, now: u64) -> Vec<Index> {
        self.pins = self.needed(now).collect();
        self.pins.clone()
    }

    /// Returns whether that thread keeps files that no peer needs any more.
    pub(super) fn has_needless_pin(&self, now: u64) -> bool {
        self.pins.iter().any(|pin| self.needed(now).all(|index| index != *pin))
    }

    fn needed(&self, now: u64) -> impl Iterator<Item = Index> {
        let held = self.holds.values().filter(move |hold| hold.until > now).map(|hold| hold.after);
        held.filter(|index| self.recent.contains(index))
    }

    /// Returns whether a peer is catching up.
    pub(super) fn is_held(&self, now: u64) -> bool {
        self.holds.values().any(|hold| hold.until > now)
    }

    /// Drops all holds, because the disk has no space for them.
    pub(super) fn release_all(&mut self) {
        self.holds.clear();
    }

    /// Returns the last entry that may be removed, if this member needs those after `own`.
    pub(super) fn removable(&mut self, own: Index, now: u64) -> Index {
        self.holds.retain(|_, hold| hold.until > now);
        let peers = self.holds.values().map(|hold| hold.after.max(self.recent[0]));
        let archive = self.archived.map(|it| it.max(self.recent[0].min(self.backlog[0].0)));
        peers.chain(archive).fold(own, Index::min)
    }

    pub(super) fn assert_invariants(&self) {
        assert!(
            self.recent.is_empty() == self.backlog.is_empty(),
            "the archive's backlog has a checkpoint if the member has one"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_before_the_first_checkpoint_of_a_start_are_kept_for_the_archive() {
        let mut retention = Retention::new(Index(70));
        retention.archived = Some(Index(7));
        retention.note_checkpoint(Index(73), 0, 1 << 20);
        assert_eq!(retention.removable(Index(73), 0), Index(7));
    }

    #[test]
    fn backlog_of_the_archive_is_bounded_by_bytes_however_frequent_checkpoints_are() {
        const INTERVAL: usize = 1 << 20;
        for (written, removable) in [(4096, 1), (INTERVAL as u64, 85)] {
            let mut retention = Retention::new(Index(1));
            retention.archived = Some(Index(1));
            for index in 2..=100 {
                retention.note_write(written);
                retention.note_checkpoint(Index(index), 0, INTERVAL);
            }
            assert_eq!(retention.removable(Index(100), 0), Index(removable));
        }
    }
}
