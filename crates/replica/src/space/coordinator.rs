//! Applies the decisions about space: proposes alarms and compactions.
//!
//! Each voter raises and clears its own NOSPACE alarm. A learner raises none, because the cluster
//! does not depend on it.

use crate::checkpoint::coordinator::Checkpoints;
use crate::checkpoint::corruption::Corruption;
use crate::config::SpaceLimits;
use crate::context::Context;
use crate::health::coordinator::Health;
use crate::health::report::Capacity;
use crate::outbox::Outbox;
use crate::read_state::HistoryState;
use crate::reply::{AlarmKind, Reply};
use crate::space::compaction::ages::Ages;
use crate::space::compaction::fitting::Fitting;
use crate::space::disk::{DiskLevel, DiskPressure};
use crate::space::growth::{is_refused_at, quota_bytes};
use crate::space::quota::{Quota, clears};
use crate::space::shortage::Shortage;
use crate::state::cluster::alarms::{Alarm, AlarmCause};
use crate::state::entry::{Header, Proposal};
use crate::state::feature_level::FeatureLevel;
use crate::state::kind::RequestKind;
use bytes::Bytes;
use raft::{Entry, Index, NodeId};
use std::collections::BTreeMap;
use std::time::Duration;
use store::{Footprint, Tally};
use wire::log::AlarmChange;
use wire::peer::ReadinessRequest;

/// Election timeouts between two attempts to transfer leadership.
const TRANSFER_ELECTIONS: u64 = 5;

/// Everything about space that is not replicated.
#[derive(Debug, Default)]
pub(crate) struct Space {
    pub(crate) disk: DiskPressure,
    pub(crate) limits: SpaceLimits,
    /// The last leader that reported its size and quota to this member, and the report.
    demand: Option<(NodeId, ReadinessRequest)>,
    /// The tick at which this member, which leads on an exhausted disk, transfers leadership.
    transfer_at: Option<u64>,
    pub(crate) history: HistoryState,
    pub(super) ages: Ages,
    pub(super) fitting: Fitting,
    /// See [`Capacity::fitted`].
    pub(super) fitted: (i64, Footprint),
    /// The store's revision when this member had caught up after its start.
    pub(super) replayed: Option<i64>,
    /// The compacted revision, and the smallest size of the store since that compaction.
    pub(super) lowest: (i64, u64),
    /// The last entry that the leader had reported as applied at the last tick. Without such a report
    /// it cannot be reached.
    leader_reached: Index,
    /// While the store is full: the same when that began.
    full_until: Option<Index>,
    /// The number of puts and grants beyond which a full store raises the alarm.
    added: Option<u64>,
    pub(super) tick: Duration,
    /// For each member with a NOSPACE alarm that does not keep up with this leader: the tick at
    /// which its alarm is cleared.
    lagging: BTreeMap<NodeId, u64>,
    corruption: Corruption,
}

impl Space {
    pub(crate) fn new(limits: SpaceLimits, tick: Duration) -> Space {
        let (disk, leader_reached) = (DiskPressure::new(limits.reserve_bytes), Index(u64::MAX));
        Space { disk, limits, leader_reached, tick, ..Space::default() }
    }

    /// Takes the quota of another memory limit. The alarm follows at the next tick.
    pub(crate) fn resize(&mut self, context: &mut Context, limits: SpaceLimits) {
        self.limits = limits;
        self.added = None;
        context.has_news = true;
    }

    pub(super) fn quota(&self, context: &Context) -> Quota {
        let store = context.state.store();
        Quota::new(self.limits.quota_for(store.size(), store.memory()))
    }

    /// Returns the limits that this member sets for the cluster.
    pub(crate) fn capacity(&self, context: &Context) -> Capacity {
        let SpaceLimits { volume_share_bytes, is_quota_chosen, keeps_all_history, .. } =
            self.limits;
        // Like a quota, the share does not count if the live keys exceed it.
        let volume_share_bytes = volume_share_bytes.filter(|share| {
            !is_quota_chosen && self.live(context).size <= *share
                || self.strictest_disk(context) >= DiskLevel::Low
        });
        let (quotas, fitted) = (self.limits.quotas(), self.fitted);
        Capacity { quotas, volume_share_bytes, keeps_all_history, fitted }
    }

    pub(super) fn used(&self, context: &Context) -> Footprint {
        context.state.store().as_view().charged(self.limits.tombstone_bytes_max)
    }

    pub(super) fn live(&self, context: &Context) -> Footprint {
        self.used(context) - context.state.store().as_view().history_size()
    }

    /// Returns whether the `next` entry must wait for the sweep. A replay is faster than the clients
    /// were, so its puts would otherwise pile up compacted history beyond the memory limit.
    pub(crate) fn waits_for_sweep(&self, context: &Context, next: &Entry) -> bool {
        let adds_data = |(header, request): (Header, Bytes)| quota_bytes(header.kind, &request) > 0;
        context.state.is_sweeping()
            && !context.state.is_applying()
            && !context.alarms().restrict(AlarmKind::NoSpace)
            && self.is_full(context)
            && Header::decode(&next.payload).is_ok_and(adds_data)
    }

    fn is_full(&self, context: &Context) -> bool {
        !self.quota(context).allows(self.charged_bytes(context), 0)
    }

    /// Returns whether the store's size may justify an alarm: it includes no compacted history, and
    /// this member has caught up.
    pub(super) fn may_raise(&self, context: &Context) -> bool {
        let is_behind = context.state.applied().index < self.leader_reached;
        context.has_quorum() && !is_behind && !context.state.is_sweeping()
    }

    /// Returns whether an alarm of this member's quota would end now. A standby can skip no write, so
    /// its alarm stays until there is space for the refused one.
    pub(super) fn clears(&self, context: &Context, alarm: Alarm) -> bool {
        if !context.state.cluster().following.is_primary() {
            return self.quota(context).has_freed(alarm, self.charged_bytes(context));
        }
        clears(alarm, self.limits.quotas(), self.used(context), self.live(context))
    }

    /// Returns the leader's report, unless this member is a voter.
    pub(super) fn demand(&self, context: &Context) -> Option<(NodeId, ReadinessRequest)> {
        self.demand.filter(|_| !context.node.membership().is_voter(context.id))
    }

    /// Returns this leader's report of the space that a voter needs.
    pub(crate) fn own_demand(&self, context: &Context) -> ReadinessRequest {
        ReadinessRequest {
            applied: context.state.applied().index.0,
            store_bytes: context.state.charged_bytes(None),
            quota_bytes: self.quota(context).bytes(),
            memory_bytes: context.state.store().memory(),
        }
    }

    pub(crate) fn note_demand(
        &mut self,
        context: &mut Context,
        checkpoints: &Checkpoints,
        leader: NodeId,
        demand: ReadinessRequest,
    ) {
        let before = self.shortage(context, checkpoints);
        self.demand = Some((leader, demand));
        if self.shortage(context, checkpoints) != before {
            context.has_news = true;
        }
    }

    /// Returns the space that this member lacks to become a voter.
    pub(crate) fn shortage(
        &self,
        context: &Context,
        checkpoints: &Checkpoints,
    ) -> Option<Shortage> {
        let (_, ReadinessRequest { store_bytes, quota_bytes, memory_bytes, .. }) =
            self.demand(context)?;
        let (Space { disk, limits, .. }, state) = (self, &context.state);
        let memory_bytes = if memory_bytes == 0 { store_bytes } else { memory_bytes };
        let quota = Quota::new(limits.quota_for(store_bytes, memory_bytes));
        let own_bytes = state.charged_bytes(None);
        let for_tombstones = self.charged_bytes(context).saturating_sub(own_bytes);
        let needed =
            Quota::new(quota_bytes).needed_beside(store_bytes.saturating_add(for_tombstones));
        let quota_bytes = (quota.bytes() < needed).then_some(needed);
        // A checkpoint in flight counts in full. The level does not, and so looks ample meanwhile.
        let unwritten = checkpoints.unwritten_bytes(state.store_bytes());
        let is_short = disk.level() >= DiskLevel::Short || disk.lacking_for(unwritten) > 0;
        // The rest of the store is written to the log, and then to a checkpoint.
        let rest = store_bytes.saturating_sub(own_bytes).saturating_mul(2);
        let disk_bytes = is_short.then(|| disk.lacking_for(rest.saturating_add(unwritten)).max(1));
        quota_bytes.or(disk_bytes).map(|_| Shortage {
            store_bytes,
            memory_bytes,
            quota_bytes,
            disk_bytes,
        })
    }

    /// Updates the level of the disk from its last measurement and the writes since. It counts as
    /// full while the next checkpoint `lacks_space`.
    pub(crate) fn update_disk(
        &mut self,
        context: &mut Context,
        checkpoints: &Checkpoints,
        lacks_space: bool,
    ) {
        let disk = &mut self.disk;
        let (before, leads) = (disk.level(), context.node.status().leader == Some(context.id));
        let needed = match lacks_space {
            true => u64::MAX,
            false => checkpoints.next_bytes(context.state.store_bytes()),
        };
        disk.update(needed, leads, (context.now, context.after_elections(1)));
        context.proposals.set_disk_window(disk.write_window());
        if disk.level() != before {
            context.has_news = true;
        }
    }

    /// Refuses queued writes for which there is no space any more, and proposes the next alarm or
    /// compaction that is due.
    pub(crate) fn tick(
        &mut self,
        context: &mut Context,
        checkpoints: &mut Checkpoints,
        health: &Health,
        outbox: &mut Outbox,
    ) {
        let level = self.strictest_disk(context);
        if level >= DiskLevel::Full {
            let is_refused = |write: &Proposal| is_refused_at(level, write.kind(), write.request());
            for request in context.proposals.take_refused(is_refused) {
                context.reply(outbox, request, Reply::Alarmed(AlarmKind::NoSpace));
            }
        }
        self.leave_exhausted_disk(context);
        self.leader_reached = match context.status().leader {
            Some(id) if id == context.id || health.reached_by(id) > Index(0) => {
                health.reached_by(id)
            }
            _ => Index(u64::MAX),
        };
        let is_overfilled = self.note_fullness(context);
        let compaction =
            self.due_compaction(context, health).filter(|_| level < DiskLevel::Exhausted);
        // During a replay the store's size and the alarms are those of the past.
        let is_current = context.has_quorum() && !checkpoints.receiving.is_needed(context);
        if context.has_own_proposal || !is_current {
            return;
        }
        let has_alarms = context.state.feature_level() >= FeatureLevel::ALARMS;
        let change = has_alarms
            .then(|| self.next_alarm_change(context, checkpoints, is_overfilled))
            .flatten();
        if let Some(proposal) = change.map(|change| proposal_of(context, &change)).or(compaction) {
            context.propose_own(proposal);
        }
    }

    /// Returns whether the live keys fill the store, or data was added since it is full. The tombstones
    /// of a delete alone raise no alarm, which would make the leader discard the deleted keys. An
    /// operator's disarming lasts until the next put.
    fn note_fullness(&mut self, context: &Context) -> bool {
        let Tally { puts, grants, .. } = context.state.store().as_view().tally();
        let until = self.full_until.unwrap_or(self.leader_reached).min(self.leader_reached);
        self.full_until = (context.has_quorum() && self.is_full(context)).then_some(until);
        if self.full_until.is_none_or(|until| context.state.applied().index < until) {
            self.added = None;
            return false;
        }
        let live = self.live(context);
        if context.alarms().get(context.id, AlarmKind::NoSpace).is_some()
            || self.added.is_none() && Quota::of(self.limits.quotas(), live).allows(live.size, 0)
        {
            self.added = Some(puts + grants);
        }
        self.added != Some(puts + grants) && !context.state.is_sweeping()
    }

    pub(super) fn charged_bytes(&self, context: &Context) -> u64 {
        context.state.charged_bytes(self.limits.tombstone_bytes_max)
    }

    /// Transfers leadership to a voter with disk space, because this member could append neither
    /// deletes nor the revocations of expired leases. Waits for the others' alarms first, because
    /// elections would use up the last space of a cluster whose disks are all full.
    fn leave_exhausted_disk(&mut self, context: &mut Context) {
        if self.disk.level() < DiskLevel::Exhausted || !context.is_established_leader() {
            self.transfer_at = None;
            return;
        }
        let has_space = |id: &NodeId| {
            *id != context.id
                && context.node.keeps_up(*id)
                && context
                    .alarms()
                    .get(*id, AlarmKind::NoSpace)
                    .is_none_or(|alarm| alarm.cause != AlarmCause::Disk)
        };
        let successor = context.node.membership().voters().find(has_space);
        let due = *self.transfer_at.get_or_insert(context.after_elections(1));
        if let Some(to) = successor.filter(|_| due <= context.now) {
            self.transfer_at = Some(context.after_elections(TRANSFER_ELECTIONS));
            let _ = context.node.transfer(Some(to));
        }
    }

    /// Returns the level of this member's disk, and at least `Full` if another member's is. Refused
    /// writes would still fill that member's log.
    pub(super) fn strictest_disk(&self, context: &Context) -> DiskLevel {
        let is_any_full = context.alarms().iter().any(|alarm| alarm.cause == AlarmCause::Disk);
        self.disk.level().max(if is_any_full { DiskLevel::Full } else { DiskLevel::Ample })
    }

    fn next_alarm_change(
        &mut self,
        context: &Context,
        checkpoints: &mut Checkpoints,
        is_overfilled: bool,
    ) -> Option<AlarmChange> {
        if !context.is_established_leader() || self.disk.level() == DiskLevel::Exhausted {
            self.lagging.clear();
            return self.own_space_change(context, is_overfilled);
        }
        self.own_space_change(context, is_overfilled)
            .or_else(|| self.abandoned_alarm(context))
            .or_else(|| self.corruption.next_change(context, checkpoints))
    }

    fn own_space_change(&self, context: &Context, is_overfilled: bool) -> Option<AlarmChange> {
        let (disk, quota, id) = (&self.disk, self.quota(context), context.id);
        let store_bytes = self.charged_bytes(context);
        let is_disk_full = disk.level() >= DiskLevel::Full;
        match context.alarms().get(id, AlarmKind::NoSpace) {
            Some(alarm) if alarm.cause.is_manual() => None,
            alarm if !context.node.membership().is_voter(id) => alarm.map(Alarm::clearing),
            Some(alarm) if is_disk_full && alarm.cause == AlarmCause::Disk => None,
            _ if is_disk_full => Some(Alarm::new(id, AlarmCause::Disk).raising()),
            Some(alarm) => {
                let has_disk_space = alarm.cause != AlarmCause::Disk || disk.has_recovered();
                (has_disk_space && self.clears(context, alarm)).then(|| alarm.clearing())
            }
            None => is_overfilled.then(|| quota.alarm(id, store_bytes).raising()),
        }
    }

    /// Clears the NOSPACE alarm of a member that is down or stuck. It could not do so itself, and
    /// further writes take none of its space.
    fn abandoned_alarm(&mut self, context: &Context) -> Option<AlarmChange> {
        let lagging = &mut self.lagging;
        let is_abandoned = |alarm: &Alarm| {
            matches!(alarm.cause, AlarmCause::Quota | AlarmCause::Disk)
                && alarm.member != context.id
                && !context.node.keeps_up(alarm.member)
        };
        let abandoned: Vec<Alarm> = context.alarms().iter().filter(is_abandoned).collect();
        lagging.retain(|member, _| abandoned.iter().any(|alarm| alarm.member == *member));
        let mut deadline = |member| *lagging.entry(member).or_insert(context.after_elections(1));
        abandoned
            .into_iter()
            .find(|alarm| deadline(alarm.member) <= context.now)
            .map(Alarm::clearing)
    }

    pub(crate) fn assert_invariants(&self, context: &Context) {
        self.disk.assert_invariants();
        assert!(
            !self.lagging.contains_key(&context.id),
            "a leader never clears its own alarm as abandoned"
        );
    }
}

pub(super) fn proposal_of(context: &Context, change: &AlarmChange) -> Proposal {
    Proposal::of_member(context.state.feature_level(), RequestKind::AlarmChange, change)
}
