//! Leases of a member: who renews them, and when they are revoked.

use super::Replica;
use crate::entry::{Proposal, RequestKind, revoked_lease};
use crate::feature_level::FeatureLevel;
use crate::input::LeaseQuery;
use crate::leases::{
    AGES_MAX, Answered, LeaseAge, LeaseAges, LeaseAgesRequest, LeaseTimes, NONE, REVOKING, Renew,
    Renewed,
};
use crate::outbox::{Outbox, Reply};
use crate::peer_message::PeerMessage;
use bytes::Bytes;
use proto::etcdserverpb::LeaseRevokeRequest;
use raft::{NodeId, Status, Term};
use store::LeaseId;

impl Replica {
    /// Takes the leases of a state that came from a disk. When they were renewed this member has forgotten.
    pub(super) fn take_leases(&mut self) {
        self.leases.knowledge.knows_all = false;
        // As if there were a new leader: it is asked.
        self.leases.leadership = (None, Term(0));
        let view = self.state.view();
        let leases = view.leases().map(|lease| (lease.id, self.leases.ticks(lease.ttl)));
        self.leases.times = LeaseTimes::forgotten(leases);
    }

    /// Notes that a lease was granted, or that an entry that revokes it was applied.
    pub(super) fn on_lease_change(&mut self, lease: LeaseId) {
        if let Some(granted) = self.state.lease(lease) {
            let ttl = self.leases.ticks(granted.ttl);
            let renewed = self.leases.knowledge.knows_all.then(|| self.now.cast_signed());
            self.leases.times.add(lease, ttl, self.state.applied().index, renewed);
        } else {
            self.leases.times.remove(lease);
            self.leases.revoking.remove(&lease);
            self.leases.expired += u64::from(self.leases.expiring.remove(&lease));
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
            self.leases.leaderless = self.leases.led_at.map(|at| self.now - at);
        }
        self.leases.led_at = Some(self.now);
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
        self.leases.led_since = self.now;
        self.leases.more = false;
        // All tell a new leader, then it tells all.
        let leads = leader == Some(self.id);
        let sources = if leads { self.peers() } else { leader.into_iter().collect() };
        self.leases.knowledge.ask(sources);
    }

    /// Asks the leader again for all renewals, when a change of voters begins: those who noted one may be no majority
    /// afterwards.
    pub(super) fn on_other_voters(&mut self) {
        let (leader, term) = self.leases.leadership;
        let leads = self.leads(term);
        let knowledge = &mut self.leases.knowledge;
        knowledge.knows_all = leads && knowledge.is_ready;
        if leader != Some(self.id) {
            knowledge.ask(leader);
        }
    }

    /// Notes the leases that entries revoke which this leader is about to propose.
    pub(super) fn note_revocations(&mut self, entries: &[Bytes]) {
        self.leases.revoking.extend(entries.iter().filter_map(revoked_lease));
    }

    /// Proposes no revocations of expired leases for now, or goes on with them.
    pub(crate) fn pause_expiry(&mut self, pause: bool) {
        self.leases.is_expiry_paused = pause;
    }

    /// Counts the leases that have gone because this member found them expired.
    pub(crate) fn expired_leases(&self) -> u64 {
        self.leases.expired
    }

    /// Answers those who waited too long.
    pub(super) fn tick_leases(&mut self, outbox: &mut Outbox) {
        self.leases.renewals.tick();
        let has_leader = self.status().leader.is_some();
        for request in self.leases.renewals.take_expired(self.now) {
            let reply = if has_leader { Reply::TimedOut } else { Reply::NoLeader };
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
        self.send_renewals(outbox);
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
        if !self.leases.knowledge.is_ready && !self.become_ready() {
            return;
        }
        self.leases.led_at = Some(self.now);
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
        let knowledge = &mut self.leases.knowledge;
        // Where there is no lease there is nothing to know.
        let knows_all =
            self.leases.times.is_empty() || knowledge.has_quorum(self.id, self.node.membership());
        if !knows_all && !knowledge.is_over(self.now, self.limits.election_ticks_max) {
            return false;
        }
        (knowledge.is_ready, knowledge.knows_all) = (true, true);
        let without_leader = self.leases.led_at.map_or(0, |at| self.now - at);
        let uncounted = if knows_all { without_leader.cast_signed() } else { i64::MAX };
        self.leases.times.settle(self.now.cast_signed(), uncounted);
        true
    }

    /// Proposes to revoke leases that have expired, some at a time.
    fn revoke_expired(&mut self) {
        let revoking = &self.leases.revoking;
        let keys =
            |id| self.state.lease(id).filter(|_| !revoking.contains(&id)).map(|lease| lease.keys);
        let expired = self.leases.times.take_expired(self.now.cast_signed(), keys);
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
            self.leases.revoking.extend(&expired.leases);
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
        // Noted at once, so that nobody's lease expires while its renewal waits.
        for lease in renew.leases.iter().filter(|lease| !self.leases.revoking.contains(lease)) {
            // A leader is asked for any id, the others only for those of leases.
            if leader != Some(self.id) || self.state.lease(*lease).is_some() {
                self.leases.times.renew(*lease, self.now.cast_signed());
            }
        }
        if leader == Some(self.id) {
            let is_again = |(_, held): &(_, Renew)| held.round == renew.round;
            if !self.leases.held.get(&from).is_some_and(is_again) {
                self.leases.held.insert(from, (commit, renew));
            }
            return;
        }
        let answer = Renewed { term, round: renew.round, statuses: None, membership: None };
        outbox.peers.push((from, PeerMessage::Renewed(answer)));
    }

    /// Renews leases at the leader, and tells what became of them.
    fn renew(&mut self, renew: Renew) -> Renewed {
        let Renew { term, round, leases, asked } = renew;
        let now = self.now.cast_signed();
        let mut statuses = Vec::with_capacity(leases.len() + asked.len());
        for lease in leases {
            statuses.push(match self.state.lease(lease) {
                None => NONE,
                Some(_) if self.leases.revoking.contains(&lease) => REVOKING,
                Some(found) => {
                    self.leases.times.renew(lease, now);
                    found.ttl
                }
            });
        }
        for lease in asked {
            let remaining = self.state.lease(lease).map(|found| {
                let renewed = self.leases.times.renewed(lease).unwrap_or(now);
                self.leases.millis((renewed + self.leases.ticks(found.ttl) - now).max(0))
            });
            statuses.push(remaining.unwrap_or(NONE));
        }
        Renewed {
            term,
            round,
            statuses: Some(statuses),
            membership: Some(self.node.membership().clone()),
        }
    }

    /// Takes an answer to renewals of this member's clients, and answers these when enough members have noted them.
    pub(super) fn on_renewed(&mut self, from: NodeId, answer: Renewed, outbox: &mut Outbox) {
        if answer.term != self.status().term {
            return;
        }
        let leases = &mut self.leases;
        for lease in leases.renewals.answered(from, self.id, answer) {
            leases.times.renew(lease, self.now.cast_signed());
        }
        let answered = leases.renewals.take_answered(self.node.membership());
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
            self.leases.knowledge.asked_after.get_or_insert(applied.index);
            let request = LeaseAgesRequest { term, applied: applied.index, after };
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
        if self.leads(term) && !self.leases.knowledge.is_ready {
            return;
        }
        let knows_all = self.leases.knowledge.knows_all;
        let can_be_told = |_: &_, asked: &mut LeaseAgesRequest| asked.applied <= applied;
        let asked_by: Vec<_> = self.leases.asked_by.extract_if(.., can_be_told).collect();
        for (member, LeaseAgesRequest { term: asked_in, after, .. }) in asked_by {
            if asked_in != term {
                continue;
            }
            let max = if knows_all { AGES_MAX } else { 0 };
            let ages = self.leases.times.ages(after, self.now.cast_signed(), max);
            let is_last = ages.len() < AGES_MAX;
            let in_millis = |LeaseAge { lease, age, is_of_grant }| {
                let age = self.leases.millis(age.cast_signed()).unsigned_abs();
                LeaseAge { lease, age, is_of_grant }
            };
            let ages = ages.into_iter().map(in_millis).collect();
            let leaderless = self
                .leases
                .leaderless
                .map(|ticks| self.leases.millis(ticks.cast_signed()).unsigned_abs());
            let answer = LeaseAges { term, after, ages, is_last, knows_all, leaderless };
            outbox.peers.push((member, PeerMessage::LeaseAges(answer)));
        }
    }

    /// Takes what another member knows.
    pub(super) fn on_ages(&mut self, from: NodeId, ages: &LeaseAges) {
        let Status { leader, term, .. } = self.status();
        if ages.term != term || !self.leases.knowledge.told(from, ages, self.now) {
            return;
        }
        let now = self.now.cast_signed();
        let applied = self.leases.knowledge.asked_after.unwrap_or_default();
        for LeaseAge { lease, age, is_of_grant } in &ages.ages {
            self.leases.times.merge(
                *lease,
                now - self.leases.ticks_in(*age),
                *is_of_grant,
                applied,
            );
        }
        if leader == Some(self.id) {
            // Who was cut off knows less of the leader before than others.
            let leaderless = ages.leaderless.map(|age| self.leases.ticks_in(age).unsigned_abs());
            let heard_at = leaderless.map(|ticks| self.leases.led_since.saturating_sub(ticks));
            self.leases.led_at = self.leases.led_at.max(heard_at);
        } else if self.leases.knowledge.is_told() {
            self.leases.knowledge.knows_all = true;
            self.leases.times.settle(now, 0);
        }
    }
}
