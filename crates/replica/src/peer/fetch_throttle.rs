//! How fast a peer that is behind gets entries from the leader's disk.
//!
//! At full speed it would take the leader's loop, its disk and its link from the clients. So it gets short appends: in each tick
//! one, and besides twice what clients write, so that it catches up whatever the load. Beside few writes it gets as much as four
//! full appends have. While nothing is committed nobody is in the way, or everybody waits for this peer, and there is no limit.

use raft::{Entry, Fetch, FetchFor, NodeId};
use std::collections::BTreeMap;

/// A read for a peer is this part of a full append. Clients' writes wait for each one, at the disk and in the loop.
const READS_PER_APPEND: usize = 4;

/// Reads that a peer gets in a tick while clients write next to nothing.
const SPARE_READS: usize = 4 * READS_PER_APPEND;

/// Holds back entries that were read for peers. The core asks for more only when it has got them.
#[derive(Debug, Default)]
pub(crate) struct FetchThrottle {
    /// Bytes of entries that were applied in this tick.
    applied: usize,
    /// The same of the last tick.
    applied_before: usize,
    /// Bytes that were read for each peer in this tick.
    read: BTreeMap<NodeId, usize>,
    /// Reads that wait for the next tick. Of two for a peer the core wants the later one.
    held: BTreeMap<NodeId, (Fetch, Vec<Entry>)>,
}

impl FetchThrottle {
    pub(crate) fn note_applied(&mut self, bytes: usize) {
        self.applied += bytes;
    }

    /// Returns what is read for a fetch that the core asks for.
    pub(crate) fn shorten(fetch: Fetch) -> Fetch {
        match fetch.purpose {
            FetchFor::Peer(_) => {
                Fetch { bytes_max: fetch.bytes_max.div_ceil(READS_PER_APPEND), ..fetch }
            }
            FetchFor::Apply => fetch,
        }
    }

    /// Returns entries that were read, unless they are to wait.
    pub(crate) fn admit(&mut self, fetch: Fetch, entries: Vec<Entry>) -> Option<Vec<Entry>> {
        let FetchFor::Peer(peer) = fetch.purpose else { return Some(entries) };
        let read = self.read.entry(peer).or_default();
        *read += entries.iter().map(Entry::bytes).sum::<usize>();
        let spare = SPARE_READS * fetch.bytes_max.saturating_sub(self.applied_before);
        let is_too_fast = self.applied_before > 0 && *read > spare.max(2 * self.applied_before);
        // After a read that gave nothing the core would ask for the same again at once.
        if is_too_fast || entries.is_empty() {
            self.held.insert(peer, (fetch, entries));
            return None;
        }
        Some(entries)
    }

    /// Begins a tick, and returns what waited for it.
    pub(crate) fn tick(&mut self) -> impl Iterator<Item = (Fetch, Vec<Entry>)> + use<> {
        self.applied_before = std::mem::take(&mut self.applied);
        self.read.clear();
        std::mem::take(&mut self.held).into_values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::{EntryKind, Index, Position};

    /// Returns how many entries a peer gets in a tick, of a hundred, if so many were applied in the last one. A full
    /// append has 40.
    fn sent_beside(applied: usize) -> usize {
        let entry = Entry { at: Position::ORIGIN, kind: EntryKind::Command, payload: "x".into() };
        let purpose = FetchFor::Peer(NodeId(2));
        let fetch =
            Fetch { purpose, from: Index(1), to: Index(100), bytes_max: 40 * entry.bytes() };
        let fetch = FetchThrottle::shorten(fetch);
        let read = vec![entry.clone(); fetch.bytes_max / entry.bytes()];
        let mut throttle = FetchThrottle::default();
        throttle.note_applied(applied * entry.bytes());
        assert_eq!(throttle.tick().count(), 0);
        let at_once = (0..100 / read.len()).map_while(|_| throttle.admit(fetch, read.clone()));
        (at_once.count() + throttle.tick().count()) * read.len()
    }

    #[test]
    fn a_peer_gets_more_than_clients_write_and_all_if_they_write_nothing() {
        assert_eq!([0, 5, 8, 20, 40].map(sent_beside), [100, 90, 40, 50, 90]);
    }
}
