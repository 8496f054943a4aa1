//! A Raft-KV cluster: a shared log, three members that apply it with delays, and their leadership.

use crate::host::SimHost;
use crate::machine::{Machine, Request};
use crate::probes::Probes;
use crate::world::{Timer, World, ms};
use follow::State;
use raft::NodeId;
use replica::{ClusterState, FeatureLevel, Following, Members};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::Notify;
use tokio::task::{AbortHandle, JoinHandle};
use tokio::time::sleep;
use tonic::Status;
use wire::log::follow_change::Step;

pub const MEMBERS: usize = 3;
pub const SIDES: [Side; 2] = [Side::A, Side::B];

/// One of the two clusters. `B` begins as the follower, of `A` or else of the modelled source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Side {
    A,
    #[default]
    B,
}

#[derive(Debug)]
pub enum Entry {
    Follow(Step),
    Client(Request),
    /// Raises or clears the alarm NOSPACE.
    NoSpace(bool),
    /// Raises the feature level.
    Level(FeatureLevel),
}

pub struct Cluster {
    pub id: Cell<u64>,
    pub members: [Member; MEMBERS],
    /// The state after all committed entries. The rules are checked on it.
    pub committed: RefCell<Machine>,
    /// Counts restorations, which discard the requests in flight.
    pub restorations: Cell<u64>,
    /// Counts the events that have ended all tokens.
    pub token_epoch: Cell<u64>,
    /// Runs while the cluster denies the other one's logins.
    pub denial: Timer,
    /// Runs while no member has space for a temporary file.
    pub full_disk: Timer,
    /// The keys that each member has saved, by the name of their file.
    pub saved: RefCell<BTreeMap<(usize, String), Vec<bytes::Bytes>>>,
    /// Each committed entry, with the revision and the state of following after it.
    log: RefCell<Vec<(Entry, i64, Following)>>,
    /// The members with their client URLs.
    listed: Members,
    appended: Notify,
}

pub struct Member {
    /// The number of entries that it has applied.
    pub applied: Cell<usize>,
    pub published: RefCell<State>,
    /// The URLs in its `--follow`.
    pub flag: Cell<&'static [String]>,
    pub probes: RefCell<Probes>,
    /// The obstacle of its last look at each rival.
    pub of_rivals: RefCell<BTreeMap<usize, Option<String>>>,
    /// Counts its starts, which close its connections.
    pub starts: Cell<u64>,
    pub down: Timer,
    /// Runs while it does not reach its peers.
    pub isolation: Timer,
    /// Runs while it applies nothing, although it is connected.
    pub stall: Timer,
    /// Runs while its calls do not reach its source, or the other cluster.
    pub partition: Timer,
    /// Runs while the other cluster's calls do not reach it.
    pub hiding: Timer,
    /// Whether it takes itself for the leader. A deposed one does so for a while.
    leads: Cell<bool>,
    machine: RefCell<Machine>,
    /// The tasks that a crash drops.
    tasks: RefCell<Vec<AbortHandle>>,
    changed: Notify,
}

impl Side {
    pub fn other(self) -> Side {
        if self == Side::A { Side::B } else { Side::A }
    }
}

impl Cluster {
    pub fn new(side: Side) -> Cluster {
        let listed = side.urls().iter().zip(1..).map(|(url, id)| replica::Member {
            id: NodeId(id),
            name: url.clone(),
            peer_urls: Vec::new(),
            client_urls: vec![url.clone()],
            is_learner: false,
        });
        let listed = Members { all: listed.collect(), ..Members::default() };
        Cluster {
            id: Cell::new([0xa0, 0xb0][side as usize]),
            members: [(); MEMBERS].map(|()| Member::new(&listed)),
            committed: RefCell::new(Machine::new()),
            restorations: Cell::new(0),
            token_epoch: Cell::new(0),
            denial: Timer::default(),
            full_disk: Timer::default(),
            saved: RefCell::default(),
            log: RefCell::default(),
            listed,
            appended: Notify::new(),
        }
    }

    pub fn len(&self) -> usize {
        self.log.borrow().len()
    }

    /// Returns the committed state of following.
    pub fn following(&self) -> Following {
        self.committed.borrow().following.clone()
    }

    /// Waits for the entry after which a condition holds.
    pub async fn until(&self, holds: impl Fn(&Following) -> bool) {
        while !holds(&self.following()) {
            self.appended.notified().await;
        }
    }

    pub fn has_quorum_with(&self, member: usize) -> bool {
        self.members[member].is_connected()
            && self.members.iter().filter(|it| it.is_connected()).count() > MEMBERS / 2
    }

    pub fn leader(&self) -> Option<usize> {
        (0..MEMBERS).find(|it| self.members[*it].leads.get() && self.has_quorum_with(*it))
    }

    pub fn end_tokens(&self) {
        self.token_epoch.update(|it| it + 1);
    }
}

impl Member {
    fn new(listed: &Members) -> Member {
        let machine = Machine::new();
        Member {
            applied: Cell::new(0),
            published: RefCell::new(state_of(&machine, listed)),
            flag: Cell::new(&[]),
            probes: RefCell::default(),
            of_rivals: RefCell::default(),
            starts: Cell::new(0),
            down: Timer::default(),
            isolation: Timer::default(),
            stall: Timer::default(),
            partition: Timer::default(),
            hiding: Timer::default(),
            leads: Cell::new(false),
            machine: RefCell::new(machine),
            tasks: RefCell::default(),
            changed: Notify::new(),
        }
    }

    pub fn set_leads(&self, leads: bool) {
        self.leads.set(leads);
        self.changed.notify_waiters();
    }

    /// Waits for a condition on this member's state or leadership.
    pub async fn until(&self, holds: impl Fn() -> bool) {
        while !holds() {
            self.changed.notified().await;
        }
    }

    pub fn is_connected(&self) -> bool {
        !self.down.is_running() && !self.isolation.is_running()
    }
}

impl World {
    /// Starts all members with these URLs in `--follow`, and with member 0 as the leader.
    pub fn start_cluster(self: &Rc<World>, side: Side, flag: &'static [String]) {
        self.cluster(side).members[0].set_leads(true);
        self.restart_all(side, flag);
        self.spawn(Rc::clone(self).hold_elections(side));
    }

    /// Restarts all members with these URLs in `--follow`.
    pub fn restart_all(self: &Rc<World>, side: Side, flag: &'static [String]) {
        for (index, member) in self.cluster(side).members.iter().enumerate() {
            member.flag.set(flag);
            SimHost::at(self, side, index).restart();
        }
    }

    /// Replaces all members with new ones that begin with this state, and have no `--follow`.
    pub fn replace_cluster(self: &Rc<World>, side: Side, founded: &Machine) {
        self.cluster(side).restorations.update(|it| it + 1);
        self.found_cluster(side, founded);
        self.restart_all(side, &[]);
    }

    /// Gives all members this state, and an empty log.
    pub fn found_cluster(&self, side: Side, founded: &Machine) {
        let cluster = self.cluster(side);
        cluster.log.take();
        cluster.committed.replace(founded.copy());
        for member in &cluster.members {
            member.applied.set(0);
            member.published.replace(state_of(founded, &cluster.listed));
            member.machine.replace(founded.copy());
        }
    }

    /// Appends an entry to a log. Returns the revision after it, or why it changed nothing.
    pub fn commit(&self, side: Side, entry: Entry) -> Result<i64, Status> {
        let cluster = self.cluster(side);
        let before = cluster.following();
        let outcome = cluster.committed.borrow_mut().apply(&entry);
        self.trace(format_args!("{side:?} committed {:?}: {entry:?}", outcome.as_ref().ok()));
        match &entry {
            Entry::Client(request) if outcome.is_ok() => self.note_applied(request),
            Entry::Follow(step) if !self.has_pair() => {
                self.check_step(step, outcome.is_ok(), &before)
            }
            _ => {}
        }
        if self.has_pair() && outcome.is_ok() {
            self.check_entry(side, &entry, &before);
        }
        let revision = cluster.committed.borrow().revision();
        cluster.log.borrow_mut().push((entry, revision, cluster.following()));
        cluster.appended.notify_waiters();
        outcome
    }

    async fn hold_elections(self: Rc<World>, side: Side) {
        let cluster = self.cluster(side);
        loop {
            sleep(ms(400)).await;
            for (index, member) in cluster.members.iter().enumerate() {
                let is_deposed = member.leads.get() && cluster.leader() != Some(index);
                if is_deposed && self.one_in(3) {
                    member.set_leads(false);
                }
            }
            let candidate = self.any_member();
            if cluster.leader().is_none() && cluster.has_quorum_with(candidate) {
                self.trace(format_args!("{side:?}{candidate} leads"));
                cluster.members[candidate].set_leads(true);
            }
        }
    }

    pub fn any_member(&self) -> usize {
        self.below(MEMBERS as u64) as usize
    }
}

impl SimHost {
    /// Drops this member's tasks, and starts it again once it is no longer down.
    pub fn restart(&self) {
        let own = self.own();
        own.tasks.take().iter().for_each(AbortHandle::abort);
        own.starts.update(|it| it + 1);
        own.probes.take();
        own.of_rivals.take();
        self.spawn(SimHost::apply_log);
        self.spawn(SimHost::lead_when_elected);
        self.spawn(async |host| follow::guard(&host).await);
        if self.world.has_pair() {
            self.spawn(SimHost::probe_source);
        }
        self.world.source_changed.notify_waiters();
    }

    /// Runs a task in this member's process, once that is up.
    pub fn spawn<T: 'static>(
        &self,
        task: impl AsyncFnOnce(SimHost) -> T + 'static,
    ) -> JoinHandle<T> {
        let host = self.clone();
        let handle = self.world.spawn(async move {
            host.own().down.ended().await;
            task(host).await
        });
        let mut tasks = self.own().tasks.borrow_mut();
        tasks.retain(|task| !task.is_finished());
        tasks.push(handle.abort_handle());
        handle
    }

    async fn apply_log(self) {
        let (world, cluster, member) = (&self.world, self.cluster(), self.own());
        loop {
            while member.applied.get() == cluster.len() {
                cluster.appended.notified().await;
            }
            let len = cluster.len();
            let is_slow = world.below(100) < world.mishap_percent.get();
            sleep(ms(1 + world.below(if is_slow { 1000 } else { 2 }))).await;
            member.stall.ended().await;
            member.isolation.ended().await;
            let mut machine = member.machine.borrow_mut();
            for (entry, revision, following) in &cluster.log.borrow()[member.applied.get()..len] {
                let _ = machine.apply(entry);
                let (own, committed) =
                    ((machine.revision(), &machine.following), (*revision, following));
                assert_eq!(own, committed, "members agree, whenever they sweep");
            }
            if world.one_in(3) {
                machine.store.sweep(world.pick(&[1, usize::MAX]));
            }
            crate::rules::check_member(&machine, &cluster.committed.borrow());
            member.applied.set(len);
            member.published.replace(state_of(&machine, &cluster.listed));
            member.changed.notify_waiters();
            if world.has_pair() {
                world.source_changed.notify_waiters();
            }
        }
    }

    async fn lead_when_elected(self) {
        let member = self.own();
        loop {
            member.until(|| member.leads.get()).await;
            tokio::select! {
                biased;
                () = member.until(|| !member.leads.get()) => {}
                never = follow::lead(&self, &|_, _, _| {}) => match never {},
            }
        }
    }
}

fn state_of(machine: &Machine, members: &Members) -> State {
    let cluster = ClusterState {
        member_key: Default::default(),
        is_revision_due: false,
        feature_level: machine.level,
        members: members.clone(),
        alarms: machine.alarms.clone(),
        auth: Arc::clone(&machine.auth),
        times: Default::default(),
        archived: Default::default(),
        following: machine.following.clone(),
        ancestry: machine.ancestry.clone(),
        revoked: Default::default(),
    };
    State { cluster: Arc::new(cluster), store: machine.store.view() }
}
