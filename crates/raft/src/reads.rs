//! Linearizable reads by rounds of confirmation (thesis, section 6.4).
//!
//! A leader may serve a read if, at some moment after the read arrived, it was still the leader. To
//! know, it asks all members in a *round*. The leader numbers its rounds and never uses a number
//! twice in its term; every heartbeat carries the number of the latest round, and its answer
//! repeats it. A quorum of answers to round r proves that this was the leader when r began. So r
//! confirms the reads that had arrived *before* it began, with the commit index of that moment.
//! Reads that arrive during a round wait for the next one, all of them together.
//!
//! Answers to an older round confirm nothing, however late they come. A number that the reader
//! chose, or that a retry used again, would let them.

use crate::entry::{Index, NodeId};
use crate::membership::Membership;
use std::collections::BTreeSet;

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
    current: Option<Round>,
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
        self.current.is_some()
    }

    /// Returns whether a round should begin.
    pub(crate) fn is_due(&self) -> bool {
        self.current.is_none() && !self.waiting.is_empty()
    }

    /// Adds a read that waits for the next round.
    pub(crate) fn wait(&mut self, waiter: Waiter) {
        self.waiting.push(waiter);
    }

    /// Begins a round for all reads that wait; `index` is the current commit index.
    pub(crate) fn begin(&mut self, index: Index) {
        assert!(self.current.is_none(), "one round at a time");
        self.round += 1;
        let waiters = std::mem::take(&mut self.waiting);
        self.current = Some(Round { index, waiters, confirmed_by: BTreeSet::new() });
    }

    /// Counts an answer. Returns the confirmed reads and their index if it completes the round.
    pub(crate) fn confirm(
        &mut self,
        from: NodeId,
        round: u64,
        membership: &Membership,
    ) -> Option<(Index, Vec<Waiter>)> {
        if round != self.round {
            return None;
        }
        let current = self.current.as_mut()?;
        current.confirmed_by.insert(from);
        if !membership.is_quorum(|id| current.confirmed_by.contains(&id)) {
            return None;
        }
        self.current.take().map(|done| (done.index, done.waiters))
    }

    /// Takes all reads that wait, in whatever round.
    pub(crate) fn abandon(&mut self) -> impl Iterator<Item = Waiter> + use<> {
        let current = self.current.take().map(|round| round.waiters).unwrap_or_default();
        current.into_iter().chain(std::mem::take(&mut self.waiting))
    }
}
