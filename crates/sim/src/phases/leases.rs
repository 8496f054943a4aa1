//! Rules for the leases of a healthy cluster.

use crate::clients::leasing::LeaseRequest;
use crate::clients::pending::Purpose;
use crate::cluster::{Cluster, Event};
use crate::marks::Mark;
use crate::node::machine::Machine;
use crate::phases::healthy_cluster::FAST;
use crate::scenario::SECOND;
use proto::etcdserverpb as pb;
use raft::NodeId;
use replica::{Input, LeaseQuery, Proposal, RequestId, RequestKind};
use store::LeaseId;

/// Leases that no client has.
const LEASE: LeaseId = LeaseId(i64::MAX);
const EXPIRING: LeaseId = LeaseId(i64::MAX - 1);

impl Cluster {
    /// Checks that a lease outlives a time without a leader, in which nobody can renew it, though that is longer than its
    /// time-to-live.
    pub(crate) fn keeps_lease_without_leader(&mut self) {
        let settings = self.scenario.members.clone();
        let is_protected = settings.pre_vote && settings.check_quorum;
        let may_tell = is_protected && self.scenario.size > 2 && self.faults.rng.one_in(4);
        let Some(leader) = self.leader().filter(|_| may_tell) else { return };
        // A leader that is cut off needs some time to know, and that counts.
        let ttl = 2 + 8 * settings.election() / SECOND;
        self.grant(leader, LEASE, ttl);
        let ids = self.ids();
        let links = ids.iter().flat_map(|from| ids.iter().map(|to| (*from, *to)));
        let number = self.faults.next_cut();
        self.network.cut(number, links.filter(|(from, to)| from != to).collect());
        // The slowest clock says for how long nobody led, and the fastest may say how old the lease is.
        let lasts = if self.clocks_differ(125) { ttl * SECOND / 3 } else { 2 * ttl * SECOND };
        self.run_until(self.events.now() + lasts);
        self.events.add(0, Event::HealCut(number));
        self.converges(&ids, "everybody, after a time without a leader,");
        self.run_until(self.events.now() + settings.election());
        for id in ids {
            let has_lease = self
                .process(id)
                .is_some_and(|process| process.published.view.lease(LEASE).is_some());
            assert!(has_lease, "nobody led, and n{id} has lost a lease of {ttl} s meanwhile");
        }
        self.oracle.leases.give_up(LEASE);
        let revoke = pb::LeaseRevokeRequest { id: LEASE.0 };
        let leader = self.leader().unwrap_or(leader);
        self.write_lease(
            leader,
            Purpose::Lease(LEASE, LeaseRequest::Revoke),
            Proposal::new(RequestKind::LeaseRevoke, &revoke),
        );
        self.converges(&self.ids(), "everybody, after a lease was revoked,");
    }

    /// Checks that a lease goes in time under a new leader, which stood still when it was granted and renewed.
    pub(crate) fn expires_lease_in_time(&mut self) {
        let settings = self.scenario.members.clone();
        let is_protected = settings.pre_vote && settings.check_quorum;
        let may_tell = is_protected && self.scenario.size > 2 && self.faults.rng.one_in(4);
        let Some(leader) = self.leader().filter(|_| may_tell) else { return };
        let (late, ttl) = (self.a_follower_of(leader), 2 + 4 * settings.election() / SECOND);
        let wakes = self.events.now() + ttl * SECOND / 3;
        self.machine(late).paused_until = wakes;
        self.disturb_until(wakes + settings.election());
        self.grant(leader, EXPIRING, ttl);
        self.renew(leader, EXPIRING);
        let renewed = self.events.now();
        self.run_until(wakes.max(renewed));
        self.converges(&self.ids(), "everybody, after a pause,");
        let (request, transferred) = (self.request(leader, Purpose::Transfer), self.events.now());
        self.wait_for_answer(leader, request, Input::Transfer { request, to: Some(late) });
        self.renew(late, LEASE);
        let without_leader = self.events.now() - transferred;
        // A heartbeat, and the ticks by which any lease is late.
        let slack = (u64::from(settings.heartbeat_ticks) + 2) * settings.tick;
        let rates = || self.nodes.machines.iter().map(Machine::clock_rate);
        let (slowest, fastest) = (rates().min().unwrap_or(1000), rates().max().unwrap_or(1000));
        let lives = (ttl * SECOND * 1000 + (without_leader + slack) * fastest.max(1000)) / slowest;
        self.run_until(self.events.now().max(renewed + lives + 50 * FAST));
        let is_gone = self.oracle.model().leases().all(|(lease, _)| lease != EXPIRING);
        assert!(is_gone, "a lease of {ttl} s was renewed at {renewed}, and still exists");
        self.marks.sometimes(Mark::LeaseExpiresInTime, self.leader() == Some(late));
        self.converges(&self.ids(), "everybody, after a lease expired,");
    }

    fn grant(&mut self, id: NodeId, lease: LeaseId, ttl: u64) {
        let grant = pb::LeaseGrantRequest { id: lease.0, ttl: ttl.cast_signed() };
        let proposal = Proposal::new(RequestKind::LeaseGrant, &grant);
        self.write_lease(id, Purpose::Lease(lease, LeaseRequest::Grant), proposal);
    }

    fn renew(&mut self, id: NodeId, lease: LeaseId) {
        let request = self.request(id, Purpose::Lease(lease, LeaseRequest::Renew));
        self.wait_for_answer(
            id,
            request,
            Input::Lease { request, lease, query: LeaseQuery::Renew },
        );
    }

    fn write_lease(&mut self, id: NodeId, purpose: Purpose, proposal: Proposal) {
        self.requests.given_bytes += proposal.bytes();
        let request = self.request(id, purpose);
        self.wait_for_answer(id, request, Input::Propose { request, proposal });
    }

    fn wait_for_answer(&mut self, id: NodeId, request: RequestId, input: Input) {
        self.push(id, input);
        while self.requests.pending.contains_key(&request) {
            self.run_until(self.events.now() + FAST);
        }
    }
}
