//! Rules for the leases of a healthy cluster.

use crate::clients::leasing::LeaseRequest;
use crate::clients::pending::Purpose;
use crate::cluster::{Cluster, Event};
use crate::phases::healthy_cluster::{FAST, TRIES};
use crate::scenario::SECOND;
use proto::etcdserverpb as pb;
use raft::NodeId;
use replica::{Input, LeaseQuery, Proposal, RequestKind};
use store::LeaseId;

/// A lease that no client has.
const LEASE: LeaseId = LeaseId(i64::MAX);

impl Cluster {
    /// Checks that a renewal of a lease waits for no tick. There is no such lease, and members find out in the same way.
    pub(crate) fn renews_at_once(&mut self) {
        let tick = self.scenario.members.tick;
        if tick < 25_000 {
            return;
        }
        let member = NodeId(1 + self.faults.rng.below(self.scenario.size));
        let mut sum = 0;
        for _ in 0..TRIES {
            let later = self.faults.rng.below(self.scenario.members.election());
            self.run_until(self.events.now() + later);
            let call = self.events.now();
            let request = self.request(member, Purpose::Lease(LEASE, LeaseRequest::Renew));
            self.push(member, Input::Lease { request, lease: LEASE, query: LeaseQuery::Renew });
            while self.requests.pending.contains_key(&request) {
                self.run_until(self.events.now() + FAST);
            }
            sum += self.events.now() - call;
        }
        let mean = sum / TRIES;
        assert!(
            mean < tick / 4,
            "n{member} has nothing else to do, and renews a lease in {mean} us"
        );
    }

    /// Checks that a lease outlives a time without a leader, in which nobody can renew it, though that is longer than its
    /// time-to-live.
    pub(crate) fn keeps_lease_without_leader(&mut self) {
        let settings = self.scenario.members.clone();
        let is_protected = settings.pre_vote && settings.check_quorum;
        let may_tell = is_protected && self.scenario.size > 2 && self.faults.rng.one_in(4);
        let Some(leader) = self.leader().filter(|_| may_tell) else { return };
        // A leader that is cut off needs some time to know, and that counts.
        let ttl = 2 + 8 * settings.election() / SECOND;
        let grant = pb::LeaseGrantRequest { id: LEASE.0, ttl: ttl.cast_signed() };
        self.ask_about_lease(leader, LeaseRequest::Grant, RequestKind::LeaseGrant, &grant);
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
        self.ask_about_lease(leader, LeaseRequest::Revoke, RequestKind::LeaseRevoke, &revoke);
        self.converges(&self.ids(), "everybody, after a lease was revoked,");
    }

    /// Has a member carry out a write about that lease.
    fn ask_about_lease(
        &mut self,
        id: NodeId,
        what: LeaseRequest,
        kind: RequestKind,
        message: &impl prost::Message,
    ) {
        let proposal = Proposal::new(kind, message);
        self.requests.given_bytes += proposal.bytes();
        let request = self.request(id, Purpose::Lease(LEASE, what));
        self.push(id, Input::Propose { request, proposal });
        while self.requests.pending.contains_key(&request) {
            self.run_until(self.events.now() + FAST);
        }
    }
}
