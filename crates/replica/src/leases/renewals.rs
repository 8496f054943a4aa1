//! Requests of this member's clients about leases. All that wait share one round of messages, as reads do.

use super::times::RenewalId;
use crate::reply::{LeaseQuery, RequestId};
use raft::{Membership, NodeId, Term};
use std::collections::BTreeSet;
use store::LeaseId;

/// Requests of one round: as many as an urgent message may have.
const ROUND_MAX: usize = 3000;
/// Ticks after which the messages of a round are sent again, for they may be lost.
const RESEND_TICKS: u64 = 4;

/// The status of a lease that does not exist.
pub(crate) const NONE: i64 = -1;
/// The status of a lease that is being granted or revoked, or whose age a new leader does not know yet. The
/// request is repeated at the next tick.
pub(crate) const UNDECIDED: i64 = -2;

/// A request to note that leases were renewed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Renew {
    /// The term that the sender is in.
    pub term: Term,
    /// The number of the round, given back in the answer.
    pub round: u64,
    /// Leases that were renewed.
    pub leases: Vec<LeaseId>,
    /// Leases whose remaining time the leader is asked for.
    pub asked: Vec<LeaseId>,
    /// The id that the leader gave these renewals, once it has answered.
    pub renewal: Option<RenewalId>,
    /// The member for which the leader relays this request to the others.
    pub origin: Option<NodeId>,
}

/// The answer to [`Renew`]: the renewals are noted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Renewed {
    /// The term of the request.
    pub term: Term,
    /// The number of its round.
    pub round: u64,
    /// The leader's answer; the others only note what they are told.
    pub statuses: Option<Vec<i64>>,
    /// The members as the leader counts them: whoever asked may not know of a change yet.
    pub membership: Option<Membership>,
    /// The id that the leader gave the renewals.
    pub renewal: Option<RenewalId>,
    /// Set if the request was relayed, and the leader is to relay this response.
    pub relay: Option<Relay>,
}

/// The two ends of a response that passes through the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Relay {
    /// The member whose clients renew the leases.
    pub origin: NodeId,
    /// The member that has noted the renewals.
    pub noted_by: NodeId,
}

/// The members to which a round is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Recipients {
    Leader,
    Others,
    /// The others again, because too few of them have responded.
    OthersAgain,
}

/// A request that is answered, with the status of its lease: its time-to-live in seconds if it was renewed, or the
/// milliseconds that it has left; [`NONE`] if it does not exist.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Answered {
    pub(crate) request: RequestId,
    pub(crate) query: LeaseQuery,
    pub(crate) status: i64,
}

/// The requests of this member's clients.
#[derive(Debug)]
pub(crate) struct Renewals {
    last_round: u64,
    waiting: Vec<Waiter>,
    /// Requests that wait from the next tick on.
    postponed: Vec<Waiter>,
    round: Option<Round>,
}

#[derive(Clone, Copy, Debug)]
struct Waiter {
    /// None if nobody waits any more.
    request: Option<RequestId>,
    lease: LeaseId,
    query: LeaseQuery,
    deadline: u64,
}

/// Requests that are answered together. The leader notes their renewals first, then the others do.
#[derive(Debug)]
struct Round {
    term: Term,
    number: u64,
    /// The requests, those that renew a lease first.
    waiters: Vec<Waiter>,
    /// The leader's answer: a status for each waiter.
    statuses: Option<Vec<i64>>,
    /// The members of whom a quorum must note it, if the leader has named them.
    membership: Option<Membership>,
    renewal: Option<RenewalId>,
    noted_by: BTreeSet<NodeId>,
    sent_at: Option<u64>,
}

impl Renewals {
    /// Creates the requests of a process that this random number names. Its rounds are numbered from there: answers to an
    /// earlier process may still come.
    pub(crate) fn new(boot_id: u64) -> Renewals {
        Renewals {
            last_round: boot_id << 32,
            waiting: Vec::new(),
            postponed: Vec::new(),
            round: None,
        }
    }

    pub(crate) fn push(
        &mut self,
        request: RequestId,
        lease: LeaseId,
        query: LeaseQuery,
        deadline: u64,
    ) {
        self.waiting.push(Waiter { request: Some(request), lease, query, deadline });
    }

    /// Returns what is to be sent now, again if an answer did not come, and to whom.
    pub(crate) fn next(&mut self, term: Term, now: u64) -> Option<(Renew, Recipients)> {
        // What was noted in an earlier term says nothing in this one.
        let is_useless = |round: &Round| {
            round.term != term
                || round.is_due(now) && round.waiters.iter().all(|waiter| waiter.request.is_none())
        };
        if self.round.as_ref().is_some_and(is_useless) {
            self.begin_anew();
        }
        if self.round.is_none() {
            let count = self.waiting.len().min(ROUND_MAX);
            let waiters = self.waiting.drain(..count).collect();
            self.begin(term, waiters);
        }
        let round = self.round.as_mut().filter(|round| round.is_due(now))?;
        let recipients = match (&round.statuses, round.sent_at.replace(now)) {
            (None, _) => Recipients::Leader,
            (Some(_), None) => Recipients::Others,
            (Some(_), Some(_)) => Recipients::OthersAgain,
        };
        Some((round.message(), recipients))
    }

    /// Gives the round up. Its requests are the first of the next one.
    pub(crate) fn begin_anew(&mut self) {
        let waiters = self.round.take().into_iter().flat_map(|round| round.waiters);
        self.waiting.splice(..0, waiters.filter(|waiter| waiter.request.is_some()));
    }

    /// Begins a round, unless nobody waits.
    fn begin(&mut self, term: Term, mut waiters: Vec<Waiter>) {
        if waiters.is_empty() {
            return;
        }
        waiters.sort_by_key(|waiter| !waiter.renews());
        self.last_round = self.last_round.wrapping_add(1);
        let (number, noted_by) = (self.last_round, BTreeSet::new());
        self.round = Some(Round {
            term,
            number,
            waiters,
            statuses: None,
            membership: None,
            renewal: None,
            noted_by,
            sent_at: None,
        });
    }

    /// Repeats the requests whose status was undecided.
    pub(crate) fn tick(&mut self) {
        self.waiting.append(&mut self.postponed);
    }

    /// Takes an answer. Returns what the leader has renewed, if it comes from there: this member notes that at once,
    /// and the others are to be told.
    pub(crate) fn answered(&mut self, from: NodeId, answer: Renewed) -> Option<Renew> {
        let is_meant =
            |round: &&mut Round| (round.term, round.number) == (answer.term, answer.round);
        let round = self.round.as_mut().filter(is_meant)?;
        let is_answer = |statuses: &Vec<i64>| statuses.len() == round.waiters.len();
        let Some(statuses) = answer.statuses.filter(is_answer) else {
            round.noted_by.insert(from);
            return None;
        };
        if round.statuses.is_some() {
            return None;
        }
        (round.statuses, round.sent_at) = (Some(statuses), None);
        (round.membership, round.renewal) = (answer.membership, answer.renewal);
        round.noted_by.insert(from);
        Some(round.message())
    }

    /// Ends the round, and returns its requests, if the leader and a quorum have noted it. `membership` counts if the
    /// leader has named none. This member counts if `own` names it.
    pub(crate) fn take_answered(
        &mut self,
        own: Option<NodeId>,
        membership: &Membership,
    ) -> Vec<Answered> {
        let is_over = |round: &mut Round| {
            let membership = round.membership.as_ref().unwrap_or(membership);
            round.statuses.is_some()
                && membership.is_quorum(|id| Some(id) == own || round.noted_by.contains(&id))
        };
        let Some(round) = self.round.take_if(is_over) else { return Vec::new() };
        let mut answered = Vec::new();
        for (waiter, status) in round.waiters.into_iter().zip(round.statuses.into_iter().flatten())
        {
            let Waiter { request, query, .. } = waiter;
            match request {
                Some(_) if status == UNDECIDED => self.postponed.push(waiter),
                Some(request) => answered.push(Answered { request, query, status }),
                None => {}
            }
        }
        answered
    }

    /// Removes the requests that waited too long.
    pub(crate) fn take_expired(&mut self, now: u64) -> Vec<RequestId> {
        self.take_if(|_, deadline| deadline <= now)
    }

    pub(crate) fn cancel(&mut self, requests: &BTreeSet<RequestId>) {
        self.take_if(|request, _| requests.contains(&request));
    }

    pub(crate) fn len(&self) -> usize {
        let of_round = self.round.iter().flat_map(|round| &round.waiters);
        let apart = self.waiting.len() + self.postponed.len();
        apart + of_round.filter(|waiter| waiter.request.is_some()).count()
    }

    /// Forgets requests. Those of the round keep their places, by which it is answered.
    fn take_if(&mut self, is_over: impl Fn(RequestId, u64) -> bool) -> Vec<RequestId> {
        let is_over =
            |waiter: &Waiter| waiter.request.filter(|request| is_over(*request, waiter.deadline));
        let mut over: Vec<RequestId> = Vec::new();
        for waiter in self.round.iter_mut().flat_map(|round| &mut round.waiters) {
            if let Some(request) = is_over(waiter) {
                over.push(request);
                // No lease has this id: what was given up does not happen when the round is sent again.
                (waiter.request, waiter.lease) = (None, LeaseId(0));
            }
        }
        for list in [&mut self.waiting, &mut self.postponed] {
            let waiting = list.extract_if(.., |waiter| is_over(waiter).is_some());
            over.extend(waiting.filter_map(|waiter| waiter.request));
        }
        over
    }
}

impl Waiter {
    fn renews(&self) -> bool {
        self.query == LeaseQuery::Renew
    }
}

impl Round {
    /// Returns whether it is to be sent: for the first time, or again, for its answers may be lost.
    fn is_due(&self, now: u64) -> bool {
        self.sent_at.is_none_or(|at| now >= at + RESEND_TICKS)
    }

    /// Returns the request for the leader, or once that has answered the one for the others.
    fn message(&self) -> Renew {
        let leases = |renews| {
            let waiters = self.waiters.iter().filter(move |waiter| waiter.renews() == renews);
            waiters.map(|waiter| waiter.lease).collect()
        };
        let (leases, asked) = match self.statuses {
            None => (leases(true), leases(false)),
            Some(_) => (self.renewed().collect(), Vec::new()),
        };
        Renew {
            term: self.term,
            round: self.number,
            leases,
            asked,
            renewal: self.renewal,
            origin: None,
        }
    }

    /// Yields the leases that the leader has renewed.
    fn renewed(&self) -> impl Iterator<Item = LeaseId> {
        let statuses = self.statuses.iter().flatten();
        let waiters = self.waiters.iter().zip(statuses);
        waiters
            .filter(|(waiter, status)| waiter.renews() && **status >= 0)
            .map(|(waiter, _)| waiter.lease)
    }
}
