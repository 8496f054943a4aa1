//! One machine: a disk that survives, and a member's process while it runs.
//!
//! The process is the real one but for its threads: the loop with the replica, and the log on the disk through
//! [`DiskWriter`](replica::DiskWriter) and [`DiskReader`](replica::DiskReader). What their threads do takes time: work is taken when the thread
//! is free, and happens when its time is over; a write in part when the process dies before.

use crate::faults::wrong_digest::WrongDigest;
use crate::node::disk_copies::{DiskCopy, LostDisk};
use crate::node::expected_log::{ExpectedLog, LogState, Logged, Write};
use crate::node::process::{Death, Process};
use crate::rng::Rng;
use crate::scenario::Micros;
use raft::{Incarnation, NodeId, Position, Restored};
use replica::Members;
use std::collections::BTreeMap;
use std::time::Duration;
use wal::{Loss, MemoryDisk};

/// A machine and what is known of it.
pub struct Machine {
    /// The member that runs on it.
    pub id: NodeId,
    /// The disk, which survives the process.
    pub disk: MemoryDisk,
    /// The log that must be on the disk.
    pub expected_log: ExpectedLog,
    /// The list of members that is kept beside the log.
    pub known_members: Members,
    /// Whether its member was removed, and has been switched off for good.
    pub is_retired: bool,
    /// The process, while it runs.
    pub process: Option<Process>,
    /// The batch that was being written when the process died.
    pub interrupted: Vec<Write>,
    clock: Clock,
    /// The process stands still until then.
    pub paused_until: Micros,
    /// The process gets the processor late until then.
    pub starved_until: Micros,
    /// The disk is slow until then.
    pub slow_until: Micros,
    /// The time that each sync takes, if the disk is slow for good.
    pub sync_time: Micros,
    /// The end of the syncs of the last write.
    pub syncing_until: Micros,
    /// The disk does nothing until then.
    pub hung_until: Micros,
    /// Whether the last process ended in good order.
    pub stopped: bool,
    /// There is no room for the next checkpoint that its member writes.
    pub next_checkpoint_fails: bool,
    /// A file was deleted, truncated or replaced under its running member.
    pub has_lost_file: bool,
    /// Whether its member has ever read values beside corrupt or missing files.
    pub was_ever_corrupt: bool,
    /// Harmless damage stays on its disk.
    pub scarred: bool,
    /// Whether the member cannot start until its disk is repaired.
    pub waits_for_repair: bool,
    /// Whether the member waits for pieces from its peers, and serves its own meanwhile.
    pub waits_for_pieces: bool,
    /// Whether its disk was corrupted although no quorum of the others could replace its log. If a
    /// piece is then out of reach, an operator repairs the disk.
    pub must_keep_log: bool,
    /// An operation of its disk was made to fail.
    pub faulty: bool,
    /// Files with sectors that a start rewrote but failed to sync, so that the old content may come
    /// back. Each has its [number](MemoryDisk::file_number), because a reused segment is renamed.
    pub tainted: BTreeMap<String, Option<usize>>,
    /// An earlier copy of the disk.
    pub copy: Option<DiskCopy>,
    /// The machine's own disk, while it has another one.
    pub lost: Option<LostDisk>,
    /// The moment at which the machine got its disk.
    pub disk_since: Micros,
    /// Whether the member may start without the newest batch, if the disk lost that and nothing can
    /// tell.
    pub may_forget: bool,
    /// Whether the member started without the newest batch, and no later leader has sent it yet.
    pub has_forgotten: bool,
    /// The incarnation in which its damaged log began anew, until that is complete.
    pub incomplete_since: Option<Incarnation>,
    /// Whether its log was damaged once, and began anew. Others may say so when that is long over.
    pub began_anew: bool,
    /// The digest of its state that it tells the others.
    pub wrong_digest: WrongDigest,
    /// The newest segment was made by a write that a crash cut short.
    pub has_late_segment: bool,
    /// Number of the newest segment when a write was last done.
    pub newest_segment: u64,
}

/// A clock that runs at a rate of its own.
struct Clock {
    /// Thousandths of the world's rate.
    rate: u64,
    /// The world's time at which the rate began.
    since: Micros,
    /// The time that the clock showed then.
    then: Micros,
}

impl Machine {
    /// Creates a machine with an empty disk.
    pub fn new(id: NodeId, disk_number: u64) -> Machine {
        Machine {
            id,
            disk: MemoryDisk::new(disk_number),
            expected_log: ExpectedLog::default(),
            known_members: Members::default(),
            is_retired: false,
            process: None,
            interrupted: Vec::new(),
            clock: Clock { rate: 1000, since: 0, then: 0 },
            paused_until: 0,
            starved_until: 0,
            slow_until: 0,
            sync_time: 0,
            syncing_until: 0,
            hung_until: 0,
            stopped: false,
            next_checkpoint_fails: false,
            has_lost_file: false,
            was_ever_corrupt: false,
            scarred: false,
            waits_for_repair: false,
            waits_for_pieces: false,
            must_keep_log: false,
            faulty: false,
            tainted: BTreeMap::new(),
            copy: None,
            lost: None,
            disk_since: 0,
            may_forget: false,
            has_forgotten: false,
            incomplete_since: None,
            began_anew: false,
            wrong_digest: WrongDigest::None,
            has_late_segment: false,
            newest_segment: 0,
        }
    }

    /// Sets the rate of the clock, in thousandths.
    pub fn set_clock(&mut self, now: Micros, rate: u64) {
        let then = self.local_time(now).as_micros() as Micros;
        self.clock = Clock { rate, since: now, then };
    }

    /// Moves the clock forward. It never goes back.
    pub fn advance_clock(&mut self, by: Micros) {
        self.clock.then += by;
    }

    /// Returns the rate of the clock, in thousandths.
    pub fn clock_rate(&self) -> u64 {
        self.clock.rate
    }

    /// Returns the clock's time at a moment of the world.
    pub fn local_time(&self, now: Micros) -> Duration {
        let Clock { rate, since, then } = self.clock;
        Duration::from_micros(then + (now - since) * rate / 1000)
    }

    /// Returns the first moment at which the clock shows this time.
    pub fn world_time(&self, local: Duration) -> Micros {
        let Clock { rate, since, then } = self.clock;
        let local = local.as_micros() as Micros;
        since + (local.saturating_sub(then) * 1000).div_ceil(rate)
    }

    /// Returns whether the member lacks entries or votes that it had promised, and so takes no
    /// part.
    pub fn is_forgetful(&self) -> bool {
        self.lost.is_some() || self.has_forgotten
    }

    /// Returns whether the disk is the machine's own, nothing on it is damaged, and the log has all that it ever
    /// acknowledged. One that the others may contradict gives up its checkpoints.
    pub fn is_whole(&self) -> bool {
        self.lost.is_none()
            && self.disk.is_sound()
            && self.incomplete_since.is_none()
            && !self.is_obsolete()
            && self.wrong_digest == WrongDigest::None
    }

    /// Returns whether the member has removed its checkpoints to make space for a peer's.
    pub fn is_obsolete(&self) -> bool {
        wal::Disk::open(&self.disk, "OBSOLETE").is_ok()
    }

    /// Returns the log that a member must find that starts with this one. One that was damaged may have begun
    /// anew since the last start.
    pub fn expected_at_start(&self, restored: &Restored, committed: &[Logged]) -> ExpectedLog {
        let mut expected_log = self.expected_log.clone();
        let is_complete = restored.lost == Position::ORIGIN;
        if !is_complete && self.incomplete_since != Some(restored.incarnation) {
            expected_log.begin_anew(self.id, restored, committed);
        }
        expected_log
    }

    /// Notes whether the log that a member starts with lacks some of what it had acknowledged. Returns whether that
    /// was so before.
    pub fn note_incomplete(&mut self, restored: &Restored, now: Micros) -> bool {
        if restored.lost == Position::ORIGIN {
            self.incomplete_since = None;
            self.expected_log.before_damage.clear();
            return false;
        }
        let before = self.incomplete_since.replace(restored.incarnation);
        let is_again = before == Some(restored.incarnation);
        if !is_again {
            // What was said to its former process does not reach this one.
            self.disk_since = now + 1;
            self.began_anew = true;
        }
        is_again
    }

    /// Returns the process, while its node thread runs.
    pub fn node(&mut self) -> Option<&mut Process> {
        self.process.as_mut().filter(|process| process.has_node())
    }

    /// Returns the process of this number, if it has not ended.
    pub fn process(&mut self, boot: u64) -> Option<&mut Process> {
        self.process.as_mut().filter(|process| process.boot == boot)
    }

    /// Checks that no part of the log can be lost now. Files under temporary names do not count, nor
    /// do checkpoints; of META's four copies three are enough.
    ///
    /// # Panics
    /// If `what` was said too early.
    pub fn check_synced(&self, what: &str) {
        let unsynced = self.disk.unsynced_files();
        let (copies, files): (Vec<&String>, Vec<&String>) = unsynced
            .iter()
            .filter(|name| name.ends_with(".wal") || name.starts_with("META."))
            .filter(|name| !name.ends_with(".tmp") && !self.is_tainted(name))
            .partition(|name| name.starts_with("META."));
        let id = self.id;
        assert!(files.is_empty() && copies.len() < 2, "n{id}: {what}; unsynced: {unsynced:?}");
    }

    fn is_tainted(&self, name: &str) -> bool {
        let number = self.disk.file_number(name);
        self.tainted.contains_key(name)
            || self.tainted.values().flatten().any(|it| Some(*it) == number)
    }

    /// Ends the process, and the machine with it if it loses power.
    pub fn die(&mut self, death: Death, rng: &mut Rng) -> Loss {
        if let Some(mut process) = self.process.take() {
            if let Some(operations) = death.operations {
                self.disk.schedule_fault(operations, wal::Fault::PowerLoss);
                // Both threads are at it; one of them is further.
                if rng.one_in(2) {
                    let _ = process.work_at_checkpoints(&mut false);
                }
                if process.writer.is_busy() {
                    let before = self.disk.operations();
                    let _ = process.writer.finish();
                    // The batch was never acknowledged. The member may start without it, and a
                    // later repair of the disk must not add it to the log.
                    self.disk.forget_unwritten_after(before);
                }
            }
            self.interrupted = process.current;
        }
        // A process that died paused is not continued.
        (self.paused_until, self.starved_until, self.syncing_until) = (0, 0, 0);
        if !death.of_power {
            self.disk.process_died();
            return Loss::default();
        }
        self.faulty = false;
        let share = rng.below(11);
        self.disk.lose_power(|_| rng.below(10) < share)
    }

    /// Remembers its disk as it is at this start, if nothing is remembered yet.
    pub fn copy_disk(&mut self, incarnation: Incarnation) {
        if self.copy.is_none() && self.tainted.is_empty() {
            let (disk, expected_log) = (self.disk.copy(), self.expected_log.clone());
            self.copy = Some(DiskCopy { disk, expected_log, incarnation });
        }
    }

    /// Returns the log on the machine's own disk, also while it has another one.
    pub fn own_log(&self) -> &LogState {
        self.lost.as_ref().map_or(&self.expected_log.disk, |lost| &lost.expected_log.disk)
    }

    /// Returns whether the member has acknowledged this entry, and keeps the promise: the entry is on its own
    /// disk, or was before that was damaged, and the member knows.
    pub fn keeps(&self, logged: &Logged) -> bool {
        let index = logged.entry.at.index;
        let before = self.expected_log.before_damage.get(index.0 as usize - 1);
        self.own_log().prefix(index) == Some(logged.prefix)
            || before.is_some_and(|before| before.prefix == logged.prefix)
    }

    /// Runs on another disk from now on.
    pub fn lose_disk(&mut self, disk: MemoryDisk, expected_log: ExpectedLog) {
        self.lost = Some(LostDisk {
            disk: std::mem::replace(&mut self.disk, disk),
            expected_log: std::mem::replace(&mut self.expected_log, expected_log),
            interrupted: std::mem::take(&mut self.interrupted),
            tainted: std::mem::take(&mut self.tainted),
            scarred: std::mem::take(&mut self.scarred),
        });
        self.stopped = false;
    }

    /// Has its own disk again.
    pub fn put_disk_back(&mut self, lost: LostDisk) {
        let LostDisk { disk, expected_log, interrupted, tainted, scarred } = lost;
        disk.set_capacity(None);
        (self.disk, self.expected_log, self.interrupted) = (disk, expected_log, interrupted);
        (self.tainted, self.scarred) = (tainted, scarred);
        (self.stopped, self.faulty) = (false, false);
    }
}

const CLUSTER: u64 = 0xc1;

pub(crate) fn identity(id: NodeId) -> wal::Identity {
    wal::Identity { cluster: CLUSTER, member: id.0 }
}
