//! Members with different priorities: after the faults, the verdicts on health are true, and the
//! preferred member leads.

use crate::clients::workload::Probe;
use crate::cluster::Cluster;
use crate::scenario::SECOND;
use raft::{Index, NodeId};
use replica::{Ailment, ClusterHealth};

/// Exceeds the longest wait before a transfer, on the slowest clock.
const TRANSFER_TIME: u64 = 400 * SECOND;
/// Exceeds the time after which a stalled disk counts, on the slowest clock.
const DETECTION_TIME: u64 = 10 * SECOND;

impl Cluster {
    pub(crate) fn health_is_true(&mut self) {
        let ids = self.ids();
        let preferred = *ids.last().expect("there is a member");
        let full = Some((ids.len() - 1) / 2);
        let is_well = |cluster: &Cluster| {
            let sees_all = |id: &NodeId| {
                cluster.verdict(*id).is_some_and(|health| {
                    health.tolerated_failures == full
                        && health.members.values().all(|member| member.ailment.is_none())
                })
            };
            cluster.leader() == Some(preferred) && ids.iter().all(sees_all)
        };
        self.wait_for(TRANSFER_TIME, is_well, "all are healthy, and the preferred member leads");
        if ids.len() == 1 {
            return;
        }
        self.machine(ids[0]).hung_until = u64::MAX;
        self.probe_once(preferred, Probe::Write);
        let is_reported = |cluster: &Cluster| {
            cluster.verdict(preferred).is_some_and(|health| {
                health.members[&ids[0]].ailment == Some(Ailment::DiskStalled)
                    && health.tolerated_failures == full.map(|failures| failures - 1)
            })
        };
        self.wait_for(DETECTION_TIME, is_reported, "the leader reports the disk that hangs");
    }

    pub(super) fn verdict(&self, observer: NodeId) -> Option<ClusterHealth> {
        self.process(observer).map(|process| process.published.cluster_health(Index(0)))
    }

    pub(super) fn wait_for(&mut self, time: u64, holds: impl Fn(&Cluster) -> bool, what: &str) {
        let end = self.events.now() + time;
        while !holds(self) {
            let verdicts = || self.ids().into_iter().map(|id| self.verdict(id)).collect::<Vec<_>>();
            assert!(self.events.now() < end, "it never happens that {what}: {:?}", verdicts());
            self.let_pass(1);
        }
    }
}
