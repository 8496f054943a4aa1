//! Faults that last, under load or in an idle cluster, and without an operator.
//!
//! While a connected majority has disks that complete writes, the cluster elects a leader and serves.
//! A member repairs itself whenever an intact copy exists. Reads, deletes and compactions need no free
//! space. Health names each fault that remains.

mod files;
mod requests;

use crate::clients::workload::Probe;
use crate::cluster::Cluster;
use crate::marks::Mark;
use crate::node::process::Death;
use crate::scenario::{Micros, SECOND};
use raft::NodeId;
use replica::Impairment;
use requests::{delete, get, keep, put};

/// A key below those of the workload, which therefore never changes it.
const KEY: &str = "a";

impl Cluster {
    pub(crate) fn serves_under_lasting_faults(&mut self) {
        self.faults.end();
        self.disturb_until(Micros::MAX / 2);
        self.is_loaded = true;
        self.gets_done_by_majority();
        self.run_until(self.events.now() + self.scenario.fault_time / 16);
        self.is_loaded = self.faults.rng.one_in(2);
        // A full volume refuses the puts that the others need, so it is the last.
        let faults = [
            Cluster::corrupts_value,
            Cluster::makes_file_unreadable,
            Cluster::slows_disks,
            Cluster::loses_leader_or_link,
            Cluster::fills_volumes,
        ];
        for fault in faults {
            if self.faults.rng.one_in(2) {
                fault(self);
            }
        }
    }

    fn slows_disks(&mut self) {
        let election = self.scenario.members.election();
        let mut slow = self.faults.shuffled(&self.ids());
        slow.truncate(1 + self.faults.rng.below(slow.len() as u64) as usize);
        let sync_max = election * self.faults.rng.pick(&[1, 1, 1, 3]);
        for id in &slow {
            self.machine(*id).sync_time = self.faults.rng.between(election / 4, sync_max);
        }
        self.marks.sometimes(Mark::AllDisksSlow, slow.len() == self.ids().len());
        self.gets_done_by_majority();
        // Faster syncs are normal for some disks, whatever the election timeout.
        slow.retain(|id| self.machine(*id).sync_time > SECOND / 4);
        for id in slow {
            self.names(NodeId(1), id, "the slow disk", |_, it| {
                it.impairments.contains(Impairment::DiskSlow)
            });
        }
    }

    fn loses_leader_or_link(&mut self) {
        let (ids, settings) = (self.faults.shuffled(&self.ids()), &self.scenario.members);
        // Otherwise the two ends of the link may depose each other for ever.
        let is_protected = settings.pre_vote && settings.check_quorum;
        if let [one, other, observer, ..] = ids[..]
            && is_protected
            && self.faults.rng.one_in(3)
        {
            self.network.heal_except(vec![(one, other), (other, one)]);
            self.names(observer, one, "the missing link", |cluster, it| {
                // The end that does not reach the leader is unhealthy instead.
                let of_other = cluster.verdict(observer).and_then(|it| it.members[&other].ailment);
                it.cut_off_from.contains(&other) || it.ailment.or(of_other).is_some()
            });
        } else if let Some(leader) = self.leader() {
            self.faults.hold_down((ids.len() > 1).then_some(leader).into_iter().collect());
            self.crash(leader);
        }
        self.gets_done_by_majority();
    }

    /// Fills volumes with versions of one value, by requests that are far shorter than that value.
    fn fills_volumes(&mut self) {
        const VALUE_BYTES: u64 = 60_000;
        self.is_loaded = false;

        // Either end of a missing link may lose its leader at any time.
        let mut ids = self.faults.shuffled(&self.ids());
        let is_linked =
            |id: &NodeId| self.ids().iter().all(|peer| !self.network.is_cut((*id, *peer)));
        ids.retain(|id| self.is_alive(*id) && is_linked(id));
        let via = *ids.first().expect("one link is missing at most");
        // The value is longer than a simulated log, so a slow member would get each attempt as a
        // checkpoint, which gives it no outcome.
        let fastest = ids.into_iter().min_by_key(|id| self.machine(*id).sync_time).unwrap_or(via);
        // Unlike most of the store, it does not compress.
        let value = self.faults.rng.fork(1).bytes(VALUE_BYTES as usize);
        self.must_do(fastest, &put(KEY, value));
        let are_all = self.faults.rng.one_in(2);
        for id in self.ids().iter().filter(|id| are_all || **id == via) {
            let free_bytes = self.faults.rng.between(4, 16) * VALUE_BYTES;
            self.fill_disk(*id, free_bytes);
        }
        let end = self.events.now() + 8 * self.good_time();
        while !self.oracle.alarms.refuses_puts() {
            assert!(self.events.now() < end, "kept values fill a volume, and raise no alarm");
            self.try_once(via, &keep(KEY));
            self.let_pass(4);
        }
        self.marks.sometimes(Mark::FilledByKeptValues, true);
        self.must_do(via, &get(KEY));
        self.must_do(via, &delete(KEY));
        self.compacts(via);
        self.must_do(via, &put(KEY, "there is space again"));
    }

    /// Checks that a majority of the members serves writes and reads.
    ///
    /// The load at the others can exceed what a slow disk stores in checkpoints. Its member must then
    /// count as unhealthy, and catch up once the load ends.
    fn gets_done_by_majority(&mut self) {
        let mut end = self.events.now() + self.good_time();
        loop {
            let mut serving = self.ids();
            serving.retain(|id| {
                self.leader().is_some_and(|leader| !self.network.is_cut((leader, *id)))
                    && self.try_once(*id, &put(KEY, "served"))
                    && self.try_once(*id, &get(KEY))
            });
            if serving.len() > self.ids().len() / 2 {
                return;
            }
            if self.events.now() >= end && self.is_loaded && self.lacks_only_slow(&serving) {
                (self.is_loaded, end) = (false, self.events.now() + 8 * self.good_time());
            }
            let leader = self.leader();
            assert!(
                self.events.now() < end,
                "under lasting faults only {serving:?} serve, led by {leader:?}"
            );
            self.let_pass(2);
        }
    }

    /// Returns whether the leader serves, and each running member that does not has a slow disk and
    /// an ailment.
    fn lacks_only_slow(&mut self, serving: &[NodeId]) -> bool {
        let Some(leader) = self.leader().filter(|it| serving.contains(it)) else { return false };
        self.ids().into_iter().filter(|id| !serving.contains(id)).all(|id| {
            let is_ailing =
                self.verdict(leader).is_some_and(|it| it.members[&id].ailment.is_some());
            !self.is_alive(id) || is_ailing && self.machine(id).sync_time > 0
        })
    }

    fn compacts(&mut self, via: NodeId) {
        let end = self.events.now() + self.good_time();
        while !self.probe_once(via, Probe::Compaction) {
            assert!(self.events.now() < end, "under lasting faults n{via} compacts nothing");
            self.let_pass(2);
        }
    }

    /// Checks that an observer's verdict on a member comes to name a fault.
    fn names(
        &mut self,
        observer: NodeId,
        id: NodeId,
        fault: &str,
        is_named: impl Fn(&Cluster, &replica::MemberHealth) -> bool,
    ) {
        let holds = |cluster: &Cluster| {
            cluster.verdict(observer).is_some_and(|it| is_named(cluster, &it.members[&id]))
        };
        self.wait_for(30 * SECOND, holds, &format!("n{observer} names {fault} of n{id}"));
    }

    fn crash(&mut self, id: NodeId) {
        let of_power = self.faults.rng.one_in(2);
        self.die(id, Death { of_power, operations: None });
    }
}
