//! Starts of members, from logs on their disks, which must be the expected ones.

use crate::clients::pending::Purpose;
use crate::cluster::{Cluster, Event};
use crate::faults::kind::Fault;
use crate::faults::recovery::is_told;
use crate::faults::wrong_digest::WrongDigest;
use crate::marks::Mark;
use crate::network::streams::Streams;
use crate::node::checkpoints::DATA_SUFFIX;
use crate::node::effects::Effects;
use crate::node::machine::identity;
use crate::node::process::Process;
use crate::node::values::ValueThreads;
use crate::node::watching::WatchingThread;
use crate::scenario::Micros;
use raft::NodeId;
use replica::{
    CheckpointFiles, Config, DiskReader, DiskWriter, EventLoop, Input, Member, Proposal,
    QueueLimits, Replica, RequestId, RequestKind, Restored, RoundBudget, Scrubber, SpaceLimits,
    Started, Storage, StorageError,
};
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;
use wal::{Disk as _, MemoryDisk};
use wire::log::MemberAttributes;

/// Bytes that may wait for a peer that takes nothing for a while: the server's limits are beyond
/// what these clients fill.
const SMALL_QUEUES: QueueLimits = QueueLimits { urgent_bytes_max: 2048, bulk_bytes_max: 8192 };

/// A member that looks at the clock after little work.
const SMALL_BUDGET: RoundBudget =
    RoundBudget { entries: 4, bytes: 1000, keys: 50, sweep_bytes: 4096 };

impl Cluster {
    /// Starts a member, unless it runs.
    pub(crate) fn start(&mut self, id: NodeId) {
        let is_kept_out = self.faults.is_held_down(id) || self.machine(id).waits_for_repair;
        self.machine(id).waits_for_pieces = false;
        if self.is_alive(id) || is_kept_out || !self.restore_pieces(id) || !self.may_start(id) {
            return;
        }
        if self.faults.is_active() {
            let (rate, machine) =
                (self.scenario.rate(Fault::MetaRot), &self.nodes.machines[id.0 as usize - 1]);
            // That a disk lost its newest batch may be told by META alone.
            if !machine.disk.had_silent_fault() {
                self.faults.rot_meta(machine, rate);
            }
            self.rot_log(id);
            self.endanger_recovery(id);
        }
        match self.open_storage(id) {
            Ok(started) => self.begin_process(id, started),
            Err(error) => self.start_failed(id, &error),
        }
    }

    /// Opens a member's storage as the server does: a log that is damaged begins anew.
    fn open_storage(&mut self, id: NodeId) -> Result<Started<MemoryDisk>, StorageError> {
        let (disk, options) = (self.machine(id).disk.clone(), self.options());
        // The start may remove what is damaged.
        self.machine(id).scarred |= disk.is_damaged();
        let draw = self.nodes.seed_rng.next();
        match Storage::start(disk.clone(), identity(id), options.clone(), draw) {
            Err(error) if error.can_be_repaired() => {
                let machine = self.machine(id);
                let is_outvoted = matches!(machine.wrong_digest, WrongDigest::Told(_))
                    && matches!(error, StorageError::NoCheckpoint { .. } | StorageError::Outvoted);
                let is_damaged = disk.is_damaged() && is_told(&error, machine);
                let is_obsolete = matches!(error, StorageError::Obsolete);
                assert!(
                    is_damaged || is_outvoted || is_obsolete,
                    "n{id}: its disk is answered with {error}"
                );
                let now = self.events.now();
                self.trace.line(now, || format!("n{id} begins its log anew: {error}"));
                Storage::start_over(disk, identity(id), options, draw)
            }
            started => started,
        }
    }

    /// Returns whether recovery finds on a damaged disk all that must be there, or knows what is missing. If
    /// it cannot know that the newest batch is lost (docs/internals/formats.md), the member waits for an operator: one
    /// that has less than it promised is beyond what consensus tolerates.
    fn may_start(&mut self, id: NodeId) -> bool {
        let (options, now) = (self.options(), self.events.now());
        let machine = &mut self.nodes.machines[id.0 as usize - 1];
        if !machine.disk.is_damaged() {
            return true;
        }
        let had_silent_fault = machine.disk.had_silent_fault();
        let copy = machine.disk.copy();
        copy.set_capacity(None);
        let why = match Storage::start(copy.clone(), identity(id), options.clone(), 1) {
            Ok(Started { restored, .. }) => {
                let interrupted = &machine.interrupted;
                if machine.expected_log.lacks_newest(&restored.log, interrupted) {
                    if std::mem::take(&mut machine.may_forget) {
                        machine.has_forgotten = true;
                        // What was said to its former process does not reach this one.
                        machine.disk_since = now + 1;
                        machine.expected_log.forget_newest();
                        return true;
                    }
                    "its newest batch is lost"
                } else {
                    let committed = &self.oracle.committed;
                    let mut expected_log = machine.expected_at_start(&restored.log, committed);
                    expected_log.found(id, &restored.log, interrupted, committed);
                    let mark = if had_silent_fault { Mark::LieHarmless } else { Mark::RotHarmless };
                    self.marks.sometimes(mark, true);
                    return true;
                }
            }
            Err(error) => {
                assert!(is_told(&error, machine), "n{id}: damage is answered with {error}");
                // The first start may have removed a batch that looks torn.
                let over = error.can_be_repaired().then_some(copy);
                let over = over.map(|copy| Storage::start_over(copy, identity(id), options, 1));
                let expected_log = &machine.expected_log;
                if !matches!(over, Some(Ok(it)) if expected_log.forgets_newest(&it.restored.log)) {
                    let mark = if had_silent_fault { Mark::LieRepaired } else { Mark::RotRepaired };
                    self.marks.sometimes(mark, true);
                    return true;
                }
                "its checkpoints are damaged, and its newest batch is lost"
            }
        };
        self.marks.sometimes(Mark::LieUntold, true);
        self.wait_for_operator(id, why);
        false
    }

    /// Keeps a member down until an operator has repaired its disk.
    pub(super) fn wait_for_operator(&mut self, id: NodeId, why: &str) {
        let now = self.events.now();
        self.trace.line(now, || format!("n{id} waits for repair: {why}"));
        self.machine(id).waits_for_repair = true;
        let later = 1 + self.timing.around(8 * self.scenario.members.election());
        self.events.add(later, Event::Repair(id));
    }

    pub(crate) fn options(&self) -> wal::Options {
        wal::Options {
            segment_bytes: self.scenario.members.segment_bytes,
            reserve_bytes: self.scenario.members.reserve_bytes,
            ..wal::Options::default()
        }
    }

    pub(super) fn start_failed(&mut self, id: NodeId, error: &StorageError) {
        let now = self.events.now();
        self.trace.line(now, || format!("n{id} does not start: {error}"));
        if self.machine(id).lost.is_some() && matches!(error, StorageError::OlderCopy { .. }) {
            // What it was sent since told it. Its own disk is put back some time.
            return;
        }
        let again = self.scenario.members.election() / 2;
        self.events.add(1 + self.timing.around(again), Event::Start(id));
        let machine = &mut self.nodes.machines[id.0 as usize - 1];
        if machine.disk.is_down() {
            let share = self.nodes.disk_rng.below(11);
            machine.disk.lose_power(|_| self.nodes.disk_rng.below(10) < share);
            machine.faulty = false;
            self.faults.counts.count(Fault::CrashInRecovery);
            let twice = self.faults.crashed_in_recovery(id) > 1;
            self.marks.sometimes(Mark::TwoCrashesInRecovery, twice);
            return;
        }
        let full =
            error.to_string().contains("no storage space") && machine.disk.has_limited_capacity();
        assert!(full || machine.faulty, "n{id} refuses to start: {error}");
        machine.disk.process_died();
        machine.faulty = false;
    }

    fn begin_process(&mut self, id: NodeId, started: Started<MemoryDisk>) {
        let options = self.options();
        let Started { storage, checkpoints, restored, warnings, .. } = started;
        self.faults.recovered(id);
        let machine = &mut self.nodes.machines[id.0 as usize - 1];
        machine.disk.cancel_fault();
        machine.faulty = false;
        machine.wrong_digest = WrongDigest::None;
        let interrupted = std::mem::take(&mut machine.interrupted);
        let may_warn = machine.scarred || !machine.tainted.is_empty();
        note_recovery(&mut self.marks, may_warn || !interrupted.is_empty(), &warnings, id);
        let in_good_order = std::mem::take(&mut machine.stopped) && !may_warn;
        let is_clean = warnings.iter().all(|warning| warning.starts_with("META."));
        assert!(!in_good_order || is_clean, "n{id} stopped in good order, and finds {warnings:?}");
        let (oldest, newest) = storage.segment_numbers();
        let before = std::mem::replace(&mut machine.newest_segment, newest);
        // A log that begins anew has a new segment, too, and no other.
        machine.has_late_segment |= (oldest..newest).contains(&before);
        self.marks.sometimes(Mark::LateSegment, machine.has_late_segment);
        let before = machine.expected_log.disk.last();
        let committed = &self.oracle.committed;
        machine.expected_log = machine.expected_at_start(&restored.log, committed);
        machine.expected_log.found(id, &restored.log, &interrupted, committed);
        let is_incomplete_again = machine.note_incomplete(&restored.log, self.events.now());
        self.marks.sometimes(Mark::StartsIncomplete, is_incomplete_again);
        let numbered = |name: String| (name.clone(), machine.disk.file_number(&name));
        machine.tainted = machine.disk.unsynced_files().into_iter().map(numbered).collect();
        machine.copy_disk(restored.log.incarnation);
        if machine.tainted.is_empty() {
            forget_damage(&machine.disk);
        } else {
            // What recovery cleared may come back; what it found must be found again.
            let copy = machine.disk.after_power_loss(|_| false);
            match Storage::start(copy, identity(id), options, 1) {
                Ok(again) => {
                    let committed = &self.oracle.committed;
                    let mut expected_log =
                        machine.expected_at_start(&again.restored.log, committed);
                    expected_log.found(id, &again.restored.log, &[], committed);
                }
                // What was damaged comes back as well.
                Err(_) if machine.disk.is_damaged() => {}
                Err(error) => panic!("n{id} would not start again: {error}"),
            }
        }
        let batch = interrupted.iter().any(|write| !write.logged.is_empty());
        let kept = machine.expected_log.disk.last() != before;
        self.marks.sometimes(Mark::InterruptedKept, batch && kept);
        self.marks.sometimes(Mark::InterruptedGone, batch && !kept);
        let now = self.events.now();
        self.trace.line(now, || {
            let raft::Restored { positions, hard_state, applied, .. } = &restored.log;
            let (term, last) = (hard_state.term, positions.last().copied().unwrap_or_default());
            let warnings = warnings.join("; ");
            format!("n{id} starts: term={term} last={last} applied={applied} {warnings}")
        });
        self.mark_restored(restored.log.applied);
        self.run_process(id, storage, checkpoints, restored);
    }

    fn mark_restored(&mut self, applied: raft::Index) {
        self.marks.sometimes(Mark::StartsFromCheckpoint, applied.0 > 0);
        self.marks.sometimes(Mark::AuthRestored, self.oracle.auth.after(applied).is_enabled());
    }

    fn run_process(
        &mut self,
        id: NodeId,
        storage: Storage<MemoryDisk>,
        mut checkpoints: CheckpointFiles<MemoryDisk>,
        restored: Restored,
    ) {
        self.nodes.starts += 1;
        let (boot, now) = (self.nodes.starts, self.events.now());
        checkpoints.set_compression(Some(self.compression(boot)));
        self.disturb_until(now);
        // Some take little time for a lot, others a lot for little.
        let election = self.scenario.members.election();
        let slices = [20, election / 2000, election / 200].map(Duration::from_micros);
        let slice_takes = self.timing.pick(&slices);
        let budget = self.timing.pick(&[RoundBudget::default(), SMALL_BUDGET]);
        let found = restored.log.positions.last().copied().unwrap_or_default().index;
        let replica = Replica::new(Config { budget, ..self.config(id, boot) }, restored);
        let tick = Duration::from_micros(self.scenario.members.tick);
        let phase = Duration::from_micros(self.timing.below(self.scenario.members.tick));
        // Some links take seconds for what others take milliseconds for.
        let pace = self.timing.pick(&[0, 0, 0, 20, 500.min(election / 500)]);
        let is_small = self.scenario.rate(Fault::SlowReceiver) > 0 && self.faults.is_active();
        let limits = if is_small { SMALL_QUEUES } else { QueueLimits::default() };
        let (local, published) = (self.machine(id).local_time(now), replica.read_state());
        let mut event_loop = EventLoop::new(replica, tick, local.saturating_sub(phase));
        let mut effects = Effects::new(local, slice_takes, (0, 0));
        event_loop.turn([], &mut effects);
        self.machine(id).process = Some(Process {
            boot,
            event_loop,
            reader: DiskReader::new(&storage),
            scrubber: Scrubber::new(&storage),
            writer: DiskWriter::new(storage),
            checkpoints,
            checkpoint_work: VecDeque::new(),
            installed: None,
            led_at: local,
            receives_at: None,
            inbox: Vec::new(),
            turn_at: None,
            streams: Streams::new(pace, limits),
            unheard: BTreeSet::new(),
            slice_takes,
            entries_max: budget.entries,
            turns_in_vain: 0,
            busy_until: now + effects.lasted().as_micros() as Micros,
            queue: Vec::new(),
            current: Vec::new(),
            measure_at: 0,
            reading: None,
            values: ValueThreads::new(&published.view),
            published,
            watching: WatchingThread::new(&mut self.watching.rng),
            found,
            replayed_at: now,
            stopping: None,
        });
        self.connect_soon(id);
        self.carry_out(id, effects);
        self.publish_name(id);
    }

    fn publish_name(&mut self, id: NodeId) {
        let (request, proposal) = self.name_to_publish(id);
        self.push(id, Input::Propose { request, proposal });
    }

    /// Has a member that starts connected to its peers, and its disk looked at for damage.
    fn connect_soon(&mut self, id: NodeId) {
        self.scrub_later(id, self.nodes.starts);
        self.events.add(0, Event::Measure(id, self.nodes.starts));
        for peer in self.ids().into_iter().filter(|peer| *peer != id) {
            let soon = 1 + self.timing.around(self.scenario.delay);
            self.events.add(soon, Event::Connect(id, peer));
        }
    }

    /// Creates the request of a member that publishes its name.
    pub(crate) fn name_to_publish(&mut self, id: NodeId) -> (RequestId, Proposal) {
        let publish = MemberAttributes {
            member_id: id.0,
            name: format!("n{id}"),
            client_urls: vec![format!("http://n{id}/{}", self.nodes.starts % 3)],
        };
        (
            self.request(id, Purpose::SetAttributes),
            Proposal::new(RequestKind::MemberAttributes, &publish),
        )
    }

    fn config(&mut self, id: NodeId, boot: u64) -> Config {
        let settings = &self.scenario.members;
        let raft = raft::Config {
            id,
            election_ticks: settings.election_ticks,
            heartbeat_ticks: settings.heartbeat_ticks,
            silence_ticks_min: settings.silence_ticks_min(),
            seed: self.nodes.seed_rng.next(),
            pre_vote: settings.pre_vote,
            check_quorum: settings.check_quorum,
            append_bytes_max: settings.append_bytes_max,
            inflight_bytes_max: settings.inflight_bytes_max,
            tail_bytes_max: settings.tail_bytes_max,
        };
        let member = |id: NodeId| Member {
            id,
            name: String::new(),
            peer_urls: vec![format!("http://n{id}")],
            client_urls: Vec::new(),
            is_learner: false,
        };
        // Also for a member that has joined since.
        let members = (1..=self.scenario.size).map(|id| member(NodeId(id))).collect();
        let (request_ticks_max, admitted_bytes_max) =
            (settings.request_ticks_max, settings.admitted_bytes_max);
        let (budget, cost_limits) = (RoundBudget::default(), settings.cost_limits);
        // The records of an empty store take 16 KiB of it.
        let sizes = [Some(0), Some(12_000), Some(24_000), Some(60_000), None];
        let cache_bytes = settings.has_small_caches.then(|| self.timing.pick(&sizes)).flatten();
        Config {
            raft,
            boot_id: boot,
            spare_key: boot.to_le_bytes().to_vec().into(),
            members,
            known_members: self.nodes.machines[id.0 as usize - 1].known_members.clone(),
            tick: Duration::from_micros(self.scenario.members.tick),
            request_ticks_max,
            admitted_bytes_max,
            budget,
            cost_limits,
            checkpoint_bytes: self.scenario.members.checkpoint_bytes,
            space: SpaceLimits {
                reserve_bytes: settings.reserve_bytes,
                cache_bytes,
                ..SpaceLimits::default()
            },
            planned_members: 0,
            leader_priority: if self.scenario.has_priorities { id.0 as u32 } else { 0 },
            support: self.support_of(id),
        }
    }
}

/// Forgets the damage that a start has dealt with. It reads one checkpoint, and leaves the data files of others as they are.
fn forget_damage(disk: &MemoryDisk) {
    let is_damaged = |name: &String| {
        let read = || wal::read_checked_file(&disk.open(name)?, &mut Vec::new());
        name.ends_with(DATA_SUFFIX) && read().is_err()
    };
    if !(disk.is_damaged() && disk.names().unwrap_or_default().iter().any(is_damaged)) {
        disk.forget_damage();
    }
}

/// Checks that recovery cut only a batch that was under way when the process died, that an earlier
/// recovery cleared in vain, or that the disk wrote wrong.
fn note_recovery(
    marks: &mut crate::marks::Marks,
    may_be_torn: bool,
    warnings: &[String],
    id: NodeId,
) {
    let torn = warnings.iter().any(|warning| warning.contains("torn batch"));
    assert!(!torn || may_be_torn, "n{id}: recovery cuts what was written whole");
    marks.sometimes(Mark::TornBatch, torn);
    let meta = warnings.iter().any(|warning| warning.starts_with("META."));
    marks.sometimes(Mark::MetaRepaired, meta);
}
