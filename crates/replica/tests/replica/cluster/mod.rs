//! A cluster of whole members in one thread: replica, storage and log over a disk in memory; a
//! network that is a list of envelopes; no clock but the test's.

use bytes::Bytes;
use proto::etcdserverpb::{CompactionRequest, PutRequest};
use raft::{Index, NodeId, Status};
use replica::{
    CheckpointEvent, CheckpointWork, Config, Divergence, FeatureLevel, Input, Member, MemoryMember,
    Outbox, PeerMessage, Proposal, Reply, RequestId, RequestKind, Storage,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use store::{KeyValue, Outcome, Range};
use wal::MemoryDisk;

pub const CLUSTER: u64 = 0xc1;
/// Ten of them are a second of a lease.
pub const TICK: Duration = MemoryMember::TICK;

/// One message under way.
#[derive(Clone, Debug)]
pub struct Envelope {
    pub from: NodeId,
    pub to: NodeId,
    pub message: PeerMessage,
}

pub struct Cluster {
    /// The members with which the cluster began.
    pub first: Vec<NodeId>,
    pub slots: BTreeMap<NodeId, Slot>,
    pub network: Vec<Envelope>,
    /// Messages of these pairs are lost.
    pub cut: Vec<(NodeId, NodeId)>,
    /// So are messages of these kinds.
    pub loses: fn(&PeerMessage) -> bool,
    pub cost_limits: store::CostLimits,
    /// The limits of a round with which members start.
    pub budget: replica::RoundBudget,
    /// The `Config::tick` with which members start. Their clocks still advance by [`TICK`].
    pub configured_tick: Duration,
    pub replies: BTreeMap<RequestId, Response>,
    /// The store's revision at each index that readers saw, which is the same on all members.
    revisions: BTreeMap<Index, i64>,
    next_request: u64,
    lives: u64,
    seed: u64,
    /// Members that run an older release, by what they support.
    pub supports: BTreeMap<NodeId, FeatureLevel>,
    /// Whether the members that start from now on can set the members' key.
    pub has_keys: bool,
    /// Members that start with `--hold-upgrade`.
    pub holders: Vec<NodeId>,
    /// Members that start with another `Config::checkpoint_bytes` than 2000.
    pub checkpoint_bytes: BTreeMap<NodeId, usize>,
    /// The limits with which members start.
    pub space: replica::SpaceLimits,
    /// The results of receiving checkpoints that did not fit.
    pub misfits: Vec<replica::Misfit>,
    /// The space that members are told in place of that of their disks.
    pub reported_space: BTreeMap<NodeId, wal::Space>,
    /// The state digest of each checkpoint that was written, by index and member.
    pub digests: BTreeMap<Index, BTreeMap<NodeId, u64>>,
    /// The work at checkpoints that is not carried out, if that hangs.
    pub hung: Option<Vec<CheckpointWork>>,
    /// A member whose state is not what its log says.
    pub faulty: Option<NodeId>,
    /// Members that start with another `Config::leader_priority` than 100.
    pub priorities: BTreeMap<NodeId, u32>,
    /// Members whose disk neither writes nor measures its space.
    pub frozen: Vec<NodeId>,
    /// The members that have asked for a probe of their disk, in order.
    pub probes: Vec<NodeId>,
    /// The members that found their state to differ from the others'.
    pub diverged: Vec<(NodeId, Divergence)>,
    /// The most memory that any member's store has taken after a round.
    pub peak_memory: u64,
    /// The members whose alarms any member has shown.
    pub alarmed: BTreeSet<NodeId>,
}

/// A reply, and where it came from.
#[derive(Debug)]
pub struct Response {
    pub at: NodeId,
    pub reply: Reply,
}

pub struct Slot {
    pub disk: MemoryDisk,
    /// The parts of a member that a crash ends.
    pub life: Option<MemoryMember>,
}

pub fn id(number: u64) -> NodeId {
    NodeId(number)
}

impl Cluster {
    pub fn new(size: u64, seed: u64) -> Cluster {
        let mut cluster = Cluster {
            first: (1..=size).map(id).collect(),
            slots: BTreeMap::new(),
            network: Vec::new(),
            cut: Vec::new(),
            loses: |_| false,
            cost_limits: store::CostLimits::default(),
            budget: replica::RoundBudget::default(),
            configured_tick: TICK,
            replies: BTreeMap::new(),
            revisions: BTreeMap::new(),
            next_request: 0,
            lives: 0,
            seed,
            supports: BTreeMap::new(),
            has_keys: false,
            holders: Vec::new(),
            checkpoint_bytes: BTreeMap::new(),
            space: replica::SpaceLimits::default(),
            misfits: Vec::new(),
            reported_space: BTreeMap::new(),
            digests: BTreeMap::new(),
            hung: None,
            faulty: None,
            priorities: BTreeMap::new(),
            frozen: Vec::new(),
            probes: Vec::new(),
            diverged: Vec::new(),
            peak_memory: 0,
            alarmed: BTreeSet::new(),
        };
        for number in 1..=size {
            cluster.slots.insert(id(number), Slot { disk: MemoryDisk::default(), life: None });
        }
        for number in 1..=size {
            cluster.start(id(number));
        }
        cluster
    }

    /// A cluster with a leader that everybody knows.
    pub fn led(size: u64, seed: u64) -> (Cluster, NodeId) {
        let mut cluster = Cluster::new(size, seed);
        let leader = cluster.elect();
        cluster.tick(1);
        (cluster, leader)
    }

    pub fn config(&mut self, member: NodeId) -> Config {
        self.lives += 1;
        let members = self.first.iter().map(|id| Member {
            id: *id,
            name: String::new(),
            peer_urls: vec![format!("http://peer-{id}")],
            client_urls: Vec::new(),
            is_learner: false,
        });
        let base = MemoryMember::config(member, members.collect(), self.lives);
        let seed = self.seed ^ self.lives << 32;
        Config {
            raft: raft::Config { election_ticks: 10, seed, append_bytes_max: 400, ..base.raft },
            request_ticks_max: 60,
            cost_limits: self.cost_limits,
            budget: self.budget,
            tick: self.configured_tick,
            checkpoint_bytes: self.checkpoint_bytes.get(&member).copied().unwrap_or(2000),
            space: self.space,
            planned_members: 0,
            leader_priority: self.priorities.get(&member).copied().unwrap_or(100),
            support: self.supported(member),
            spare_key: if self.has_keys {
                seed.to_le_bytes().to_vec().into()
            } else {
                base.spare_key
            },
            ..base
        }
    }

    fn supported(&self, member: NodeId) -> replica::Support {
        let level = self.supports.get(&member).copied().unwrap_or(FeatureLevel::LATEST);
        replica::Support { level, holds: self.holders.contains(&member) }
    }

    /// Connects two members anew.
    pub fn connect(&mut self, one: NodeId, other: NodeId) {
        for (at, peer) in [(one, other), (other, one)] {
            let supports = Input::Supports(peer, self.supported(peer));
            self.round(at, vec![Input::Connected(peer), supports]);
        }
    }

    /// Connects all that are alive, and lets them agree on a feature level.
    pub fn connect_all(&mut self) {
        let ids = self.alive();
        for one in &ids {
            for other in ids.iter().filter(|other| *other > one) {
                self.connect(*one, *other);
            }
        }
        self.tick(4);
    }

    /// Moves a member's clock forward, while it does nothing.
    pub fn stand_still(&mut self, member: NodeId, ticks: u32) {
        self.slots.get_mut(&member).unwrap().life.as_mut().unwrap().time += ticks * TICK;
    }

    pub fn start(&mut self, member: NodeId) {
        let config = self.config(member);
        let boot_id = config.boot_id;
        let slot = self.slots.get_mut(&member).unwrap();
        let identity = wal::Identity { cluster: CLUSTER, member: member.0 };
        let options = wal::Options {
            segment_bytes: 16 << 10,
            reserve_bytes: self.space.reserve_bytes,
            ..wal::Options::default()
        };
        let draw = self.seed ^ boot_id;
        let mut started = Storage::start(slot.disk.clone(), identity, options.clone(), draw);
        if started.as_ref().is_err_and(replica::StorageError::can_be_repaired) {
            started = Storage::start_over(slot.disk.clone(), identity, options, draw);
        }
        let life = slot.life.insert(MemoryMember::new(config, started.unwrap()));
        // These tests fill disks with values of one letter, and corrupt them by their offsets.
        life.checkpoints.set_compression(None);
        let mut outbox = Outbox::default();
        life.replica.handle([], &mut outbox);
        assert!(outbox.peers.is_empty() && outbox.persists.is_empty());
        life.published = outbox.published.take().expect("readers see something from the start");
        let fetched = life.do_background_work(&mut outbox).unwrap();
        self.round(member, fetched);
    }

    /// The power fails; of what was not synced, some may survive.
    pub fn crash(&mut self, member: NodeId, mut keeps: impl FnMut() -> bool) {
        let slot = self.slots.get_mut(&member).unwrap();
        slot.life = None;
        slot.disk.lose_power(|_| keeps());
    }

    pub fn life(&self, member: NodeId) -> &MemoryMember {
        self.slots[&member].life.as_ref().unwrap()
    }

    pub fn status(&self, member: NodeId) -> Status {
        self.life(member).replica.status()
    }

    pub fn alive(&self) -> Vec<NodeId> {
        self.slots.iter().filter(|(_, slot)| slot.life.is_some()).map(|(id, _)| *id).collect()
    }

    /// Handles inputs at one member, and then the results of the work that they cause.
    pub fn round(&mut self, member: NodeId, inputs: Vec<Input>) {
        let mut results = self.handle(member, inputs);
        while !results.is_empty() {
            results = self.handle(member, results);
        }
    }

    /// One round at one member. ReadState first, then responses, as a driver must.
    fn handle(&mut self, member: NodeId, inputs: Vec<Input>) -> Vec<Input> {
        // A member that was added need not be there yet.
        let life = self.slots.get_mut(&member).and_then(|slot| slot.life.as_mut());
        let Some(life) = life else { return Vec::new() };
        let mut outbox = Outbox::default();
        life.round(inputs, &mut outbox);
        self.probes.extend(outbox.probes_disk.then_some(member));
        if let Some(hung) = &mut self.hung {
            hung.append(&mut outbox.checkpoints);
        }
        let mut results = life.do_background_work(&mut outbox).unwrap();
        for result in &mut results {
            let Input::Checkpoints(event) = result else { continue };
            match event {
                // As if its memory had changed by itself.
                CheckpointEvent::Written(_, state) if self.faulty == Some(member) => {
                    state.digest ^= 1;
                }
                CheckpointEvent::Written(_, state) => {
                    self.digests.entry(state.checkpoint).or_default().insert(member, state.digest);
                }
                CheckpointEvent::Diverged(divergence) => {
                    self.diverged.push((member, divergence.clone()));
                }
                CheckpointEvent::Misfit(misfit) => self.misfits.push(*misfit),
                _ => {}
            }
        }
        self.peak_memory = self.peak_memory.max(life.published.view.memory());
        self.alarmed.extend(life.published.cluster.alarms.iter().map(|alarm| alarm.member));
        let status = life.published.status;
        let revision = life.published.view.revision().0;
        assert_eq!(status, life.replica.status(), "readers see the latest status");
        assert_eq!(*self.revisions.entry(status.applied).or_insert(revision), revision);
        for (request, reply) in outbox.replies {
            if let Reply::Applied { revision: applied, .. } = &reply {
                assert!(applied.0 <= revision, "what is answered can be read");
            }
            let response = Response { at: member, reply };
            assert!(self.replies.insert(request, response).is_none(), "{request:?} answered twice");
        }
        self.send(member, outbox.peers);
        results
    }

    fn send(&mut self, from: NodeId, messages: Vec<(NodeId, PeerMessage)>) {
        self.network.extend(messages.into_iter().map(|(to, message)| Envelope {
            from,
            to,
            message,
        }));
    }

    /// Writes all that is queued. False if the disk failed, which ends the member.
    pub fn run_disk(&mut self, member: NodeId) -> bool {
        let Some(life) = &mut self.slots.get_mut(&member).unwrap().life else { return true };
        if self.frozen.contains(&member) || !life.writer.is_blocked() && !life.writer.begin() {
            return true;
        }
        let mut outbox = Outbox::default();
        let Ok(persisted) = life.finish_write(&mut outbox) else { return false };
        if let Some(persisted) = persisted {
            self.send(member, outbox.peers);
            self.round(member, vec![persisted]);
        }
        true
    }

    pub fn deliver(&mut self, envelope: Envelope) {
        let Envelope { from, to, message } = envelope;
        if !self.cut.contains(&(from, to)) && !(self.loses)(&message) {
            self.round(to, vec![Input::Peer(from, message)]);
        }
    }

    /// Delivers and writes until nothing moves without time.
    pub fn settle(&mut self) {
        for _ in 0..10_000 {
            for member in self.alive() {
                assert!(self.run_disk(member));
            }
            if self.network.is_empty() {
                return;
            }
            let envelope = self.network.remove(0);
            self.deliver(envelope);
        }
        panic!("the cluster does not settle");
    }

    /// Advances all clocks without a tick.
    pub fn pass_time(&mut self, time: Duration) {
        for life in self.slots.values_mut().filter_map(|slot| slot.life.as_mut()) {
            life.pass_time(time);
        }
    }

    pub fn tick(&mut self, ticks: u32) {
        for _ in 0..ticks {
            for member in self.alive() {
                let writer =
                    &mut self.slots.get_mut(&member).unwrap().life.as_mut().unwrap().writer;
                let reported = self.reported_space.get(&member).copied().map(Input::DiskSpace);
                let space = reported.or(writer.measure_space().ok());
                let space = space.filter(|_| !self.frozen.contains(&member));
                self.round(member, space.into_iter().chain([Input::Tick]).collect());
            }
            self.settle();
        }
    }

    pub fn leader(&self) -> Option<NodeId> {
        let leads = |id: &NodeId| self.status(*id).leader == Some(*id);
        self.alive().into_iter().filter(leads).max_by_key(|id| self.status(*id).term)
    }

    /// Crashes and starts all running members, and returns their new leader.
    pub fn restart_all(&mut self) -> NodeId {
        let members = self.alive();
        members.iter().for_each(|member| self.crash(*member, || true));
        members.iter().for_each(|member| self.start(*member));
        self.connect_all();
        let leader = self.elect();
        self.tick(5);
        leader
    }

    /// Lets time pass until somebody leads.
    pub fn elect(&mut self) -> NodeId {
        for _ in 0..400 {
            if let Some(leader) = self.leader() {
                return leader;
            }
            self.tick(1);
        }
        panic!("nobody was elected");
    }

    pub fn follower(&self) -> NodeId {
        let leader = self.leader();
        self.alive().into_iter().find(|id| Some(*id) != leader).unwrap()
    }

    pub fn request(&mut self) -> RequestId {
        self.next_request += 1;
        RequestId(self.next_request)
    }

    pub fn put(&mut self, at: NodeId, key: &str, value: &str) -> RequestId {
        let proposal = put(key, value);
        self.propose(at, proposal)
    }

    pub fn propose(&mut self, at: NodeId, proposal: Proposal) -> RequestId {
        let request = self.request();
        self.round(at, vec![Input::Propose { request, proposal }]);
        request
    }

    pub fn read(&mut self, at: NodeId) -> RequestId {
        let request = self.request();
        self.round(at, vec![Input::Read { request }]);
        request
    }

    pub fn reply(&self, request: RequestId) -> Option<&Reply> {
        self.replies.get(&request).map(|response| &response.reply)
    }

    pub fn get(&self, at: NodeId, key: &str) -> Option<KeyValue> {
        let range = Range { key: Bytes::copy_from_slice(key.as_bytes()), ..Range::default() };
        self.life(at).published.view.range(&range).unwrap().kvs.pop()
    }

    /// Everything that readers at this member can see.
    pub fn contents(&self, at: NodeId) -> (i64, Vec<KeyValue>) {
        let everything = Bytes::from_static(b"\0");
        let range = Range { key: everything.clone(), range_end: everything, ..Range::default() };
        let view = &self.life(at).published.view;
        let read = |kv: KeyValue| KeyValue {
            value: kv.value.read(store::Purpose::Scan).unwrap().into(),
            ..kv
        };
        (view.revision().0, view.range(&range).unwrap().kvs.into_iter().map(read).collect())
    }

    /// Takes the messages under way that `takes` says yes to out of the network.
    pub fn take(&mut self, takes: impl Fn(&Envelope) -> bool) -> Vec<Envelope> {
        self.network.extract_if(.., |envelope| takes(envelope)).collect()
    }

    /// Cuts a member off from all others, both ways.
    pub fn isolate(&mut self, member: NodeId) {
        for other in self.slots.keys() {
            self.cut.extend([(member, *other), (*other, member)]);
        }
    }
}

pub fn put(key: &str, value: &str) -> Proposal {
    let key = Bytes::copy_from_slice(key.as_bytes());
    let value = Bytes::copy_from_slice(value.as_bytes());
    Proposal::new(RequestKind::Put, &PutRequest { key, value, ..PutRequest::default() })
}

pub fn compact(revision: i64, physical: bool) -> Proposal {
    let proposal = Proposal::new(RequestKind::Compact, &CompactionRequest { revision, physical });
    if physical { proposal.physical() } else { proposal }
}

/// The revision of a put that was applied.
pub fn put_at(reply: Option<&Reply>) -> Option<i64> {
    match reply {
        Some(Reply::Applied { outcome: Ok(Outcome::Put { .. }), revision }) => Some(revision.0),
        _ => None,
    }
}
