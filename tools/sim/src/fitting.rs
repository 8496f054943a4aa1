//! A third, small simulation, in which puts would fill the store with history. Members have different
//! quotas and restart, and keys are deleted by mistake. The rules are:
//!
//! - while the live keys and the last seconds fit, no put is refused;
//! - a compaction leaves the last 10 s, and frees a tenth of the smallest quota;
//! - it is made only beyond seven tenths of that quota, and leaves at least about six;
//! - a delete, and the few puts after it, cost no history that could undo it.

use crate::marks::{Mark, Marks};
use crate::restores::member::{Machine, handle};
use crate::rng::{Rng, RngStream};
use crate::trace::Trace;
use proto::etcdserverpb::{DeleteRangeRequest, PutRequest};
use raft::NodeId;
use replica::{Input, Member, MemoryMember, Proposal, Reply, RequestId, RequestKind, Support};
use std::collections::VecDeque;
use store::View;

/// The smallest quota of a member, in bytes.
const QUOTA: u64 = 400_000;
/// One tick in four has a put of up to twice this, so 10 s add a twentieth of the quota.
const VALUE_BYTES: u64 = 750;
const YOUNG_TICKS: usize = (10_000 / MemoryMember::TICK.as_millis()) as usize;

struct World<'a> {
    rng: Rng,
    members: Vec<Member>,
    machines: Vec<Machine>,
    /// The highest revision of any member after each tick.
    revisions: Vec<i64>,
    /// The highest compacted revision of any member.
    compacted: i64,
    trace: &'a mut Trace,
}

/// Runs the scenario of this seed; fifteen seeds in sixteen have none.
///
/// # Panics
/// If a rule is broken.
pub(crate) fn run(seed: u64, marks: &mut Marks, trace: &mut Trace) {
    let mut rng = Rng::new(seed, RngStream::Restores).fork(1);
    if !rng.one_in(16) {
        return;
    }
    let mut world = World::new(rng.pick(&[1, 3]), rng, trace);
    let live = world.rng.pick(&[1, 20, 45]) * QUOTA / 100 / VALUE_BYTES;
    (0..live).for_each(|key| world.put(format!("live/{key}")));
    let is_queue = world.rng.one_in(3);
    for step in 0..world.rng.between(300, 600) {
        let key = if is_queue { step } else { world.rng.below(5) };
        world.put(format!("busy/{key}"));
        if is_queue {
            world.delete("busy/");
        }
        if world.rng.one_in(100) {
            let index = world.rng.below(world.machines.len() as u64);
            world.restart(index as usize);
        }
    }
    marks.sometimes(Mark::HistoryFitted, world.compacted > 0);
    // New keys fill the store beyond seven tenths, once its history has been compacted.
    while world.view().size() < QUOTA * 3 / 4 {
        world.put(format!("live/new {}", world.revisions.len()));
    }
    let before = world.view().revision().0;
    world.delete("live/");
    world.put("busy/0".to_owned());
    world.restart(0);
    world.run(2 * YOUNG_TICKS);
    assert!(world.compacted <= before, "the keys that were deleted after {before} are compacted");
}

impl<'a> World<'a> {
    fn new(size: u64, mut rng: Rng, trace: &'a mut Trace) -> World<'a> {
        let member = |id| Member {
            id: NodeId(id),
            name: format!("n{id}"),
            peer_urls: vec![format!("http://n{id}")],
            client_urls: Vec::new(),
            is_learner: false,
        };
        let small = rng.below(size);
        let machine = |index| {
            let mut machine = Machine::default();
            machine.space.quota_bytes = Some(if index == small { QUOTA } else { 3 * QUOTA });
            machine
        };
        let (members, machines) =
            ((1..=size).map(member).collect(), (0..size).map(machine).collect());
        let mut world = World { rng, members, machines, revisions: vec![1], compacted: 0, trace };
        (0..size as usize).for_each(|index| world.restart(index));
        world
    }

    fn put(&mut self, key: String) {
        let value = vec![b'v'; self.rng.below(2 * VALUE_BYTES) as usize].into();
        let put = PutRequest { key: key.into(), value, ..PutRequest::default() };
        self.propose(Proposal::new(RequestKind::Put, &put));
        self.run(4);
    }

    fn delete(&mut self, prefix: &'static str) {
        let range_end = format!("{prefix}~").into();
        let delete = DeleteRangeRequest { key: prefix.into(), range_end, prev_kv: false };
        self.propose(Proposal::new(RequestKind::DeleteRange, &delete));
    }

    fn propose(&mut self, proposal: Proposal) {
        let at = self.rng.below(self.machines.len() as u64) as usize;
        let request = RequestId(self.rng.next() >> 1);
        self.handle(at, Input::Propose { request, proposal });
    }

    /// Restarts a member, and waits for the election that may follow.
    fn restart(&mut self, index: usize) {
        self.trace.line(self.revisions.len() as u64, || format!("fitting: n{} starts", index + 1));
        let (id, draw) = (self.members[index].id, self.rng.next());
        let is_peer = |other: &usize| *other != index && self.machines[*other].process.is_some();
        let peers = Vec::from_iter((0..self.machines.len()).filter(is_peer));
        self.machines[index].stop();
        peers.iter().for_each(|peer| self.handle(*peer, Input::Disconnected(id)));
        self.machines[index].start(id, self.members.clone(), draw);
        for (one, other) in peers.into_iter().flat_map(|peer| [(index, peer), (peer, index)]) {
            self.handle(one, Input::Connected(self.members[other].id));
            self.handle(one, Input::Supports(self.members[other].id, Support::LATEST));
        }
        self.run(30);
    }

    fn run(&mut self, ticks: usize) {
        for _ in 0..ticks {
            (0..self.machines.len()).for_each(|index| self.handle(index, Input::Tick));
            let revision = self.view().revision().0;
            self.revisions.extend(self.revisions.last().map(|last| revision.max(*last)));
        }
    }

    /// Handles an input, and delivers all messages that follow from it.
    fn handle(&mut self, index: usize, input: Input) {
        let mut queue = VecDeque::from([(index, input)]);
        while let Some((index, input)) = queue.pop_front() {
            let Some(process) = &mut self.machines[index].process else { continue };
            let before = process.published.view.clone();
            let outbox = handle(process, input);
            let (id, after) = (process.published.status.id, process.published.view.clone());
            self.trace.note(&[id.0, after.revision().0 as u64, after.compacted() as u64]);
            let is_refused = outbox.replies.iter().any(|it| matches!(it.1, Reply::Alarmed(_)));
            assert!(!is_refused, "n{id} refuses a put at {} bytes of {QUOTA}", after.size());
            if after.compacted() > self.compacted {
                self.check_compaction(&before, after.compacted());
            }
            let sent = outbox.peers.into_iter();
            queue.extend(sent.map(|(to, it)| (to.0 as usize - 1, Input::Peer(id, it))));
        }
    }

    /// Checks a new compaction against the store before it.
    fn check_compaction(&mut self, before: &View, revision: i64) {
        self.compacted = revision;
        let (size, now) = (before.size(), self.revisions.len());
        self.trace.line(now as u64, || format!("fitting: compact {size} bytes at {revision}"));
        let old = self.revisions[now.saturating_sub(YOUNG_TICKS)];
        assert!(revision <= old, "revision {revision} is compacted, but 10 s ago it was {old}");
        assert!(size > QUOTA / 10 * 7, "a store of {size} bytes of {QUOTA} is compacted");
        let changes = before.change_sizes(before.address(store::Revision(before.compacted() + 1)));
        let freed: u64 = changes.filter(|it| it.revision <= revision).map(|it| it.freed.size).sum();
        assert!(freed >= QUOTA / 10, "a compaction frees only {freed} bytes of {QUOTA}");
        let left = size - freed;
        assert!(left > QUOTA / 100 * 57, "a compaction leaves only {left} bytes of {QUOTA}");
    }

    /// Returns the store of the member that has applied most.
    fn view(&self) -> &View {
        let running = self.machines.iter().filter_map(|it| it.process.as_ref());
        let newest = running.max_by_key(|it| it.published.status.applied);
        &newest.expect("a member runs").published.view
    }
}
