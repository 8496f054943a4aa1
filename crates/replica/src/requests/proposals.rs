//! Writes: those that wait for a leader, those whose outcome the log decides, and those of others.

use crate::reply::{Reply, RequestId};
use crate::state::entry::{Origin, Proposal};
use crate::state::kind::RequestKind;
use bytes::Bytes;
use raft::{NodeId, Term};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The writes that this member took from clients.
///
/// A write waits until there is a leader, then it is proposed or forwarded, once in one term: the
/// log decides about it. It is never proposed again, for nobody can know that it was not
/// proposed, until
///
/// - the leader itself says that it did not propose it, and never will; or
/// - an entry of a later term was applied here and this write was not: terms in the log never go
///   back, so it will not come any more (sections 5.2 and 5.4.1: whoever leads from now on has that
///   entry in its log, behind which nothing of an earlier term can stand).
///
/// Then it waits again, and gets a new number, so that a refusal that comes late or twice names
/// nothing any more.
#[derive(Debug)]
pub(crate) struct Proposals {
    member: NodeId,
    boot_id: u64,
    last_sequence: u64,
    waiting: VecDeque<Waiting>,
    waiting_bytes: usize,
    /// Proposed or forwarded, by sequence; so their terms never go back.
    pending: BTreeMap<u64, Pending>,
    pending_bytes: usize,
    /// Bytes of the stored values that `pending` may keep. They count in `disk_window`.
    kept_bytes: usize,
    /// How many of `pending` nobody waits for.
    abandoned: usize,
    /// The leader, and its term.
    leadership: Option<Leadership>,
    /// Leaders that were given something and lead no more as far as is known, and when what they were
    /// given is given up: when nobody is elected for long, the log's word does not come.
    lost: BTreeMap<Leadership, u64>,
    /// The leader that last refused. It is retried after the next tick, or once a write is applied.
    refused_by: Option<Leadership>,
    /// Bytes of writes under way to a leader; more wait until those are applied. Little after a refusal,
    /// and more with each write that is applied.
    window: usize,
    /// Bytes of writes in flight for which this member's disk has space; more wait.
    disk_window: usize,
    /// Bytes of writes in flight for which this member's log has room while it leads; more wait.
    own_window: usize,
}

/// The most bytes under way to a leader. So what a broken connection loses is not sent again by the
/// hundred megabytes.
const WINDOW_MAX: usize = 16 << 20;
/// The most bytes under way to a leader that has just refused. It is asked at each tick, and is full
/// for as long as its disk hangs.
const WINDOW_MIN: usize = 64 << 10;

/// A leader and its term.
type Leadership = (NodeId, Term);

#[derive(Debug)]
struct Waiting {
    request: RequestId,
    deadline: u64,
    /// The number under which a leader was given it before; `u64::MAX` if it was not.
    before: u64,
    proposal: Proposal,
}

/// A write whose outcome the log decides.
#[derive(Debug)]
pub(crate) struct Pending {
    /// The client's request, unless the client gave up.
    pub(crate) request: Option<RequestId>,
    deadline: u64,
    pub(crate) physical: bool,
    /// More than one copy of it was sent: that one was not says nothing of the other.
    is_repeated: bool,
    /// The leader that has the write.
    leadership: Leadership,
    /// The write itself, in case it has to be proposed again.
    kind: RequestKind,
    encoded: Bytes,
    /// Bytes of the stored values that it may keep.
    kept: usize,
}

impl Proposals {
    pub(crate) fn new(member: NodeId, boot_id: u64) -> Proposals {
        Proposals {
            member,
            boot_id,
            last_sequence: 0,
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            pending: BTreeMap::new(),
            pending_bytes: 0,
            kept_bytes: 0,
            abandoned: 0,
            leadership: None,
            lost: BTreeMap::new(),
            refused_by: None,
            window: WINDOW_MAX,
            disk_window: usize::MAX,
            own_window: usize::MAX,
        }
    }

    /// Takes a write.
    pub(crate) fn push(&mut self, request: RequestId, proposal: Proposal, deadline: u64) {
        self.waiting_bytes += proposal.bytes();
        self.waiting.push_back(Waiting { request, deadline, before: u64::MAX, proposal });
    }

    /// Takes a write ahead of all that wait.
    pub(crate) fn push_first(&mut self, request: RequestId, proposal: Proposal, deadline: u64) {
        self.waiting_bytes += proposal.bytes();
        self.waiting.push_front(Waiting { request, deadline, before: 0, proposal });
    }

    /// Returns the first write that waits.
    pub(crate) fn first(&self) -> Option<&Proposal> {
        self.waiting.front().map(|first| &first.proposal)
    }

    /// Removes that write, and returns its request and its deadline.
    pub(crate) fn remove_first(&mut self) -> Option<(RequestId, u64)> {
        self.pop().map(|first| (first.request, first.deadline))
    }

    fn pop(&mut self) -> Option<Waiting> {
        self.waiting.pop_front().inspect(|first| self.waiting_bytes -= first.proposal.bytes())
    }

    /// Bytes of the writes that wait for a leader.
    pub(crate) fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }

    /// Bytes of the writes whose outcome the log decides.
    pub(crate) fn pending_bytes(&self) -> usize {
        self.pending_bytes
    }

    /// Whether this leader is to be given something now.
    pub(crate) fn is_waiting(&self, leader: NodeId, term: Term) -> bool {
        let has_room = self.pending_bytes < self.window_of(leader);
        !self.waiting.is_empty() && has_room && self.refused_by != Some((leader, term))
    }

    /// Hands out those that wait, as far as this leader is to be given them now: from now on its log
    /// decides about them.
    ///
    /// `admit` gets each write, and the number and the bytes of those in flight. It returns the bytes
    /// that the write may keep, or `None` if it must wait.
    pub(crate) fn take_waiting(
        &mut self,
        leader: NodeId,
        term: Term,
        admit: impl Fn(&Proposal, (usize, usize)) -> Option<usize>,
    ) -> Vec<Bytes> {
        let leadership = (leader, term);
        assert!(self.leadership == Some(leadership), "only who leads is given something");
        let mut taken = Vec::new();
        while let bytes = self.pending_bytes + self.kept_bytes
            && self.pending_bytes < self.window_of(leader)
            && let Some(kept) = self.first().and_then(|it| admit(it, (self.pending.len(), bytes)))
            && let Some(Waiting { request, deadline, proposal, .. }) = self.pop()
        {
            self.pending_bytes += proposal.bytes();
            self.kept_bytes += kept;
            let (kind, physical, origin) = (proposal.kind(), proposal.physical, self.next_origin());
            let (request, is_repeated, encoded) = (Some(request), false, proposal.encode(origin));
            taken.push(encoded.clone());
            let pending = Pending {
                request,
                deadline,
                physical,
                is_repeated,
                leadership,
                kind,
                encoded,
                kept,
            };
            self.pending.insert(origin.sequence, pending);
        }
        taken
    }

    /// Names a request that no client waits for.
    pub(crate) fn next_origin(&mut self) -> Origin {
        self.last_sequence += 1;
        Origin { member: self.member, boot_id: self.boot_id, sequence: self.last_sequence }
    }

    fn window_of(&self, leader: NodeId) -> usize {
        let on_disk = self.disk_window.saturating_sub(self.kept_bytes);
        on_disk.min(if leader == self.member { self.own_window } else { self.window })
    }

    /// Sets the bytes of writes in flight for which this leader's log has room.
    pub(crate) fn set_own_window(&mut self, bytes: usize) {
        self.own_window = bytes;
    }

    /// Sets the bytes of writes in flight for which the disk has space.
    pub(crate) fn set_disk_window(&mut self, bytes: usize) {
        self.disk_window = bytes;
    }

    /// Removes the waiting writes that are now refused, and returns their requests.
    pub(crate) fn take_refused(
        &mut self,
        is_refused: impl Fn(&Proposal) -> bool,
    ) -> Vec<RequestId> {
        self.take_waiting_if(|waiting| is_refused(&waiting.proposal))
    }

    /// Copies of what this leader was given and has not decided about yet, as far as is known. Also of
    /// what nobody waits for: it has a place in the window until it is decided about.
    pub(crate) fn resend(&mut self, leader: NodeId, term: Term) -> Vec<Bytes> {
        let is_there = |pending: &&mut Pending| pending.leadership == (leader, term);
        let again = |pending: &mut Pending| {
            pending.is_repeated = true;
            pending.encoded.clone()
        };
        self.pending.values_mut().filter(is_there).map(again).collect()
    }

    /// An entry was applied: the write of ours that it was, if it is pending.
    pub(crate) fn applied(&mut self, origin: Origin) -> Option<Pending> {
        let ours = origin.member == self.member && origin.boot_id == self.boot_id;
        let pending = ours.then(|| self.pending.remove(&origin.sequence)).flatten()?;
        self.abandoned -= usize::from(pending.request.is_none());
        self.pending_bytes -= pending.encoded.len();
        self.kept_bytes -= pending.kept;
        self.window = WINDOW_MAX.min(self.window + pending.encoded.len());
        self.refused_by = None;
        Some(pending)
    }

    /// Notes that an entry of `term` was applied: writes that were given to earlier leaders and are not
    /// applied yet were lost with them. They wait again.
    pub(crate) fn reached(&mut self, term: Term) {
        let mut lost = Vec::new();
        while let Some(oldest) = self.pending.first_entry()
            && oldest.get().leadership.1 < term
        {
            lost.push(oldest.remove_entry());
        }
        self.wait_again(lost);
        self.lost.retain(|(_, of), _| *of >= term);
    }

    /// Notes who leads now. The writes that another leader was given wait for the log's word until `deadline` at
    /// most; if that one turns out to lead still, they wait as long as ever. Returns whether that is
    /// news.
    pub(crate) fn lead(&mut self, leader: Option<NodeId>, term: Term, deadline: u64) -> bool {
        let now = leader.map(|leader| (leader, term));
        if self.leadership == now {
            return false;
        }
        if let Some(before) = std::mem::replace(&mut self.leadership, now)
            && !self.pending.is_empty()
        {
            self.lost.insert(before, deadline);
        }
        if let Some(now) = now {
            self.lost.remove(&now);
            self.window = WINDOW_MAX;
        }
        true
    }

    /// A leader says that it did not propose these, and never will. They wait again.
    pub(crate) fn refused(&mut self, from: NodeId, boot_id: u64, sequences: &[u64]) {
        self.take_back(from, boot_id, sequences, |_| true);
    }

    /// A copy of these was not sent to a leader. Those of which that was the only one wait again.
    pub(crate) fn not_sent(&mut self, to: NodeId, boot_id: u64, sequences: &[u64]) {
        self.take_back(to, boot_id, sequences, |pending| !pending.is_repeated);
    }

    fn take_back(
        &mut self,
        from: NodeId,
        boot_id: u64,
        sequences: &[u64],
        is_certain: impl Fn(&Pending) -> bool,
    ) {
        if boot_id != self.boot_id || from == self.member {
            return;
        }
        let mut taken = Vec::new();
        for &refused in sequences {
            let pending = self.pending.get(&refused).filter(|pending| is_certain(pending));
            if pending.is_some_and(|pending| pending.leadership.0 == from) {
                let pending = self.pending.remove(&refused).expect("it was there");
                self.refused_by = Some(pending.leadership);
                self.window = WINDOW_MIN;
                taken.push((refused, pending));
            }
        }
        self.wait_again(taken);
    }

    /// Puts writes that will not happen before all that no leader was given yet, and in order. All at
    /// once: when a leader is lost there may be tens of thousands, and as many that came since.
    fn wait_again(&mut self, lost: Vec<(u64, Pending)>) {
        if lost.is_empty() {
            return;
        }
        let handed_before = self.waiting.partition_point(|waiting| waiting.before < u64::MAX);
        let mut again: Vec<Waiting> = self.waiting.drain(..handed_before).collect();
        for (before, Pending { request, deadline, physical, kind, encoded, kept, .. }) in lost {
            self.kept_bytes -= kept;
            self.pending_bytes -= encoded.len();
            let Some(request) = request else {
                self.abandoned -= 1;
                continue;
            };
            let proposal = Proposal::reopen(kind, encoded, physical);
            self.waiting_bytes += proposal.bytes();
            again.push(Waiting { request, deadline, before, proposal });
        }
        again.sort_by_key(|waiting| waiting.before);
        again.into_iter().rev().for_each(|waiting| self.waiting.push_front(waiting));
    }

    /// Time passed: who refused may be asked again.
    pub(crate) fn tick(&mut self) {
        self.refused_by = None;
    }

    /// Removes the requests that waited too long, and returns their replies.
    pub(crate) fn take_expired(&mut self, now: u64) -> Vec<(RequestId, Reply)> {
        let unproposed = self.take_waiting_if(|waiting| waiting.deadline <= now);
        let mut expired: Vec<_> =
            unproposed.into_iter().map(|request| (request, Reply::NoLeader)).collect();
        self.pending.retain(|_, pending| {
            let given_up =
                self.lost.get(&pending.leadership).is_some_and(|deadline| *deadline <= now);
            let over = given_up || pending.deadline <= now;
            if over {
                self.pending_bytes -= pending.encoded.len();
                self.kept_bytes -= pending.kept;
                self.abandoned -= usize::from(pending.request.is_none());
                let leads = Some(pending.leadership) == self.leadership;
                let reply = if leads { Reply::TimedOut } else { Reply::OutcomeUnknown };
                expired.extend(pending.request.map(|request| (request, reply)));
            }
            !over
        });
        expired
    }

    /// Gives up the writes whose outcome the log decides: this member will not see all of it. Returns those that
    /// somebody waits for.
    pub(crate) fn take_pending(&mut self) -> Vec<RequestId> {
        (self.pending_bytes, self.kept_bytes, self.abandoned) = (0, 0, 0);
        let pending = std::mem::take(&mut self.pending);
        pending.into_values().filter_map(|pending| pending.request).collect()
    }

    /// Nobody waits for these any more.
    pub(crate) fn cancel(&mut self, requests: &BTreeSet<RequestId>) {
        for pending in self.pending.values_mut() {
            if pending.request.take_if(|request| requests.contains(request)).is_some() {
                self.abandoned += 1;
            }
        }
        self.take_waiting_if(|waiting| requests.contains(&waiting.request));
    }

    fn take_waiting_if(&mut self, is_over: impl Fn(&Waiting) -> bool) -> Vec<RequestId> {
        let mut over = Vec::new();
        self.waiting.retain(|waiting| {
            let goes = is_over(waiting);
            if goes {
                self.waiting_bytes -= waiting.proposal.bytes();
                over.push(waiting.request);
            }
            !goes
        });
        over
    }

    /// How many requests somebody waits for.
    pub(crate) fn waiting_requests(&self) -> usize {
        self.waiting.len() + self.pending.len() - self.abandoned
    }

    /// Checks the rules that hold when the log was applied up to an entry of this term.
    pub(crate) fn assert_invariants(&self, applied: Term) {
        assert!(self.waiting.is_empty() == (self.waiting_bytes == 0), "what waits has bytes");
        assert!(self.pending.is_empty() == (self.pending_bytes == 0), "what is pending has bytes");
        let last = self.pending.last_key_value().map_or(0, |(sequence, _)| *sequence);
        assert!(last <= self.last_sequence, "only what was taken is pending");
        let oldest = self.pending.first_key_value().map(|(_, pending)| pending.leadership.1);
        assert!(oldest.is_none_or(|term| term >= applied), "what the log decided is not pending");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::entry::Header;

    #[test]
    fn a_leader_that_refused_is_asked_with_little_until_it_takes_something() {
        let (leader, term, boot_id) = (NodeId(2), Term(1), 9);
        let mut proposals = Proposals::new(NodeId(1), boot_id);
        let write = vec![7; 10 << 10];
        for number in 0..400 {
            let proposal = Proposal::encoded(RequestKind::Put, &write);
            proposals.push(RequestId(number), proposal, 1000);
        }
        proposals.lead(Some(leader), term, 0);
        let forward = |proposals: &mut Proposals| {
            let is_waiting = proposals.is_waiting(leader, term);
            let encoded = if is_waiting {
                proposals.take_waiting(leader, term, |_, _| Some(0))
            } else {
                Vec::new()
            };
            let origin = |encoded| Header::decode(encoded).expect("known").0.origin;
            encoded.iter().map(origin).collect::<Vec<Origin>>()
        };
        let mut forwarded = forward(&mut proposals);
        assert_eq!(forwarded.len(), 400, "all fit");
        // It is full, and says so at each tick.
        for _ in 0..3 {
            let sequences: Vec<u64> = forwarded.iter().map(|origin| origin.sequence).collect();
            proposals.refused(leader, boot_id, &sequences);
            assert_eq!(forward(&mut proposals), [], "not in the same tick");
            proposals.tick();
            forwarded = forward(&mut proposals);
            assert_eq!(forwarded.len(), 7, "64 KiB");
        }
        // Then it has room, and more is under way with each round.
        let mut rounds = Vec::new();
        while !forwarded.is_empty() {
            rounds.push(forwarded.len());
            for origin in forwarded {
                assert!(proposals.applied(origin).is_some());
            }
            forwarded = forward(&mut proposals);
        }
        assert_eq!(rounds, [7, 14, 28, 56, 112, 183]);
        proposals.assert_invariants(term);
    }

    /// Forwards that were lost with their connection fill the window until the leader decides about
    /// them, whether somebody waits or not.
    #[test]
    fn what_nobody_waits_for_keeps_nothing_else_from_a_leader() {
        let (leader, term, boot_id) = (NodeId(2), Term(1), 9);
        let mut proposals = Proposals::new(NodeId(1), boot_id);
        let write = vec![7; 10 << 10];
        proposals.lead(Some(leader), term, 0);
        // A blip of the connection: one forward was not sent.
        proposals.push(RequestId(0), Proposal::encoded(RequestKind::Put, &write), 1000);
        let sent = proposals.take_waiting(leader, term, |_, _| Some(0));
        let sequence = Header::decode(&sent[0]).expect("known").0.origin.sequence;
        proposals.not_sent(leader, boot_id, &[sequence]);
        proposals.tick();
        for number in 1..7 {
            proposals.push(RequestId(number), Proposal::encoded(RequestKind::Put, &write), 1000);
        }
        assert_eq!(proposals.take_waiting(leader, term, |_, _| Some(0)).len(), 7);
        // These are lost with the next blip, and their clients give up.
        proposals.cancel(&(0..7).map(RequestId).collect());
        // The next connection, which is well.
        let again = proposals.resend(leader, term).len();
        proposals.push(RequestId(7), Proposal::encoded(RequestKind::Put, &write), 1100);
        let mut now = 1;
        while !proposals.is_waiting(leader, term) && now < 1000 {
            proposals.tick();
            proposals.take_expired(now);
            now += 1;
        }
        assert!(again == 7 || now < 10, "it waits for {now} ticks, and {again} were sent again");
    }

    /// Requeueing the proposals of a lost leader one by one takes quadratic time: 13 s for this
    /// input. The test measures the thread's CPU time, which other load does not increase.
    #[test]
    fn requeueing_many_proposals_is_cheap_and_keeps_their_order() {
        const MANY: u64 = 80_000;
        let (leader, term) = (NodeId(2), Term(1));
        let mut proposals = Proposals::new(NodeId(1), 9);
        proposals.lead(Some(leader), term, 0);
        let push = |proposals: &mut Proposals, number| {
            proposals.push(
                RequestId(number),
                Proposal::encoded(RequestKind::Put, b"a write"),
                1000,
            );
        };
        (0..MANY).for_each(|number| push(&mut proposals, number));
        assert_eq!(proposals.take_waiting(leader, term, |_, _| Some(0)).len() as u64, MANY);
        proposals.lead(None, term, 1000);
        (MANY..2 * MANY).for_each(|number| push(&mut proposals, number));
        proposals.cancel(&BTreeSet::from([RequestId(7)]));
        let cpu_seconds =
            || rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime).tv_sec;
        let before = cpu_seconds();
        proposals.reached(Term(2));
        let used = cpu_seconds() - before;
        assert!(used < 3, "requeueing used {used} s of CPU time instead of milliseconds");
        let requests = proposals.waiting.iter().map(|waiting| waiting.request.0);
        assert!(requests.eq((0..2 * MANY).filter(|number| *number != 7)));
        proposals.assert_invariants(Term(2));
    }
}
