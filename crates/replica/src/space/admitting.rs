//! Decides whether there is space for a write: when it arrives, and again when it leaves the queue.

use crate::context::Context;
use crate::outbox::Outbox;
use crate::reply::{AlarmKind, Reply, RequestId};
use crate::space::coordinator::{Space, proposal_of};
use crate::space::disk::DiskLevel;
use crate::space::growth::{
    exceeds_limits, is_refused_at, kept_bytes, kept_bytes_max, quota_bytes,
};
use crate::space::quota::Quota;
use crate::state::entry::{Header, Proposal};
use crate::state::feature_level::FeatureLevel;
use crate::state::kind::RequestKind;
use bytes::Bytes;
use raft::{NodeId, Term};
use store::PUT_QUOTA_BYTES;

impl Space {
    /// Queues a client's write, unless there is no space for it.
    pub(crate) fn admit(
        &self,
        context: &mut Context,
        request: RequestId,
        proposal: Proposal,
        outbox: &mut Outbox,
    ) {
        let bytes = proposal.request_bytes() as u64 + PUT_QUOTA_BYTES;
        if self.disk.level() < DiskLevel::Short
            && context.alarms().is_empty()
            && self.write_quota(context).1.allows(self.charged_bytes(context), bytes)
        {
            return context.proposals.push(request, proposal, context.deadline());
        }
        let (proposal, deadline) = match self.judge(context, &proposal) {
            Ok(alarm) => (alarm.unwrap_or(proposal), context.deadline()),
            Err(kind) => return context.reply(outbox, request, Reply::Alarmed(kind)),
        };
        // Deletes and compactions pass the puts that wait for space.
        let frees_space = proposal.kind().is_of_store() && !adds_data(&proposal);
        if frees_space && self.disk.level() == DiskLevel::Short {
            context.proposals.push_first(request, proposal, deadline);
        } else {
            context.proposals.push(request, proposal, deadline);
        }
    }

    /// Takes the queued writes for which there is space beside those in flight. Each member may use its
    /// share of the free quota at once, or else one write.
    pub(crate) fn take_writes(
        &self,
        context: &mut Context,
        leader: NodeId,
        term: Term,
        outbox: &mut Outbox,
    ) -> Vec<Bytes> {
        let free = self.write_quota(context).1.bytes().saturating_sub(self.charged_bytes(context));
        self.judge_first(context, free, outbox);
        let is_short = self.disk.level() == DiskLevel::Short;
        // The log refuses those writes.
        let free = if context.alarms().restrict(AlarmKind::NoSpace) { u64::MAX } else { free };
        let has_judged = self.may_raise(context);
        let Context { proposals, state, .. } = context;
        let share = free / state.member_list().all.len().max(1) as u64;
        proposals.take_waiting(leader, term, |write, (writes, bytes)| {
            let kept = kept_bytes_max(write, state.store().as_view());
            let all = (bytes + write.bytes()) as u64 + kept + (writes as u64 + 1) * PUT_QUOTA_BYTES;
            let may_go_alone = writes == 0 && (has_judged || all < free);
            (!is_short && (may_go_alone || all < share) || !adds_data(write))
                .then_some(kept as usize)
        })
    }

    /// Refuses writes from the front of the queue that exceed the `free` quota by now.
    fn judge_first(&self, context: &mut Context, free: u64, outbox: &mut Outbox) {
        while let Some(write) = context.proposals.first()
            && write.request_bytes() as u64 + PUT_QUOTA_BYTES + kept_by(context, write) >= free
            && let Some(verdict) = self.judge(context, write).transpose()
            && let Some((request, deadline)) = context.proposals.remove_first()
        {
            match verdict {
                Ok(alarm) => context.proposals.push_first(request, alarm, deadline),
                Err(kind) => context.reply(outbox, request, Reply::Alarmed(kind)),
            }
        }
    }

    /// Returns the alarm to propose in place of a write near a limit, if any.
    /// If a write only meets an alarm, the log
    /// decides, because this member may not have applied the entry that clears it.
    #[cold]
    fn judge(&self, context: &Context, proposal: &Proposal) -> Result<Option<Proposal>, AlarmKind> {
        let (alarms, store_bytes) = (context.alarms(), self.charged_bytes(context));
        let is_corrupt = alarms.restrict(AlarmKind::Corrupt);
        let refusal = if is_corrupt { AlarmKind::Corrupt } else { AlarmKind::NoSpace };
        let bytes = quota_bytes(proposal.kind(), proposal.request()) + kept_by(context, proposal);
        if is_refused_at(self.strictest_disk(context), proposal.kind(), proposal.request())
            || is_corrupt && proposal.kind() == RequestKind::LeaseRevoke
        {
            return Err(refusal);
        }
        let (owner, quota) = self.write_quota(context);
        if bytes == 0 || quota.allows(store_bytes, bytes) {
            return Ok(None);
        }
        // The write waits for the sweep, or until this member has caught up.
        if !self.may_raise(context) && !alarms.restrict(AlarmKind::NoSpace) {
            return Ok(None);
        }
        let is_raised = alarms.get(owner, AlarmKind::NoSpace).is_some();
        if is_raised || is_corrupt || context.state.feature_level() < FeatureLevel::ALARMS {
            return Err(refusal);
        }
        if !context.node.membership().is_voter(owner) || !self.may_raise(context) {
            return Err(refusal);
        }
        // A denied write adds nothing, so it must not stop the writes of other users. The log
        // denies it, because this member may not have applied a new permission yet.
        if context.state.would_deny(proposal) {
            return Ok(None);
        }
        // More space would not help this write. It stays out of the log, because it might pass
        // those limits there and overfill the store.
        if exceeds_limits(proposal, context.state.store().as_view()) {
            return Err(refusal);
        }
        // An alarm that would end at once would only stop other writes for a moment.
        let alarm = quota.alarm(owner, store_bytes);
        if owner == context.id && self.clears(context, alarm) {
            return Err(refusal);
        }
        // In place of the write, so that its client finds the alarm active.
        Ok(Some(proposal_of(context, &alarm.raising())))
    }

    /// Returns the quota for the writes of this member's clients, and the member that it belongs
    /// to. A learner applies the leader's, because its own limits nothing.
    fn write_quota(&self, context: &Context) -> (NodeId, Quota) {
        match self.demand(context) {
            Some((leader, demand)) => (leader, Quota::new(demand.quota_bytes)),
            None => (context.id, self.quota(context)),
        }
    }

    /// Returns whether this leader's disk has space for a write that a peer forwards, beside the
    /// `accepted_bytes` of earlier ones that are not in the log yet.
    pub(crate) fn has_space_for(
        &self,
        context: &Context,
        entry: &Bytes,
        accepted_bytes: usize,
    ) -> bool {
        let Some(disk) = Some(&self.disk).filter(|disk| disk.level() > DiskLevel::Ample) else {
            return true;
        };
        let in_flight = context.node.status().pinned_bytes + accepted_bytes;
        in_flight < disk.write_window()
            && (disk.level() < DiskLevel::Short
                || Header::decode(entry).is_ok_and(|(header, request)| {
                    !is_refused_at(disk.level().max(DiskLevel::Full), header.kind, &request)
                }))
    }
}

fn adds_data(write: &Proposal) -> bool {
    quota_bytes(write.kind(), write.request()) > 0
}

fn kept_by(context: &Context, write: &Proposal) -> u64 {
    kept_bytes(write, context.state.store().as_view())
}
