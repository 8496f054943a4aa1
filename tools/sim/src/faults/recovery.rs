//! Faults while a member recovers its log.

use crate::cluster::Cluster;
use crate::faults::disks::Rot;
use crate::faults::kind::Fault;
use crate::faults::wrong_digest::WrongDigest;
use crate::marks::Mark;
use crate::node::machine::{Machine, identity};
use raft::NodeId;
use replica::{Storage, StorageError};
use wal::DiskFile;

impl Cluster {
    /// Makes the power, or an operation of the disk, fail while the member recovers.
    pub(crate) fn endanger_recovery(&mut self, id: NodeId) {
        let machine = &mut self.nodes.machines[id.0 as usize - 1];
        let rng = &mut self.faults.rng;
        if rng.per_mille(self.scenario.rate(Fault::CrashInRecovery)) {
            machine.disk.schedule_fault(rng.below(16) as usize, wal::Fault::PowerLoss);
        } else if self.scenario.rate(Fault::DiskError) > 0 && rng.one_in(6) {
            machine.disk.schedule_fault(rng.below(16) as usize, wal::Fault::Error);
            machine.faulty = true;
            self.faults.counts.count(Fault::DiskError);
        }
    }

    /// Damages a segment of a copy of the disk, or removes the newest: recovery must refuse that, or find all the
    /// same.
    pub(crate) fn rot_log(&mut self, id: NodeId) {
        let machine = &self.nodes.machines[id.0 as usize - 1];
        let rate = self.scenario.rate(Fault::LogRot);
        // Least is known of a segment that a crash left without a word in META.
        let is_late = rate > 0 && machine.has_late_segment;
        if !(is_late || self.faults.rng.per_mille(rate)) {
            return;
        }
        let copy = machine.disk.copy();
        copy.set_capacity(None);
        let is_removed = is_late || self.faults.rng.one_in(2);
        if is_removed {
            let names = wal::Disk::names(&copy).unwrap_or_default();
            let newest = names.into_iter().filter(|name| name.ends_with(".wal")).max();
            newest.map(|name| copy.take(&name));
        } else {
            let rot = Rot::draw(&copy, &mut self.faults.rng);
            let Some(Rot { name, offset, sector }) = rot else { return };
            let file = wal::Disk::open(&copy, &name).expect("the file exists");
            file.write_at(&sector, offset as u64).expect("the copy is sound");
        }
        self.faults.counts.count(Fault::LogRot);
        match Storage::start(copy, identity(id), self.options(), 1) {
            // The disk has lied about its newest batch, and this has taken the last trace of that away.
            Ok(started)
                if machine
                    .expected_log
                    .lacks_newest(&started.restored.log, &machine.interrupted) => {}
            Ok(started) => {
                // Found among what was never written, or in what the crash had torn.
                let committed = &self.oracle.committed;
                let mut expected_log = machine.expected_at_start(&started.restored.log, committed);
                expected_log.found(id, &started.restored.log, &machine.interrupted, committed);
            }
            Err(error) => {
                let is_lost = is_removed && matches!(error, StorageError::EntriesLost { .. });
                assert!(is_lost || is_told(&error, machine), "n{id}: rot is answered with {error}");
                self.marks.sometimes(Mark::RotRefused, true);
            }
        }
    }
}

/// Returns whether an error says what is damaged: that entries are lost only if the disk lost a write without a word,
/// and that the log is an older copy only if the machine has another disk than its own.
pub(crate) fn is_told(error: &StorageError, machine: &Machine) -> bool {
    use wal::WalError::{Damaged, SegmentMissing, TailLost};
    match error {
        StorageError::Wal(error) => {
            matches!(error, Damaged { .. } | SegmentMissing { .. } | TailLost { .. })
        }
        StorageError::NoCheckpoint { .. } => true,
        StorageError::Outvoted => matches!(machine.wrong_digest, WrongDigest::Told(_)),
        StorageError::EntriesLost { .. } => machine.disk.had_silent_fault(),
        StorageError::OlderCopy { .. } => machine.lost.is_some(),
        _ => false,
    }
}
