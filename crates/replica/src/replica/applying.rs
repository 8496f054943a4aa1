//! Applying committed entries, and sweeping what they have compacted.

use super::Replica;
use crate::config::RoundBudget;
use crate::outbox::Outbox;
use crate::reply::{Reply, RequestId};
use crate::requests::proposals::Pending;
use crate::state::machine::Effect;
use crate::state::unsupported::Unsupported;
use raft::Entry;

/// The request whose entry is being applied.
#[derive(Clone, Copy, Debug)]
pub(super) struct Waiter {
    pub(super) request: RequestId,
    /// Whether it is a compaction that gets a response only after the sweep.
    physical: bool,
}

impl Replica {
    /// Applies what is committed, as far as there is room for it in this round.
    pub(super) fn apply_committed(&mut self, room: &mut RoundBudget, outbox: &mut Outbox) {
        let before = self.context.state.applied().index;
        while room.entries > 0
            && room.bytes > 0
            && room.keys > 0
            && self.unsupported.is_none()
            && !self.waits_for_values()
            && !self.waits_for_sweep()
            && let Some(entry) = self.committed.pop()
        {
            room.entries -= 1;
            room.bytes = room.bytes.saturating_sub(entry.bytes());
            let before = self.context.state.total_cost();
            let stored =
                self.context.state.store().as_view().payload_bytes() + entry.bytes() as u64;
            match self.apply(&entry) {
                Ok(Some(effect)) => {
                    let now = self.context.state.store().as_view().payload_bytes();
                    self.checkpoints.note_added(now.saturating_sub(stored));
                    self.on_applied(&entry, effect, outbox);
                }
                // A slice of a long command fills a round.
                Ok(None) => {
                    self.committed.put_back(entry);
                    room.keys = 0;
                }
                Err(unsupported) => self.unsupported = Some(unsupported),
            }
            room.keys = room.keys.saturating_sub(self.context.state.total_cost() - before);
        }
        if self.context.state.applied().index > before {
            self.serve_reads(outbox);
        }
    }

    /// Applies an entry, or its next slice. Returns its effect once it is applied completely.
    fn apply(&mut self, entry: &Entry) -> Result<Option<Effect>, Unsupported> {
        if self.context.state.is_applying() {
            return Ok(self.context.state.resume(entry));
        }
        self.revision_before = self.context.state.revision();
        if entry.at.term > self.context.state.applied().term {
            self.context.proposals.reached(entry.at.term);
            self.leases.end_term(self.context.state.applied().term);
        }
        let effect = self.context.state.apply(entry, |origin| {
            let waiter = |Pending { request, physical, .. }| {
                request.map(|request| Waiter { request, physical })
            };
            self.waiter = self.context.proposals.applied(origin).and_then(waiter);
            self.waiter.is_some()
        })?;
        self.context.supported_levels.check(self.context.state.feature_level())?;
        Ok(effect)
    }

    fn on_applied(&mut self, entry: &Entry, effect: Effect, outbox: &mut Outbox) {
        let Effect { reply, members_changed, lease, compaction, became_primary } = effect;
        if became_primary {
            self.leases.begin_all(&self.context);
        }
        if let Some(compaction) = compaction {
            outbox.compactions.push(*compaction);
        }
        self.fetches.note_applied(entry.bytes());
        if members_changed {
            self.member_changes.on_changed(&mut self.context, &mut self.leases, entry);
        }
        let revision = self.context.state.revision();
        let made = (self.revision_before < revision).then_some(revision);
        match (lease, &reply) {
            (Some(lease), Some(Reply::Denied(_) | Reply::NotPrimary)) => {
                self.leases.end_revoking(lease, entry.at.term)
            }
            (Some(lease), _) => self.leases.on_applied(&self.context, lease, made),
            (None, _) => {}
        }
        self.complete_time_records();
        self.checkpoints.freeze_if_due(&mut self.context);
        let (Some(Waiter { request, physical }), Some(reply)) = (self.waiter.take(), reply) else {
            return;
        };
        if let Reply::MembersChanged(result) = reply {
            let Replica { member_changes, context, .. } = self;
            return member_changes.reply_when_complete(context, request, entry, result, outbox);
        }
        let is_compacted = matches!(reply, Reply::Applied { outcome: Ok(_), .. });
        if physical && is_compacted && self.context.state.is_sweeping() {
            self.after_sweep.push((request, reply));
        } else {
            self.context.reply(outbox, request, reply);
        }
    }

    /// Lets the next rounds sweep up to this revision, or not at all.
    pub(crate) fn allow_sweep(&mut self, until: Option<i64>) {
        self.sweep_until = until;
    }

    /// Returns whether the sweep may continue now.
    pub(crate) fn wants_to_sweep(&self) -> bool {
        let state = &self.context.state;
        state.is_sweeping() && self.sweep_until.is_some() && !state.is_applying()
    }

    /// Removes a little of what was compacted.
    pub(super) fn sweep(&mut self, outbox: &mut Outbox) {
        if let Some(until) = self.sweep_until.filter(|_| self.wants_to_sweep()) {
            let has_more = self.context.state.sweep(until, self.context.limits.round.sweep_bytes);
            if !has_more && self.context.state.is_sweeping() {
                self.sweep_until = None;
            }
        }
        if !self.context.state.is_sweeping() {
            for (request, reply) in std::mem::take(&mut self.after_sweep) {
                self.context.reply(outbox, request, reply);
            }
        }
    }
}
