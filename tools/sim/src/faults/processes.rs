//! Faults of processes, and of whole machines.

use crate::clients::pending::Purpose;
use crate::cluster::{Cluster, Event};
use crate::faults::kind::Fault;
use crate::node::process::Death;
use crate::scenario::Micros;
use raft::NodeId;
use replica::Input;

impl Cluster {
    pub(crate) fn inject_in_processes(
        &mut self,
        fault: Fault,
        victim: NodeId,
        window: Micros,
    ) -> bool {
        let election = self.scenario.members.election();
        let now = self.events.now();
        match fault {
            Fault::Stop => {
                let of_all = self.faults.rng.one_in(4);
                let told = if of_all { self.ids() } else { vec![victim] };
                for id in told {
                    let of_power = self.faults.rng.one_in(2);
                    let death = self.death(of_power);
                    self.stop(id, death);
                }
            }
            Fault::Kill | Fault::PowerLoss => {
                let death = self.death(fault == Fault::PowerLoss);
                if self.is_alive(victim) {
                    self.die(victim, death);
                }
            }
            Fault::CrashInWrite => {
                let of_power = self.faults.rng.one_in(2);
                let operations = Some(self.faults.rng.below(13) as usize);
                self.faults.crash_on_write.insert(victim, Death { of_power, operations });
            }
            Fault::PowerLossOfAll => {
                for id in self.ids() {
                    let death = self.death(true);
                    if self.is_alive(id) {
                        self.die(id, death);
                    }
                }
            }
            Fault::ShortPause => self.machine(victim).paused_until = now + window.min(election) / 2,
            Fault::LongPause => self.machine(victim).paused_until = now + election + window,
            Fault::Starvation => self.machine(victim).starved_until = now + window,
            Fault::Transfer => {
                let to = NodeId(1 + self.faults.rng.below(self.nodes.count()));
                let to = (!self.faults.rng.one_in(3)).then_some(to);
                if self.is_alive(victim) {
                    let request = self.request(victim, Purpose::Transfer);
                    self.push(victim, Input::Transfer { request, to });
                }
            }
            _ => return false,
        }
        true
    }

    fn death(&mut self, of_power: bool) -> Death {
        let rng = &mut self.faults.rng;
        let operations = rng.one_in(2).then(|| rng.below(13) as usize);
        Death { of_power, operations }
    }

    /// Crashes a member at times that has just promised something, or become something.
    pub(crate) fn ambush(&mut self, id: NodeId, is_telling: bool) {
        let rate = self.scenario.rate(Fault::Ambush);
        if is_telling && rate > 0 && self.faults.is_active() && self.faults.rng.per_mille(rate) {
            self.crash_soon(id);
        }
    }

    /// Crashes a leader half of the times when its entries may still be replaced.
    pub(crate) fn ambush_surely(&mut self, id: NodeId) {
        let is_scheduled = self.scenario.rate(Fault::Ambush) > 0 && self.faults.is_active();
        if is_scheduled && self.faults.rng.one_in(2) {
            self.crash_soon(id);
        }
    }

    fn crash_soon(&mut self, id: NodeId) {
        let Some(boot) = self.process(id).map(|process| process.boot) else { return };
        self.faults.counts.count(Fault::Ambush);
        let of_power = self.faults.rng.one_in(2);
        let death = self.death(of_power);
        let after = self.faults.rng.pick(&[0, self.scenario.delay / 2, self.scenario.write]);
        self.events.add(after, Event::Die(id, boot, death));
    }
}
