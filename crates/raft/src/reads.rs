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
//! A follower may have committed more than the leader, up to the index that was announced to it. So a
//! round also waits until the leader has committed that index, or the follower has told how far its disk
//! has come. Reads thus need no sync, even if the cluster cannot commit.
//!
//! Answers to an older round confirm nothing, however late they come. A number that the reader
//! chose, or that a retry used again, would let them.

use crate::admissions::Incarnation;
use crate::entry::{Index, NodeId};
use crate::membership::Membership;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The most rounds in flight, which bounds the heartbeats to peers that do not respond.
pub const READ_ROUNDS_MAX: usize = 32;

/// The id of a read at the member that asks for it. Never used twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadId(pub u64);

/// A confirmed read. Whatever any member had applied when it was asked for is at or before `index`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ReadReady {
    /// The id of the read.
    pub id: ReadId,
    /// The index that a state must have applied to serve the read. It may never be committed, so a
    /// driver asks again if the read waits for long. The lower index of the two counts.
    pub index: Index,
}

/// The highest index that each follower's log was allowed to commit by itself.
pub(crate) type Announced = BTreeMap<(NodeId, Incarnation), Index>;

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
    /// The announcements before the round that `index` may not cover yet.
    announced: Announced,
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

    /// Adds a read that waits for the next round, unless it is a retry of one that does.
    pub(crate) fn wait(&mut self, waiter: Waiter) {
        if !self.waiting.contains(&waiter) {
            self.waiting.push(waiter);
        }
    }

    /// Begins a round for all reads that wait; `index` is the current commit index.
    pub(crate) fn begin(&mut self, index: Index, announced: Announced) {
        self.round += 1;
        let (number, waiters) = (self.round, std::mem::take(&mut self.waiting));
        self.in_flight.push_back(Round {
            number,
            index,
            announced,
            waiters,
            confirmed_by: BTreeSet::new(),
        });
    }

    /// Counts an answer for its round and the earlier ones.
    pub(crate) fn count(&mut self, from: NodeId, round: u64) {
        // No member can have heard of a round that has not begun.
        let round = if round > self.round { 0 } else { round };
        for answered in self.in_flight.iter_mut().filter(|it| it.number <= round) {
            answered.confirmed_by.insert(from);
        }
    }

    /// Takes a follower's durable index from its answer to a round. A later incarnation of its log may
    /// have lost entries, so it does not speak for the one that got an announcement.
    pub(crate) fn bound(&mut self, log: (NodeId, Incarnation), round: u64, durable: Index) {
        let round = if round > self.round { 0 } else { round };
        for answered in self.in_flight.iter_mut().filter(|it| it.number <= round) {
            if let Some(announced) = answered.announced.remove(&log) {
                answered.index = answered.index.max(announced.min(durable));
            }
        }
    }

    /// Takes the index and the reads of the oldest round, if a quorum has answered it, and each
    /// announcement is bounded or `committed`.
    pub(crate) fn take_confirmed(
        &mut self,
        members: &Membership,
        committed: Index,
    ) -> Option<(Index, Vec<Waiter>)> {
        let is_confirmed = |it: &mut Round| {
            members.is_quorum(|id| it.confirmed_by.contains(&id))
                && it.announced.values().all(|index| *index <= committed)
        };
        let done = self.in_flight.pop_front_if(is_confirmed)?;
        Some((done.announced.into_values().fold(done.index, Index::max), done.waiters))
    }

    /// Takes all reads that wait, in whatever round.
    pub(crate) fn abandon(&mut self) -> impl Iterator<Item = Waiter> + use<> {
        let in_flight = std::mem::take(&mut self.in_flight).into_iter();
        in_flight.flat_map(|round| round.waiters).chain(std::mem::take(&mut self.waiting))
    }
}
