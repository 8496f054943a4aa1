//! Both bounds of a lease's life, at random: a follower is disturbed while the lease is renewed and its id is granted anew,
//! and then the leader is lost. The next one must know the time that is left, to a heartbeat.

use proto::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};
use raft::{Body, Message, NodeId};
use replica::{Input, LeaseQuery, PeerMessage, Proposal, Reply, RequestKind};
use splitmix64::{SplitMix64, sized};
use store::LeaseId;

use crate::cluster::{Cluster, Envelope, TICK};

const LEASE: LeaseId = LeaseId(7);
/// The time-to-live in seconds: longer than a run.
const TTL: i64 = 1000;
const HEARTBEAT_TICKS: i64 = 2;
/// Other leases in some runs: more than one message tells of.
const OTHERS: i64 = 800;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// The follower gets no message.
    CutOff,
    /// The follower stands still, and then gets all that was sent meanwhile.
    Paused,
    /// The follower gets all messages late.
    Delayed,
    /// The follower gets no entries, and no other follower of three members hears of renewals.
    Behind,
    /// The same, until it needs a checkpoint.
    FarBehind,
}

struct Run {
    cluster: Cluster,
    rng: SplitMix64,
    fault: Option<(NodeId, Fault)>,
    held: Vec<Envelope>,
    /// Ticks since the lease was last renewed or granted.
    age: i64,
    /// The ticks among them that need not count.
    uncounted: i64,
}

impl Run {
    fn new(seed: u64) -> Run {
        let (mut cluster, leader) = Cluster::led(3 + seed % 2 * 2, seed);
        cluster.connect_all();
        for id in (-OTHERS..0).filter(|_| seed.is_multiple_of(9)) {
            let grant = LeaseGrantRequest { id, ttl: TTL };
            cluster.propose(leader, Proposal::new(RequestKind::LeaseGrant, &grant));
            cluster.settle();
        }
        let rng = SplitMix64::new(seed);
        let mut run = Run { cluster, rng, fault: None, held: Vec::new(), age: 0, uncounted: 0 };
        run.grant_anew(leader);
        run
    }

    fn deliver(&mut self, envelope: Envelope) {
        let Some((victim, fault)) = self.fault else { return self.cluster.deliver(envelope) };
        let is_lost = match &envelope.message {
            PeerMessage::Raft(Message { body: Body::Append { .. }, .. })
            | PeerMessage::Offer(_) => envelope.to == victim,
            PeerMessage::Renew(_) => envelope.to != victim && self.cluster.first.len() == 3,
            _ => false,
        };
        match fault {
            Fault::CutOff if envelope.to == victim => {}
            Fault::Paused | Fault::Delayed if envelope.to == victim => self.held.push(envelope),
            Fault::Behind | Fault::FarBehind if is_lost => {}
            _ => self.cluster.deliver(envelope),
        }
    }

    fn settle(&mut self) {
        loop {
            self.cluster.alive().into_iter().for_each(|id| assert!(self.cluster.run_disk(id)));
            if self.cluster.network.is_empty() {
                return;
            }
            let envelope = self.cluster.network.remove(0);
            self.deliver(envelope);
        }
    }

    fn tick(&mut self, ticks: u64) {
        for _ in 0..ticks {
            self.age += 1;
            for member in self.cluster.alive() {
                if self.fault == Some((member, Fault::Paused)) {
                    self.cluster.stand_still(member, 1);
                } else {
                    self.cluster.round(member, vec![Input::Tick]);
                }
            }
            self.settle();
        }
    }

    fn grant_anew(&mut self, at: NodeId) {
        let id = LEASE.0;
        let (revoke, grant) = (LeaseRevokeRequest { id }, LeaseGrantRequest { id, ttl: TTL });
        self.cluster.propose(at, Proposal::new(RequestKind::LeaseRevoke, &revoke));
        self.cluster.propose(at, Proposal::new(RequestKind::LeaseGrant, &grant));
        self.settle();
        (self.age, self.uncounted) = (0, 0);
    }

    fn ask(&mut self, at: NodeId, query: LeaseQuery) -> Option<&Reply> {
        let request = self.cluster.request();
        self.cluster.round(at, vec![Input::Lease { request, lease: LEASE, query }]);
        self.settle();
        self.cluster.reply(request)
    }

    fn disturb_a_follower(&mut self, leader: NodeId, fault: Fault) {
        let mut followers = self.cluster.alive();
        followers.retain(|id| *id != leader);
        self.fault = Some((*self.rng.pick(&followers), fault));
        for _ in 0..self.rng.below(4) {
            if self.rng.one_in(3) {
                self.grant_anew(leader);
            } else {
                let reply = self.ask(leader, LeaseQuery::Renew);
                assert_eq!(reply, Some(&Reply::LeaseRenewed { ttl: TTL }));
                (self.age, self.uncounted) = (0, 0);
            }
            let ticks = self.rng.below(60);
            self.tick(ticks);
        }
        for _ in 0..if fault == Fault::FarBehind { 10 } else { 0 } {
            self.cluster.put(leader, "key", &"v".repeat(1000));
            self.settle();
        }
        self.fault = None;
        self.cluster.network.append(&mut self.held);
        let ticks = self.rng.below(2) * 4;
        self.tick(ticks);
    }

    /// Kills the leader. Returns the ticks that have counted for the lease, as the next one tells.
    fn replace(&mut self, leader: NodeId) -> i64 {
        self.cluster.crash(leader, || true);
        self.uncounted += HEARTBEAT_TICKS;
        loop {
            assert!(self.age < 9000, "nobody leads");
            self.tick(1);
            self.uncounted += 1;
            let reply = self.cluster.leader().and_then(|at| self.ask(at, LeaseQuery::TimeToLive));
            if let Some(Reply::LeaseTimeToLive { remaining }) = reply {
                return (TTL * 1000 - remaining.unwrap()) / TICK.as_millis() as i64;
            }
        }
    }
}

#[test]
fn a_new_leader_knows_the_time_that_is_left() {
    use Fault::{Behind, CutOff, Delayed, FarBehind, Paused};
    for seed in 0..sized(20, 100) {
        let mut run = Run::new(seed);
        for _ in 0..5 {
            let leader = run.cluster.leader().unwrap();
            let fault = *run.rng.pick(&[CutOff, Paused, Delayed, Behind, FarBehind]);
            run.disturb_a_follower(leader, fault);
            let counted = run.replace(leader);
            let bounds = run.age - run.uncounted..=run.age;
            assert!(bounds.contains(&counted), "seed {seed}, {fault:?}: {counted}, not {bounds:?}");
            run.uncounted = run.age - counted;
            run.cluster.start(leader);
            run.tick(30);
        }
    }
}
