//! Faults of connections and links.

use crate::cluster::{Cluster, Event};
use crate::faults::kind::Fault;
use crate::network::links::Link;
use crate::scenario::Micros;
use raft::NodeId;

impl Cluster {
    /// Injects a fault of connections that lasts for a moment, or is no cut.
    pub(crate) fn inject_in_connections(
        &mut self,
        fault: Fault,
        victim: NodeId,
        window: Micros,
    ) -> bool {
        let mut others = self.ids();
        others.retain(|id| *id != victim);
        if others.is_empty() {
            return false;
        }
        match fault {
            Fault::Clog => {
                let (other, until) = (self.faults.rng.pick(&others), self.events.now() + window);
                self.network.clog((victim, other), until);
            }
            Fault::Disconnect => {
                let other = self.faults.rng.pick(&others);
                self.events.add(0, Event::Disconnected(victim, other));
            }
            Fault::Reset => self.faults.resets = true,
            Fault::Blip => self.break_connections(),
            Fault::SlowReceiver => {
                for other in others {
                    let Some(process) = &mut self.machine(other).process else { continue };
                    process.streams.set_stalled(victim, true);
                    let boot = process.boot;
                    self.events.add(window, Event::Takes(other, boot, victim));
                }
            }
            _ => return false,
        }
        true
    }

    pub(crate) fn inject_in_links(&mut self, fault: Fault, victim: NodeId, window: Micros) -> bool {
        let ids = self.ids();
        if ids.len() < 2 {
            return false;
        }
        let others = ids.iter().copied().filter(|id| *id != victim);
        let shuffled = self.faults.shuffled(&ids);
        let other = shuffled.iter().copied().find(|id| *id != victim).unwrap_or(victim);
        let links: Vec<Link> = match fault {
            Fault::OneWayCut => vec![(victim, other)],
            Fault::CutLink => vec![(victim, other), (other, victim)],
            Fault::Isolation | Fault::IsolatedLeader => {
                if self.faults.rng.one_in(3) {
                    // What it writes meanwhile gets neither to its disk nor to others.
                    let hangs = self.events.now() + 2 * window;
                    self.machine(victim).hung_until = hangs;
                }
                others.flat_map(|other| [(victim, other), (other, victim)]).collect()
            }
            Fault::HalfDeafLeader if self.faults.rng.one_in(2) => {
                others.map(|other| (other, victim)).collect()
            }
            Fault::HalfDeafLeader => others.map(|other| (victim, other)).collect(),
            Fault::Split => {
                let size = 1 + self.faults.rng.below(ids.len() as u64) as usize;
                between(&shuffled[..size], &shuffled[size..])
            }
            Fault::Bridge => {
                let middle = ids.len() / 2;
                between(&shuffled[..middle], &shuffled[middle + 1..])
            }
            Fault::Ring => not_neighbours(&shuffled),
            _ => return false,
        };
        if links.is_empty() {
            return false;
        }
        let number = self.faults.next_cut();
        self.network.cut(number, links);
        self.events.add(window, Event::HealCut(number));
        true
    }
}

/// Returns all links between two groups.
pub(crate) fn between(group: &[NodeId], others: &[NodeId]) -> Vec<Link> {
    let both = |a: NodeId, b: NodeId| [(a, b), (b, a)];
    group.iter().flat_map(|a| others.iter().flat_map(move |b| both(*a, *b))).collect()
}

/// Returns all links of a ring between members that do not stand side by side.
fn not_neighbours(ring: &[NodeId]) -> Vec<Link> {
    let mut links = Vec::new();
    for (at, a) in ring.iter().enumerate() {
        for (other, b) in ring.iter().enumerate() {
            let apart = at.abs_diff(other).min(ring.len() - at.abs_diff(other));
            if apart > 1 {
                links.push((*a, *b));
            }
        }
    }
    links
}
