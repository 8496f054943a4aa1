//! The lease protocol: renewing through a quorum, recovery at a new leader, and expiry.

use crate::context::Context;
use crate::leases::{
    AGES_MAX, Answered, LeaseAge, LeaseAges, LeaseAgesRequest, Leases, NONE, Recipients, Relay,
    Remembers, Renew, Renewal, RenewalId, Renewed, UNDECIDED, micros,
};
use crate::outbox::Outbox;
use crate::peer::message::PeerMessage;
use crate::reply::{LeaseQuery, Reply};
use crate::state::entry::{Proposal, granted_lease, is_of_following, revoked_lease};
use crate::state::feature_level::FeatureLevel;
use crate::state::kind::RequestKind;
use bytes::Bytes;
use proto::etcdserverpb::LeaseRevokeRequest;
use raft::{Index, Membership, NodeId, Status, Term};
use std::time::Duration;
use store::{LeaseId, Revision};

impl Leases {
    /// Takes the leases of a state that came from a checkpoint, which does not say when they were granted or renewed.
    pub(crate) fn restore(&mut self, context: &Context) {
        let knowledge = &mut self.knowledge;
        if knowledge.remembers != Remembers::Nothing {
            knowledge.remembers = Remembers::Own;
        }
        // As if there were a new leader: it is asked from the beginning.
        knowledge.ask(None);
        (self.leadership, self.last) = ((None, Term(0)), None);
        let view = context.state.view();
        let leases = view.leases().map(|lease| (lease.id, lease.ttl));
        self.times.restore(leases, self.clock.now());
    }

    /// Notes that the last entry of `term` was applied.
    pub(crate) fn end_term(&mut self, term: Term) {
        self.knowledge.remembers.end_term(term);
    }

    /// Returns whether this member leads and has completed lease recovery.
    pub(crate) fn is_ready(&self) -> bool {
        self.last.is_some() && self.recovers_since.is_none()
    }

    /// Notes that a lease was granted, or that an entry that revokes it was applied.
    pub(crate) fn on_applied(
        &mut self,
        context: &Context,
        lease: LeaseId,
        deletion: Option<Revision>,
    ) {
        if let Some(granted) = context.state.lease(lease) {
            let id = RenewalId { index: context.state.applied().index, sequence: 0 };
            self.times.add(lease, granted.ttl, Renewal { id, at: self.clock.now() });
            self.last = self.last.and(Some(id));
        } else {
            self.note_revoked(lease, context.state.applied().term, deletion);
        }
    }

    /// Gives every lease its whole time-to-live, as if the last entry had granted it. Its holder has
    /// renewed it at another cluster, or could not.
    pub(crate) fn begin_all(&mut self, context: &Context) {
        let (view, at) = (context.state.view(), self.clock.now());
        let id = RenewalId { index: context.state.applied().index, sequence: 0 };
        self.times.restore(view.leases().map(|lease| (lease.id, lease.ttl)), at);
        view.leases().for_each(|lease| self.times.renew(lease.id, Renewal { id, at }));
        self.last = self.last.and(Some(id));
        self.expiring.clear();
    }

    /// Notes that a message of consensus came from this member.
    pub(crate) fn on_raft_message(&mut self, context: &Context, from: NodeId) {
        let Status { leader, term, .. } = context.status();
        if leader != Some(from) {
            return;
        }
        if self.heard != (leader, term) {
            self.heard = (leader, term);
            self.leaderless = self.led_at.map(|at| self.clock.since(at));
        }
        self.led_at = Some(self.clock.now());
    }

    /// Begins anew if another member leads, or in another term. A leader does so before it proposes anything, for it
    /// notes the revocations among that.
    pub(crate) fn on_leader(&mut self, context: &Context, leader: Option<NodeId>, term: Term) {
        if self.leadership == (leader, term) {
            return;
        }
        self.expiring_earlier.retain(|(term, _)| *term >= context.state.applied().term);
        self.expiring_earlier.extend(self.expiring.iter().map(|lease| (self.leadership.1, *lease)));
        self.leadership = (leader, term);
        self.held.clear();
        self.granting.clear();
        self.last_following_step = Index(0);
        self.revoking.clear();
        self.expiring.clear();
        self.led_since = self.clock.now();
        self.last = None;
        // All tell a new leader, then it tells all.
        let leads = leader == Some(context.id);
        let sources = if leads { peers(context) } else { leader.into_iter().collect() };
        self.knowledge.membership = context.node.membership().clone();
        self.knowledge.ask(sources);
    }

    /// Asks the leader again for all renewals, when a change of voters begins: those who noted one may be no majority
    /// afterwards.
    pub(crate) fn on_other_voters(&mut self, context: &Context, counted: &Membership) {
        let (leader, term) = self.leadership;
        let knows_all = context.leads(term) && self.is_ready();
        let knowledge = &mut self.knowledge;
        if !knows_all {
            knowledge.remembers.note_change(counted);
        }
        if leader != Some(context.id) {
            knowledge.ask(leader);
        }
    }

    /// Notes what the entries which this leader is about to propose may do to leases. A follower may
    /// acknowledge them before they are applied here.
    pub(crate) fn note_proposed(&mut self, context: &Context, entries: &[Bytes]) {
        let last = Index(context.status().last.index.0 + entries.len() as u64);
        self.note_revoking(entries.iter().filter_map(revoked_lease));
        self.granting.extend(entries.iter().filter_map(granted_lease).map(|lease| (lease, last)));
        if entries.iter().any(is_of_following) {
            self.last_following_step = last;
        }
    }

    /// Answers those who waited too long, and asks the leader how old leases are if this member has stood still, or
    /// could not keep a renewal.
    pub(crate) fn tick(&mut self, context: &mut Context, outbox: &mut Outbox) {
        self.renewals.tick();
        self.granting.retain(|_, index| *index > context.state.applied().index);
        self.times.note_applied(context.state.applied().index);
        let leader = context.status().leader;
        let Leases { clock, knowledge, times, .. } = self;
        let has_forgotten = knowledge.remembers == Remembers::Nothing
            && context.now.is_multiple_of(context.limits.election_ticks_max);
        if (has_forgotten || clock.skipped >= context.limits.heartbeat) && knowledge.is_told() {
            clock.skipped = Duration::ZERO;
            if leader != Some(context.id) && !times.is_empty() {
                knowledge.ask(leader);
            }
        }
        for request in self.renewals.take_expired(context.now) {
            let reply = if leader.is_some() { Reply::TimedOut } else { Reply::NoLeader };
            context.reply(outbox, request, reply);
        }
    }

    /// Does what is due: asks others what they know, renews leases of this member's clients, has expired ones revoked.
    pub(crate) fn tend(&mut self, context: &mut Context, outbox: &mut Outbox) {
        let Status { leader, term, .. } = context.status();
        self.more = false;
        if leader.is_none() || context.state.feature_level() < FeatureLevel::LEASES {
            return;
        }
        self.ask_for_ages(context, term, outbox);
        self.respond_to_renewals(context, outbox);
        if context.leads(context.state.applied().term) {
            self.lead(context, outbox);
        }
        self.tell_ages(context, outbox);
    }

    /// Notes whether the cluster is restoring. No client can renew a lease meanwhile.
    pub(crate) fn note_restoring(&mut self, context: &Context, is_restoring: bool) {
        if std::mem::replace(&mut self.is_restoring, is_restoring) && !is_restoring {
            self.begin_all(context);
        }
    }

    /// Does what only a leader does, which has applied an entry of its term.
    fn lead(&mut self, context: &mut Context, outbox: &mut Outbox) {
        let applied = context.state.applied().index;
        if self.last.is_none() {
            self.last = Some(RenewalId { index: applied, sequence: 0 });
            self.recovers_since = Some(self.clock.now());
            let waiting = self.held.values().flat_map(|(_, renew)| &renew.leases);
            self.renew(&waiting.copied().collect::<Vec<LeaseId>>());
        }
        self.finish_recovery(context);
        let is_ready = self.is_ready();
        if is_ready {
            self.led_at = Some(self.clock.now());
        }
        // A long command may outlast a short lease, so renewals do not wait for it.
        let is_applying = context.state.is_applying();
        let served = self.held.extract_if(.., |_, (index, _)| *index <= applied || is_applying);
        for (member, (index, renew)) in served.collect::<Vec<_>>() {
            let answer = self.serve_renewals(context, renew, index <= applied);
            if member == context.id {
                self.on_renewed(context, member, answer, outbox);
            } else {
                outbox.peers.push((member, PeerMessage::Renewed(answer)));
            }
        }
        let may_expire = !self.is_expiry_paused && !self.is_log_full && is_primary(context);
        if is_ready && self.expiring.is_empty() && may_expire && !self.is_restoring {
            self.revoke_expired(context);
        }
        // The only member has answered itself, and asked for the next ones.
        self.more |= self.held.values().any(|(index, _)| *index <= applied);
    }

    /// Completes lease recovery on a new leader, unless it still waits for peers. If an acknowledged
    /// renewal may be missing, resets every lease to its full TTL.
    fn finish_recovery(&mut self, context: &Context) {
        let Leases { clock, times, knowledge, led_at, last, recovers_since, .. } = self;
        let (Some(since), Some(last)) = (*recovers_since, last) else { return };
        // Where there is no lease there is nothing to know.
        let knows_all = times.is_empty() || knowledge.is_complete(context.id);
        let ticks_max = context.limits.election_ticks_max;
        if !knows_all && !knowledge.is_over(context.node.membership(), context.now, ticks_max) {
            return;
        }
        *recovers_since = None;
        knowledge.remembers = Remembers::All(context.state.applied().term);
        knowledge.ask(None);
        let without_leader = led_at.map_or(0, |at| (since - at).max(0));
        let uncounted = if knows_all { without_leader } else { micros(Duration::MAX) };
        last.sequence += 1;
        times.extend_all(uncounted, Renewal { id: *last, at: clock.now() });
    }

    /// Proposes to revoke leases that have expired, some at a time.
    fn revoke_expired(&mut self, context: &mut Context) {
        let revoking = &self.revoking;
        let keys = |id| {
            context.state.lease(id).filter(|_| !revoking.contains_key(&id)).map(|lease| lease.keys)
        };
        let expired = self.times.take_expired(self.clock.now(), keys);
        self.more = expired.more && expired.leases.is_empty();
        if expired.leases.is_empty() {
            return;
        }
        let revoke = |lease: &LeaseId| {
            let request = LeaseRevokeRequest { id: lease.0 };
            let entry = Proposal::of_member(
                context.state.feature_level(),
                RequestKind::LeaseRevoke,
                &request,
            );
            entry.encode(context.proposals.next_origin())
        };
        let entries = expired.leases.iter().map(revoke).collect();
        if context.node.propose(entries).is_ok() {
            self.note_revoking(expired.leases.iter().copied());
            self.expiring.extend(expired.leases);
        }
    }

    /// Sends what this member's clients ask, first to the leader, then to the others.
    fn send_renewals(&mut self, context: &Context, outbox: &mut Outbox) {
        let Status { leader: Some(leader), term, .. } = context.status() else { return };
        let Some((renew, recipients)) = self.renewals.next(term, context.now) else { return };
        if recipients == Recipients::Leader && leader == context.id {
            return self.on_renew(context, context.id, renew, outbox);
        }
        let is_relayed = recipients == Recipients::OthersAgain
            && context.state.feature_level() >= FeatureLevel::RELAYED_RENEWALS;
        for peer in peers(context) {
            if (recipients == Recipients::Leader) == (peer == leader) {
                outbox.peers.push((peer, PeerMessage::Renew(renew.clone())));
            } else if is_relayed {
                let relayed = Renew { origin: Some(context.id), ..renew.clone() };
                outbox.peers.push((leader, PeerMessage::Renew(relayed)));
            }
        }
    }

    /// Notes renewals, and answers: at once, or, if this member leads, when it has applied
    /// what was committed before.
    pub(crate) fn on_renew(
        &mut self,
        context: &Context,
        from: NodeId,
        renew: Renew,
        outbox: &mut Outbox,
    ) {
        let Status { term, leader, commit, .. } = context.status();
        if renew.term != term {
            return;
        }
        if leader == Some(context.id) && renew.origin.is_some() {
            let others = peers(context).into_iter().filter(|peer| *peer != from);
            return outbox
                .peers
                .extend(others.map(|peer| (peer, PeerMessage::Renew(renew.clone()))));
        }
        if leader == Some(context.id) {
            // At once, so that nobody's lease expires while its renewal waits.
            self.renew(&renew.leases);
            let is_again = |(_, held): &(_, Renew)| held.round == renew.round;
            if !self.held.get(&from).is_some_and(is_again) {
                self.held.insert(from, (commit, renew));
            }
            return;
        }
        // A leader that has stepped down is still asked for a moment.
        if renew.renewal.is_none() && leader.is_none() {
            return;
        }
        self.note(&renew, context.state.applied().index);
        if self.durable.term == term {
            let relay = renew.origin.map(|origin| Relay { origin, noted_by: context.id });
            let answer = Renewed { term, round: renew.round, relay, ..Renewed::default() };
            outbox.peers.push((from, PeerMessage::Renewed(answer)));
        }
    }

    /// Renews leases at the leader, and tells what became of them. Unless the state `is_current`, a
    /// lease that it lacks may have been granted meanwhile.
    fn serve_renewals(&mut self, context: &Context, renew: Renew, is_current: bool) -> Renewed {
        let Renew { term, round, leases, asked, .. } = renew;
        self.renew(&leases);
        let Leases { clock, times, revoking, last, .. } = &*self;
        let applied = context.state.applied().index;
        let is_granting = |lease| self.granting.get(&lease).is_some_and(|index| *index > applied);
        let renewed = leases.into_iter().map(|lease| match context.state.lease(lease) {
            _ if !is_primary(context) || self.last_following_step > applied => UNDECIDED,
            None if !is_current || is_granting(lease) => UNDECIDED,
            None => NONE,
            Some(_) if revoking.contains_key(&lease) => UNDECIDED,
            Some(found) => found.ttl,
        });
        let millis_left = |lease| match times.remaining(lease, clock.now()) {
            _ if !is_current => UNDECIDED,
            None if is_granting(lease) => UNDECIDED,
            None => NONE,
            Some(_) if !self.is_ready() || revoking.contains_key(&lease) => UNDECIDED,
            Some(left) => left / 1000,
        };
        let statuses = Some(renewed.chain(asked.into_iter().map(millis_left)).collect());
        let membership = Some(context.node.membership().clone());
        Renewed { term, round, statuses, membership, renewal: *last, relay: None }
    }

    /// Takes an answer to renewals of this member's clients.
    pub(crate) fn on_renewed(
        &mut self,
        context: &mut Context,
        from: NodeId,
        answer: Renewed,
        outbox: &mut Outbox,
    ) {
        if answer.term != context.status().term {
            return;
        }
        let from = match answer.relay {
            None => from,
            Some(Relay { origin, noted_by }) if origin == context.id => noted_by,
            Some(Relay { origin, .. }) => {
                if context.leads(answer.term) && peers(context).contains(&origin) {
                    outbox.peers.push((origin, PeerMessage::Renewed(answer)));
                }
                return;
            }
        };
        if let Some(renewed) = self.renewals.answered(from, answer) {
            self.note(&renewed, context.state.applied().index);
            // Also if these two are a quorum: this member may stand still, and then not know for how long.
            self.send_renewals(context, outbox);
        }
        self.respond_to_renewals(context, outbox);
    }

    /// Answers this member's clients when enough members have noted their renewals, and sends what is due.
    fn respond_to_renewals(&mut self, context: &mut Context, outbox: &mut Outbox) {
        let own = (self.durable.term == context.status().term).then_some(context.id);
        let answered = self.renewals.take_answered(own, context.node.membership());
        for Answered { request, query, status } in answered {
            let reply = match query {
                LeaseQuery::Renew => Reply::LeaseRenewed { ttl: status.max(0) },
                LeaseQuery::TimeToLive => {
                    Reply::LeaseTimeToLive { remaining: Some(status).filter(|left| *left >= 0) }
                }
            };
            context.reply(outbox, request, reply);
        }
        self.send_renewals(context, outbox);
    }

    /// Asks members for what they know, again if an answer did not come.
    fn ask_for_ages(&mut self, context: &Context, term: Term, outbox: &mut Outbox) {
        let applied = context.state.applied();
        if applied.term != term {
            // The leases of earlier terms are not all here.
            return;
        }
        for (member, after) in self.knowledge.take_asked(context.now) {
            let round = self.knowledge.round;
            let request = LeaseAgesRequest { term, round, applied: applied.index, after };
            outbox.peers.push((member, PeerMessage::LeaseAgesRequest(request)));
        }
    }

    /// Notes that a new leader, or another member of this leader, asks what this member knows.
    pub(crate) fn on_ages_request(&mut self, from: NodeId, request: LeaseAgesRequest) {
        self.asked_by.insert(from, request);
    }

    /// Tells those who asked what this member knows, as soon as it can.
    fn tell_ages(&mut self, context: &Context, outbox: &mut Outbox) {
        let (applied, term) = (context.state.applied().index, context.status().term);
        if self.durable.term != term || context.leads(term) && !self.is_ready() {
            return;
        }
        let can_be_told = |_: &_, asked: &mut LeaseAgesRequest| asked.applied <= applied;
        let asked_by: Vec<_> = self.asked_by.extract_if(.., can_be_told).collect();
        for (member, LeaseAgesRequest { term: asked_in, round, after, .. }) in asked_by {
            if asked_in != term {
                continue;
            }
            let Leases { clock, times, knowledge, leaderless, .. } = &*self;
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
    pub(crate) fn on_ages(&mut self, context: &Context, from: NodeId, ages: &LeaseAges) {
        let Status { leader, term, .. } = context.status();
        if ages.term != term || !self.knowledge.told(from, ages, context.now) {
            return;
        }
        let Leases { clock, times, knowledge, led_at, led_since, .. } = self;
        let (now, applied) = (clock.now(), context.state.applied().index);
        for &LeaseAge { lease, renewal: id, age } in &ages.ages {
            if !times.note(lease, Renewal { id, at: now - micros(age) }, applied) {
                return knowledge.forget();
            }
        }
        if leader == Some(context.id) {
            // Who was cut off knows less of the leader before than others.
            *led_at = ages.leaderless.map(|time| *led_since - micros(time)).max(*led_at);
        } else if knowledge.is_told() && ages.remembers == Remembers::All(term) {
            knowledge.remembers = Remembers::Told(Vec::new());
        }
    }
}

/// Returns false while another cluster decides about the leases, or may do so.
fn is_primary(context: &Context) -> bool {
    context.state.cluster().following.is_primary()
}

fn peers(context: &Context) -> Vec<NodeId> {
    context.node.membership().members().filter(|id| *id != context.id).collect()
}
