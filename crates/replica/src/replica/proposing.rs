//! How writes reach the leader's log, and how the members share its capacity.

use super::Replica;
use crate::members::upgrade::{self, Upgrade};
use crate::outbox::Outbox;
use crate::requests::forwards::{Queued, forward, refuse};
use crate::state::entry::is_of_level;
use bytes::Bytes;
use raft::{NodeId, RequestError, Status, Term};

impl Replica {
    /// Accepts, queues or refuses a peer's writes. They are accepted only in the term that the peer
    /// names, because the peer learns their outcome from the terms in the log.
    pub(super) fn on_forward(
        &mut self,
        from: NodeId,
        term: Term,
        proposals: Vec<Bytes>,
        outbox: &mut Outbox,
    ) {
        let leads = self.context.leads(term);
        if leads {
            self.forwards.lead(term);
        }
        // Refused again, if the first refusal was lost.
        let refused_before = self.forwards.refused_before(from, term, &proposals);
        refuse(&refused_before, outbox);
        let mut refused = Vec::new();
        let level = self.context.state.feature_level();
        for proposal in self.forwards.take_new(from, term, proposals) {
            // A peer may have applied a higher level already. It retries.
            if !(leads && self.has_space_for(&proposal) && is_of_level(&proposal, level)) {
                refused.push(proposal);
            } else if self.is_full() || self.forwards.has_queue() {
                let place = Queued { member: from, term, proposal: Some(proposal) };
                refused.extend(self.forwards.enqueue(place));
            } else {
                self.forwards.accept(term, proposal);
            }
        }
        self.forwards.refuse(term, &refused, outbox);
    }

    /// Proposes the waiting writes, or forwards them to the leader.
    pub(super) fn propose(&mut self, outbox: &mut Outbox) {
        let Status { leader: Some(leader), term, .. } = self.status() else { return };
        if leader == self.context.id {
            self.share_capacity(term, outbox);
        }
        let waits = self.context.proposals.is_waiting(leader, term);
        if leader != self.context.id {
            if waits {
                let proposals = self.space.take_writes(&mut self.context, leader, term, outbox);
                if !proposals.is_empty() {
                    forward(leader, term, proposals, self.context.limits.forward_bytes_max, outbox);
                }
            }
            return;
        }
        let forwarded = self.forwards.take_accepted();
        if !waits && forwarded.is_empty() {
            return;
        }
        // During a transfer, this member's writes wait, and its peers retry at the new leader.
        if self.context.node.propose(Vec::new()) == Err(RequestError::Transferring) {
            self.forwards.refuse(term, &forwarded, outbox);
            return;
        }
        let own = self.space.take_writes(&mut self.context, leader, term, outbox);
        let mut all: Vec<Bytes> = forwarded.into_iter().chain(own).collect();
        self.leases.note_proposed(&self.context, &all);
        self.member_changes.judge(&self.context, &self.health, &mut all);
        let context = &self.context;
        let supports = || context.supported_levels.all(context.id).collect();
        let progress = || Upgrade::new(context.state.cluster(), &supports());
        upgrade::judge(progress, self.member_changes.has_latest_list(context), &mut all);
        self.context.node.propose(all).expect("it leads and hands nothing over");
    }

    /// Gives the log's free capacity to the queued forwards that precede this leader's own place,
    /// and the rest to its own writes.
    fn share_capacity(&mut self, term: Term, outbox: &mut Outbox) {
        while self.forwards.has_queue()
            && !self.is_full()
            && let Some(Queued { proposal: Some(proposal), .. }) = self.forwards.dequeue()
        {
            if self.has_space_for(&proposal) {
                self.forwards.accept(term, proposal);
            } else {
                self.forwards.refuse(term, &[proposal], outbox);
            }
        }
        let bytes_max = self.context.limits.admitted_bytes_max;
        let free = self.free_bytes();
        let proposals = &mut self.context.proposals;
        proposals.set_own_window(bytes_max.div_ceil(2).min(proposals.pending_bytes() + free));
        if free == 0 && proposals.waiting_bytes() > 0 {
            self.forwards.enqueue(Queued { member: self.context.id, term, proposal: None });
        }
    }

    fn has_space_for(&self, forwarded: &Bytes) -> bool {
        self.space.has_space_for(&self.context, forwarded, self.forwards.accepted_bytes())
    }

    /// Returns whether this leader's log admits no further write. The size of that write does not
    /// matter, because small writes could otherwise keep a large one out until its deadline.
    fn is_full(&self) -> bool {
        self.free_bytes() == 0
    }

    /// Returns the bytes of writes that this leader's log admits now.
    fn free_bytes(&self) -> usize {
        if self.health.pacing.holds_writes() {
            return 0;
        }
        self.context.limits.admitted_bytes_max.saturating_sub(self.unfinished_bytes())
    }
}
