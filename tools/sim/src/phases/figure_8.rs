//! Figure 8 of the Raft paper: an entry that is on a quorum of disks is replaced.
//!
//! Random faults reach this state in fewer than one run in a thousand, so this phase arranges it.
//! The oracle checks safety as in every other phase.

use crate::cluster::{Cluster, Event};
use raft::{NodeId, RoleName};
use replica::Input;

impl Cluster {
    /// Isolates three successive leaders, so that the fourth replaces an uncommitted entry that two
    /// of the three members hold. Checks that the cluster converges afterwards.
    pub(crate) fn replaces_entry_on_quorum(&mut self) {
        // The old entry must travel without the no-op of the new term, which would commit it.
        let is_possible = self.scenario.size == 3 && self.scenario.members.append_bytes_max == 1;
        let Some(first) = self.leader().filter(|_| is_possible) else { return };

        // The first leader appends an entry that reaches no peer.
        let cut = self.isolate(first);
        let (request, proposal) = self.name_to_publish(first);
        self.push(first, Input::Propose { request, proposal });
        self.run_disturbed_until(|cluster| cluster.leader().is_some_and(|id| id != first));
        let second = self.leader().unwrap_or(first);

        // The second leader's no-op, at the same index, reaches no peer either. The first member
        // is elected again and copies its old entry to the third.
        let cut = self.move_cut(cut, second);
        self.run_disturbed_until(|cluster| {
            let leader = cluster.status(first).filter(|status| status.role == RoleName::Leader);
            leader.is_some_and(|status| cluster.has_replaceable_quorum_entry(first, status))
        });

        // The second member is elected again, because its log ends in a higher term.
        let cut = self.move_cut(cut, first);
        let committed = self.oracle.committed();
        self.run_disturbed_until(|cluster| cluster.oracle.committed() > committed);
        self.events.add(0, Event::HealCut(cut));
        self.converges(&self.ids(), "everybody, after figure 8,");
    }

    /// Cuts a member off and drops its messages in flight. Returns the number of the cut.
    fn isolate(&mut self, id: NodeId) -> u64 {
        for peer in self.ids() {
            self.network.reset((id, peer), self.events.now());
        }
        self.cut_off(id)
    }

    /// Heals a cut and isolates another member instead. Returns the number of the new cut.
    fn move_cut(&mut self, cut: u64, id: NodeId) -> u64 {
        self.events.add(0, Event::HealCut(cut));
        self.isolate(id)
    }

    /// Runs until `is_reached`, or for ten election timeouts if the elections go another way.
    /// Requests may fail meanwhile.
    fn run_disturbed_until(&mut self, is_reached: impl Fn(&Cluster) -> bool) {
        let end = self.events.now() + 10 * self.scenario.members.election();
        while !is_reached(self) {
            self.disturb_until(self.events.now());
            if !self.step_until(end) {
                break;
            }
        }
    }
}
