//! The rules that hold after each entry of either cluster.

use crate::cluster::{Entry, SIDES, Side};
use crate::machine::{Operation, Request};
use crate::operators::Order;
use crate::rules::keys;
use crate::world::World;
use replica::Following;
use std::time::Duration;
use store::View;
use tokio::time::Instant;
use wire::log::follow_change::Step;

/// The time in which a member notices that it reaches its source again, with a takeover's checks.
pub const CONTACT_TIME: Duration = Duration::from_secs(20);

impl World {
    /// Checks the committed states after an entry that was not void.
    pub fn check_entry(&self, side: Side, entry: &Entry, before: &Following) {
        let known = before.successor().map_or(0, |it| it.generation).max(before.generation());
        let highest = self.life().side(side).known_generation.max(known);
        self.life().side(side).known_generation = highest;
        if self.is_claiming(side, before) {
            self.life().side(side).claimed_at = Some(Instant::now());
        }
        match entry {
            Entry::Client(request) => self.note_request(side, request),
            Entry::Follow(step) => self.check_step_of_pair(side, step, before),
            Entry::NoSpace(_) | Entry::Level(_) => {}
        }
        let after = self.cluster(side).following();
        self.life().side(side).has_abandoned_generation |= after.generation() < before.generation();
        let is_production = self.life().production == Some(side);
        assert!(
            !is_production || after.is_primary(),
            "production serves during a rehearsal: {entry:?}"
        );
        let role =
            |it: &Following| (it.phase.name(), it.source, it.is_stopped, it.jumps, it.successor());
        if role(before) != role(&after) {
            self.note_changes(&[Instant::now()]);
        }
        let has_yielded = |it: Following| it.follows() || it.successor().is_some();
        let mut life = self.life();
        life.may_overlap &= !SIDES.iter().any(|side| has_yielded(self.cluster(*side).following()));
        assert!(
            life.may_overlap || !SIDES.iter().all(|side| self.accepts_writes(*side)),
            "only a promotion without the source, or a restore, makes both clusters accept writes"
        );
    }

    fn note_request(&self, side: Side, request: &Request) {
        let cluster = self.cluster(side);
        match request.operation {
            Operation::Write(_) => {
                self.life()
                    .side(side)
                    .timeline
                    .add(request.id, cluster.committed.borrow().store.as_view());
            }
            Operation::AddUser if self.one_in(4) => cluster.end_tokens(),
            Operation::AddUser | Operation::Read => {}
        }
    }

    fn check_step_of_pair(&self, side: Side, step: &Step, before: &Following) {
        let after = self.cluster(side).following();
        match step {
            Step::Copy(_) if after.partial().is_none() => self.check_copy(side),
            Step::Begin(_) => self.life().is_cutover_overruled = false,
            Step::Promote(_) => self.check_switchover(side),
            _ if Following::is_failover(step) => self.check_failover(side, before),
            Step::StepDown(_) if before.successor() != after.successor() => {
                self.check_step_down(side)
            }
            Step::Start(start) if start.discards => self.check_discard(side),
            Step::Start(start) if start.attach.is_some() => self.check_attachment(side),
            Step::Attach(_) => self.check_attachment(side),
            Step::Detach(_) | Step::Withdraw(_) => self.note_leaving(side),
            Step::Stop(_) => self.life().side(side).predecessor = None,
            Step::Report(_) if after.difference().is_some() => {
                assert!(
                    self.life().restored_at.is_some(),
                    "no false difference is reported: {after:?}"
                );
                self.reach("standby differs from a restored source");
            }
            _ => {}
        }
    }

    fn check_copy(&self, side: Side) {
        let (mut life, own) = (self.life(), self.cluster(side).committed.borrow());
        let source = &life.side(side.other()).timeline;
        if source.has_state_of(own.store.as_view()) {
            life.side(side).timeline = source.up_to(own.revision());
        } else {
            assert!(
                life.restored_at.is_some(),
                "a whole copy equals its source at {}",
                own.revision()
            );
            life.side(side).timeline.add(0, own.store.as_view());
        }
    }

    fn check_switchover(&self, side: Side) {
        if self.life().is_cutover_overruled {
            self.note_promotion(side);
            let mut life = self.life();
            (life.newest, life.may_overlap) = (None, true);
            return;
        }
        let (own, old) =
            (self.cluster(side).committed.borrow(), self.cluster(side.other()).committed.borrow());
        let contents =
            |view: &View| (view.revision(), keys(view, 0), view.leases().collect::<Vec<_>>());
        assert!(
            contents(own.store.as_view()) == contents(old.store.as_view()),
            "a switchover keeps all keys and leases"
        );
        assert!(own.auth.to_etcd() == old.auth.to_etcd(), "a switchover keeps all users");
        self.note_promotion(side);
        self.reach(if side == Side::A { "switched back" } else { "switched over" });
    }

    fn check_failover(&self, side: Side, before: &Following) {
        let (cluster, other) = (self.cluster(side), self.cluster(side.other()));
        let is_forced = self.life().side(side).orders.contains(&Order::ForcedTakeOver);
        let is_current = before.follows() && before.difference().is_none();
        // A successor that has withdrawn is no source any more, and `follow unfence` takes back.
        let has_successor = before.successor().is_some() && !self.are_apart();
        let is_in_contact = before.counterpart() == other.id.get()
            && !before.is_stopped
            && (before.follows() || has_successor)
            && self.accepts_writes(side.other())
            && self.is_steady_for(CONTACT_TIME)
            && self.is_linked(side);
        assert!(
            !is_in_contact || is_forced && !is_current,
            "--source-lost is refused while a member reaches the source"
        );
        if !cluster.following().is_primary() {
            return;
        }
        self.reach(if before.is_fenced() { "fenced cluster takes back" } else { "failed over" });
        self.note_promotion(side);
        let mut life = self.life();
        (life.may_overlap, life.is_cutover_overruled) = (true, true);
        life.side(side).was_promoted_as_copy = before.detached_at() > 0;
        life.side(side).has_abandoned_generation = false;
        // It has never heard of the other cluster, or that was replaced by one with a new id.
        if before.counterpart() != other.id.get() {
            life.side(side).predecessor = None;
        }
        // The clock orders two promotions without the source, whatever each cluster knows.
        assert!(cluster.following().generation() > other.following().generation());
    }

    fn note_promotion(&self, side: Side) {
        self.cluster(side).end_tokens();
        let mut life = self.life();
        life.newest = Some(side);
        life.side(side).was_promoted_as_copy = false;
        life.side(side).predecessor = Some(self.cluster(side).following().source);
        life.side(side).orders.clear();
        life.side(side).has_claim = true;
    }

    fn note_leaving(&self, side: Side) {
        let mut life = self.life();
        life.newest.take_if(|newest| *newest == side);
        (life.has_left, life.may_overlap, life.is_cutover_overruled) = (true, true, true);
        (life.side(side).has_claim, life.side(side).predecessor) = (false, None);
    }

    fn check_step_down(&self, side: Side) {
        let is_claimed = self.is_claiming(side.other(), &self.cluster(side.other()).following());
        let (mut life, own) = (self.life(), self.cluster(side).following());
        // Both the look at the other cluster and this entry may be late.
        let was_claimed =
            life.side(side.other()).claimed_at.is_some_and(|at| at.elapsed() < CONTACT_TIME);
        assert!(is_claimed || was_claimed, "only a claim fences");
        assert_ne!(
            life.newest,
            Some(side),
            "the cluster that was promoted last does not step down"
        );
        life.side(side).predecessor = None;
        let [timeline, successors] =
            [side, side.other()].map(|it| &life.sides[it as usize].timeline);
        let (shared, only_here) = timeline.shared_and_own(successors);
        self.reach(if only_here.is_empty() {
            "stepped down"
        } else {
            "stepped down with own writes"
        });
        // No cluster knows which revisions a restore has used again.
        if life.restored_at.is_none() {
            let common = own.successor().unwrap().common_revision;
            let is_from_copy = life.side(side.other()).was_promoted_as_copy;
            // With these two, the status names no range; the monitor checks that.
            assert!(
                common <= 1
                    || shared.iter().all(|it| *it <= common || is_from_copy)
                        && only_here.iter().all(|it| *it > common),
                "the older cluster knows which revisions only it has: after {common}, {only_here:?}"
            );
        }
    }

    fn check_discard(&self, side: Side) {
        let mut life = self.life();
        let record = life.side(side);
        let is_ordered =
            record.orders.iter().any(|it| matches!(it, Order::Restart | Order::RestartWithUrls));
        let has_writes = !record.timeline.shared_and_own(&Default::default()).1.is_empty();
        assert!(is_ordered || !has_writes, "only `follow restart` discards data");
        record.timeline = Default::default();
        drop(life);
        self.note_following(side);
        self.reach("restarted");
    }

    fn check_attachment(&self, side: Side) {
        let (own, mut life) = (self.cluster(side).committed.borrow(), self.life());
        let is_contained = life.side(side.other()).timeline.has_state_of(own.store.as_view());
        // The source may have been restored after the comparison.
        let is_recent = life.restored_at.is_some_and(|at| at.elapsed() < CONTACT_TIME);
        assert!(
            is_contained || is_recent || own.following.partial().is_some(),
            "a cluster keeps its data only to follow one that has all of it"
        );
        drop(life);
        self.note_following(side);
        self.reach("follows with its data");
    }

    /// Notes that a cluster has begun to follow the other, which is then the newer one.
    fn note_following(&self, side: Side) {
        let mut life = self.life();
        life.newest = Some(side.other());
        (life.side(side).predecessor, life.side(side).has_claim, life.has_left) =
            (None, false, false);
        life.restored_at.take_if(|at| at.elapsed() >= CONTACT_TIME);
    }
}
