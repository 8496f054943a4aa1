//! A rule for a member on whose disk something is damaged while it runs, and nothing else is wrong.

use crate::cluster::Cluster;
use crate::faults::disks::Rot;
use crate::marks::Mark;
use crate::node::machine::identity;
use replica::{Input, Storage};

impl Cluster {
    /// Checks that a member that finds damage writes anew what it took, while it serves on: the next start would
    /// refuse nothing. A cluster of one member has no other cure.
    pub(crate) fn writes_damage_anew(&mut self) {
        let ids = self.ids();
        let (id, is_due) = (self.faults.rng.pick(&ids), self.faults.rng.one_in(4));
        let Some(process) = self.process(id).filter(|_| is_due) else { return };
        let (boot, disk) = (process.boot, self.machine(id).disk.clone());
        let rot = Rot::draw(&disk, &mut self.faults.rng);
        if !rot.is_some_and(|rot| disk.damage(&rot.name, rot.offset, &rot.sector)) {
            return;
        }
        // An entry may be on its way to the disk when the damage is found.
        let (request, proposal) = self.name_to_publish(id);
        self.push(id, Input::Propose { request, proposal });
        let way = self.faults.rng.below(8 * self.scenario.delay);
        self.run_until(self.events.now() + way);
        if !self.scrub(id, boot) {
            // Nobody needs what stood there.
            disk.repair();
            return;
        }
        // Before the next pass of the scrubber, which would find it again.
        let end = self.events.now() + 4 * self.scenario.members.election();
        while let Err(error) = Storage::start(disk.copy(), identity(id), self.options(), 1) {
            assert!(self.events.now() < end, "n{id} found damage, and leaves it: {error}");
            self.let_pass(7);
        }
        let is_same = self.process(id).is_some_and(|process| process.boot == boot);
        assert!(is_same, "n{id} started again for damage that it could repair");
        self.marks.sometimes(Mark::RepairedWhileHealthy, true);
        disk.repair();
        self.converges(&self.ids(), "everybody, after a repair,");
    }
}
