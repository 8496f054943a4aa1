//! A third, small simulation, in which clients fill the store with keys and with history.
//!
//! The members have small and different limits of the disk or of the memory, and restart, lag and pass
//! the leadership on. [`rules`] has the checks.

mod rules;

use crate::marks::{Mark, Marks};
use crate::restores::member::Machine;
use crate::rng::{Rng, RngStream};
use crate::trace::Trace;
use proto::etcdserverpb::{CompactionRequest, DeleteRangeRequest, PutRequest};
use raft::NodeId;
use replica::{
    HistoryRetention, Input, Member, MemoryMember, Outbox, Proposal, ReadState, RequestId,
    RequestKind, SpaceLimits, Support,
};
use rules::{QUOTA, Rules};
use std::collections::VecDeque;
use std::time::Duration;

/// A mistyped quota, which even an empty store exceeds.
const MISTYPED_QUOTA: u64 = 10_000;

struct World<'a> {
    rng: Rng,
    members: Vec<Member>,
    machines: Vec<Machine>,
    limits: Vec<SpaceLimits>,
    checkpoint_bytes: usize,
    rules: Rules,
    /// The number of keys that were created.
    keys: u64,
    trace: &'a mut Trace,
}

/// Runs the scenario of this seed; seven seeds in eight have none.
///
/// # Panics
/// If a rule is broken.
pub(crate) fn run(seed: u64, marks: &mut Marks, trace: &mut Trace) {
    let mut rng = Rng::new(seed, RngStream::Restores).fork(1);
    if rng.one_in(8) {
        marks.sometimes(Mark::HistoryFitted, World::new(rng, trace).run_phases());
    }
}

impl<'a> World<'a> {
    fn new(mut rng: Rng, trace: &'a mut Trace) -> World<'a> {
        let member = |id| Member {
            id: NodeId(id),
            name: format!("n{id}"),
            peer_urls: vec![format!("http://n{id}")],
            client_urls: Vec::new(),
            is_learner: false,
        };
        let (size, is_of_memory, factor) = (rng.pick(&[1, 3, 3]), rng.one_in(2), rng.pick(&[1, 3]));
        let period = rng.one_in(3).then(|| Duration::from_secs(rng.between(15, 90)));
        let limits = |quota| SpaceLimits {
            quota_bytes: Some(quota).filter(|_| !is_of_memory),
            memory_bytes: Some(quota).filter(|_| is_of_memory),
            retention: period.map(HistoryRetention::Period),
            ..SpaceLimits::default()
        };
        let mut limits = vec![limits(factor * QUOTA); size];
        let mut any = || rng.below(size as u64) as usize;
        let [small, keeper, cramped] = [any(), any(), any()];
        let quota = &mut limits[small];
        *quota.quota_bytes.as_mut().or(quota.memory_bytes.as_mut()).expect("one is set") = QUOTA;
        let keeps_all = rng.one_in(10);
        if keeps_all {
            (limits[keeper].keeps_all_history, limits[keeper].retention) = (true, None);
        }
        let volume = (!is_of_memory && rng.one_in(4)).then_some(QUOTA / 10 * 7);
        limits[cramped].volume_share_bytes = volume;
        let rules = Rules::new(size, is_of_memory, (period, keeps_all), volume);
        let (members, machines) = (
            (1..=size as u64).map(member).collect(),
            (0..size).map(|_| Machine::default()).collect(),
        );
        let checkpoint_bytes = rng.pick(&[20_000, usize::MAX]);
        let mut world =
            World { rng, members, machines, limits, checkpoint_bytes, rules, keys: 0, trace };
        (0..size).for_each(|index| world.restart(index));
        world
    }

    /// Returns whether the leader has discarded history for space.
    fn run_phases(&mut self) -> bool {
        for _ in 0..self.rng.between(10, 16) {
            let index = self.rng.below(self.machines.len() as u64) as usize;
            let phase = self.rng.below(14);
            self.trace
                .line(self.rules.now(), || format!("fitting: phase {phase} at n{}", index + 1));
            match phase {
                0..4 => self.write(|rng, _| format!("busy/{}", rng.below(5))),
                4..7 => self.write(|_, number| format!("live/{number:05}")),
                7 => self.delete_some(),
                8 => self.restart(index),
                9 => self.be_away(index),
                10 => self.mistype_quota(index),
                11 => {
                    let (request, to) = (self.request(), Some(self.members[index].id));
                    (0..self.machines.len())
                        .for_each(|at| self.handle(at, Input::Transfer { request, to }));
                }
                12 if self.rng.one_in(2) => self.compact(),
                _ => {
                    let bytes = self.rng.between(QUOTA / 20, QUOTA / 3);
                    self.put("long".to_owned(), bytes);
                }
            }
            let pause = self.rng.pick(&[0, 0, 30, 180]);
            self.run(pause);
        }
        self.run(180);
        (0..self.machines.len()).for_each(|index| self.restart(index));
        self.rules.has_fitted
    }

    /// Puts up to two thirds of the quota, within a second or slowly.
    fn write(&mut self, key: fn(&mut Rng, u64) -> String) {
        let puts_per_tick = self.rng.pick(&[1, 1, 2, 20]);
        for count in 0..self.rng.between(20, QUOTA / 650) {
            self.keys += 1;
            let (key, bytes) = (key(&mut self.rng, self.keys), self.rng.between(350, 500));
            self.put(key, bytes);
            self.run(u64::from(count % puts_per_tick == 0));
        }
    }

    fn put(&mut self, key: String, bytes: u64) {
        self.rules.note_put(bytes);
        let value = vec![b'v'; bytes as usize].into();
        let put = PutRequest { key: key.into(), value, ..PutRequest::default() };
        self.propose(Proposal::new(RequestKind::Put, &put));
    }

    fn delete_some(&mut self) {
        let range_end = format!("live/{:05}", self.rng.below(2 * self.keys + 1)).into();
        let delete = DeleteRangeRequest { key: "live/".into(), range_end, prev_kv: false };
        self.propose(Proposal::new(RequestKind::DeleteRange, &delete));
    }

    fn compact(&mut self) {
        let revision = self.newest().view.revision().0;
        self.rules.requested = revision;
        let request = CompactionRequest { revision, physical: false };
        self.propose(Proposal::new(RequestKind::Compact, &request));
    }

    /// Stops a follower while the others overwrite keys.
    fn be_away(&mut self, index: usize) {
        if self.newest().status.leader.is_some_and(|id| id != self.members[index].id) {
            self.stop(index);
            (0..3).for_each(|_| self.write(|rng, _| format!("busy/{}", rng.below(5))));
            self.restart(index);
        }
    }

    fn mistype_quota(&mut self, index: usize) {
        let right = self.limits[index];
        (self.limits[index].quota_bytes, self.rules.is_mistyped) = (Some(MISTYPED_QUOTA), true);
        self.restart(index);
        self.run(150);
        self.limits[index] = right;
        self.restart(index);
        self.rules.is_mistyped = false;
    }

    fn request(&mut self) -> RequestId {
        RequestId(self.rng.next() >> 1)
    }

    fn propose(&mut self, proposal: Proposal) {
        let (at, request) = (self.rng.below(self.machines.len() as u64) as usize, self.request());
        self.handle(at, Input::Propose { request, proposal });
    }

    fn stop(&mut self, index: usize) {
        self.machines[index].stop();
        let id = self.members[index].id;
        (0..self.machines.len()).for_each(|peer| self.handle(peer, Input::Disconnected(id)));
    }

    /// Restarts a member, and waits for the election that may follow.
    fn restart(&mut self, index: usize) {
        self.stop(index);
        let id = self.members[index].id;
        let mut config = MemoryMember::config(id, self.members.clone(), self.rng.next());
        (config.space, config.checkpoint_bytes) = (self.limits[index], self.checkpoint_bytes);
        // A replay applies many entries in a round, which sweeps only two changes.
        (config.raft.append_bytes_max, config.budget.sweep_bytes) = (16 << 10, 1000);
        let peers = (0..self.machines.len()).filter(|it| self.machines[*it].process.is_some());
        let links = Vec::from_iter(peers.flat_map(|peer| [(index, peer), (peer, index)]));
        self.machines[index].start_with(config);
        self.rules.note_start(id);
        for (one, other) in links {
            self.handle(one, Input::Connected(self.members[other].id));
            self.handle(one, Input::Supports(self.members[other].id, Support::LATEST));
        }
        self.run(30);
    }

    fn run(&mut self, ticks: u64) {
        for _ in 0..ticks {
            (0..self.machines.len()).for_each(|index| self.handle(index, Input::Tick));
            self.rules.on_tick(&self.newest().clone());
        }
    }

    /// Handles an input, and delivers all messages that follow from it.
    fn handle(&mut self, index: usize, input: Input) {
        let mut queue = VecDeque::from([(index, input)]);
        while let Some((index, input)) = queue.pop_front() {
            let Some(process) = &mut self.machines[index].process else { continue };
            let (mut inputs, mut outbox) = (vec![input], Outbox::default());
            while !inputs.is_empty() || outbox.more {
                let before = process.published.view.clone();
                process.round(inputs, &mut outbox);
                self.rules.on_round(&before, &process.published);
                inputs = process.do_disk_work(&mut outbox).expect("the disk is sound");
            }
            let (id, view) = (process.published.status.id, &process.published.view);
            self.trace.note(&[id.0, view.revision().0 as u64, view.compacted() as u64]);
            let sent = outbox.peers.into_iter();
            queue.extend(sent.map(|(to, it)| (to.0 as usize - 1, Input::Peer(id, it))));
        }
    }

    /// Returns the state of the member that has applied most.
    fn newest(&self) -> &ReadState {
        let running = self.machines.iter().filter_map(|it| it.process.as_ref());
        &running.max_by_key(|it| it.published.status.applied).expect("a member runs").published
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_hold_and_history_is_fitted() {
        let is_fitted = |seed: &u64| {
            println!("seed {seed}");
            let rng = Rng::new(*seed, RngStream::Restores);
            World::new(rng, &mut Trace::new(false)).run_phases()
        };
        let seeds = splitmix64::test_seeds(splitmix64::count_from_env("SIM_RUNS", 250));
        assert!(seeds.filter(is_fitted).count() > 0);
    }
}
