//! Automatic compaction: the revision up to which the leader discards history, and when.

pub(super) mod ages;
pub(super) mod fitting;

use crate::config::HistoryRetention;
use crate::context::Context;
use crate::health::coordinator::Health;
use crate::health::report::Capacity;
use crate::reply::AlarmKind;
use crate::space::coordinator::Space;
use crate::space::disk::DiskLevel;
use crate::state::cluster::following::Stage;
use crate::state::entry::Proposal;
use crate::state::kind::RequestKind;
use ages::AGE_MIN;
use fitting::{Fitting, Pressure, are_in_force};
use proto::etcdserverpb::CompactionRequest;
use raft::NodeId;
use std::collections::BTreeMap;
use std::time::Duration;
use wire::log::follow_change::Step;
use wire::log::{CopiedSettings, FollowChange, SettingsUpdate};

/// Interval between compactions that keep a number of revisions: etcd's. Each can cancel a slow
/// watcher or a paged list, so they are frequent only when space is short.
const REVISIONS_INTERVAL: Duration = Duration::from_secs(300);
/// The same while space is short.
const URGENT_INTERVAL: Duration = Duration::from_secs(1);
/// The longest interval between compactions that keep a period. It is otherwise a tenth of that.
const PERIOD_INTERVAL_MAX: Duration = Duration::from_secs(360);

impl Space {
    /// Runs at each tick. Returns the compaction that this member must propose, if any.
    pub(super) fn due_compaction(
        &mut self,
        context: &mut Context,
        health: &Health,
    ) -> Option<Proposal> {
        let own = (context.id, self.capacity(context));
        let voters = health.capacities_of_voters(context).chain([own]).collect();
        let old = self.note_history(context, &voters);
        let (state, following) = (&context.state, &context.state.cluster().following);
        let retained = self.retained_from(context, health);
        let is_copying = following.stage() == Some(Stage::Following)
            && following.difference().is_none()
            && !following.is_stopped
            && following.partial().is_none();
        // A standby fits its history too, because its quota may be smaller than its source's.
        let decides = context.is_established_leader()
            && (following.is_primary() || is_copying)
            && !context.alarms().restrict(AlarmKind::Corrupt)
            && !self.history.is_kept_whole;
        let (view, sizes) = (state.store().as_view(), (self.used(context), self.live(context)));
        // The size includes the last compaction's history until that is swept.
        let pressure = Pressure::of(sizes, &voters, context.alarms())
            .filter(|_| decides && !state.is_sweeping());
        if pressure.is_none() {
            self.fitting = Fitting::default();
        }
        let fitted =
            pressure.as_ref().and_then(|it| self.fitting.target(view, it, old)).unwrap_or(0);
        let revision = if following.is_primary() { fitted.max(retained) } else { fitted };
        // Revision 1 has no history before it. The target may move on while a proposal is in flight.
        if !decides || revision <= state.compacted().max(1) || context.has_own_proposal {
            return None;
        }
        if let Some(pressure) = pressure.filter(|_| revision == fitted) {
            self.fitted = (fitted, pressure.reached());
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

    /// Updates the ages and the published state. Returns the newest revision that may be discarded
    /// for space.
    fn note_history(&mut self, context: &mut Context, voters: &BTreeMap<NodeId, Capacity>) -> i64 {
        let (revision, before) = (context.state.revision().0, self.history);
        let now = Duration::from_micros(self.tick.as_micros() as u64 * context.now);
        self.ages.note(now, revision);
        let step = self.limits.retention.map_or(Duration::MAX, interval_of);
        self.ages.thin(step, context.state.compacted());
        // The ages from before the start rest on clocks, which may have been wrong.
        let old = if now < AGE_MIN { 0 } else { self.ages.revision_aged(AGE_MIN, Duration::ZERO) };
        let replayed = self.replayed.or(self.may_raise(context).then_some(revision));
        self.replayed = replayed.map(|it| it.min(revision));
        self.history.new_after = old.max(self.replayed.unwrap_or(i64::MAX));
        self.history.is_kept_whole = voters.values().any(|it| it.keeps_all_history);
        let last = voters.values().map(|it| it.fitted).find(|it| it.0 == context.state.compacted());
        // A leader's own record may be of a proposal in flight.
        self.fitted = last.filter(|it| it.0 > self.fitted.0).unwrap_or(self.fitted);
        self.history.is_fitted = last.is_some_and(|it| are_in_force(it.1, voters));
        context.has_news |= self.history != before;
        old
    }

    /// Returns the oldest revision that the retention keeps; at most 0 if it keeps all.
    fn retained_from(&mut self, context: &Context, health: &Health) -> i64 {
        let Some(own) = self.limits.retention else { return 0 };
        let (state, used, quota) = (&context.state, self.used(context), self.quota(context));
        let is_full =
            self.disk.level() > DiskLevel::Ample || context.alarms().restrict(AlarmKind::NoSpace);
        // Another member's flags keep more history only while there is space for it. That includes
        // the unknown flags of a voter that has not been heard.
        let has_space = !is_full && !quota.is_half_used(used.size);
        // A store that has not grown by half of its free space is large because of its live keys.
        let lowest = if self.lowest.0 == state.compacted() { self.lowest.1 } else { u64::MAX };
        self.lowest = (state.compacted(), lowest.min(used.size));
        let has_grown = used.size - self.lowest.1 > quota.bytes().saturating_sub(used.size) / 2;
        if let HistoryRetention::Period(period) = own
            && context.has_quorum()
            && (health.knows_settings(context) || !has_space)
        {
            self.ages.resume(&state.cluster().times, period);
        }
        let retention = if has_space { health.agreed_history(own) } else { Some(own) };
        retention.map_or(0, |retention| match retention {
            HistoryRetention::Period(age) => self.ages.revision_aged(age, interval_of(retention)),
            HistoryRetention::Revisions(kept) => {
                let is_short = is_full || has_grown && !has_space;
                let interval = if is_short { URGENT_INTERVAL } else { REVISIONS_INTERVAL };
                self.ages.revision_aged(Duration::ZERO, interval).saturating_sub(kept)
            }
        })
    }
}

/// Returns the usual time between two compactions by a retention.
fn interval_of(retention: HistoryRetention) -> Duration {
    match retention {
        HistoryRetention::Period(period) => (period / 10).min(PERIOD_INTERVAL_MAX),
        HistoryRetention::Revisions(_) => REVISIONS_INTERVAL,
    }
}
