//! Committed entries that wait to be applied.

use raft::Entry;
use std::collections::VecDeque;

/// The entries that consensus handed out and the state machine has not applied yet, and their bytes.
#[derive(Debug, Default)]
pub(crate) struct Committed {
    entries: VecDeque<Entry>,
    bytes: usize,
}

impl Committed {
    /// Returns the next entry.
    pub(crate) fn front(&self) -> Option<&Entry> {
        self.entries.front()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds the entries that follow.
    pub(crate) fn extend(&mut self, entries: Vec<Entry>) {
        self.bytes += entries.iter().map(Entry::bytes).sum::<usize>();
        self.entries.extend(entries);
    }

    /// Forgets all: the state machine has gone beyond them.
    pub(crate) fn clear(&mut self) {
        *self = Committed::default();
    }

    /// Removes the entry that is to be applied next.
    pub(crate) fn pop(&mut self) -> Option<Entry> {
        let entry = self.entries.pop_front()?;
        self.bytes -= entry.bytes();
        Some(entry)
    }

    /// Takes back the entry that was just removed, because it is not applied completely.
    pub(crate) fn put_back(&mut self, entry: Entry) {
        self.bytes += entry.bytes();
        self.entries.push_front(entry);
    }

    pub(crate) fn assert_invariants(&self) {
        assert!(self.entries.is_empty() == (self.bytes == 0), "what is handed out has bytes");
    }
}
