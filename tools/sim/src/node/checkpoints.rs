//! The threads of a member that write and read checkpoints.

use crate::cluster::{Cluster, Event};
use crate::marks::Mark;
use crate::node::machine::{Machine, identity};
use crate::scenario::Micros;
use raft::NodeId;
use replica::{CheckpointEvent, CheckpointWork, ChunkId, Input, Storage, StorageError};
use std::io;

/// The end of the names of data files.
pub(crate) const DATA_SUFFIX: &str = ".data";

impl Cluster {
    /// Gives work to the thread that owns the checkpoints.
    pub(crate) fn on_checkpoint_work(&mut self, id: NodeId, work: CheckpointWork) {
        let takes = self.checkpoint_time(id);
        if let CheckpointWork::Write(state, _)
        | CheckpointWork::Repair(state, ..)
        | CheckpointWork::Reclaim(state, _) = &work
        {
            self.oracle.note_frozen(id, state);
        }
        self.marks.sometimes(Mark::SpaceReclaimed, matches!(work, CheckpointWork::Reclaim(..)));
        // The state that another one took the place of.
        if matches!(work, CheckpointWork::Discard(_)) {
            self.requests.last_install = Some((id, self.events.now()));
        }
        let Some(process) = &mut self.machine(id).process else { return };
        let (boot, queue) = (process.boot, &mut process.checkpoint_work);
        let is_idle = queue.is_empty();
        queue.push_back(work);
        if is_idle {
            self.events.add(takes, Event::Checkpointed(id, boot));
        }
    }

    /// Draws the time that work at the checkpoints takes: it may be done before a write of the log that was asked
    /// for earlier.
    fn checkpoint_time(&mut self, id: NodeId) -> Micros {
        let on_disk = if self.timing.one_in(3) { 1 } else { 3 * self.disk_time(id) };
        let (now, takes) = (self.events.now(), self.machine(id).sync_time + on_disk);
        // Work that a slow disk has begun may outlast the fault, and entries may wait for it.
        if self.machine(id).slow_until > now {
            self.disturb_until(now + takes);
        }
        takes
    }

    /// Carries out work at the checkpoints. It happens in one moment, unless the process dies in it.
    pub(crate) fn on_checkpointed(&mut self, id: NodeId, boot: u64) {
        self.with_suppliers(id, false, |cluster| cluster.work_at_checkpoints(id, boot));
    }

    fn work_at_checkpoints(&mut self, id: NodeId, boot: u64) {
        let (now, until) = (self.events.now(), self.disk_stands_until(id));
        let takes = self.checkpoint_time(id);
        let Machine { process: Some(process), disk, faulty, next_checkpoint_fails, .. } =
            self.machine(id)
        else {
            return;
        };
        if process.boot != boot {
            return;
        }
        if until > now {
            self.events.add_at(until, Event::Checkpointed(id, boot));
            return;
        }
        let may_fail = *faulty || disk.has_limited_capacity() || disk.is_damaged();
        let may_fail = may_fail || *next_checkpoint_fails;
        let had_silent_fault = disk.had_silent_fault();
        let done = process.work_at_checkpoints(next_checkpoint_fails);
        // A write of this very work may be lost. The member then removes the corrupt file, which
        // leaves no corruption on the disk.
        let may_fail = may_fail || disk.had_silent_fault() && !had_silent_fault;
        let failed = done.as_ref().err().map(ToString::to_string);
        assert!(
            failed.is_none() || may_fail,
            "n{id}: a sound disk takes no checkpoint: {failed:?}"
        );
        let event = done.unwrap_or_else(|error| Some(CheckpointEvent::Failed(error.kind())));
        if !process.checkpoint_work.is_empty() {
            self.events.add(takes, Event::Checkpointed(id, boot));
        }
        self.marks.sometimes(
            Mark::CheckpointWritten,
            matches!(event, Some(CheckpointEvent::Written(..))),
        );
        self.marks.sometimes(
            Mark::CheckpointReceived,
            matches!(event, Some(CheckpointEvent::Received(_))),
        );
        self.marks.sometimes(
            Mark::AuthReceived,
            matches!(&event, Some(CheckpointEvent::Received(it)) if self.oracle.auth.after(it.at().index).is_enabled()),
        );
        let is_repaired = matches!(&event, Some(CheckpointEvent::Written(it, _)) if it.repairs);
        self.marks.sometimes(Mark::DamageWrittenAnew, is_repaired);
        self.faults.has_failed_a_checkpoint |= failed.is_some();
        self.marks.sometimes(Mark::CheckpointGivenUp, failed.is_some());
        self.trace.line(now, || match &event {
            Some(CheckpointEvent::Received(state)) => {
                format!("n{id} received a checkpoint: {}", state.at())
            }
            event => format!("n{id} checkpoint: {event:?} {failed:?}"),
        });
        if let Some(mut event) = event {
            self.note_checkpoint_event(id, &mut event);
            self.push(id, Input::Checkpoints(event));
        }
    }

    /// Notes what became of work at the checkpoints, before the member hears of it.
    fn note_checkpoint_event(&mut self, id: NodeId, event: &mut CheckpointEvent) {
        let now = self.events.now();
        match event {
            CheckpointEvent::Diverged(divergence) => self.on_divergence(id, divergence),
            CheckpointEvent::Received(state) => {
                self.activity.note_checkpoint(id, state.at().index, false);
                if let Some(process) = &mut self.machine(id).process {
                    process.installed = Some((state.at().index, now));
                }
            }
            CheckpointEvent::Wants { .. } => self.note_lag(id),
            CheckpointEvent::Written(written, state) => {
                self.activity.note_checkpoint(id, written.at.index, !written.repairs);
                self.oracle.note_checkpoint(id, state);
                self.tell_digest(id, state);
                if self.timing.one_in(8) {
                    self.check_values(id);
                }
            }
            CheckpointEvent::Damaged(damage) => {
                let machine = self.machine(id);
                // The aborted checkpoint removes a file of its own that the disk wrote wrong.
                let is_known = machine.has_bad_files() || machine.disk.had_silent_fault();
                assert!(is_known, "n{id}: a sound disk has {damage}");
                self.marks.sometimes(Mark::CheckpointFindsDamage, true);
            }
            CheckpointEvent::Misfit(misfit) => {
                assert!(
                    self.machine(id).disk.has_limited_capacity(),
                    "n{id} has space: {misfit:?}"
                );
                self.marks.sometimes(Mark::CheckpointMisfits, true);
            }
            CheckpointEvent::GivenUp | CheckpointEvent::Failed(_) => {}
        }
    }

    /// Has a member look for damage some time.
    pub(crate) fn scrub_later(&mut self, id: NodeId, boot: u64) {
        let after = self.timing.around(12 * self.scenario.members.election());
        self.events.add(1 + after, Event::Scrub(id, boot));
    }

    /// Has a member read everything on its disk, and again some time later.
    pub(crate) fn on_scrub(&mut self, id: NodeId, boot: u64) {
        if self.machine(id).process(boot).is_some() {
            self.scrub(id, boot);
            self.tend_values(id);
            self.scrub_later(id, boot);
        }
    }

    /// Has a member read everything on its disk. It writes anew what is damaged. Returns whether something is.
    ///
    /// # Panics
    /// If it misses damage that the next start would find.
    pub(crate) fn scrub(&mut self, id: NodeId, boot: u64) -> bool {
        let Some(process) = self.machine(id).process(boot) else { return false };
        let scrubber = &mut process.scrubber;
        let mut read_all = || {
            scrubber.begin(boot.wrapping_mul(0x9e37_79b9_7f4a_7c15))?;
            while scrubber.step()?.is_some() {}
            Ok::<_, io::Error>(())
        };
        let read = read_all();
        let (options, machine) = (self.options(), self.machine(id));
        match read {
            Ok(()) => {
                // Where nothing was written yet it cannot look: a write may be on its way there.
                if machine.disk.is_damaged() && !machine.disk.had_silent_fault() {
                    let copy = machine.disk.copy();
                    copy.set_capacity(None);
                    let started = Storage::start(copy, identity(id), options, 1);
                    let missed = started.err().filter(StorageError::can_be_repaired);
                    assert!(
                        missed.is_none(),
                        "n{id} finds no damage, and a start would: {missed:?}"
                    );
                }
                false
            }
            Err(error) if wal::is_damage(&error) => {
                assert!(machine.has_bad_files(), "n{id}: a sound disk has {error}");
                self.marks.sometimes(Mark::ScrubberFindsDamage, true);
                let now = self.events.now();
                self.trace.line(now, || format!("n{id} finds damage: {error}"));
                self.push(id, Input::Damaged(error.to_string()));
                true
            }
            Err(error) => {
                assert!(machine.faulty, "n{id} cannot read its disk: {error}");
                false
            }
        }
    }

    /// Has a chunk read for a peer.
    pub(crate) fn on_read_chunk(&mut self, id: NodeId, peer: NodeId, chunk: ChunkId) {
        let takes = self.disk_time(id);
        let Some(process) = self.process(id) else { return };
        let boot = process.boot;
        self.events.add(takes, Event::ChunkRead(id, boot, peer, chunk));
    }

    pub(crate) fn on_chunk_read(&mut self, id: NodeId, boot: u64, peer: NodeId, chunk: ChunkId) {
        let (now, until) = (self.events.now(), self.disk_stands_until(id));
        let Some(process) = self.machine(id).process(boot) else { return };
        if until > now {
            self.events.add_at(until, Event::ChunkRead(id, boot, peer, chunk));
            return;
        }
        for input in process.reader.read_chunk(peer, chunk) {
            self.push(id, input);
        }
    }
}
