//! The follower: a shared log, three members that apply it with delays, and their leadership.

use crate::host::SimHost;
use crate::machine::{Machine, Request};
use crate::world::{World, ms};
use follow::State;
use replica::{ClusterState, FeatureLevel, Following};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::Notify;
use tokio::task::{AbortHandle, JoinHandle};
use tokio::time::{Instant, sleep, sleep_until};
use tonic::Status;
use wire::log::follow_change::Step;

pub const MEMBERS: usize = 3;

#[derive(Debug)]
pub enum Entry {
    Follow(Step),
    Client(Request),
}

pub struct Cluster {
    pub members: [Member; MEMBERS],
    /// The state after all committed entries. The rules are checked on it.
    pub committed: RefCell<Machine>,
    /// Each committed entry, with the revision and the state of following after it.
    log: RefCell<Vec<(Entry, i64, Following)>>,
    appended: Notify,
}

pub struct Member {
    /// The number of entries that it has applied.
    pub applied: Cell<usize>,
    pub published: RefCell<State>,
    pub down_until: Cell<Instant>,
    pub isolated_until: Cell<Instant>,
    /// The time until which it applies nothing, although it is connected.
    pub stalled_until: Cell<Instant>,
    /// Whether it takes itself for the leader. A deposed one does so for a while.
    leads: Cell<bool>,
    machine: RefCell<Machine>,
    /// The tasks that a crash drops.
    tasks: RefCell<Vec<AbortHandle>>,
    changed: Notify,
}

impl Cluster {
    pub fn new() -> Cluster {
        let members = [(); MEMBERS].map(|()| Member::new());
        let (committed, log) = (RefCell::new(Machine::new()), RefCell::default());
        Cluster { members, committed, log, appended: Notify::new() }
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
}

impl Member {
    fn new() -> Member {
        let machine = Machine::new();
        Member {
            applied: Cell::new(0),
            published: RefCell::new(state_of(&machine)),
            down_until: Cell::new(Instant::now()),
            isolated_until: Cell::new(Instant::now()),
            stalled_until: Cell::new(Instant::now()),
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

    fn is_connected(&self) -> bool {
        Instant::now() >= self.down_until.get().max(self.isolated_until.get())
    }
}

impl World {
    /// Starts all members, with member 0 as the leader.
    pub fn start_follower(self: &Rc<World>) {
        self.cluster.members[0].set_leads(true);
        (0..MEMBERS).for_each(|member| self.restart(member));
        self.spawn(Rc::clone(self).hold_elections());
    }

    /// Drops a member's tasks, and starts it again once it is no longer down.
    pub fn restart(self: &Rc<World>, member: usize) {
        self.cluster.members[member].tasks.take().iter().for_each(AbortHandle::abort);
        self.spawn_at(member, Rc::clone(self).apply_log(member));
        let host = SimHost::new(self, member);
        self.spawn_at(member, async move { follow::guard(&host).await });
        self.spawn_at(member, lead_when_elected(SimHost::new(self, member)));
    }

    /// Runs a task in a member's process, once that is up.
    pub fn spawn_at<T: 'static>(
        &self,
        member: usize,
        task: impl Future<Output = T> + 'static,
    ) -> JoinHandle<T> {
        let member = &self.cluster.members[member];
        let up_at = member.down_until.get();
        let handle = self.spawn(async move {
            sleep_until(up_at).await;
            task.await
        });
        let mut tasks = member.tasks.borrow_mut();
        tasks.retain(|task| !task.is_finished());
        tasks.push(handle.abort_handle());
        handle
    }

    /// Appends an entry to the log. Returns the revision after it, or why it changed nothing.
    pub fn commit(&self, entry: Entry) -> Result<i64, Status> {
        let before = self.cluster.following();
        let outcome = apply(&mut self.cluster.committed.borrow_mut(), &entry);
        self.trace(format_args!("committed {:?}: {entry:?}", outcome.as_ref().ok()));
        match &entry {
            Entry::Follow(step) => self.check_step(step, outcome.is_ok(), &before),
            Entry::Client(request) if outcome.is_ok() => self.note_applied(request),
            Entry::Client(_) => {}
        }
        let revision = self.cluster.committed.borrow().revision();
        self.cluster.log.borrow_mut().push((entry, revision, self.cluster.following()));
        self.cluster.appended.notify_waiters();
        outcome
    }

    async fn apply_log(self: Rc<World>, index: usize) {
        let (cluster, member) = (&self.cluster, &self.cluster.members[index]);
        loop {
            while member.applied.get() == cluster.len() {
                cluster.appended.notified().await;
            }
            let len = cluster.len();
            let is_slow = self.below(100) < self.mishap_percent.get();
            let delay = ms(1 + self.below(if is_slow { 1000 } else { 2 }));
            sleep_until(member.stalled_until.get().max(Instant::now() + delay)).await;
            while !member.is_connected() {
                sleep_until(member.down_until.get().max(member.isolated_until.get())).await;
            }
            let mut machine = member.machine.borrow_mut();
            for (entry, revision, following) in &cluster.log.borrow()[member.applied.get()..len] {
                let _ = apply(&mut machine, entry);
                let (own, committed) =
                    ((machine.revision(), &machine.following), (*revision, following));
                assert_eq!(own, committed, "members agree, whenever they sweep");
            }
            if self.one_in(3) {
                machine.store.sweep(self.pick(&[1, usize::MAX]));
            }
            self.check_member(&machine);
            member.applied.set(len);
            member.published.replace(state_of(&machine));
            member.changed.notify_waiters();
        }
    }

    async fn hold_elections(self: Rc<World>) {
        let cluster = &self.cluster;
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
                self.trace(format_args!("member {candidate} leads"));
                cluster.members[candidate].set_leads(true);
            }
        }
    }

    pub fn any_member(&self) -> usize {
        self.below(MEMBERS as u64) as usize
    }
}

async fn lead_when_elected(host: SimHost) {
    let member = &host.world.cluster.members[host.member];
    loop {
        member.until(|| member.leads.get()).await;
        tokio::select! {
            biased;
            () = member.until(|| !member.leads.get()) => {}
            never = follow::lead(&host, &|_, _, _| {}) => match never {},
        }
    }
}

fn apply(machine: &mut Machine, entry: &Entry) -> Result<i64, Status> {
    match entry {
        Entry::Follow(step) if machine.follow(step) => Ok(machine.revision()),
        Entry::Follow(_) => Err(Status::aborted("void")),
        Entry::Client(request) => machine.execute(request),
    }
}

fn state_of(machine: &Machine) -> State {
    let cluster = ClusterState {
        feature_level: FeatureLevel::FOLLOWING,
        members: Default::default(),
        alarms: Default::default(),
        auth: Arc::clone(&machine.auth),
        times: Default::default(),
        archived: Default::default(),
        following: machine.following.clone(),
    };
    State { cluster: Arc::new(cluster), store: machine.store.view() }
}
