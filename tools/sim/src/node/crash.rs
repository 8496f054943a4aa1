//! Processes that die.

use crate::cluster::{Cluster, Event};
use crate::marks::Mark;
use crate::node::process::Death;
use raft::{NodeId, RoleName};

impl Cluster {
    /// Ends a process. Its clients' connections break; so do its peers', if its machine goes on.
    pub(crate) fn die(&mut self, id: NodeId, death: Death) {
        let now = self.events.now();
        self.nodes.deaths += 1;
        self.disturb_until(now);
        self.note_death(id, death);
        self.trace.line(now, || format!("n{id} dies: {death:?}"));
        let machine = &mut self.nodes.machines[id.0 as usize - 1];
        let loss = machine.die(death, &mut self.nodes.disk_rng);
        self.marks.sometimes(Mark::SectorsLost, loss.sectors_lost > 0);
        self.marks.sometimes(Mark::NamesLost, loss.names_lost > 0);
        self.oracle.forget(id);
        self.forget_requests(id);
        self.end_watch_streams(id);
        if !death.of_power {
            self.close_connections(id);
        }
        let all_dead = self.nodes.machines.iter().all(|machine| machine.process.is_none());
        self.marks.sometimes(Mark::AllDead, all_dead);
        let down = self.timing.around(2 * self.scenario.members.election());
        self.events.add(1 + down, Event::Start(id));
        self.faults.last_restart = self.faults.last_restart.max(now + down);
        let alive = self.ids().into_iter().filter(|id| self.is_alive(*id)).count();
        if 2 * alive <= self.ids().len() {
            self.disturb_until(now + down);
        }
    }

    fn note_death(&mut self, id: NodeId, death: Death) {
        let Some(status) = self.status(id) else { return };
        self.marks.sometimes(Mark::CandidateDies, status.role == RoleName::Candidate);
        let kept = self.machine(id).expected_log.disk.last().index;
        self.marks.sometimes(Mark::AppliedAndForgotten, death.of_power && status.applied > kept);
    }
}
