//! An administrator that sets quotas during the faults.

use crate::clients::auth::Write;
use crate::clients::pending::Purpose;
use crate::cluster::{Cluster, Event};
use crate::node::process::Process;
use raft::NodeId;
use replica::{FeatureLevel, RequestKind};
use wire::log::SetQuota;

/// The mean number of the administrator's turns in a run.
const TURNS: u64 = 20;
/// Nested prefixes of the workload's keys. None covers the prober's key.
const PREFIXES: [&str; 6] = ["k", "k", "k1", "k2", "k3", "lock/"];

impl Cluster {
    /// Sets or removes a quota, and schedules the next turn.
    pub(crate) fn on_set_quota(&mut self) {
        if !self.faults.is_active() {
            return;
        }
        let rng = &mut self.quota_rng;
        let later = 1 + rng.around(self.scenario.fault_time / TURNS);
        let member = NodeId(1 + rng.below(self.nodes.count()));
        let bytes = rng.below(2) * rng.below(2 * self.scenario.load.value_bytes_max);
        let quota = SetQuota { prefix: rng.pick(&PREFIXES).into(), keys: rng.below(4), bytes };
        self.events.add(later, Event::SetQuota);
        let takes = |process: &Process| {
            process.takes_requests()
                && process.published.cluster.feature_level >= FeatureLevel::SHARING
        };
        if self.process(member).is_some_and(takes) {
            let actor = if self.quota_rng.one_in(4) { self.draw_actor() } else { self.auth.root() };
            let write = Write::new(RequestKind::SetQuota, &quota);
            self.propose(member, Purpose::AuthChange, &actor, write);
        }
    }
}
