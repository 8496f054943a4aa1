//! The machines on which a backup is restored, with the server's part in joining and meeting.

use crate::node::machine::identity;
use crate::restores::member::{Machine, handle, options};
use crate::rng::Rng;
use crate::trace::Trace;
use proto::etcdserverpb::{LeaseGrantRequest, PutRequest};
use raft::{NodeId, Term};
use replica::{
    Config, Dataset, Input, LogSummary, Meeting, Member, MemoryMember, Mismatch, Neighbour,
    PeerMessage, Proposal, ReadState, Reply, RequestId, RequestKind, RestoredData, Support,
    Waiting, clock_revision, found_cluster,
};
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;
use wal::{Lockable as _, MemoryDisk};
use wire::log::member_change::Change;
use wire::log::{AddMember, MemberChange, RaiseRevision};

/// The Unix time at which a scenario begins.
const BEGINNING: Duration = Duration::from_secs(1_800_000_000);
/// The largest difference between two clocks, in ticks. More than that passes between two restores.
const SKEW_TICKS_MAX: u64 = 100;

/// A member's data directory.
struct Directory {
    id: NodeId,
    founders: Vec<Member>,
    /// The number of the restore from which its cluster's data comes; 0 with several founders.
    restore: u64,
    planned: usize,
    is_excluded: bool,
    machine: Machine,
}

/// One machine.
#[derive(Default)]
struct Place {
    directory: Option<Directory>,
    skew_ticks: u64,
    /// The machines on one side reach each other.
    side: bool,
    /// Whether a process without data tries to join.
    joins: bool,
    /// The machine that it has asked, and the id that it would get.
    request: Option<(usize, NodeId)>,
}

pub(super) struct World<'a> {
    pub(super) rng: Rng,
    pub(super) has_yielded: bool,
    places: Vec<Place>,
    /// Whether each member is restored with the list of all, instead of alone.
    is_listed: bool,
    data: RestoredData,
    connected: BTreeSet<(usize, usize)>,
    in_flight: VecDeque<(usize, usize, PeerMessage)>,
    /// The identity of the cluster that has accepted writes since the last loss.
    writer: Option<u64>,
    /// The highest revision that was served before that loss, and at all.
    served: (i64, i64),
    numbers: u64,
    numbers_before_loss: u64,
    now: u64,
    trace: &'a mut Trace,
}

impl<'a> World<'a> {
    pub(super) fn new(mut rng: Rng, trace: &'a mut Trace) -> World<'a> {
        let (size, is_listed, data) = (rng.pick(&[3, 3, 5]), rng.one_in(3), backup().identity());
        let place = |_| Place { skew_ticks: rng.below(SKEW_TICKS_MAX), ..Place::default() };
        World {
            places: (0..size).map(place).collect(),
            rng,
            has_yielded: false,
            is_listed,
            data,
            connected: BTreeSet::new(),
            in_flight: VecDeque::new(),
            writer: None,
            served: (0, data.revision + 100),
            numbers: 100,
            numbers_before_loss: 0,
            now: 0,
            trace,
        }
    }

    pub(super) fn size(&self) -> usize {
        self.places.len()
    }

    /// Wipes machines until no cluster that may have served has a quorum. Those that wait may stay.
    pub(super) fn lose_majority(&mut self) {
        let (size, is_listed) = (self.size(), self.is_listed);
        let may_serve = |places: &[Place], own: &Directory| {
            let all = places.iter().flat_map(|it| &it.directory);
            let survivors = all.filter(|it| it.restore == own.restore).count();
            // With fewer voters than planned, two may be a quorum.
            let spared = if is_listed { size / 2 } else { 1 };
            own.machine.members.all.len() > size / 2 && survivors > spared
        };
        while self.places.iter().flat_map(|it| &it.directory).any(|it| may_serve(&self.places, it))
        {
            let place = self.rng.below(size as u64) as usize;
            self.wipe(place);
        }
        // The survivors get no further messages from the lost members.
        self.in_flight.clear();
        self.connected.clone().into_iter().for_each(|(one, other)| self.disconnect(one, other));
        (self.writer, self.served.0) = (None, self.served.1);
        self.numbers_before_loss = self.numbers;
        self.now += 2 * SKEW_TICKS_MAX;
    }

    pub(super) fn lose_all(&mut self) {
        (0..self.size()).for_each(|place| self.wipe(place));
        self.lose_majority();
    }

    /// Heals the network, starts every machine, and checks that a cluster accepts writes.
    pub(super) fn check_recovery(&mut self) {
        let has_data = self.places.iter().any(|it| it.directory.is_some());
        for place in 0..self.size() {
            self.places[place].side = false;
            if self.is_listed || !has_data {
                self.restore(place);
            }
            self.start(place);
        }
        for round in 0..60 {
            if self.writer.is_none() {
                if round == 30 {
                    self.end_stalemate();
                }
                self.run(10);
            }
        }
        let names =
            |it: &ReadState| Vec::from_iter(it.known_members.all.iter().map(|it| it.name.clone()));
        let lists = Vec::from_iter((0..self.size()).map(|place| self.state(place).map(names)));
        assert!(self.writer.is_some(), "no cluster serves after the network has healed: {lists:?}");
    }

    /// Restores the backup on a machine without data, as the command does.
    pub(super) fn restore(&mut self, place: usize) {
        if self.places[place].directory.is_some() {
            return;
        }
        self.stop(place);
        let all = (0..self.size()).filter(|it| self.is_listed || *it == place);
        let founders = Vec::from_iter(all.map(member));
        let (mut dataset, id) = (backup(), member(place).id);
        let planned = if self.is_listed { 0 } else { self.size() };
        let first = dataset.plan_revision((founders.len(), Some(planned)), self.clock(place), 0);
        let skipped = first.map_or(0, |it| it.revision.abs_diff(self.data.revision));
        dataset.store = dataset.store.bumped(skipped).expect("the clock is right");
        let (disk, log) = (MemoryDisk::new(self.rng.next()), (identity(id), options()));
        let (locked, term) = (disk.clone().locked().expect("the disk is new"), Term(self.now));
        let pace = &mut |_| Ok(true);
        let members =
            found_cluster((&locked, disk.clone()), log, founders.clone(), dataset, term, pace);
        let machine = Machine::with(disk, members.expect("the disk is sound"));
        let restore = if self.is_listed { 0 } else { self.number() };
        self.places[place].directory =
            Some(Directory { id, founders, restore, planned, is_excluded: false, machine });
        self.trace.line(self.now, || format!("backups: restore on m{place}"));
    }

    pub(super) fn start(&mut self, place: usize) {
        let draw = self.rng.next();
        match &mut self.places[place].directory {
            None => self.places[place].joins = !self.is_listed,
            Some(it) if it.machine.process.is_some() || it.is_excluded => {}
            Some(it) => {
                let config = MemoryMember::config(it.id, it.founders.clone(), draw);
                it.machine.start_with(Config { planned_members: it.planned, ..config });
                self.handle(place, Input::Tick);
            }
        }
    }

    pub(super) fn stop(&mut self, place: usize) {
        (self.places[place].joins, self.places[place].request) = (false, None);
        self.places[place].directory.iter_mut().for_each(|it| it.machine.stop());
        (0..self.size()).for_each(|other| self.disconnect(place.min(other), place.max(other)));
    }

    pub(super) fn partition(&mut self) {
        let is_healed = self.rng.one_in(3);
        self.places.iter_mut().for_each(|it| it.side = !is_healed && self.rng.one_in(2));
        for (one, other) in self.connected.clone() {
            if self.places[one].side != self.places[other].side {
                self.disconnect(one, other);
            }
        }
    }

    /// Lets ticks pass, while members dial, meet and join each other, and clients write.
    pub(super) fn run(&mut self, ticks: u64) {
        for _ in 0..ticks {
            self.now += 1;
            for place in 0..self.size() {
                (0..place).for_each(|other| self.connect(other, place));
                self.handle(place, Input::Tick);
                match self.rng.below(5) {
                    0 => self.meet(place),
                    1 => self.join(place),
                    2 => self.raise_revision(place),
                    _ => {
                        let key = self.number().to_string().into();
                        let put = PutRequest { key, ..PutRequest::default() };
                        self.propose(place, Proposal::new(RequestKind::Put, &put));
                    }
                }
            }
            while !self.rng.one_in(100)
                && let Some((from, to, message)) = self.in_flight.pop_front()
            {
                let from = self.state(from).expect("a stop drops the messages").status.id;
                self.handle(to, Input::Peer(from, message));
            }
        }
    }

    /// Keeps one cluster if several wait, and none is a sole member, as `status` advises.
    fn end_stalemate(&mut self) {
        let may_stay = |it: &ReadState| it.lacks_majority() && it.known_members.all.len() > 1;
        if (0..self.size()).all(|place| self.state(place).is_some_and(may_stay)) {
            let restores = Vec::from_iter(
                self.places.iter().flat_map(|it| &it.directory).map(|it| it.restore),
            );
            for place in (1..self.size()).filter(|it| restores[*it] != restores[0]) {
                self.wipe(place);
                self.start(place);
            }
        }
    }

    fn wipe(&mut self, place: usize) {
        self.stop(place);
        self.places[place].directory = None;
    }

    /// Lets a member that waits look at the other clusters that it reaches.
    fn meet(&mut self, place: usize) {
        let (Some(own), name) = (self.state(place), member(place).name) else { return };
        let restore_at = |at: usize| self.places[at].directory.as_ref().map(|it| it.restore);
        let describe = |at| {
            let is_foreign = self.reaches(place, at) && restore_at(at) != restore_at(place);
            let other = self.state(at).filter(|it| is_foreign && it.logs.timeline != 0)?;
            let members = other.known_members.all.iter().map(|it| it.name.clone()).collect();
            Some(Neighbour {
                members,
                data: Some(self.data),
                lacks_majority: other.lacks_majority(),
            })
        };
        let neighbours = Vec::from_iter((0..self.size()).filter_map(describe));
        let waiting = Waiting::of(&name, (self.data, own.planned_members), &own.known_members);
        let leaves = match waiting.map(|it| it.meet(&neighbours)) {
            Some(Meeting::Join(_)) => true,
            // The machine has asked to join before its restore, and the operator moves its data away.
            Some(Meeting::Listed(_)) => own.known_members.all.len() == 1,
            _ => false,
        };
        if leaves {
            self.has_yielded = true;
            self.wipe(place);
            self.start(place);
        }
    }

    /// Asks any member to add this machine, or takes the response to an earlier request.
    fn join(&mut self, place: usize) {
        if let Some((via, id)) = self.places[place].request.take()
            && let Some(state) = self.state(via).filter(|it| it.known_members.get(id).is_some())
        {
            let (members, planned) = (state.known_members.clone(), state.planned_members);
            let other = self.places[via].directory.as_ref().expect("it runs");
            let (founders, restore) = (other.founders.clone(), other.restore);
            let machine = Machine::with(MemoryDisk::new(self.rng.next()), members);
            let directory =
                Directory { id, founders, restore, planned, is_excluded: false, machine };
            (self.places[place].directory, self.places[place].joins) = (Some(directory), false);
            return self.start(place);
        }
        let (via, id) = (self.rng.below(self.size() as u64) as usize, NodeId(self.number()));
        let may_ask = self.places[place].joins && self.reaches(place, via);
        let Some(state) = self.state(via).filter(|it| may_ask && it.has_quorum) else { return };
        let Member { name, peer_urls, .. } = member(place);
        let listed = state.known_members.all.iter().find(|it| it.name == name).map(|it| it.id);
        if let Some(id) = listed.filter(|it| !state.logs.admitted.contains_key(it)) {
            return self.places[place].request = Some((via, id));
        }
        let replaces = listed.map_or(0, |it| it.0);
        let add = AddMember { peer_urls, name, replaces, ..AddMember::default() };
        let change =
            MemberChange { member_id: id.0, is_strict: false, change: Some(Change::Add(add)) };
        self.places[place].request = Some((via, id));
        self.propose(via, Proposal::new(RequestKind::MemberChange, &change));
    }

    fn raise_revision(&mut self, place: usize) {
        let is_due =
            |it: &ReadState| it.cluster.is_revision_due && it.has_quorum && !it.lacks_majority();
        if let Some(state) = self.state(place).filter(|it| is_due(it)) {
            let first = self.data.first_served(state.view.revision().0, self.clock(place), 0);
            let request = RaiseRevision { revision: first.revision };
            self.propose(place, Proposal::new(RequestKind::RaiseRevision, &request));
        }
    }

    fn propose(&mut self, place: usize, proposal: Proposal) {
        let request = RequestId(self.number());
        self.handle(place, Input::Propose { request, proposal });
    }

    fn handle(&mut self, place: usize, input: Input) {
        let Some(directory) = &mut self.places[place].directory else { return };
        let Some(process) = &mut directory.machine.process else { return };
        let (outbox, state) = (handle(process, input), process.published.clone());
        directory.planned = state.planned_members;
        directory.machine.members = state.known_members.clone();
        self.trace.note(&[place as u64, state.status.applied.0, state.view.revision().0 as u64]);
        if state.exclusion.is_some() {
            return self.exclude(place);
        }
        // A survivor may still learn the outcome of a write from before the loss.
        let replies = outbox.replies.iter().filter(|it| it.0.0 > self.numbers_before_loss);
        self.check(&state, Vec::from_iter(replies.map(|it| &it.1)));
        for (id, message) in outbox.peers {
            let is_peer = |at: &usize| {
                self.connected.contains(&(place.min(*at), place.max(*at)))
                    && self.state(*at).is_some_and(|it| it.status.id == id)
            };
            let to = (0..self.size()).find(is_peer);
            self.in_flight.extend(to.map(|to| (place, to, message)));
        }
    }

    fn check(&mut self, state: &ReadState, replies: Vec<&Reply>) {
        let (id, has_data) = (state.status.id, state.view.revision().0 > 1);
        assert!(
            !(state.cluster.is_revision_due && has_data) || state.view.lease_count() == 1,
            "a lease has expired at n{id} before its cluster serves"
        );
        for reply in replies {
            let Reply::Applied { revision, .. } = reply else { continue };
            let cluster = state.cluster.ancestry.founding();
            assert!(*self.writer.get_or_insert(cluster) == cluster, "two clusters accept writes");
            assert!(
                revision.0 > self.served.0,
                "n{id} serves revision {revision}, but an earlier cluster has reached {}",
                self.served.0
            );
            self.served.1 = self.served.1.max(revision.0);
        }
    }

    /// Runs the handshake at both ends. Clusters with other founders have other ids.
    fn connect(&mut self, one: usize, other: usize) {
        let founders = |at: usize| self.places[at].directory.as_ref().map(|it| &it.founders);
        let may_dial = self.reaches(one, other) && founders(one) == founders(other);
        let (Some(a), Some(b)) = (self.state(one), self.state(other)) else { return };
        let lists =
            |own: &ReadState, peer: &ReadState| own.known_members.get(peer.status.id).is_some();
        if !may_dial || self.connected.contains(&(one, other)) || !lists(a, b) && !lists(b, a) {
            return;
        }
        let judge = |own: &ReadState, peer: &ReadState| {
            let presented = LogSummary::of(peer, own.status.id);
            let is_member =
                own.known_members.check_peer(peer.status.id, peer.known_members.version);
            LogSummary::of(own, peer.status.id).check(&presented).map(|()| is_member.is_ok())
        };
        let ends = [(one, b.status.id, judge(a, b)), (other, a.status.id, judge(b, a))];
        if ends.iter().all(|it| it.2 == Ok(true)) {
            self.connected.insert((one, other));
            for (place, peer, _) in ends {
                self.handle(place, Input::Connected(peer));
                self.handle(place, Input::Supports(peer, Support::LATEST));
            }
        }
        let stopped = ends.into_iter().filter(|it| matches!(it.2, Err(Mismatch::Stop(_))));
        stopped.for_each(|(place, ..)| self.exclude(place));
    }

    fn disconnect(&mut self, one: usize, other: usize) {
        if self.connected.remove(&(one, other)) {
            self.in_flight.retain(|it| (it.0.min(it.1), it.0.max(it.1)) != (one, other));
            for (place, peer) in [(one, other), (other, one)] {
                let peer = self.places[peer].directory.as_ref().expect("it was connected").id;
                self.handle(place, Input::Disconnected(peer));
            }
        }
    }

    fn exclude(&mut self, place: usize) {
        self.places[place].directory.iter_mut().for_each(|it| it.is_excluded = true);
        self.stop(place);
    }

    fn reaches(&self, one: usize, other: usize) -> bool {
        one != other && self.places[one].side == self.places[other].side
    }

    fn state(&self, place: usize) -> Option<&ReadState> {
        Some(&self.places[place].directory.as_ref()?.machine.process.as_ref()?.published)
    }

    fn clock(&self, place: usize) -> i64 {
        let ticks = self.now + self.places[place].skew_ticks;
        clock_revision(BEGINNING + MemoryMember::TICK * ticks as u32)
    }

    fn number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }
}

/// Returns the member that a restore on a machine founds.
fn member(place: usize) -> Member {
    let (name, client_urls) = (format!("m{place}"), Vec::new());
    let (id, peer_urls) = (NodeId(place as u64 + 1), vec![format!("http://{name}")]);
    Member { id, name, peer_urls, client_urls, is_learner: false }
}

/// Returns the backup, which has a key with a short lease.
fn backup() -> Dataset {
    let mut dataset = Dataset::default();
    let grant = Proposal::new(RequestKind::LeaseGrant, &LeaseGrantRequest { id: 1, ttl: 1 });
    let put = PutRequest { key: "leased".into(), lease: 1, ..PutRequest::default() };
    for write in [grant, Proposal::new(RequestKind::Put, &put)] {
        let command = write.kind().decode_command(write.request().to_vec().into());
        dataset.store.apply(&command.expect("it was encoded")).expect("the store is new");
    }
    dataset
}
