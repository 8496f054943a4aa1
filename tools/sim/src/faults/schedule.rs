//! When faults happen, and whom they hit.

use crate::cluster::{Cluster, Event};
use crate::faults::injector::a_rate;
use crate::faults::kind::Fault;
use raft::NodeId;

impl Cluster {
    /// Schedules the first fault of each kind.
    pub(crate) fn start_faults(&mut self) {
        let is_scheduled: Vec<Fault> =
            self.scenario.faults().filter(|fault| fault.is_scheduled()).collect();
        for fault in is_scheduled {
            let after = self.faults.of_fault[fault as usize].around(self.scenario.rate(fault));
            self.events.add(after, Event::Inject(fault));
        }
        if self.scenario.rate(Fault::ClockRates) > 0 {
            let now = self.events.now();
            for machine in &mut self.nodes.machines {
                machine.set_clock(now, a_rate(&mut self.faults.rng));
                self.faults.counts.count(Fault::ClockRates);
            }
        }
    }

    pub(crate) fn inject(&mut self, fault: Fault) {
        if !self.faults.is_active() {
            return;
        }
        self.faults.draw_from(fault);
        let again = self.faults.rng.around(self.scenario.rate(fault));
        self.events.add(1 + again, Event::Inject(fault));
        let victim = self.victim(fault);
        let window = self.faults.rng.around(3 * self.scenario.members.election());
        if self.inject_in_connections(fault, victim, window)
            || self.inject_in_links(fault, victim, window)
            || self.inject_in_processes(fault, victim, window)
            || self.inject_in_clocks(fault, victim)
            || self.inject_in_disks(fault, victim, window)
            || self.damage_disk(fault, victim)
            || self.lose_disk_for(fault, victim, window)
            || self.falsify_digest(fault, victim)
        {
            self.faults.counts.count(fault);
            let now = self.events.now();
            let lasts = self.scenario.members.election() + 2 * window;
            self.disturb_until(now + if fault.is_of_a_moment() { 0 } else { lasts });
            self.trace.line(now, || format!("fault: {fault} n{victim} for {window} us"));
        }
        self.faults.draw_from(fault);
    }

    /// Draws the member that a fault hits: any, but the leader more often.
    fn victim(&mut self, fault: Fault) -> NodeId {
        let anybody = NodeId(1 + self.faults.rng.below(self.nodes.count()));
        let of_leader = matches!(fault, Fault::IsolatedLeader | Fault::HalfDeafLeader);
        match self.leader() {
            Some(leader) if of_leader || self.faults.rng.one_in(3) => leader,
            _ => anybody,
        }
    }
}
