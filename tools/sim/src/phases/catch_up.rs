//! A rule for members that catch up by a checkpoint while clients write.

use crate::clients::workload::Probe;
use crate::cluster::{Cluster, Event};
use crate::node::checkpoints::DATA_SUFFIX;
use raft::NodeId;
use replica::inspect_checkpoints;
use wal::Disk as _;

/// Bytes between two checkpoints, at most, where the rule is checked: more would cost much time.
pub(super) const CHECKPOINT_BYTES_MAX: usize = 3000;
/// Checkpoints after which a leader has given up the entries from before them, unless somebody needs them.
const CHECKPOINTS: usize = 5;

impl Cluster {
    /// Checks that a follower behind the start of its leader's log catches up, even if the leader
    /// compacts and writes more checkpoints during the transfer.
    pub(crate) fn catches_up_by_checkpoint(&mut self) {
        let settings = self.scenario.members.clone();
        let is_protected = settings.pre_vote && settings.check_quorum;
        let are_short = settings.checkpoint_bytes <= CHECKPOINT_BYTES_MAX;
        let may_tell = self.scenario.size > 2 && is_protected && are_short;
        let Some(leader) = self.leader().filter(|_| may_tell) else { return };
        let victim = self.a_follower_of(leader);
        let number = self.cut_off(victim);
        self.take_checkpoints(leader);
        let begins = self.events.now();
        self.events.add(0, Event::HealCut(number));
        let receives = |cluster: &Cluster| {
            let process = cluster.process(victim);
            process.and_then(|process| process.receives_at).is_some_and(|at| at >= begins)
        };
        let end = begins + 4 * settings.election();
        while !receives(self) && self.events.now() < end {
            self.let_pass(64);
        }
        self.machine(victim).hung_until = self.events.now() + settings.election() / 2;
        self.probe_once(leader, Probe::Compaction);
        self.take_checkpoints(leader);
        self.converges(&self.ids(), "everybody, after a checkpoint,");
    }

    /// Checks that each member writes the checkpoints that are due, whatever became of earlier ones, and keeps no files
    /// that none of them needs.
    pub(crate) fn writes_checkpoints(&mut self) {
        let are_short = self.scenario.members.checkpoint_bytes <= CHECKPOINT_BYTES_MAX;
        let Some(leader) = self.leader().filter(|_| are_short) else { return };
        // Until no files are pinned for a peer any more, also by a slow clock.
        self.run_until(self.events.now() + 12 * self.scenario.members.election());
        self.machine(leader).next_checkpoint_fails = true;
        self.take_checkpoints(leader);
        let end = self.events.now() + self.good_time();
        let lacks_newest = |cluster: &Cluster, id: &NodeId| {
            cluster.activity.checkpoints.get(id) < Some(&cluster.activity.checkpoint_due)
        };
        while let Some(id) = self.ids().into_iter().find(|id| lacks_newest(self, id)) {
            assert!(self.events.now() < end, "without faults n{id} does not write a checkpoint");
            self.let_pass(16);
        }
        // A file that a view has needed goes at the next tick.
        let end = self.events.now() + self.good_time();
        for id in self.ids() {
            if let Some(process) = &mut self.machine(id).process {
                process.values.held = None;
            }
            while let Some((files, needed)) = self.unneeded_files(id) {
                let is_early = self.events.now() < end;
                assert!(is_early, "n{id} keeps {files} files of checkpoints, and needs {needed}");
                self.let_pass(16);
            }
        }
    }

    /// Returns the numbers of a member's data files and of the needed ones, unless they are equal.
    fn unneeded_files(&mut self, id: NodeId) -> Option<(usize, usize)> {
        let (disk, mut needed) = (self.machine(id).disk.copy(), 0);
        let inspected = inspect_checkpoints(&disk, |finding| {
            needed += usize::from(finding.what == "data");
            Ok(())
        });
        let names = disk.names().unwrap_or_default();
        let files = names.iter().filter(|name| name.ends_with(DATA_SUFFIX)).count();
        (inspected.is_err() || files != needed).then_some((files, needed))
    }

    /// Has a leader write so much that several checkpoints become due, one after the other.
    pub(super) fn take_checkpoints(&mut self, leader: NodeId) {
        let last = |cluster: &Cluster| cluster.status(leader).map(|status| status.last);
        let (mut accepted, end) = (0, self.events.now() + self.good_time());
        while accepted < CHECKPOINTS && self.events.now() < end {
            let (bytes, before) = (self.scenario.members.checkpoint_bytes, last(self));
            let asking = self.clients.put_long(leader, bytes, self.events.now());
            let operation = asking.operation;
            self.post(asking);
            while self.clients.waits_for(operation) {
                self.let_pass(64);
            }
            // A leader refuses a long put while the previous one is not on its own disk.
            if last(self) == before {
                self.let_pass(16);
            } else {
                accepted += 1;
            }
        }
    }
}
