//! Faults of clocks.

use crate::cluster::Cluster;
use crate::faults::injector::a_rate;
use crate::faults::kind::Fault;
use crate::marks::Mark;
use crate::scenario::SECOND;
use raft::{NodeId, RoleName};

impl Cluster {
    pub(crate) fn inject_in_clocks(&mut self, fault: Fault, victim: NodeId) -> bool {
        let (now, settings) = (self.events.now(), &self.scenario.members);
        let election = settings.election();
        match fault {
            Fault::ClockDrift => {
                let rate = a_rate(&mut self.faults.rng);
                self.machine(victim).set_clock(now, rate);
                let apart = self.clocks_differ(200);
                self.marks.sometimes(Mark::ClocksApart, apart);
            }
            Fault::ClockJump => {
                let long = settings.request().max(election);
                let by = self.faults.rng.pick(&[election / 4, election, 2 * long, 3600 * SECOND]);
                let leads = self.status(victim).is_some_and(|s| s.role == RoleName::Leader);
                self.marks.sometimes(Mark::LeaderJumps, leads && by >= election);
                let waits = self.requests.pending.values().any(|asked| asked.member == victim);
                self.marks.sometimes(Mark::JumpOverRequests, waits && by > long);
                self.oracle.leases.short_jumps.extend((by <= election).then_some((now, by)));
                self.machine(victim).advance_clock(by);
            }
            _ => return false,
        }
        self.wake_by_clock(victim);
        true
    }
}
