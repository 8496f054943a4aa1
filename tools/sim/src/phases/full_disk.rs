//! Rules for disks that another program has filled, and for the alarms that follow.

use crate::clients::workload::Probe;
use crate::cluster::{Cluster, Event};
use crate::marks::Mark;
use crate::node::process::Death;
use crate::scenario::Micros;
use raft::NodeId;
use replica::DiskLevel;

impl Cluster {
    /// Fills all disks. Checks that no member exits, that each serves reads, also after a restart,
    /// and that writes resume by themselves once there is space.
    pub(crate) fn serves_on_full_disks(&mut self) {
        if self.scenario.members.reserve_bytes == 0 {
            return;
        }
        let (ids, deaths, began) = (self.ids(), self.nodes.deaths, self.events.now());
        for id in &ids {
            self.fill_disk(*id, 0);
        }
        self.disturb_until(self.events.now() + 4 * self.scenario.members.election());
        for _ in 0..4 {
            self.let_pass(1);
        }
        assert!(self.nodes.deaths == deaths, "a full disk ends a member");
        // Some have freed enough of their own files.
        let is_full =
            |id: &NodeId| self.process(*id).is_some_and(|it| it.published.disk >= DiskLevel::Full);
        if ids.iter().any(is_full) {
            let end = self.events.now() + self.good_time();
            while !self.oracle.alarms.refuses_puts() {
                assert!(self.events.now() < end, "a disk is full, and no alarm is raised");
                self.let_pass(2);
            }
            self.marks.sometimes(Mark::AlarmedOfFullDisk, true);
        }
        self.reads_since(began, "a cluster with full disks");
        let restarted = self.faults.rng.pick(&ids);
        self.die(restarted, Death { of_power: true, operations: None });
        self.start(restarted);
        self.reads_since(began, "a cluster that restarted on a full disk");
        for id in &ids {
            self.machine(*id).disk.set_capacity(None);
        }
        self.gets_done(&ids, &[Probe::Write], "a cluster whose disks have space again");
    }

    /// Checks that all members serve reads. A member that has needed a checkpoint since the disks
    /// `filled` is exempt, because it may have no space for it.
    fn reads_since(&mut self, filled: Micros, who: &str) {
        let end = self.events.now() + self.good_time();
        for id in self.ids() {
            while !(self.is_alive(id) && self.probe_once(id, Probe::Read))
                && self.process(id).is_none_or(|process| process.receives_at < Some(filled))
            {
                assert!(self.events.now() <= end, "without faults {who} serves no read at n{id}");
                self.let_pass(2);
            }
        }
    }

    /// Leaves a disk only so many free bytes.
    pub(crate) fn fill_disk(&mut self, id: NodeId, free_bytes: u64) {
        self.faults.has_filled_a_disk = true;
        // The ratio of XFS's headroom to the real reserve. Other disks can use every byte.
        let headroom = id.0 % 2 * self.scenario.members.reserve_bytes / 32;
        let disk = &self.machine(id).disk;
        disk.set_headroom(headroom);
        disk.set_capacity(Some(disk.len() + free_bytes));
        if let Some(boot) = self.process(id).map(|process| process.boot) {
            self.events.add(1, Event::Measure(id, boot));
        }
    }

    /// Checks that all alarms clear themselves when nothing is wrong.
    pub(crate) fn alarms_clear(&mut self) {
        let end = self.events.now() + self.good_time();
        while !self.oracle.alarms.is_empty() {
            assert!(
                self.events.now() < end,
                "without faults alarms stay: {:?}",
                self.oracle.alarms
            );
            self.let_pass(2);
        }
    }
}
