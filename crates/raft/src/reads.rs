//! Linearizable reads by rounds of confirmation (thesis, section 6.4).
//!
//! A leader may serve a read if, at some moment after the read arrived, it was still the leader. To
//! know, it asks all members in a *round*. The leader numbers its rounds and never uses a number
//! twice in its term; every heartbeat carries the number of the latest round, and its answer
//! repeats it. A quorum of answers to round r, or to later ones, proves that this was the leader when
//! r began. So r confirms the reads that had arrived *before* it began, with the commit index of that
//! moment. Reads that arrive during a round wait for the next one, all of them together. That begins
//! when no other is in flight, or earlier if the driver finds the rounds slow.
//!
//! Answers to an older round confirm nothing, however late they come. A number that the reader
//! chose, or that a retry used again, would let them.

use crate::entry::{Index, NodeId};
use crate::membership::Membership;
use std::collections::{BTreeSet, VecDeque};

/// The most rounds in flight, which bounds the heartbeats to peers that do not respond.
pub const READ_ROUNDS_MAX: usize = 32;

/// The id of a read at the member that asks for it. Never used twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadId(pub u64);

/// A confirmed read. At some moment after it was asked for, exactly the entries up to `index` were
/// committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ReadReady {
    /// The id of the read.
    pub id: ReadId,
    /// The index that a state must have applied to serve the read.
    pub index: Index,
}

/// The reads that wait at a leader.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Reads {
    /// The number of the latest round.
    round: u64,
    /// The unconfirmed rounds, up to the latest.
    in_flight: VecDeque<Round>,
    waiting: Vec<Waiter>,
}

/// A read that waits: one of the leader's own, or a peer's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Waiter {
    pub(crate) member: NodeId,
    pub(crate) id: ReadId,
}

#[derive(Clone, Debug, Hash)]
struct Round {
    number: u64,
    index: Index,
    waiters: Vec<Waiter>,
    confirmed_by: BTreeSet<NodeId>,
}

impl Reads {
    /// Returns the number of the latest round.
    pub(crate) fn round(&self) -> u64 {
        self.round
    }

    /// Returns whether a round waits for answers.
    pub(crate) fn is_under_way(&self) -> bool {
        !self.in_flight.is_empty()
    }

    /// Returns whether a round should begin, if so many may be in flight.
    pub(crate) fn is_due(&self, rounds_max: usize) -> bool {
        self.in_flight.len() < rounds_max && !self.waiting.is_empty()
    }

    /// Adds a read that waits for the next round.
    pub(crate) fn wait(&mut self, waiter: Waiter) {
        self.waiting.push(waiter);
    }

    /// Begins a round for all reads that wait; `index` is the current commit index.
    pub(crate) fn begin(&mut self, index: Index) {
        self.round += 1;
        let (number, waiters) = (self.round, std::mem::take(&mut self.waiting));
        self.in_flight.push_back(Round { number, index, waiters, confirmed_by: BTreeSet::new() });
    }

    /// Counts an answer for its round and the earlier ones.
    pub(crate) fn count(&mut self, from: NodeId, round: u64) {
        // No member can have heard of a round that has not begun.
        let round = if round > self.round { 0 } else { round };
        for answered in self.in_flight.iter_mut().filter(|it| it.number <= round) {
            answered.confirmed_by.insert(from);
        }
    }

    /// Takes the index and the reads of the oldest round, if a quorum has answered it.
    pub(crate) fn take_confirmed(&mut self, members: &Membership) -> Option<(Index, Vec<Waiter>)> {
        let has_quorum = |it: &mut Round| members.is_quorum(|id| it.confirmed_by.contains(&id));
        self.in_flight.pop_front_if(has_quorum).map(|done| (done.index, done.waiters))
    }

    /// Takes all reads that wait, in whatever round.
    pub(crate) fn abandon(&mut self) -> impl Iterator<Item = Waiter> + use<> {
        let in_flight = std::mem::take(&mut self.in_flight).into_iter();
        in_flight.flat_map(|round| round.waiters).chain(std::mem::take(&mut self.waiting))
    }
}
