//! Reads that must see what is current: what waits for a confirmation, and for an index.

use crate::reply::RequestId;
use raft::{Index, Node, READ_ROUNDS_MAX, ReadId, ReadReady};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;

/// The time for which new reads wait behind a confirmation, in order to share the next one. Between
/// distant members, waiting for its end would add up to a round trip, and as much again at the leader.
/// Between close ones, even a busy cluster confirms sooner, so it sends no more heartbeats for this.
const SHARING_TIME: Duration = Duration::from_millis(5);

/// A read, and the tick after which nobody waits for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Waiter {
    request: RequestId,
    deadline: u64,
    /// The first confirmation that was asked for after the read arrived. Later ones count too.
    first: ReadId,
}

/// The latest round of this leader.
#[derive(Debug, Default)]
struct Round {
    number: Option<u64>,
    began_at: Duration,
    /// The time from which the next round may overlap it.
    shared_until: Duration,
}

impl Round {
    /// Two rounds may take twice the sharing time together. So a read need not wait behind a lone
    /// round, such as that of a health check, and rounds are no more frequent on average.
    fn next(&self, number: Option<u64>, now: Duration) -> Round {
        let shared_until = now.min(self.began_at + SHARING_TIME) + SHARING_TIME;
        Round { number, began_at: now, shared_until }
    }
}

/// All reads of this member. Those that arrive during a confirmation share the next one.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    now: Duration,
    last_id: u64,
    waiting: Vec<Waiter>,
    asked: BTreeMap<ReadId, Vec<Waiter>>,
    /// The time of the newest confirmation in `asked`.
    asked_at: Duration,
    round: Round,
    /// Whether a confirmation is due for the reads in `confirmed`.
    is_repeat_due: bool,
    /// Confirmed, but not applied that far yet.
    confirmed: BTreeMap<Index, Vec<Waiter>>,
}

impl Reads {
    pub(crate) fn push(&mut self, request: RequestId, deadline: u64) {
        self.waiting.push(Waiter { request, deadline, first: ReadId(self.last_id + 1) });
    }

    pub(crate) fn set_time(&mut self, now: Duration) {
        self.now = now;
    }

    /// Asks consensus to confirm the reads that wait, unless they should wait for more.
    pub(crate) fn ask(&mut self, node: &mut Node) {
        let is_slow = self.now >= self.asked_at + SHARING_TIME;
        let may_overlap = is_slow && self.asked.len() < READ_ROUNDS_MAX;
        let id = ReadId(self.last_id + 1);
        if (!self.waiting.is_empty() || self.is_repeat_due)
            && (self.asked.is_empty() || may_overlap)
            && node.read(id).is_ok()
        {
            (self.last_id, self.asked_at, self.is_repeat_due) = (id.0, self.now, false);
            self.asked.insert(id, std::mem::take(&mut self.waiting));
        }
        if self.round.number != node.read_round() {
            self.round = self.round.next(node.read_round(), self.now);
        }
        if self.now >= self.round.shared_until {
            node.overlap_reads();
        }
    }

    /// Returns the time at which reads stop waiting for more, if that is still to come.
    pub(crate) fn due_at(&self, node: &Node) -> Option<Duration> {
        let own = (!self.waiting.is_empty()).then_some(self.asked_at + SHARING_TIME);
        let as_leader = node.may_overlap_reads().then_some(self.round.shared_until);
        own.into_iter().chain(as_leader).filter(|at| *at > self.now).min()
    }

    /// Asks again for confirmed reads that still wait after `interval`. Their index may be one that the
    /// cluster cannot commit or the next leader lacks, and the next one lower.
    pub(crate) fn tick(&mut self, interval: Duration) {
        let waits = self.confirmed.values().any(|waiters| !waiters.is_empty());
        self.is_repeat_due = waits && self.asked.is_empty() && self.now >= self.asked_at + interval;
    }

    /// A confirmation came in.
    pub(crate) fn confirmed(&mut self, ready: ReadReady) {
        if let Some(mut waiters) = self.asked.remove(&ready.id) {
            for (_, higher) in self.confirmed.range_mut((Excluded(ready.index), Unbounded)) {
                waiters.extend(higher.extract_if(.., |waiter| waiter.first <= ready.id));
            }
            self.confirmed.entry(ready.index).or_default().extend(waiters);
        }
    }

    /// Notes that a confirmation will never come: its reads ask again, ahead of later ones.
    pub(crate) fn lost(&mut self, lost: ReadId) {
        if let Some(mut waiters) = self.asked.remove(&lost) {
            waiters.append(&mut self.waiting);
            self.waiting = waiters;
        }
    }

    /// Removes the reads that may be served now.
    pub(crate) fn take_served(
        &mut self,
        applied: Index,
    ) -> impl Iterator<Item = RequestId> + use<> {
        let later = self.confirmed.split_off(&applied.next());
        let served = std::mem::replace(&mut self.confirmed, later);
        served.into_values().flatten().map(|waiter| waiter.request)
    }

    /// Removes the reads that waited too long.
    pub(crate) fn take_expired(&mut self, now: u64) -> Vec<RequestId> {
        self.take_if(|waiter| waiter.deadline <= now)
    }

    pub(crate) fn cancel(&mut self, requests: &BTreeSet<RequestId>) {
        self.take_if(|waiter| requests.contains(&waiter.request));
    }

    pub(crate) fn len(&self) -> usize {
        let lists = self.asked.values().chain(self.confirmed.values());
        self.waiting.len() + lists.map(Vec::len).sum::<usize>()
    }

    fn take_if(&mut self, is_over: impl Fn(&Waiter) -> bool) -> Vec<RequestId> {
        let mut over = Vec::new();
        let asked = self.asked.values_mut();
        for list in asked.chain(self.confirmed.values_mut()).chain([&mut self.waiting]) {
            over.extend(list.extract_if(.., |waiter| is_over(waiter)).map(|w| w.request));
        }
        over
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lone_round_delays_no_read_and_frequent_rounds_are_shared() {
        let ms = Duration::from_millis;
        let shared_until = |beginnings: &[u64]| {
            let next = |round: Round, at: &u64| round.next(Some(*at), ms(*at));
            beginnings.iter().fold(Round::default(), next).shared_until
        };
        assert!(shared_until(&[100, 129]) <= ms(129));
        assert_eq!(shared_until(&[100, 129, 130]), ms(135));
        assert_eq!(shared_until(&[100, 129, 130, 135]), ms(140));
    }
}
