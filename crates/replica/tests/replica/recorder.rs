//! The ports of one member's event loop, with a clock of the test's and a disk in memory.

use raft::{Fetch, Index, NodeId, Notice, Persist};
use replica::{
    CheckpointWork, ChunkId, Config, DiskReader, DiskWriter, EventLoop, MemoryMember, NodeEvent,
    PeerMessage, PeerQueue, Ports, ReadState, Release, Reply, RequestId, Storage, Watched,
};
use std::collections::BTreeMap;
use std::time::Duration;
use wal::{Identity, MemoryDisk, Options};

use crate::cluster::CLUSTER;

pub const TICK: Duration = Duration::from_millis(25);

/// Records the effects of turns. Every request must be applied, and no notice is expected.
pub struct Recorder {
    pub now: Duration,
    /// The time that each look at the clock takes, as if a slice of work took so long.
    pub slice: Duration,
    pub unix_time: Option<Duration>,
    pub watched: Watched,
    /// The messages for each peer. One for any other member fails the test.
    pub queues: BTreeMap<NodeId, PeerQueue>,
    pub replies: Vec<(RequestId, Reply)>,
    /// The revision that readers see.
    revision: i64,
    writer: DiskWriter<MemoryDisk>,
    reader: DiskReader<MemoryDisk>,
}

/// Starts a member on an empty disk.
pub fn new_member(config: Config) -> MemoryMember {
    let identity = Identity { cluster: CLUSTER, member: config.raft.id.0 };
    let started = Storage::start(MemoryDisk::default(), identity, Options::default(), 21);
    MemoryMember::new(config, started.unwrap())
}

impl Recorder {
    /// Puts a member into an event loop, whose clock begins at zero.
    pub fn around(member: MemoryMember, slice: Duration) -> (EventLoop, Recorder) {
        let MemoryMember { replica, writer, reader, published, .. } = member;
        let recorder = Recorder {
            now: Duration::ZERO,
            slice,
            unix_time: None,
            watched: Watched::UNWATCHED,
            queues: BTreeMap::new(),
            replies: Vec::new(),
            revision: published.view.revision().0,
            writer,
            reader,
        };
        (EventLoop::new(replica, TICK, recorder.now), recorder)
    }

    /// Completes the reads and writes of the log, and returns their events.
    pub fn run_disk(&mut self) -> Vec<NodeEvent> {
        let mut events = Vec::new();
        while let Some(fetch) = self.reader.begin() {
            events.push(NodeEvent::Inputs(self.reader.fetch(fetch).unwrap()));
        }
        while self.writer.begin() {
            events.extend(self.writer.finish().unwrap().map(NodeEvent::Persisted));
        }
        events
    }
}

impl Ports for Recorder {
    fn now(&mut self) -> Duration {
        self.now += self.slice;
        self.now
    }

    fn unix_time(&mut self) -> Option<Duration> {
        self.unix_time
    }

    fn send(&mut self, to: NodeId, message: PeerMessage) -> Option<PeerMessage> {
        let Some(queue) = self.queues.get_mut(&to) else { panic!("n{to} is no peer: {message:?}") };
        queue.push(message)
    }

    fn connected(&mut self, peer: NodeId) {
        self.queues.get_mut(&peer).unwrap().heard();
    }

    fn flush(&mut self) {}

    fn persist(&mut self, persist: Persist) {
        self.writer.push(persist);
    }

    fn fetch(&mut self, fetch: Fetch) {
        self.reader.push(fetch);
    }

    fn checkpoint(&mut self, _: CheckpointWork) {}
    fn read_chunk(&mut self, _: NodeId, _: ChunkId) {}
    fn read_values(&mut self, _: Index, _: store::ValueRequest) {}
    fn release(&mut self, _: Release) {}

    fn publish(&mut self, published: ReadState) {
        self.revision = published.view.revision().0;
    }

    fn watched(&mut self) -> Watched {
        self.watched
    }

    fn reply(&mut self, replies: &mut Vec<(RequestId, Reply)>) {
        for (request, reply) in replies.iter() {
            let Reply::Applied { revision, .. } = reply else { panic!("{request:?}: {reply:?}") };
            assert!(revision.0 <= self.revision, "what is answered can be read");
        }
        self.replies.append(replies);
    }

    fn notice(&mut self, notice: Notice) {
        panic!("{notice:?}");
    }
}
