//! Decides whether there is space for a write: when it arrives, and again when it leaves the queue.

use super::Replica;
use crate::context::Context;
use crate::outbox::Outbox;
use crate::reply::{AlarmKind, Reply, RequestId};
use crate::space::disk::DiskLevel;
use crate::space::growth::{kept_bytes, kept_bytes_max, quota_bytes};
use crate::space::quota::Quota;
use crate::state::entry::{Header, Proposal};
use crate::state::feature_level::FeatureLevel;
use crate::state::kind::RequestKind;
use bytes::Bytes;
use raft::{NodeId, Term};
use store::PUT_QUOTA_BYTES;

impl Replica {
    /// Queues a client's write, unless there is no space for it.
    pub(super) fn admit(&mut self, request: RequestId, proposal: Proposal, outbox: &mut Outbox) {
        let bytes = proposal.request_bytes() as u64 + PUT_QUOTA_BYTES;
        if self.space.disk.level() < DiskLevel::Short
            && self.alarms().is_empty()
            && self.write_quota().1.allows(self.charged_bytes(), bytes)
        {
            return self.context.proposals.push(request, proposal, self.context.deadline());
        }
        let (proposal, deadline) = match self.judge(&proposal) {
            Ok(alarm) => (alarm.unwrap_or(proposal), self.context.deadline()),
            Err(kind) => return self.context.reply(outbox, request, Reply::Alarmed(kind)),
        };
        // Deletes and compactions pass the puts that wait for space.
        let frees_space = proposal.kind().is_of_store() && !adds_data(&proposal);
        if frees_space && self.space.disk.level() == DiskLevel::Short {
            self.context.proposals.push_first(request, proposal, deadline);
        } else {
            self.context.proposals.push(request, proposal, deadline);
        }
    }

    /// Takes the queued writes for which there is space beside those in flight. Each member may use its
    /// share of the free quota at once, or else one write.
    pub(super) fn take_writes(
        &mut self,
        leader: NodeId,
        term: Term,
        outbox: &mut Outbox,
    ) -> Vec<Bytes> {
        let free = self.write_quota().1.bytes().saturating_sub(self.charged_bytes());
        self.judge_first(free, outbox);
        let is_short = self.space.disk.level() == DiskLevel::Short;
        // The log refuses those writes.
        let free = if self.alarms().restrict(AlarmKind::NoSpace) { u64::MAX } else { free };
        let Context { proposals, state, .. } = &mut self.context;
        let share = free / state.member_list().all.len().max(1) as u64;
        proposals.take_waiting(leader, term, |write, (writes, bytes)| {
            let kept = kept_bytes_max(write, state.store().as_view());
            let all = (bytes + write.bytes()) as u64 + kept + (writes as u64 + 1) * PUT_QUOTA_BYTES;
            (!is_short && (writes == 0 || all < share) || !adds_data(write))
                .then_some(kept as usize)
        })
    }

    /// Refuses writes from the front of the queue that exceed the `free` quota by now.
    fn judge_first(&mut self, free: u64, outbox: &mut Outbox) {
        while let Some(write) = self.context.proposals.first()
            && write.request_bytes() as u64 + PUT_QUOTA_BYTES + self.kept_by(write) >= free
            && let Some(verdict) = self.judge(write).transpose()
            && let Some((request, deadline)) = self.context.proposals.remove_first()
        {
            match verdict {
                Ok(alarm) => self.context.proposals.push_first(request, alarm, deadline),
                Err(kind) => self.context.reply(outbox, request, Reply::Alarmed(kind)),
            }
        }
    }

    fn kept_by(&self, write: &Proposal) -> u64 {
        kept_bytes(write, self.context.state.store().as_view())
    }

    /// Returns the alarm to propose in place of a write near a limit, if any.
    /// If a write only meets an alarm, the log
    /// decides, because this member may not have applied the entry that clears it.
    #[cold]
    fn judge(&self, proposal: &Proposal) -> Result<Option<Proposal>, AlarmKind> {
        let (alarms, store_bytes) = (self.alarms(), self.charged_bytes());
        let is_corrupt = alarms.restrict(AlarmKind::Corrupt);
        let refusal = if is_corrupt { AlarmKind::Corrupt } else { AlarmKind::NoSpace };
        let bytes = quota_bytes(proposal.kind(), proposal.request()) + self.kept_by(proposal);
        if is_refused_at(self.strictest_disk(), proposal.kind(), proposal.request())
            || is_corrupt && proposal.kind() == RequestKind::LeaseRevoke
        {
            return Err(refusal);
        }
        let (owner, quota) = self.write_quota();
        if bytes == 0 || quota.allows(store_bytes, bytes) {
            return Ok(None);
        }
        let is_raised = alarms.get(owner, AlarmKind::NoSpace).is_some();
        if is_raised || is_corrupt || self.context.state.feature_level() < FeatureLevel::ALARMS {
            return Err(refusal);
        }
        if !self.membership().is_voter(owner) {
            return Err(refusal);
        }
        // In place of the write, so that its client finds the alarm active.
        Ok(Some(self.proposal_of(&quota.alarm(owner, store_bytes).raising())))
    }

    /// Returns the quota for the writes of this member's clients, and the member that it belongs
    /// to. A learner applies the leader's, because its own limits nothing.
    fn write_quota(&self) -> (NodeId, Quota) {
        match self.demand() {
            Some((leader, demand)) => (leader, Quota::new(demand.quota_bytes)),
            None => (self.context.id, self.quota()),
        }
    }

    /// Returns whether this leader's disk has space for a write that a peer forwards.
    pub(super) fn has_space_for(&self, entry: &Bytes) -> bool {
        let Some(disk) = Some(&self.space.disk).filter(|disk| disk.level() > DiskLevel::Ample)
        else {
            return true;
        };
        let in_flight = self.context.node.status().pinned_bytes + self.forwards.accepted_bytes();
        in_flight < disk.write_window()
            && (disk.level() < DiskLevel::Short
                || Header::decode(entry).is_ok_and(|(header, request)| {
                    !is_refused_at(disk.level().max(DiskLevel::Full), header.kind, &request)
                }))
    }
}

/// Returns whether a disk at this level refuses a request.
pub(super) fn is_refused_at(level: DiskLevel, kind: RequestKind, request: &[u8]) -> bool {
    match level {
        DiskLevel::Ample | DiskLevel::Low | DiskLevel::Short => false,
        DiskLevel::Full => quota_bytes(kind, request) > 0,
        DiskLevel::Exhausted => kind.is_of_store() || quota_bytes(kind, request) > 0,
    }
}

fn adds_data(write: &Proposal) -> bool {
    quota_bytes(write.kind(), write.request()) > 0
}
