//! The threads of a member that write and read its disk.

use crate::cluster::{Cluster, Event};
use crate::marks::Mark;
use crate::node::machine::Machine;
use crate::node::process::{Death, Done};
use crate::scenario::Micros;
use raft::NodeId;
use replica::{Input, NodeEvent};

impl Cluster {
    /// Begins a write of all that is queued, if the disk thread is free.
    pub(crate) fn begin_write(&mut self, id: NodeId) {
        if self.machine(id).syncing_until > self.events.now() {
            return;
        }
        let Some(process) = &mut self.machine(id).process else { return };
        if !process.begin_write() {
            return;
        }
        let boot = process.boot;
        let takes = self.disk_time(id);
        self.events.add(takes, Event::Written(id, boot));
        if let Some(death) = self.faults.take_crash_on_write(id) {
            self.events.add(self.nodes.disk_rng.below(takes), Event::Die(id, boot, death));
        }
    }

    /// Begins the read that has waited longest, if the reading thread is free.
    pub(crate) fn begin_read(&mut self, id: NodeId) {
        let Some(process) = &mut self.machine(id).process else { return };
        if !process.begin_read() {
            return;
        }
        let boot = process.boot;
        let takes = self.disk_time(id);
        self.events.add(takes, Event::ReadBack(id, boot));
    }

    /// Draws the time that a write or read takes.
    pub(crate) fn disk_time(&mut self, id: NodeId) -> Micros {
        let slow = self.machine(id).slow_until > self.events.now();
        let base = self.scenario.write * if slow { 30 } else { 1 };
        1 + self.nodes.disk_rng.heavy_tailed(base / 2, 20 * base)
    }

    /// Returns the moment until which a member's disk does nothing.
    pub(crate) fn disk_stands_until(&mut self, id: NodeId) -> Micros {
        let machine = self.machine(id);
        machine.hung_until.max(machine.paused_until)
    }

    /// Finishes a write.
    pub(crate) fn on_written(&mut self, id: NodeId, boot: u64) {
        let (now, until) = (self.events.now(), self.disk_stands_until(id));
        let Machine { process: Some(process), disk, .. } = self.machine(id) else { return };
        if process.boot != boot {
            return;
        }
        if until > now {
            self.events.add_at(until, Event::Written(id, boot));
            return;
        }
        let (oldest, newest) = process.writer.storage().segment_numbers();
        let had_lied = disk.had_silent_fault();
        let syncs = disk.consecutive_syncs();
        let finished = process.finish_write();
        let syncs = disk.consecutive_syncs() - syncs;
        let lied = disk.had_silent_fault() && !had_lied;
        let (oldest_now, newest_now) = process.writer.storage().segment_numbers();
        let (has_more, is_cut) = (newest_now > newest, oldest_now > oldest);
        let is_reused = has_more && process.writer.storage().writes_to_reused_file();
        let (is_read, is_blocked) = (process.reading.is_some(), process.writer.is_blocked());
        let has_changed_space = process.writer.has_changed_space();
        let machine = self.machine(id);
        machine.newest_segment = newest_now;
        machine.has_late_segment &= !has_more;
        self.marks.sometimes(Mark::NewSegment, has_more);
        self.marks.sometimes(Mark::ReusedSegment, is_reused);
        self.marks.sometimes(Mark::LogCut, is_cut);
        self.marks.sometimes(Mark::WrittenDuringRead, is_read);
        self.marks.sometimes(Mark::LogWaitsForSpace, is_blocked);
        match finished {
            Ok(done) if is_blocked && done.persisted.is_none() => {}
            Ok(done) => self.on_done(id, done, lied, syncs),
            Err(error) => return self.disk_failed(id, &error),
        }
        if is_blocked {
            self.events.add(self.scenario.members.tick, Event::Written(id, boot));
        }
        if has_changed_space {
            self.on_measure(id, boot);
        }
    }

    /// Has a member measure its disk's space, and again soon as long as that is limited. It
    /// always continues where health matters, because a silent disk counts as stalled.
    pub(crate) fn on_measure(&mut self, id: NodeId, boot: u64) {
        let (now, interval) = (self.events.now(), self.scenario.members.election() / 5);
        let (needs_health, sync_time) = (self.needs_health, self.machine(id).sync_time);
        let Machine { process: Some(process), disk, .. } = self.machine(id) else { return };
        if process.boot != boot {
            return;
        }
        let repeats = needs_health || disk.has_limited_capacity() || process.writer.is_blocked();
        let is_next = repeats && process.measure_at <= now;
        if is_next {
            process.measure_at = now + interval;
        }
        match process.writer.measure_space() {
            Ok(input) => self.push(id, input),
            Err(error) => return self.disk_failed(id, &error),
        }
        if is_next && sync_time > 0 {
            self.push(id, Input::DiskProbed(std::time::Duration::from_micros(sync_time)));
        }
        if is_next {
            self.events.add(interval, Event::Measure(id, boot));
        }
    }

    /// Finishes a read.
    pub(crate) fn on_read_back(&mut self, id: NodeId, boot: u64) {
        let (now, until) = (self.events.now(), self.disk_stands_until(id));
        let Machine { process: Some(process), expected_log, .. } = self.machine(id) else { return };
        if process.boot != boot {
            return;
        }
        if until > now {
            self.events.add_at(until, Event::ReadBack(id, boot));
            return;
        }
        match process.finish_read(expected_log, id) {
            Ok(fetched) => {
                let is_rotten = fetched.iter().any(|input| matches!(input, Input::Damaged(_)));
                self.marks.sometimes(Mark::RotReadBack, is_rotten);
                fetched.into_iter().for_each(|input| self.push(id, input));
                self.begin_read(id);
            }
            Err(error) => self.disk_failed(id, &error),
        }
    }

    /// Writes are done, as far as the disk says; it `lied` if it did one of them wrong.
    fn on_done(&mut self, id: NodeId, done: Done, lied: bool, syncs: u64) {
        let now = self.events.now();
        let machine = self.machine(id);
        let is_late = |write: &crate::node::expected_log::Write| {
            let last = write.logged.last();
            last.is_some_and(|last| {
                machine.expected_log.memory.prefix(last.entry.at.index) != Some(last.prefix)
            })
        };
        let late = done.writes.iter().any(is_late);
        machine.expected_log.written(&done.writes, lied);
        let is_complete = done.writes.iter().any(|write| write.persist.completes_log);
        if is_complete {
            machine.incomplete_since = None;
            machine.expected_log.before_damage.clear();
        }
        machine.check_synced("a write was reported done");
        self.marks.sometimes(Mark::LateWrite, late);
        self.marks.sometimes(Mark::LogComplete, is_complete);
        for write in &done.writes {
            self.trace.line(now, || format!("n{id} {}", write.persist));
        }
        if let Some(persisted) = done.persisted {
            let takes = syncs * self.machine(id).sync_time;
            if takes > 0
                && let Some(boot) = self.process(id).map(|process| process.boot)
            {
                self.machine(id).syncing_until = now + takes;
                return self.events.add(takes, Event::Synced(id, boot, Box::new(persisted)));
            }
            self.push_event(id, NodeEvent::Persisted(persisted));
        }
        self.begin_write(id);
        if let Some(boot) =
            self.process(id).filter(|process| !process.has_node()).map(|process| process.boot)
        {
            self.events.add(0, Event::Stop(id, boot));
        }
    }

    pub(crate) fn on_synced(&mut self, id: NodeId, boot: u64, persisted: replica::Persisted) {
        if self.machine(id).process(boot).is_some() {
            self.push_event(id, NodeEvent::Persisted(persisted));
            self.begin_write(id);
        }
    }

    /// Ends a member at the first error of its disk.
    pub(crate) fn disk_failed(&mut self, id: NodeId, error: &std::io::Error) {
        let rotten = error.kind() == std::io::ErrorKind::InvalidData;
        let machine = self.machine(id);
        let may_fail = if rotten { machine.disk.is_damaged() } else { machine.faulty };
        assert!(may_fail, "n{id}: a sound disk fails: {error}");
        self.marks.sometimes(Mark::RotReadBack, rotten);
        self.marks.sometimes(Mark::DiskErrorEnds, !rotten);
        let now = self.events.now();
        self.trace.line(now, || format!("n{id} ends: {error}"));
        self.die(id, Death { of_power: false, operations: None });
    }
}
