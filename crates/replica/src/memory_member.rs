//! A whole member on a disk in memory, for the tests of this and other crates.

use crate::checkpoint::files::CheckpointFiles;
use crate::checkpoint::work::CheckpointEvent;
use crate::config::{Config, RoundBudget, SpaceLimits};
use crate::disk::queue::{DiskReader, DiskWriter};
use crate::disk::storage::Started;
use crate::input::Input;
use crate::outbox::Outbox;
use crate::peer::message::PeerMessage;
use crate::peer::supported_levels::Support;
use crate::read_state::ReadState;
use crate::replica::Replica;
use crate::state::cluster::members::{Member, Members};
use raft::NodeId;
use std::io;
use std::time::Duration;
use wal::MemoryDisk;

/// A running member, whose caller stands in for its threads: it decides when a round runs, and when
/// the disk work of that round completes.
pub struct MemoryMember {
    /// The member itself.
    pub replica: Replica,
    /// The queue of writes to its log.
    pub writer: DiskWriter<MemoryDisk>,
    /// The queue of reads from its log.
    pub reader: DiskReader<MemoryDisk>,
    /// The files of its checkpoints.
    pub checkpoints: CheckpointFiles<MemoryDisk>,
    /// The state that readers see.
    pub published: ReadState,
    /// The member's clock. The replica reads it at the next tick.
    pub time: Duration,
}

// The methods are inline, so that only the crates that call them compile the code for a `MemoryDisk`.
impl MemoryMember {
    /// The time that passes with each [`Input::Tick`].
    pub const TICK: Duration = Duration::from_millis(100);

    /// Returns a configuration with tiny limits, which short tests reach. `draw` must differ between
    /// the starts of a member.
    pub fn config(id: NodeId, members: Vec<Member>, draw: u64) -> Config {
        let raft = raft::Config {
            id,
            election_ticks: 6,
            heartbeat_ticks: 2,
            silence_ticks_min: None,
            seed: draw,
            pre_vote: true,
            check_quorum: true,
            append_bytes_max: 200,
            inflight_bytes_max: 1 << 20,
            tail_bytes_max: 600,
        };
        Config {
            raft,
            boot_id: draw,
            spare_key: Default::default(),
            members,
            known_members: Members::default(),
            tick: MemoryMember::TICK,
            request_ticks_max: 20,
            admitted_bytes_max: 4096,
            budget: RoundBudget::default(),
            cost_limits: store::CostLimits::default(),
            checkpoint_bytes: 1000,
            space: SpaceLimits::default(),
            leader_priority: 0,
            planned_members: 0,
            support: Support::LATEST,
        }
    }

    /// Creates the member of a disk that was started. No round has run yet.
    #[inline]
    pub fn new(config: Config, started: Started<MemoryDisk>) -> MemoryMember {
        let Started { storage, checkpoints, restored, .. } = started;
        let replica = Replica::new(config, restored);
        MemoryMember {
            published: replica.read_state(),
            replica,
            reader: DiskReader::new(&storage),
            writer: DiskWriter::new(storage),
            checkpoints,
            time: Duration::ZERO,
        }
    }

    /// Advances the clock without a tick.
    pub fn pass_time(&mut self, time: Duration) {
        self.time += time;
        self.replica.set_time(self.time);
    }

    /// Runs one round, publishes its state and queues its writes. All other effects stay in `outbox`.
    #[inline]
    pub fn round(&mut self, inputs: Vec<Input>, outbox: &mut Outbox) {
        for _ in inputs.iter().filter(|input| matches!(input, Input::Tick)) {
            self.pass_time(MemoryMember::TICK);
        }
        self.replica.handle(inputs, outbox);
        if let Some(published) = outbox.published.take() {
            self.published = published;
        }
        outbox.persists.drain(..).for_each(|persist| self.writer.push(persist));
        outbox.release.take().into_iter().for_each(|release| self.writer.release(release));
    }

    /// Completes all disk work, and returns its results as the inputs of the next round.
    ///
    /// # Errors
    /// The disk's.
    #[inline]
    pub fn do_disk_work(&mut self, outbox: &mut Outbox) -> io::Result<Vec<Input>> {
        let mut results = Vec::new();
        while self.writer.begin() {
            results.extend(self.finish_write(outbox)?);
        }
        results.extend(self.do_background_work(outbox)?);
        Ok(results)
    }

    /// Completes the batch that the writer has begun, and adds the messages that waited for it to
    /// `outbox`. Returns `None` if no write has completed.
    ///
    /// # Errors
    /// The disk's.
    #[inline]
    pub fn finish_write(&mut self, outbox: &mut Outbox) -> io::Result<Option<Input>> {
        let Some(persisted) = self.writer.finish()? else { return Ok(None) };
        let promises = persisted.then_send.into_iter();
        outbox.peers.extend(promises.map(|message| (message.to, PeerMessage::Raft(message))));
        Ok(Some(Input::Persisted(persisted.ticket)))
    }

    /// Completes the disk work in `outbox` other than writes of the log: checkpoints, and reads of
    /// values, chunks and entries. Returns its results.
    ///
    /// # Errors
    /// The disk's, except that a checkpoint on a full disk fails with an event.
    #[inline]
    pub fn do_background_work(&mut self, outbox: &mut Outbox) -> io::Result<Vec<Input>> {
        let mut results = Vec::new();
        for work in outbox.checkpoints.drain(..) {
            let event = match self.checkpoints.carry_out(work, &mut |_| Ok(false)) {
                Err(error) if wal::is_full(&error) => Some(CheckpointEvent::Failed(error.kind())),
                event => event?,
            };
            results.extend(event.map(Input::Checkpoints));
        }
        if let Some((entry, request)) = outbox.values.take() {
            results.push(Input::ValuesRead(entry, request.read().ok().map(Box::new)));
        }
        for (peer, chunk) in outbox.chunks.drain(..) {
            results.extend(self.reader.read_chunk(peer, chunk));
        }
        outbox.fetches.drain(..).for_each(|fetch| self.reader.push(fetch));
        while let Some(fetch) = self.reader.begin() {
            results.extend(self.reader.fetch(fetch)?);
        }
        Ok(results)
    }
}
