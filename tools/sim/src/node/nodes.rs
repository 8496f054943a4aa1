//! All members of a cluster.

use crate::node::machine::Machine;
use crate::rng::Rng;
use raft::NodeId;

/// The machines on which members run, and what their starts and disks draw from.
pub struct Nodes {
    /// Ordered by id; the first is 1.
    pub machines: Vec<Machine>,
    /// Seeds of members.
    pub seed_rng: Rng,
    /// Durations of disk operations, and what a loss of power spares.
    pub disk_rng: Rng,
    /// Processes that started.
    pub starts: u64,
    /// Processes that died.
    pub deaths: u64,
}

impl Nodes {
    /// Creates machines with empty disks.
    pub fn new(size: u64, mut seed_rng: Rng, disk_rng: Rng) -> Nodes {
        let machines = (1..=size).map(|id| Machine::new(NodeId(id), seed_rng.next())).collect();
        Nodes { machines, seed_rng, disk_rng, starts: 0, deaths: 0 }
    }

    /// Counts the machines, also those whose members have not joined yet, or are gone.
    pub fn count(&self) -> u64 {
        self.machines.len() as u64
    }

    /// Adds a machine with an empty disk, and returns its id.
    pub fn add(&mut self) -> NodeId {
        let id = NodeId(self.count() + 1);
        self.machines.push(Machine::new(id, self.seed_rng.next()));
        id
    }
}
