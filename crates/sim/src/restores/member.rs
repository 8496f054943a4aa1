//! A member whose disk work completes at once, and the copies of its data directory.

use crate::node::machine::identity;
use hash64::Hasher;
use raft::NodeId;
use replica::{
    CheckpointFiles, Config, DiskReader, DiskWriter, Exclusion, FeatureLevel, Input, Member,
    Members, Outbox, PeerMessage, ReadState, Replica, Started, Storage, StorageError,
};
use std::time::Duration;
use store::Range;
use wal::MemoryDisk;

const TICK: Duration = Duration::from_millis(100);

/// A data directory, and the process that runs on it.
#[derive(Default)]
pub(super) struct Machine {
    pub(super) disk: MemoryDisk,
    /// The file `MEMBERS`.
    pub(super) members: Members,
    /// The marker file `EXCLUDED.*`.
    pub(super) excluded: Option<Exclusion>,
    pub(super) copies: Vec<(MemoryDisk, Members)>,
    pub(super) process: Option<Process>,
}

/// A running member.
pub(super) struct Process {
    replica: Replica,
    writer: DiskWriter<MemoryDisk>,
    reader: DiskReader<MemoryDisk>,
    checkpoints: CheckpointFiles<MemoryDisk>,
    pub(super) published: ReadState,
    time: Duration,
}

impl Machine {
    /// Kills the process, if there is one.
    pub(super) fn stop(&mut self) {
        self.process = None;
        self.disk.process_died();
    }

    /// Puts one of the copies back, if there is any.
    pub(super) fn restore(&mut self, number: usize) {
        if let Some((disk, members)) = self.copies.get(number % self.copies.len().max(1)) {
            (self.disk, self.members, self.excluded) = (disk.copy(), members.clone(), None);
        }
    }

    pub(super) fn replace_disk(&mut self, disk: MemoryDisk) {
        (self.disk, self.members, self.excluded) = (disk, Members::default(), None);
    }

    /// Starts the member, unless its own log shows that it is a stale copy.
    pub(super) fn start(&mut self, id: NodeId, founders: Vec<Member>, draw: u64) {
        let Started { storage, checkpoints, restored, .. } =
            match Storage::start(self.disk.clone(), identity(id), options(), draw) {
                Err(StorageError::OlderCopy { .. }) => return,
                started => started.unwrap_or_else(|error| panic!("n{id} does not start: {error}")),
            };
        let replica = Replica::new(config(id, founders, self.members.clone(), draw), restored);
        self.process = Some(Process {
            published: replica.read_state(),
            replica,
            reader: DiskReader::new(&storage),
            writer: DiskWriter::new(storage),
            checkpoints,
            time: Duration::ZERO,
        });
    }
}

impl Process {
    /// Handles inputs and the disk work that follows from them, and returns the other effects.
    pub(super) fn handle(&mut self, mut inputs: Vec<Input>) -> Outbox {
        if matches!(inputs[..], [Input::Tick]) {
            self.time += TICK;
            self.replica.set_time(self.time);
        }
        let mut outbox = Outbox::default();
        while !inputs.is_empty() && self.published.exclusion.is_none() {
            self.replica.handle(inputs, &mut outbox);
            if let Some(published) = outbox.published.take() {
                self.published = published;
            }
            inputs = self.do_disk_work(&mut outbox);
        }
        outbox
    }

    fn do_disk_work(&mut self, outbox: &mut Outbox) -> Vec<Input> {
        let mut inputs = Vec::new();
        outbox.persists.drain(..).for_each(|persist| self.writer.push(persist));
        outbox.release.take().into_iter().for_each(|release| self.writer.release(release));
        while self.writer.begin() {
            let Some(persisted) = self.writer.finish().expect("the disk is sound") else {
                continue;
            };
            let promises = persisted.then_send.into_iter();
            outbox.peers.extend(promises.map(|message| (message.to, PeerMessage::Raft(message))));
            inputs.push(Input::Persisted(persisted.ticket));
        }
        for work in outbox.checkpoints.drain(..) {
            let event = self.checkpoints.carry_out(work, &mut |_| Ok(false));
            inputs.extend(event.expect("the disk is sound").map(Input::Checkpoints));
        }
        for (peer, chunk) in outbox.chunks.drain(..) {
            inputs.extend(self.reader.read_chunk(peer, chunk));
        }
        outbox.fetches.drain(..).for_each(|fetch| self.reader.push(fetch));
        while let Some(fetch) = self.reader.begin() {
            inputs.extend(self.reader.fetch(fetch).expect("the disk is sound"));
        }
        inputs
    }

    /// Returns for each revision a hash of the keys that were written up to it. Each key is written
    /// by one request only, so this identifies the history without relying on marks.
    pub(super) fn history(&self) -> Vec<u64> {
        let all = Range { key: "\0".into(), range_end: "\0".into(), ..Range::default() };
        let mut kvs = self.published.view.range(&all).expect("nothing is compacted").kvs;
        kvs.sort_by_key(|kv| kv.create_revision);
        let extend = |hash: &mut u64, kv: &store::KeyValue| {
            *hash = Hasher::new(*hash).bytes(&kv.key).finish();
            Some(*hash)
        };
        kvs.iter().scan(0, extend).collect()
    }
}

pub(super) fn options() -> wal::Options {
    wal::Options { segment_bytes: 32 << 10, ..wal::Options::default() }
}

fn config(id: NodeId, members: Vec<Member>, known_members: Members, draw: u64) -> Config {
    let raft = raft::Config {
        id,
        election_ticks: 6,
        heartbeat_ticks: 2,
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
        members,
        known_members,
        tick: TICK,
        request_ticks_max: 20,
        admitted_bytes_max: 4096,
        budget: replica::RoundBudget::default(),
        cost_limits: store::CostLimits::default(),
        checkpoint_bytes: 1000,
        space: replica::SpaceLimits::default(),
        leader_priority: 0,
        feature_level: FeatureLevel::LATEST,
    }
}
