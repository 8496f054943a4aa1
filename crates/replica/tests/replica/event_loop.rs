//! The member's loop by a clock of the test's: in which order it delivers, and how long a turn lasts.

use raft::{Fetch, NodeId, Notice, Persist, RoleName};
use replica::{
    CheckpointWork, ChunkId, DiskReader, DiskWriter, EventLoop, Input, NodeEvent, PeerMessage,
    Ports, Proposal, ReadState, Release, Replica, Reply, RequestId, RequestKind, Started, Storage,
    TURN_MAX,
};
use std::time::Duration;
use wal::{Identity, MemoryDisk, Options};

use crate::cluster::{CLUSTER, Cluster, id, put};

const TICK: Duration = Duration::from_millis(25);

/// The world around one member. Each look at the clock takes a third of the time that a
/// turn may last, or as long as the test says, as if a slice of work took so long.
struct World {
    now: Duration,
    writer: DiskWriter<MemoryDisk>,
    reader: DiskReader<MemoryDisk>,
    revision: i64,
    answered: usize,
    /// The time that a look at the clock takes.
    slice: Duration,
    unix_time: Option<Duration>,
}

impl World {
    const SLICE: Duration = TURN_MAX.checked_div(3).unwrap();
}

impl Ports for World {
    fn now(&mut self) -> Duration {
        self.now += self.slice;
        self.now
    }

    fn unix_time(&mut self) -> Option<Duration> {
        self.unix_time
    }

    fn send(&mut self, _: NodeId, message: PeerMessage) -> Option<PeerMessage> {
        panic!("a member alone has no peers: {message:?}");
    }

    fn connected(&mut self, _: NodeId) {}

    fn flush(&mut self) {}

    fn persist(&mut self, persist: Persist) {
        self.writer.push(persist);
    }

    fn fetch(&mut self, fetch: Fetch) {
        self.reader.push(fetch);
    }

    fn checkpoint(&mut self, _: CheckpointWork) {}
    fn read_chunk(&mut self, _: NodeId, _: ChunkId) {}
    fn read_values(&mut self, _: raft::Index, _: store::ValueRequest) {}
    fn release(&mut self, _: Release) {}

    fn publish(&mut self, published: ReadState) {
        self.revision = published.view.revision().0;
    }

    fn reply(&mut self, replies: &mut Vec<(RequestId, Reply)>) {
        for (request, reply) in replies.drain(..) {
            let Reply::Applied { revision, .. } = reply else { panic!("{request:?}: {reply:?}") };
            assert!(revision.0 <= self.revision, "what is answered can be read");
            self.answered += 1;
        }
    }

    fn notice(&mut self, notice: Notice) {
        panic!("{notice:?}");
    }
}

/// A member alone that leads.
fn alone() -> (EventLoop, World) {
    let mut config = Cluster::new(1, 21).config(id(1));
    config.admitted_bytes_max = 1 << 20;
    let identity = Identity { cluster: CLUSTER, member: 1 };
    let Started { storage, restored, .. } =
        Storage::start(MemoryDisk::default(), identity, Options::default(), 21).unwrap();
    let (reader, writer) = (DiskReader::new(&storage), DiskWriter::new(storage));
    let now = Duration::ZERO;
    let slice = World::SLICE;
    let mut world = World { now, writer, reader, revision: 0, answered: 0, slice, unix_time: None };
    let mut event_loop = EventLoop::new(Replica::new(config, restored), TICK, world.now);
    let mut turns = 0;
    let mut events = Vec::new();
    while event_loop.replica().status().role != RoleName::Leader || event_loop.has_work() {
        world.now = world.now.max(event_loop.wake_at());
        turn(&mut event_loop, events, &mut world);
        events = disk(&mut world);
        turns += 1;
        assert!(turns < 1000, "nobody is elected");
    }
    (event_loop, world)
}

/// Runs a turn, which must not last longer than one may and the slice in which that was over.
fn turn(event_loop: &mut EventLoop, events: Vec<NodeEvent>, world: &mut World) {
    let before = world.now;
    event_loop.turn(events, world);
    let lasted = world.now - before - World::SLICE;
    assert!(lasted <= TURN_MAX + World::SLICE, "a turn lasts {lasted:?}");
}

/// Returns the events of the disk when it has done all that it was asked for.
fn disk(world: &mut World) -> Vec<NodeEvent> {
    let mut events = Vec::new();
    while let Some(fetch) = world.reader.begin() {
        events.push(NodeEvent::Inputs(world.reader.fetch(fetch).unwrap()));
    }
    if world.writer.begin() {
        events.extend(world.writer.finish().unwrap().map(NodeEvent::Persisted));
    }
    events
}

/// Many writes that become committed at once are applied and answered in more than one turn, between
/// which others may run; and what is answered is published.
#[test]
fn a_turn_ends_while_there_is_more_to_do() {
    let (mut event_loop, mut world) = alone();
    let writes = 5000;
    let propose = |number| Input::Propose { request: RequestId(number), proposal: put("k", "v") };
    let mut events = vec![NodeEvent::Inputs((0..writes).map(propose).collect())];
    let mut went_on = 0;
    while world.answered < writes as usize {
        turn(&mut event_loop, events, &mut world);
        assert!(
            event_loop.wants_to_yield() || !event_loop.has_work(),
            "others run before the next"
        );
        went_on += usize::from(event_loop.has_work());
        events = disk(&mut world);
        if events.is_empty() && !event_loop.has_work() {
            world.now = world.now.max(event_loop.wake_at());
        }
    }
    assert!(went_on >= 3, "{went_on} turns left something to do");
    assert!(event_loop.longest_turn() >= TURN_MAX);
}

/// Requests of 60 bytes that each come to thousands of keys, and are committed together: between two looks
/// at the clock a few of them are applied, not all. 256 took 3 s in one piece, and followers gave up.
#[test]
fn commands_that_come_to_many_keys_are_few_in_a_slice() {
    use proto::etcdserverpb::{
        PutRequest, RangeRequest, RequestOp, TxnRequest, request_op::Request,
    };
    const KEYS: u64 = 500;
    const DEAR: u64 = 200;
    let op = |request| RequestOp { request: Some(request) };
    let all = RangeRequest { key: "k".into(), range_end: "l".into(), ..RangeRequest::default() };
    let put_one = PutRequest { key: "k".into(), ..PutRequest::default() };
    let success = vec![op(Request::RequestRange(all)), op(Request::RequestPut(put_one))];
    let dear = TxnRequest { success, ..TxnRequest::default() };
    let (mut event_loop, mut world) = alone();
    let mut run = |proposals: Vec<Proposal>, world: &mut World| {
        let (count, before) = (proposals.len(), world.answered);
        let propose = |(number, proposal)| Input::Propose { request: RequestId(number), proposal };
        let mut events = vec![NodeEvent::Inputs((0..).zip(proposals).map(propose).collect())];
        let mut most = 0;
        while world.answered < before + count {
            let answered = world.answered;
            turn(&mut event_loop, events, world);
            most = most.max(world.answered - answered);
            events = disk(world);
            if events.is_empty() && !event_loop.has_work() {
                world.now = world.now.max(event_loop.wake_at());
            }
        }
        most
    };
    run((0..KEYS).map(|n| put(&format!("k{n}"), "v")).collect(), &mut world);
    let most = run((0..DEAR).map(|_| Proposal::new(RequestKind::Txn, &dear)).collect(), &mut world);
    // A turn has four slices here, and each command comes to a quarter of what one may hold.
    assert!(most <= 4 * 5, "{most} were applied in one turn");
}

/// The processor is so busy with others that a turn has no time left whenever it looks at the clock.
/// Each turn that may sweep does some of it all the same, so a compaction is answered in the end.
#[test]
fn a_sweep_ends_however_late_it_is() {
    let (mut event_loop, mut world) = alone();
    world.slice = 10 * TURN_MAX;
    let compaction = proto::etcdserverpb::CompactionRequest { revision: 3, physical: true };
    let compaction = Proposal::new(RequestKind::Compact, &compaction).physical();
    let proposals = [put("k", "1"), put("k", "2"), put("k", "3"), compaction];
    let propose = |(number, proposal)| Input::Propose { request: RequestId(number), proposal };
    let mut events = vec![NodeEvent::Inputs((0..).zip(proposals).map(propose).collect())];
    for _ in 0..100 {
        event_loop.turn(events, &mut world);
        events = disk(&mut world);
        world.now = world.now.max(event_loop.wake_at());
    }
    assert_eq!(world.answered, 4);
}

/// Returns the most leases that go between two ticks, of 20,000 that expire together, where a slice of work takes so long.
fn expired_in_a_tick(slice: Duration) -> u64 {
    let (mut event_loop, mut world) = alone();
    world.slice = Duration::ZERO;
    let settle = |event_loop: &mut EventLoop, mut events, world: &mut World| loop {
        event_loop.turn(events, world);
        events = disk(world);
        if events.is_empty() && !event_loop.has_work() {
            return event_loop.replica().read_state().view.leases().count() as u64;
        }
    };
    // Until the feature level allows leases.
    let first = Input::Propose { request: RequestId(0), proposal: put("k", "v") };
    let mut left = settle(&mut event_loop, vec![NodeEvent::Inputs(vec![first])], &mut world);
    for first in (1..20_000).step_by(2000) {
        let grant = |id: i64| {
            let request = proto::etcdserverpb::LeaseGrantRequest { id, ttl: 5 };
            Input::Propose {
                request: RequestId(id as u64),
                proposal: Proposal::new(RequestKind::LeaseGrant, &request),
            }
        };
        left = settle(
            &mut event_loop,
            vec![NodeEvent::Inputs((first..first + 2000).map(grant).collect())],
            &mut world,
        );
    }
    world.slice = slice;
    let mut most = 0;
    while world.now < Duration::from_secs(10) {
        world.now = world.now.max(event_loop.wake_at());
        let now_left = settle(&mut event_loop, Vec::new(), &mut world);
        (most, left) = (most.max(left.saturating_sub(now_left)), now_left);
    }
    assert_eq!(left, 0);
    most
}

#[test]
fn leases_that_expire_together_get_a_share_of_the_time() {
    let [fast, slow] = [10, 500].map(|micros| expired_in_a_tick(Duration::from_micros(micros)));
    assert!(slow <= 2000 && fast >= 10_000, "{fast} on a fast machine, {slow} on a slow one");
}

#[test]
fn write_before_a_step_of_the_clock_keeps_its_time() {
    const SECOND: u64 = 1_700_000_000;
    let (mut event_loop, mut world) = alone();
    let write = Input::Propose { request: RequestId(1), proposal: put("k", "v") };
    for (second, inputs) in [(SECOND, vec![write]), (SECOND + 60, Vec::new())] {
        world.unix_time = Some(Duration::from_secs(second));
        let mut events = vec![NodeEvent::Inputs(inputs)];
        for _ in 0..20 {
            world.now += TICK;
            event_loop.turn(events, &mut world);
            events = disk(&mut world);
        }
    }
    let found = event_loop.replica().read_state().cluster.times.at(SECOND + 30, SECOND + 60);
    assert_eq!(
        Vec::from_iter(found.iter().map(|it| (it.second, it.revision.0))),
        [(SECOND + 1, 2)]
    );
}
