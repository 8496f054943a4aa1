//! The time that the member's loop gives to sweeping.

use raft::{Fetch, NodeId, Notice, Persist};
use replica::{
    CheckpointWork, ChunkId, DiskWriter, EventLoop, Input, NodeEvent, PeerMessage, Ports,
    ReadState, Release, Reply, RequestId, Watched,
};
use std::time::Duration;
use wal::MemoryDisk;

use crate::cluster::{Cluster, compact};

/// A clock that goes on by a step whenever it is read, and what a turn wants written and answered.
struct Recorder {
    now: Duration,
    step: Duration,
    persists: Vec<Persist>,
    replies: Vec<(RequestId, Reply)>,
    watched: Watched,
}

impl Ports for Recorder {
    fn now(&mut self) -> Duration {
        self.now += self.step;
        self.now
    }

    fn send(&mut self, _: NodeId, _: PeerMessage) -> Option<PeerMessage> {
        None
    }

    fn connected(&mut self, _: NodeId) {}

    fn flush(&mut self) {}

    fn persist(&mut self, persist: Persist) {
        self.persists.push(persist);
    }

    fn fetch(&mut self, _: Fetch) {}

    fn checkpoint(&mut self, _: CheckpointWork) {}
    fn read_chunk(&mut self, _: NodeId, _: ChunkId) {}
    fn read_values(&mut self, _: raft::Index, _: store::ValueRequest) {}
    fn release(&mut self, _: Release) {}

    fn publish(&mut self, _: ReadState) {}

    fn watched(&mut self) -> Watched {
        self.watched
    }

    fn reply(&mut self, replies: &mut Vec<(RequestId, Reply)>) {
        self.replies.append(replies);
    }

    fn notice(&mut self, _: Notice) {}
}

/// A physical compaction, which is answered after its sweep.
struct Compaction {
    event_loop: EventLoop,
    writer: DiskWriter<MemoryDisk>,
    ports: Recorder,
    turns: u32,
    working: Duration,
}

impl Compaction {
    /// Compacts so many versions of one key, at a member whose clock advances by `step`.
    fn start(versions: i64, step: Duration, watched: Watched) -> Compaction {
        let (mut cluster, leader) = Cluster::led(1, 31);
        for number in 0..versions {
            cluster.put(leader, "k", &number.to_string());
            if number % 10 == 0 {
                cluster.settle();
            }
        }
        cluster.settle();
        let (request, proposal) = (cluster.request(), compact(versions, true));
        let life = cluster.slots.get_mut(&leader).unwrap().life.take().unwrap();
        let (persists, replies) = (Vec::new(), Vec::new());
        let mut ports = Recorder { now: Duration::ZERO, step, persists, replies, watched };
        let mut event_loop = EventLoop::new(life.replica, Duration::from_millis(25), ports.now);
        event_loop
            .turn([NodeEvent::Inputs(vec![Input::Propose { request, proposal }])], &mut ports);
        Compaction { event_loop, writer: life.writer, ports, turns: 0, working: Duration::ZERO }
    }

    /// Runs turns until the response, or for so many seconds. Returns the time of the response.
    fn run(&mut self, seconds: u64) -> Option<Duration> {
        let Compaction { event_loop, writer, ports, turns, working } = self;
        let end = ports.now + Duration::from_secs(seconds);
        while ports.replies.is_empty() && ports.now < end {
            let mut events = Vec::new();
            if !ports.persists.is_empty() {
                ports.persists.drain(..).for_each(|persist| writer.push(persist));
                while writer.begin() {
                    events.extend(writer.finish().unwrap().map(NodeEvent::Persisted));
                }
            } else if !event_loop.has_work() {
                ports.now = ports.now.max(event_loop.wake_at());
            }
            let turn = ports.now;
            event_loop.turn(events, ports);
            *working += ports.now - turn;
            *turns += 1;
        }
        matches!(&ports.replies[..], [(_, Reply::Applied { outcome: Ok(_), .. })])
            .then_some(ports.now)
    }
}

#[test]
fn a_sweep_rests_most_of_the_time_and_ends() {
    let mut compaction = Compaction::start(20_000, Duration::from_micros(300), Watched::UNWATCHED);
    let all = compaction.run(60).unwrap();
    let Compaction { event_loop, turns, working, .. } = compaction;
    let longest = event_loop.longest_turn();
    assert!(longest <= Duration::from_millis(3), "a turn took {longest:?}");
    assert!(turns > 5, "not in one go: {turns} turns");
    assert!(working * 2 < all, "{working:?} of {all:?} in {turns} turns");
}

#[test]
fn sweep_waits_for_unseen_changes_as_long_as_it_takes() {
    let step = Duration::from_micros(1);
    let mut compaction = Compaction::start(100, step, Watched { seen: 50, caught_up: -1 });
    assert_eq!(compaction.run(5), None);
    assert!(compaction.working < Duration::from_millis(100), "it does not spin");
    compaction.ports.watched = Watched { seen: 101, caught_up: 100 };
    assert_eq!(compaction.run(1).map(|at| at.as_secs()), Some(5));
}

#[test]
fn sweep_waits_for_watchers_that_are_behind_for_half_a_second() {
    let step = Duration::from_micros(1);
    let answered = Compaction::start(100, step, Watched { seen: 101, caught_up: -1 }).run(5);
    assert!((500..550).contains(&answered.unwrap().as_millis()), "swept at {answered:?}");
}
