//! Frees, in small steps, the versions that were compacted and the files that values have left.

use super::Store;
use crate::history::{History, RECORD_BYTES};
use crate::record::{Address, KeyPointer};
use crate::view::View;

/// Good value for the argument of [`Store::sweep`].
pub const SWEEP_BYTES: usize = 384 << 10;

impl Store {
    /// Notes that a checkpoint has moved the values of these blocks to other files.
    pub fn note_moved(&mut self, blocks: &[u64]) {
        self.moved.extend(blocks);
        self.moved.append(&mut self.moved_unswept);
    }

    /// Lets at most so many of those blocks release their old files, and the values that no file has.
    /// Returns whether it has looked at any.
    pub fn adopt_moved(&mut self, blocks_max: usize) -> bool {
        // A long command replaces the view.
        if self.moved.is_empty() || self.unfinished.is_some() {
            return false;
        }
        let blocks = self.moved.drain(self.moved.len().saturating_sub(blocks_max)..);
        self.moved_unswept.extend(blocks.filter(|number| !self.view.history.adopt(*number)));
        true
    }

    /// Frees memory of compacted versions. Returns whether there is more to do.
    ///
    /// This is the second half of a compaction, in steps. A call looks at changes, one after the
    /// other, until it has moved `bytes_max` bytes of memory: what is copied of blocks, pages and
    /// nodes that a view still has, and half a KiB for each record that is looked at. The last change
    /// may exceed it a little. With [`SWEEP_BYTES`] a call takes about a millisecond at most.
    pub fn sweep(&mut self, bytes_max: usize) -> bool {
        self.sweep_until(i64::MAX, bytes_max)
    }

    /// Sweeps as if no revision above this one were compacted.
    ///
    /// # Panics
    /// If a command is unfinished, whose copy of the store would not be swept.
    pub fn sweep_until(&mut self, revision: i64, bytes_max: usize) -> bool {
        assert!(self.unfinished.is_none(), "sweeps run between commands");
        let has_more = self.sweep_some(self.view.compacted.min(revision), bytes_max);
        if !has_more && revision >= self.view.compacted {
            self.moved.append(&mut self.moved_unswept);
        }
        has_more
    }

    fn sweep_some(&mut self, compacted: i64, bytes_max: usize) -> bool {
        let mut moved = 0;
        while moved < bytes_max {
            moved += RECORD_BYTES;
            let history = &self.view.history;
            let first = history.first();
            let at = self.swept.max(first);
            let is_gone = |history: &History| {
                history.get(first).is_some_and(|oldest| oldest.mod_revision < compacted)
            };
            let next = history.get(at).filter(|next| next.mod_revision <= compacted);
            if next.is_some() {
                moved += self.discard_superseded(at);
                self.swept = self.view.history.next(at);
            } else if !is_gone(history) {
                return false;
            }
            // What happened at the compacted revision itself stays: a watch may start there.
            if is_gone(&self.view.history) {
                moved += self.view.history.pop();
            }
        }
        compacted > 0 && self.has_garbage(compacted)
    }

    fn has_garbage(&self, compacted: i64) -> bool {
        let history = &self.view.history;
        let at = self.swept.max(history.first());
        history.get(at).is_some_and(|next| next.mod_revision <= compacted)
            || history.get(history.first()).is_some_and(|oldest| oldest.mod_revision < compacted)
    }

    /// Discards the version that a compacted change has superseded: at most one, since changes are
    /// swept in order. Discards the change, too, if it left a tombstone, which hides nothing any
    /// more. Returns the bytes that were moved.
    fn discard_superseded(&mut self, at: Address) -> usize {
        let View { tree, history, .. } = &mut self.view;
        // A change that was undone supersedes nothing.
        let Some(record) = history.get(at).filter(|_| history.is_reachable(at)) else { return 0 };
        let mut moved = 0;
        let older = record.link.map(|link| link.prev);
        let is_tombstone = record.is_tombstone();
        // A transaction that deleted the key may have put it again, at the same revision.
        if is_tombstone && tree.get(history, record.key) == Some(KeyPointer::new(at, false)) {
            moved += tree.remove(history, record.key);
        }
        if let Some(older) = older {
            moved += history.discard(older);
        }
        if is_tombstone {
            moved += history.discard(at);
        }
        moved
    }
}
