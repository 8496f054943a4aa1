//! Applies the decisions about space: proposes alarms and compactions.
//!
//! Each voter raises and clears its own NOSPACE alarm. A learner raises none, because the cluster
//! does not depend on it. The leader raises CORRUPT, because a member with wrong data exits.

use crate::checkpoint::coordinator::Checkpoints;
use crate::checkpoint::digests::Agreement;
use crate::config::SpaceLimits;
use crate::context::Context;
use crate::health::coordinator::Health;
use crate::outbox::Outbox;
use crate::reply::{AlarmKind, Reply};
use crate::space::auto_compaction::AutoCompaction;
use crate::space::disk::{DiskLevel, DiskPressure};
use crate::space::fitting::Fitting;
use crate::space::growth::is_refused_at;
use crate::space::quota::Quota;
use crate::space::shortage::Shortage;
use crate::state::cluster::alarms::{Alarm, AlarmCause};
use crate::state::cluster::following::Stage;
use crate::state::entry::Proposal;
use crate::state::feature_level::FeatureLevel;
use crate::state::kind::RequestKind;
use proto::etcdserverpb::CompactionRequest;
use raft::{Index, NodeId};
use std::collections::BTreeMap;
use std::time::Duration;
use store::Footprint;
use wire::log::follow_change::Step;
use wire::log::{AlarmChange, CopiedSettings, FollowChange, SettingsUpdate};
use wire::peer::ReadinessRequest;

/// Election timeouts between two comparisons of the members' data while CORRUPT is active, and
/// between two attempts to transfer leadership.
const RECHECK_ELECTIONS: u64 = 5;

/// Everything about space that is not replicated.
#[derive(Debug)]
pub(crate) struct Space {
    pub(crate) disk: DiskPressure,
    pub(crate) limits: SpaceLimits,
    /// The last leader that reported its size and quota to this member, and the report.
    demand: Option<(NodeId, ReadinessRequest)>,
    /// The smallest size of the store since this member's quota alarm was last active; 0 before the
    /// first one. An operator's disarming lasts until the store grows or a write is refused.
    alarmed_bytes: u64,
    /// The tick at which this member, which leads on an exhausted disk, transfers leadership.
    transfer_at: Option<u64>,
    compaction: AutoCompaction,
    /// The schedule by the longest retention of any member.
    agreed_compaction: AutoCompaction,
    fitting: Fitting,
    /// The revision of this member's last compaction for the sake of the quota.
    fitted: Option<i64>,
    tick: Duration,
    /// For each member with a NOSPACE alarm that does not keep up with this leader: the tick at
    /// which its alarm is cleared.
    lagging: BTreeMap<NodeId, u64>,
    /// The newest checkpoint by which each member's CORRUPT alarm was decided. An operator's
    /// disarming therefore lasts until the next comparison.
    judged: BTreeMap<NodeId, Index>,
}

impl Space {
    pub(crate) fn new(limits: SpaceLimits, tick: Duration) -> Space {
        Space {
            disk: DiskPressure::new(limits.reserve_bytes),
            limits,
            demand: None,
            alarmed_bytes: 0,
            transfer_at: None,
            compaction: AutoCompaction::new(limits.retention),
            agreed_compaction: AutoCompaction::new(limits.retention),
            fitting: Fitting::new(limits.retention.is_some()),
            fitted: None,
            tick,
            lagging: BTreeMap::new(),
            judged: BTreeMap::new(),
        }
    }

    /// Takes the quota of another memory limit. The alarm follows at the next tick.
    pub(crate) fn resize(&mut self, context: &mut Context, limits: SpaceLimits) {
        self.limits = limits;
        self.alarmed_bytes = 0;
        context.has_news = true;
    }

    pub(super) fn quota(&self, context: &Context) -> Quota {
        let store = context.state.store();
        Quota::new(self.limits.quota_for(store.size(), store.memory()))
    }

    /// Returns the size into which the history must fit, while this member's disk is low.
    pub(crate) fn low_disk_bytes(&self) -> Option<u64> {
        self.limits.volume_share_bytes.filter(|_| self.disk.level() >= DiskLevel::Low)
    }

    /// Returns whether this member has made the last compaction, because the history filled the store.
    pub(crate) fn has_fitted_history(&self, context: &Context) -> bool {
        self.fitted == Some(context.state.compacted())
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
        self.note_alarmed_bytes(context);
        let is_exhausted = level == DiskLevel::Exhausted;
        let compaction = self.due_compaction(context, health).filter(|_| !is_exhausted);
        // During a replay the store's size and the alarms are those of the past.
        let is_current = context.has_quorum() && !checkpoints.receiving.is_needed(context);
        if context.has_own_proposal || !is_current {
            return;
        }
        let has_alarms = context.state.feature_level() >= FeatureLevel::ALARMS;
        let change = has_alarms.then(|| self.next_alarm_change(context, checkpoints)).flatten();
        if let Some(proposal) = change.map(|change| proposal_of(context, &change)).or(compaction) {
            context.propose_own(proposal);
        }
    }

    fn note_alarmed_bytes(&mut self, context: &Context) {
        let (own, bytes) =
            (context.alarms().get(context.id, AlarmKind::NoSpace), self.charged_bytes(context));
        // An alarm in a replayed log is one of the past.
        let is_active = own.is_some_and(|it| it.cause == AlarmCause::Quota) && context.has_quorum();
        self.alarmed_bytes = if is_active { bytes } else { bytes.min(self.alarmed_bytes) };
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
            self.transfer_at = Some(context.after_elections(RECHECK_ELECTIONS));
            let _ = context.node.transfer(Some(to));
        }
    }

    /// Returns the level of this member's disk, and at least `Full` if another member's is. Refused
    /// writes would still fill that member's log.
    pub(super) fn strictest_disk(&self, context: &Context) -> DiskLevel {
        let is_any_full = context.alarms().iter().any(|alarm| alarm.cause == AlarmCause::Disk);
        self.disk.level().max(if is_any_full { DiskLevel::Full } else { DiskLevel::Ample })
    }

    fn due_compaction(&mut self, context: &Context, health: &Health) -> Option<Proposal> {
        let (state, following) = (&context.state, &context.state.cluster().following);
        let now = Duration::from_micros(self.tick.as_micros() as u64 * context.now);
        let retained = Some(self.retained_from(now, context, health));
        let retained = retained.filter(|_| following.is_primary());
        let fitting = self.fitting_from(now, context, health).filter(|it| Some(*it) > retained);
        // Revision 1 has no history before it.
        let revision = fitting.or(retained).filter(|it| *it > state.compacted().max(1))?;
        if !context.is_established_leader() || context.alarms().restrict(AlarmKind::Corrupt) {
            return None;
        }
        // The target may move on before the proposal in flight is applied.
        if !context.has_own_proposal {
            self.fitted = fitting;
        }
        let level = state.feature_level();
        Some(if following.is_primary() {
            let request = CompactionRequest { revision, physical: false };
            Proposal::of_member(level, RequestKind::Compact, &request)
        } else {
            let settings = Some(CopiedSettings { compacted: revision, ..Default::default() });
            let step = Some(Step::Update(SettingsUpdate { session: following.session, settings }));
            Proposal::of_member(level, RequestKind::Follow, &FollowChange { step })
        })
    }

    /// Returns the revision at which this leader must compact so that the history fits, if any. A
    /// standby does that too, because its quota may be smaller than its source's.
    fn fitting_from(&mut self, now: Duration, context: &Context, health: &Health) -> Option<i64> {
        let (state, following) = (&context.state, &context.state.cluster().following);
        let is_alarmed = context.alarms().iter().any(|it| it.cause == AlarmCause::Quota);
        self.fitting.note(now, state.revision().0, is_alarmed);
        let is_copying = following.stage() == Some(Stage::Following)
            && following.difference().is_none()
            && !following.is_stopped;
        let decides = context.is_established_leader() && (following.is_primary() || is_copying);
        if !decides || self.limits.keeps_all_history {
            self.fitting.pause();
            return None;
        }
        // The size still includes the last compaction's history, or the store is no state of its source.
        if state.is_sweeping() || following.partial().is_some() {
            return None;
        }
        let (view, size) = (state.store().as_view(), self.charged_bytes(context));
        let memory = u128::from(view.memory()) * u128::from(size) / u128::from(view.size());
        let used = Footprint { size, memory: memory as u64 };
        let quotas = health.quotas_of_voters(context).into_iter().chain([self.limits.quotas()]);
        // This member's volume also stands for that of a full member which reports no size.
        let is_low = self.strictest_disk(context) >= DiskLevel::Low;
        let own = self.limits.volume_share_bytes.filter(|_| is_low);
        let low_disk_bytes = health.low_disk_bytes_of_voters(context).chain(own);
        let pressure = self.fitting.pressure(now, view, used, quotas, low_disk_bytes.min());
        self.fitting.target(now, view, pressure)
    }

    /// Returns the oldest revision that the retention keeps; 0 if it keeps all.
    fn retained_from(&mut self, now: Duration, context: &Context, health: &Health) -> i64 {
        let (state, quota, bytes) =
            (&context.state, self.quota(context), self.charged_bytes(context));
        let has_grown = self.compaction.has_grown(bytes, quota.bytes().saturating_sub(bytes));
        let is_full =
            self.disk.level() > DiskLevel::Ample || context.alarms().restrict(AlarmKind::NoSpace);
        let is_short = has_grown && quota.is_half_used(bytes) || is_full;
        let agreed = self.compaction.retention().and_then(|own| health.agreed_history(own));
        if agreed != self.agreed_compaction.retention() {
            self.agreed_compaction = AutoCompaction::new(agreed);
        }
        // Another member's flags keep more history only while there is space for it. That includes
        // the unknown flags of a voter that has not been heard.
        let has_space = !is_full && !quota.is_half_used(bytes);
        if context.has_quorum() && (health.knows_settings(context) || !has_space) {
            for schedule in [&mut self.compaction, &mut self.agreed_compaction] {
                schedule.resume(now, &state.cluster().times);
            }
        }
        let revision = self.compaction.target(now, state.revision().0, is_short);
        let agreed_revision = self.agreed_compaction.target(now, state.revision().0, false);
        if agreed != self.compaction.retention() && has_space { agreed_revision } else { revision }
    }

    fn next_alarm_change(
        &mut self,
        context: &Context,
        checkpoints: &mut Checkpoints,
    ) -> Option<AlarmChange> {
        if !context.is_established_leader() || self.disk.level() == DiskLevel::Exhausted {
            self.lagging.clear();
            return self.own_space_change(context);
        }
        self.own_space_change(context)
            .or_else(|| self.abandoned_alarm(context))
            .or_else(|| self.corruption_change(context, checkpoints))
    }

    fn own_space_change(&self, context: &Context) -> Option<AlarmChange> {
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
                (has_disk_space && quota.clears(alarm, store_bytes)).then(|| alarm.clearing())
            }
            None if store_bytes <= self.alarmed_bytes => None,
            None => (!quota.allows(store_bytes, 0)).then(|| quota.alarm(id, store_bytes).raising()),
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

    /// Makes the CORRUPT alarms follow the newest digests.
    fn corruption_change(
        &mut self,
        context: &Context,
        checkpoints: &mut Checkpoints,
    ) -> Option<AlarmChange> {
        let alarms = context.alarms();
        let needs_recheck = |alarm: Alarm| {
            matches!(alarm.cause, AlarmCause::Disagreement | AlarmCause::Outvoted)
                && context.node.keeps_up(alarm.member)
        };
        if alarms.iter().any(needs_recheck) {
            checkpoints.request_after(RECHECK_ELECTIONS, context);
        }
        for (member, checkpoint, agreement) in checkpoints.agreements(context) {
            if self.judged.get(&member) >= Some(&checkpoint) {
                continue;
            }
            let active = alarms.get(member, AlarmKind::Corrupt);
            let cause = match agreement {
                Agreement::Majority => None,
                Agreement::Minority => Some(AlarmCause::Outvoted),
                Agreement::Undecided => Some(AlarmCause::Disagreement),
            };
            let is_manual = active.is_some_and(|alarm| alarm.cause.is_manual());
            if !is_manual && active.map(|alarm| alarm.cause) != cause {
                return cause
                    .map(|cause| Alarm::new(member, cause).raising())
                    .or(active.map(Alarm::clearing));
            }
            self.judged.insert(member, checkpoint);
        }
        None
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
