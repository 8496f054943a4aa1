//! Faults of disks that are in use.

use crate::cluster::{Cluster, Event};
use crate::faults::kind::Fault;
use crate::marks::Mark;
use crate::node::checkpoints::DATA_SUFFIX;
use crate::rng::Rng;
use crate::scenario::Micros;
use raft::NodeId;
use wal::MemoryDisk;

impl Cluster {
    pub(crate) fn inject_in_disks(&mut self, fault: Fault, victim: NodeId, window: Micros) -> bool {
        let now = self.events.now();
        let room = self.faults.rng.below(40_000);
        let operations = self.faults.rng.below(10) as usize;
        let machine = self.machine(victim);
        match fault {
            Fault::SlowDisk => machine.slow_until = now + window,
            Fault::HungDisk => machine.hung_until = now + window,
            // A disk has one fault at a time.
            Fault::SyncError | Fault::DiskError
                if machine.process.is_some() && machine.disk.is_sound() =>
            {
                // Writes and syncs alternate.
                let sync = fault == Fault::SyncError;
                let operations = if sync { operations / 2 * 2 + 1 } else { operations };
                machine.disk.schedule_fault(operations, wal::Fault::Error);
                machine.faulty = true;
            }
            Fault::FullDisk => {
                self.fill_disk(victim, room);
                self.disturb_until(now + 2 * window);
                self.events.add(2 * window, Event::MakeRoom(victim));
            }
            _ => return false,
        }
        true
    }

    /// Corrupts a disk. Sectors rot at any number of members, because pieces restore them. Only a
    /// minority loses writes, because a member cannot always name what such a write held.
    pub(crate) fn damage_disk(&mut self, fault: Fault, victim: NodeId) -> bool {
        let is_replaceable = self.may_lack_promises(victim);
        let machine = &mut self.nodes.machines[victim.0 as usize - 1];
        let is_allowed = is_replaceable || fault == Fault::LiveRot && machine.is_whole();
        if machine.faulty || machine.process.is_none() || !is_allowed {
            return false;
        }
        machine.must_keep_log = !is_replaceable;
        let disk = &machine.disk;
        let rng = &mut self.faults.rng;
        match fault {
            Fault::LiveRot => {
                let rot = Rot::draw(disk, rng);
                let rot = rot.filter(|rot| disk.damage(&rot.name, rot.offset, &rot.sector));
                let Some(rot) = rot else { return false };
                self.marks.sometimes(Mark::CheckpointRots, !rot.name.ends_with(".wal"));
            }
            Fault::LostWrite => {
                let lie = rng.pick(&[wal::SilentFault::LostSector, wal::SilentFault::LostWrite]);
                disk.schedule_silent_fault(lie, rng.next());
            }
            Fault::MisdirectedWrite => {
                disk.schedule_silent_fault(wal::SilentFault::MisdirectedWrite, rng.next())
            }
            _ => return false,
        }
        true
    }
}

/// A change of a sector of the log, or of a checkpoint.
pub(crate) struct Rot {
    pub(crate) name: String,
    pub(crate) offset: usize,
    pub(crate) sector: [u8; SECTOR],
}

impl Rot {
    /// Draws one of a sector that was written, if there is one. One of the last segment is not zeroed:
    /// a batch that lacks sectors and is the last looks torn, and a disk that takes back what it said
    /// it had synced is beyond what can be told.
    pub(crate) fn draw(disk: &MemoryDisk, rng: &mut Rng) -> Option<Rot> {
        let names = wal::Disk::names(disk).unwrap_or_default();
        let suffix = rng.pick(&[".wal", ".wal", ".wal", ".wal", DATA_SUFFIX, ".checkpoint"]);
        let files: Vec<String> = names.into_iter().filter(|name| name.ends_with(suffix)).collect();
        let name = files.get(rng.below(files.len() as u64) as usize)?;
        let bytes = disk.read(name).expect("the file exists");
        let written: Vec<usize> = (0..bytes.len())
            .step_by(SECTOR)
            .filter(|at| bytes[*at..at + SECTOR].iter().any(|byte| *byte != 0))
            .collect();
        let offset = *written.get(rng.below(written.len() as u64) as usize)?;
        let may_zero = suffix != ".wal" || Some(name) != files.last();
        Some(Rot::of(name, &bytes, offset, may_zero, rng))
    }

    /// Draws a change of the sector at `offset` of a file with these bytes.
    pub(crate) fn of(
        name: &str,
        bytes: &[u8],
        offset: usize,
        may_zero: bool,
        rng: &mut Rng,
    ) -> Rot {
        let mut sector = [0; SECTOR];
        sector.copy_from_slice(&bytes[offset..offset + SECTOR]);
        match rng.below(3) {
            0 => sector[rng.below(SECTOR as u64) as usize] ^= 1 << rng.below(8),
            1 => sector.iter_mut().for_each(|byte| *byte = rng.next() as u8),
            _ if may_zero => sector.fill(0),
            _ => sector.reverse(),
        }
        Rot { name: name.to_owned(), offset, sector }
    }
}

/// Bytes of a sector of a disk.
pub(crate) const SECTOR: usize = 512;
