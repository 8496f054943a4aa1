//! Counts of what members did, for rules about how much they may do.

use crate::network::links::Link;
use raft::{Body, Fetch, FetchFor, Index, NodeId, Term};
use replica::{Header, Origin, PeerMessage};
use std::collections::{BTreeMap, BTreeSet};

/// Work of all members together, and what they said twice.
#[derive(Default)]
pub struct Activity {
    /// Writes and messages so far.
    pub work: Work,
    /// Repeated notices of each process to its operator.
    pub notices: BTreeMap<(Option<u64>, String), u64>,
    /// The first of the entries that each process last read back to apply them.
    pub applied_from: BTreeMap<u64, Index>,
    /// The traffic between members; `None` while messages may be lost.
    pub traffic: Option<Traffic>,
    /// Members that answered in this turn that their name is known.
    pub named: Vec<NodeId>,
    /// The last entry after which a checkpoint was due, as far as any member wrote one.
    pub checkpoint_due: Index,
    /// The newest checkpoint that each member has had.
    pub checkpoints: BTreeMap<NodeId, Index>,
    /// The number of checkpoints of which each member received the manifest.
    pub received: BTreeMap<NodeId, u64>,
    /// Read states of members that answered in this turn that compacted versions are gone.
    pub swept: Vec<store::View>,
}

impl Activity {
    /// Notes a checkpoint that a member has now. It was due for all after this entry, or is that member's alone.
    pub fn note_checkpoint(&mut self, id: NodeId, at: Index, was_due: bool) {
        let newest = self.checkpoints.entry(id).or_default();
        *newest = at.max(*newest);
        if was_due {
            self.checkpoint_due = at.max(self.checkpoint_due);
        }
    }

    /// Notes that a process asks for entries of its log.
    ///
    /// # Panics
    /// If it asked for the first of them before: to apply them, or for a peer while nothing is lost.
    pub fn note_fetch(&mut self, id: NodeId, boot: u64, fetch: Fetch) {
        let before = match (fetch.purpose, &mut self.traffic) {
            (FetchFor::Apply, _) => self.applied_from.insert(boot, fetch.from),
            (FetchFor::Peer(peer), Some(traffic)) => traffic.fetched.insert((id, peer), fetch.from),
            (FetchFor::Peer(_), None) => None,
        };
        let is_new = before.is_none_or(|before| fetch.from > before);
        assert!(is_new, "n{id} reads back twice: {fetch:?}");
    }
}

/// Totals of all members.
#[derive(Clone, Copy, Debug, Default)]
pub struct Work {
    pub writes: u64,
    pub messages: u64,
}

/// Entries and writes on their way since nothing is lost: none goes twice.
#[derive(Default)]
pub struct Traffic {
    /// The last entry that was sent on each link.
    appended: BTreeMap<Link, (Term, Index)>,
    forwarded: BTreeSet<Origin>,
    /// The first of the entries that were last read back for each peer.
    fetched: BTreeMap<Link, Index>,
}

impl Traffic {
    /// Notes a message.
    ///
    /// # Panics
    /// If an entry, or a write for the leader, was sent before.
    pub fn note_sent(&mut self, link: Link, message: &PeerMessage) {
        let (from, to) = link;
        match message {
            PeerMessage::Raft(message) => {
                let Body::Append { entries, .. } = &message.body else { return };
                let ([first, .., last] | [first @ last]) = &entries[..] else { return };
                let before = self.appended.insert(link, (message.term, last.at.index));
                let again = before
                    .is_some_and(|(term, last)| term == message.term && first.at.index <= last);
                assert!(!again, "without faults n{from} sends n{to} {} again", first.at);
            }
            PeerMessage::Forward { proposals, .. } => {
                for (Header { origin, .. }, _) in proposals.iter().flat_map(Header::decode) {
                    let is_new = self.forwarded.insert(origin);
                    assert!(is_new, "without faults n{from} forwards n{to} {origin:?} again");
                }
            }
            // The others may be sent again.
            _ => {}
        }
    }
}
