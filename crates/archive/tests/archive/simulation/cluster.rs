//! Members, their connections and their uploaders, and a record of what really happened.

use crate::bucket::Bucket;
use crate::member::*;
use archive::*;
use raft::{Index, NodeId, Position, Term};
use replica::{Input, ReadState, Support};
use std::collections::{BTreeMap, BTreeSet};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use store::Revision;
use tokio::time::sleep;
use wal::MemoryDisk;

pub struct Cluster {
    pub machines: Vec<Machine>,
    pub bucket: Arc<Bucket>,
    pub schedule: Schedule,
    /// The state after each entry that ended a turn of the member that applied it first.
    pub states: BTreeMap<Index, (Revision, Fingerprint)>,
    /// The last entry that was applied when each second began, by a right clock.
    pub seconds: BTreeMap<u64, Index>,
    /// The leader's last entry when each second began.
    proposed: BTreeMap<u64, Position>,
    /// The term in which each of `states` was reached.
    terms: BTreeMap<Index, Term>,
    /// The right seconds in which a clock was wrong.
    pub skewed: BTreeSet<u64>,
    /// The histories that a status has named.
    pub histories: BTreeSet<String>,
}

pub struct Machine {
    pub node: Rc<Node>,
    pub is_paused: bool,
    is_isolated: bool,
    /// The second that begins next: by a right clock, and by its own.
    next_second: Option<(u64, u64)>,
    backup: Pin<Box<dyn Future<Output = ()>>>,
}

impl Machine {
    fn new(node: Node, schedule: Schedule) -> Machine {
        let node = Rc::new(node);
        let member = Rc::clone(&node);
        let backup = Box::pin(async move {
            run_backup(&*member, schedule, Box::pin(std::future::pending())).await;
        });
        Machine { node, is_paused: false, is_isolated: true, next_second: None, backup }
    }

    /// Passes the time on as the event loop does.
    fn tick(&mut self) {
        let now = true_time().as_secs();
        let before = self.next_second.replace((now + 1, self.node.unix_time().as_secs() + 1));
        self.node.read_clock();
        if let Some((_, second)) = before.filter(|(at, _)| *at <= now) {
            self.node.handle(Input::Second(second));
        }
        self.node.handle(Input::Tick);
    }
}

impl Cluster {
    pub fn new(disks: Vec<MemoryDisk>, bucket: Arc<Bucket>, schedule: Schedule) -> Cluster {
        let size = disks.len();
        let nodes = (1..)
            .zip(disks)
            .map(|(id, disk)| Node::of_cluster(id, size as u64, disk, bucket.clone()));
        let machines = nodes.map(|node| Machine::new(node, schedule)).collect();
        let (states, seconds, proposed, terms, skewed, histories) = Default::default();
        let mut cluster = Cluster {
            machines,
            bucket,
            schedule,
            states,
            seconds,
            proposed,
            terms,
            skewed,
            histories,
        };
        (0..size).for_each(|nth| cluster.connect(nth));
        cluster
    }

    /// Lets ticks pass, of which a share has a write.
    pub async fn run(&mut self, ticks: u64, writing_percent: u64) {
        for _ in 0..ticks {
            let mut tick = pin!(sleep(TICK));
            std::future::poll_fn(|context| {
                if tick.as_mut().poll(context).is_ready() {
                    return std::task::Poll::Ready(());
                }
                for machine in self.machines.iter_mut().filter(|it| !it.is_paused) {
                    assert!(machine.backup.as_mut().poll(context).is_pending());
                }
                self.deliver();
                std::task::Poll::Pending
            })
            .await;
            let now = true_time().as_secs();
            self.seconds.entry(now).or_insert(*self.states.last_key_value().unwrap().0);
            let last = self.leader().map(|nth| self.machines[nth].node.raft().last);
            self.proposed.entry(now).or_insert(last.unwrap_or(Position::ORIGIN));
            for machine in self.machines.iter_mut().filter(|it| !it.is_paused) {
                machine.tick();
                self.skewed.extend((machine.node.skew.get() != 0).then_some(now));
                self.histories.insert(machine.node.status.borrow().history.clone());
            }
            self.deliver();
            // One write at a time, so that `states` has the result of each.
            if let Some(node) = self.leader().map(|nth| &self.machines[nth].node)
                && node.raft().applied == node.raft().last.index
                && below(100) < writing_percent
            {
                node.write();
                self.deliver();
            }
        }
    }

    /// Returns the states that are right for the beginning of a second: without and with a write that
    /// was in flight then. Its leader cannot know whether a follower had acknowledged it.
    pub fn states_at(&self, second: u64) -> Vec<&(Revision, Fingerprint)> {
        let (applied, last) = (self.seconds[&second], self.proposed[&second]);
        let committed = self.terms.range(last.index..).next();
        let committed = committed.filter(|(_, term)| last.index > applied && **term == last.term);
        [applied].iter().chain(committed.map(|it| it.0)).map(|it| &self.states[it]).collect()
    }

    pub fn leader(&self) -> Option<usize> {
        let leaders =
            self.machines.iter().enumerate().filter(|(_, it)| !it.is_paused && it.node.leads());
        leaders.max_by_key(|(_, it)| it.node.raft().term).map(|(nth, _)| nth)
    }

    /// Waits for a leader.
    pub async fn elect(&mut self) -> usize {
        for _ in 0..500 {
            self.run(1, 0).await;
            if let Some(leader) = self.leader() {
                return leader;
            }
        }
        panic!("no leader is elected");
    }

    pub async fn transfer(&mut self) {
        let leader = self.elect().await;
        let node = &self.machines[leader].node;
        node.handle(Input::Transfer { request: node.next_request(), to: None });
        self.deliver();
    }

    /// Kills an isolated member, and starts it again.
    pub fn restart(&mut self, nth: usize) {
        let size = self.machines.len() as u64;
        let disk = self.machines.remove(nth).node.disk.clone();
        disk.process_died();
        let node = Node::of_cluster(id(nth).0, size, disk, self.bucket.clone());
        self.machines.insert(nth, Machine::new(node, self.schedule));
    }

    pub fn isolate(&mut self, nth: usize) {
        self.machines[nth].is_isolated = true;
    }

    pub fn connect(&mut self, nth: usize) {
        self.machines[nth].is_isolated = false;
        for other in (0..self.machines.len()).filter(|other| *other != nth) {
            for (at, peer) in [(nth, id(other)), (other, id(nth))] {
                self.machines[at].node.handle(Input::Connected(peer));
                self.machines[at].node.handle(Input::Supports(peer, Support::LATEST));
            }
        }
        self.deliver();
    }

    fn deliver(&mut self) {
        loop {
            for (from, Machine { node, is_isolated, .. }) in self.machines.iter().enumerate() {
                if Some(&node.raft().applied) > self.states.keys().next_back() {
                    let ReadState { status, view, cluster, .. } = node.state();
                    self.terms.insert(status.applied, status.term);
                    self.states.insert(
                        status.applied,
                        (view.revision(), fingerprint(&view, &cluster.auth)),
                    );
                }
                for (to, message) in node.sent.take() {
                    let receiver = &self.machines[to.0 as usize - 1];
                    if !is_isolated && !receiver.is_isolated {
                        receiver.node.handle(Input::Peer(id(from), message));
                    }
                }
            }
            let is_done = |Machine { node, .. }: &Machine| {
                node.sent.borrow().is_empty()
                    && Some(&node.raft().applied) <= self.states.keys().next_back()
            };
            if self.machines.iter().all(is_done) {
                return;
            }
        }
    }
}

fn id(nth: usize) -> NodeId {
    NodeId(nth as u64 + 1)
}
