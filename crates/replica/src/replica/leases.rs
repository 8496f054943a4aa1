//! Leases of a member: who renews them, and when they are revoked.

use super::Replica;
use crate::leases::{
    AGES_MAX, Answered, LeaseAge, LeaseAges, LeaseAgesRequest, Leases, NONE, REVOKING, Remembers,
    Renew, Renewal, RenewalId, Renewed, micros,
};
use crate::outbox::Outbox;
use crate::peer::message::PeerMessage;
use crate::reply::{LeaseQuery, Reply};
use crate::state::entry::{Proposal, RequestKind, revoked_lease};
use crate::state::feature_level::FeatureLevel;
use bytes::Bytes;
use proto::etcdserverpb::LeaseRevokeRequest;
use raft::{NodeId, Status, Term};
use std::time::Duration;
use store::LeaseId;

impl Replica {
    /// Takes a reading of a clock that never goes back, by which leases are measured. The inputs that follow had come before
    /// it was read.
    pub fn set_time(&mut self, now: Duration) {
        self.leases.clock.set(now);
    }

    /// Takes the leases of a state that came from a checkpoint, which does not say when they were granted or renewed.
    pub(super) fn take_leases(&mut self) {
        let knowledge = &mut self.leases.knowledge;
        if knowledge.remembers != Remembers::Nothing {
            knowledge.remembers = Remembers::Own;
        }
        // As if there were a new leader: it is asked from the beginning.
        knowledge.ask(None);
        (self.leases.leadership, self.leases.last) = ((None, Term(0)), None);
        let view = self.state.view();
        let leases = view.leases().map(|lease| (lease.id, lease.ttl));
        self.leases.times.restore(leases, self.leases.clock.now());
    }

    /// Notes that a lease was granted, or that an entry that revokes it was applied.
    pub(super) fn on_lease_change(&mut self, lease: LeaseId) {
        if let Some(granted) = self.state.lease(lease) {
            let id = RenewalId { index: self.state.applied().index, sequence: 0 };
            self.leases.times.add(lease, granted.ttl, Renewal { id, at: self.leases.clock.now() });
            self.leases.last = self.leases.last.and(Some(id));
        } else {
            self.leases.note_revoked(lease, self.state.applied().term);
        }
    }

    /// Notes that a message of consensus came from this member.
    pub(super) fn heard(&mut self, from: NodeId) {
        let Status { leader, term, .. } = self.status();
        if leader != Some(from) {
            return;
        }
        if self.leases.heard != (leader, term) {
            self.leases.heard = (leader, term);
            self.leases.leaderless = self.leases.led_at.map(|at| self.leases.clock.since(at));
        }
        self.leases.led_at = Some(self.leases.clock.now());
    }

    /// Begins anew if another member leads, or in another term. A leader does so before it proposes anything, for it
    /// notes the revocations among that.
    pub(super) fn on_lease_leader(&mut self, leader: Option<NodeId>, term: Term) {
        if self.leases.leadership == (leader, term) {
            return;
        }
        self.leases.leadership = (leader, term);
        self.leases.held.clear();
        self.leases.revoking.clear();
        self.leases.expiring.clear();
        self.leases.led_since = self.leases.clock.now();
        self.leases.last = None;
        self.leases.more = false;
        // All tell a new leader, then it tells all.
        let leads = leader == Some(self.id);
        let sources = if leads { self.peers() } else { leader.into_iter().collect() };
        self.leases.knowledge.membership = self.node.membership().clone();
        self.leases.knowledge.ask(sources);
    }

    /// Asks the leader again for all renewals, when a change of voters begins: those who noted one may be no majority
    /// afterwards.
    pub(super) fn on_other_voters(&mut self) {
        let (leader, term) = self.leases.leadership;
        let takes_renewals = self.leads(term) && self.leases.last.is_some();
        let knowledge = &mut self.leases.knowledge;
        if !takes_renewals {
            knowledge.remembers.note_change(&self.member_changes.counted);
        }
        if leader != Some(self.id) {
            knowledge.ask(leader);
        }
    }

    /// Notes the leases that entries revoke which this leader is about to propose.
    pub(super) fn note_revocations(&mut self, entries: &[Bytes]) {
        self.leases.note_revoking(entries.iter().filter_map(revoked_lease));
    }

    /// Proposes no revocations of expired leases for now, or goes on with them.
    pub(crate) fn pause_expiry(&mut self, pause: bool) {
        self.leases.is_expiry_paused = pause;
    }

    /// Counts the leases that have gone because this member found them expired.
    pub(crate) fn expired_leases(&self) -> u64 {
        self.leases.expired
    }

    /// Answers those who waited too long, and asks the leader how old leases are if this member has stood still, or
    /// could not keep a renewal.
    pub(super) fn tick_leases(&mut self, outbox: &mut Outbox) {
        self.leases.renewals.tick();
        self.leases.times.note_applied(self.state.applied().index);
        let leader = self.status().leader;
        let Leases { clock, knowledge, times, .. } = &mut self.leases;
        let has_forgotten = knowledge.remembers == Remembers::Nothing
            && self.now.is_multiple_of(self.limits.election_ticks_max);
        if (has_forgotten || clock.skipped >= self.limits.heartbeat) && knowledge.is_told() {
            clock.skipped = Duration::ZERO;
            if leader != Some(self.id) && !times.is_empty() {
                knowledge.ask(leader);
            }
        }
        for request in self.leases.renewals.take_expired(self.now) {
            let reply = if leader.is_some() { Reply::TimedOut } else { Reply::NoLeader };
            self.reply(outbox, request, reply);
        }
    }

    /// Does what is due: asks others what they know, renews leases of this member's clients, has expired ones revoked.
    pub(super) fn tend_leases(&mut self, outbox: &mut Outbox) {
        let Status { leader, term, .. } = self.status();
        if leader.is_none() || self.state.feature_level() < FeatureLevel::LEASES {
            return;
        }
        self.ask_for_ages(term, outbox);
        self.answer_renewals(outbox);
        if self.leads(self.state.applied().term) {
            self.lead_leases(outbox);
        }
        self.tell_ages(outbox);
    }

    fn peers(&self) -> Vec<NodeId> {
        self.node.membership().members().filter(|id| *id != self.id).collect()
    }

    /// Does what only a leader does, which has applied an entry of its term.
    fn lead_leases(&mut self, outbox: &mut Outbox) {
        if self.leases.last.is_none() && !self.become_ready() {
            return;
        }
        self.leases.led_at = Some(self.leases.clock.now());
        let applied = self.state.applied().index;
        let served = self.leases.held.extract_if(.., |_, (index, _)| *index <= applied);
        for (member, (_, renew)) in served.collect::<Vec<_>>() {
            let answer = self.renew(renew);
            if member == self.id {
                self.on_renewed(member, answer, outbox);
            } else {
                outbox.peers.push((member, PeerMessage::Renewed(answer)));
            }
        }
        if self.leases.expiring.is_empty() && !self.leases.is_expiry_paused {
            self.revoke_expired();
        }
        // The only member has answered itself, and asked for the next ones.
        self.leases.more |= self.leases.held.values().any(|(index, _)| *index <= applied);
    }

    /// Sees whether this leader knows of each renewal that ever counted, or has all leases begin anew.
    fn become_ready(&mut self) -> bool {
        let Leases { clock, times, knowledge, led_at, last, held, .. } = &mut self.leases;
        // Where there is no lease there is nothing to know.
        let knows_all = times.is_empty() || knowledge.is_complete(self.id);
        let ticks_max = self.limits.election_ticks_max;
        if !knows_all && !knowledge.is_over(self.node.membership(), self.now, ticks_max) {
            return false;
        }
        let applied = self.state.applied();
        knowledge.remembers = Remembers::All(applied.term);
        knowledge.ask(None);
        let without_leader = led_at.map_or(Duration::ZERO, |at| clock.since(at));
        let uncounted = if knows_all { without_leader } else { Duration::MAX };
        let id = *last.insert(RenewalId { index: applied.index, sequence: 1 });
        times.extend_all(uncounted, Renewal { id, at: clock.now() });
        let waiting = held.values().flat_map(|(_, renew)| &renew.leases);
        let waiting: Vec<LeaseId> = waiting.copied().collect();
        self.leases.renew(&waiting);
        true
    }

    /// Proposes to revoke leases that have expired, some at a time.
    fn revoke_expired(&mut self) {
        let revoking = &self.leases.revoking;
        let keys = |id| {
            self.state.lease(id).filter(|_| !revoking.contains_key(&id)).map(|lease| lease.keys)
        };
        let expired = self.leases.times.take_expired(self.leases.clock.now(), keys);
        self.leases.more = expired.more && expired.leases.is_empty();
        if expired.leases.is_empty() {
            return;
        }
        let revoke = |lease: &LeaseId| {
            let request = LeaseRevokeRequest { id: lease.0 };
            let entry = Proposal::new(RequestKind::LeaseRevoke, &request);
            entry.encode(self.proposals.next_origin())
        };
        let entries = expired.leases.iter().map(revoke).collect();
        if self.node.propose(entries).is_ok() {
            self.leases.note_revoking(expired.leases.iter().copied());
            self.leases.expiring.extend(expired.leases);
        }
    }

    /// Sends what this member's clients ask, first to the leader, then to the others.
    fn send_renewals(&mut self, outbox: &mut Outbox) {
        let Status { leader: Some(leader), term, .. } = self.status() else { return };
        let Some((renew, to_leader)) = self.leases.renewals.next(term, self.now) else { return };
        if to_leader && leader == self.id {
            self.on_renew(self.id, renew, outbox);
            return;
        }
        for peer in self.peers() {
            if to_leader == (peer == leader) {
                outbox.peers.push((peer, PeerMessage::Renew(renew.clone())));
            }
        }
    }

    /// Notes renewals, and answers: at once, or, if this member leads, when it knows enough.
    pub(super) fn on_renew(&mut self, from: NodeId, renew: Renew, outbox: &mut Outbox) {
        let Status { term, leader, commit, .. } = self.status();
        if renew.term != term {
            return;
        }
        if leader == Some(self.id) {
            // At once, so that nobody's lease expires while its renewal waits.
            self.leases.renew(&renew.leases);
            let is_again = |(_, held): &(_, Renew)| held.round == renew.round;
            if !self.leases.held.get(&from).is_some_and(is_again) {
                self.leases.held.insert(from, (commit, renew));
            }
            return;
        }
        // A leader that has stepped down is still asked for a moment.
        if renew.renewal.is_none() && leader.is_none() {
            return;
        }
        self.leases.note(&renew, self.state.applied().index);
        if self.leases.durable.term == term {
            let answer = Renewed { term, round: renew.round, ..Renewed::default() };
            outbox.peers.push((from, PeerMessage::Renewed(answer)));
        }
    }

    /// Renews leases at the leader, and tells what became of them.
    fn renew(&mut self, renew: Renew) -> Renewed {
        let Renew { term, round, leases, asked, .. } = renew;
        self.leases.renew(&leases);
        let Leases { clock, times, revoking, last, .. } = &self.leases;
        let renewed = leases.into_iter().map(|lease| match self.state.lease(lease) {
            None => NONE,
            Some(_) if revoking.contains_key(&lease) => REVOKING,
            Some(found) => found.ttl,
        });
        let millis_left =
            |lease| times.remaining(lease, clock.now()).map_or(NONE, |left| left / 1000);
        let statuses = Some(renewed.chain(asked.into_iter().map(millis_left)).collect());
        let membership = Some(self.node.membership().clone());
        Renewed { term, round, statuses, membership, renewal: *last }
    }

    /// Takes an answer to renewals of this member's clients.
    pub(super) fn on_renewed(&mut self, from: NodeId, answer: Renewed, outbox: &mut Outbox) {
        if answer.term != self.status().term {
            return;
        }
        if let Some(renewed) = self.leases.renewals.answered(from, answer) {
            self.leases.note(&renewed, self.state.applied().index);
            // Also if these two are a quorum: this member may stand still, and then not know for how long.
            self.send_renewals(outbox);
        }
        self.answer_renewals(outbox);
    }

    /// Answers this member's clients when enough members have noted their renewals, and sends what is due.
    fn answer_renewals(&mut self, outbox: &mut Outbox) {
        let own = (self.leases.durable.term == self.status().term).then_some(self.id);
        let answered = self.leases.renewals.take_answered(own, self.node.membership());
        for Answered { request, query, status } in answered {
            let reply = match query {
                LeaseQuery::Renew => Reply::LeaseRenewed { ttl: status.max(0) },
                LeaseQuery::TimeToLive => {
                    Reply::LeaseTimeToLive { remaining: Some(status).filter(|left| *left >= 0) }
                }
            };
            self.reply(outbox, request, reply);
        }
        self.send_renewals(outbox);
    }

    /// Asks members for what they know, again if an answer did not come.
    fn ask_for_ages(&mut self, term: Term, outbox: &mut Outbox) {
        let applied = self.state.applied();
        if applied.term != term {
            // The leases of earlier terms are not all here.
            return;
        }
        for (member, after) in self.leases.knowledge.take_asked(self.now) {
            let round = self.leases.knowledge.round;
            let request = LeaseAgesRequest { term, round, applied: applied.index, after };
            outbox.peers.push((member, PeerMessage::LeaseAgesRequest(request)));
        }
    }

    /// Notes that a new leader, or another member of this leader, asks what this member knows.
    pub(super) fn on_ages_request(&mut self, from: NodeId, request: LeaseAgesRequest) {
        self.leases.asked_by.insert(from, request);
    }

    /// Tells those who asked what this member knows, as soon as it can.
    fn tell_ages(&mut self, outbox: &mut Outbox) {
        let (applied, term) = (self.state.applied().index, self.status().term);
        if self.leases.durable.term != term || self.leads(term) && self.leases.last.is_none() {
            return;
        }
        let can_be_told = |_: &_, asked: &mut LeaseAgesRequest| asked.applied <= applied;
        let asked_by: Vec<_> = self.leases.asked_by.extract_if(.., can_be_told).collect();
        for (member, LeaseAgesRequest { term: asked_in, round, after, .. }) in asked_by {
            if asked_in != term {
                continue;
            }
            let Leases { clock, times, knowledge, leaderless, .. } = &self.leases;
            let (remembers, leaderless) = (knowledge.remembers.clone(), *leaderless);
            let max = if remembers == Remembers::Nothing { 0 } else { AGES_MAX };
            let age =
                |(lease, Renewal { id, at })| LeaseAge { lease, renewal: id, age: clock.since(at) };
            let ages: Vec<LeaseAge> = times.after(after).take(max).map(age).collect();
            let is_last = ages.len() < AGES_MAX;
            let answer = LeaseAges { term, round, after, ages, is_last, remembers, leaderless };
            outbox.peers.push((member, PeerMessage::LeaseAges(answer)));
        }
    }

    /// Takes what another member knows.
    pub(super) fn on_ages(&mut self, from: NodeId, ages: &LeaseAges) {
        let Status { leader, term, .. } = self.status();
        if ages.term != term || !self.leases.knowledge.told(from, ages, self.now) {
            return;
        }
        let Leases { clock, times, knowledge, led_at, led_since, .. } = &mut self.leases;
        let (now, applied) = (clock.now(), self.state.applied().index);
        for &LeaseAge { lease, renewal: id, age } in &ages.ages {
            if !times.note(lease, Renewal { id, at: now - micros(age) }, applied) {
                return knowledge.forget();
            }
        }
        if leader == Some(self.id) {
            // Who was cut off knows less of the leader before than others.
            *led_at = ages.leaderless.map(|time| *led_since - micros(time)).max(*led_at);
        } else if knowledge.is_told() && ages.remembers == Remembers::All(term) {
            knowledge.remembers = Remembers::Told(Vec::new());
        }
    }
}
