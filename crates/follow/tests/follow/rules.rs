//! The properties of every run with the modelled source.

use crate::machine::{Machine, Operation, Request, user_name};
use crate::operators::Order;
use crate::source::Release;
use crate::world::World;
use follow::Error;
use replica::{Following, SKIPPED_REVISIONS, Stage};
use std::collections::BTreeSet;
use store::{KeyValue, Range, Revision, View};
use wire::log::follow_change::Step;

#[derive(Default)]
pub struct Rules {
    /// The fences that an operator's command has seen in force.
    pub confirmed_fences: BTreeSet<u64>,
    pub acknowledged: Acknowledged,
    /// Whether the test has made the source differ from the follower.
    pub expects_difference: bool,
    /// The fences that were lifted by hand after their confirmation. No protocol can notice that
    /// in time, so both clusters may accept writes.
    broken_fences: BTreeSet<u64>,
    /// The ids of the requests that either cluster has applied.
    applied: BTreeSet<u64>,
    /// The ids of the acknowledged requests that added a user.
    acknowledged_users: Vec<u64>,
    /// The last revision at which the follower was whole.
    whole_revision: i64,
    /// The source's auth revision when the last cutover began.
    users_at_cutover: u64,
    last_id: u64,
}

/// The highest acknowledged revision of an era. The way back begins a new era.
#[derive(Clone, Copy, Default)]
pub struct Acknowledged {
    era: u64,
    revision: i64,
}

/// The era and the source's auth revision when a command began.
pub struct BeforeOrder(u64, u64);

impl Rules {
    pub fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    pub fn note_disarmed(&mut self, fence: u64) {
        self.broken_fences.extend(self.confirmed_fences.get(&fence));
    }

    /// Forgets the acknowledgements that a takeover or a broken fence may have lost.
    pub fn begin_era(&mut self, follower: &Machine) {
        let era = self.acknowledged.era + 1;
        self.acknowledged = Acknowledged { era, revision: follower.revision() };
        self.acknowledged_users.clear();
        self.whole_revision = follower.revision();
    }

    /// Returns whether an operator's action has allowed the two clusters to diverge.
    fn may_diverge(&self, following: &Following) -> bool {
        let is_broken = |attempt| self.broken_fences.contains(&attempt);
        following.is_primary()
            && (following.was_source_lost() || following.standing_attempt().is_some_and(is_broken))
    }
}

impl World {
    pub fn note_applied(&self, request: &Request) {
        let is_read = matches!(request.operation, Operation::Read);
        let is_first = is_read || self.rules.borrow_mut().applied.insert(request.id);
        assert!(is_first, "no write is applied twice: {}", request.id);
    }

    pub fn check_single_primary(&self) {
        let following = self.follower().following();
        let is_promoted = following.is_primary() && following.source != 0;
        if is_promoted && !self.rules.borrow().may_diverge(&following) {
            let source = self.source.borrow();
            assert!(!source.fences().is_empty(), "the two clusters never both accept writes");
            let revision = source.machine.revision();
            assert_eq!(
                revision,
                following.promoted_at(),
                "the follower has the source's last write"
            );
        }
    }

    /// Checks a response with this revision. `before` is from the time at which it was requested.
    pub fn check_acknowledgement(&self, request: &Request, revision: i64, before: Acknowledged) {
        let (mut rules, own) = (self.rules.borrow_mut(), self.follower().committed.borrow());
        if before.era != rules.acknowledged.era || rules.may_diverge(&own.following) {
            return;
        }
        assert!(revision >= before.revision, "a response reflects all earlier acknowledgements");
        rules.acknowledged.revision = rules.acknowledged.revision.max(revision);
        match request.operation {
            Operation::Read => {}
            Operation::Write(_) => assert!(rules.applied.contains(&request.id)),
            Operation::AddUser => rules.acknowledged_users.push(request.id),
        }
        if own.following.is_primary() && own.following.source != 0 {
            check_nothing_lost(&rules, &own);
        }
    }

    /// Checks the committed state after a step.
    pub fn check_step(&self, step: &Step, is_applied: bool, before: &Following) {
        self.count_step(step, is_applied, before);
        self.check_single_primary();
        let own = self.follower().committed.borrow();
        let difference = own.following.difference().unwrap_or_default();
        if self.rules.borrow().expects_difference {
            return;
        }
        assert!(difference.is_empty(), "no false difference is reported: {difference}");
        match step {
            _ if !is_applied => {}
            Step::Copy(_) if own.following.partial().is_none() => {
                self.check_keys(own.store.as_view(), own.revision());
                self.rules.borrow_mut().whole_revision = own.revision();
            }
            Step::Begin(_) => {
                let revision = self.source.borrow().machine.auth.revision();
                self.rules.borrow_mut().users_at_cutover = revision;
            }
            Step::Promote(_) => self.check_promotion(&own),
            Step::Failover(_) if own.following.is_primary() => self.check_takeover(&own),
            _ => {}
        }
    }

    pub fn before_order(&self) -> BeforeOrder {
        let users = self.source.borrow().machine.auth.revision();
        BeforeOrder(self.rules.borrow().acknowledged.era, users)
    }

    pub fn check_result(&self, order: Order, result: &Result<String, Error>, before: BeforeOrder) {
        let (rules, own) = (self.rules.borrow(), self.follower().committed.borrow());
        let BeforeOrder(era, users) = before;
        if era != rules.acknowledged.era || rules.expects_difference {
            return;
        }
        match (order, result) {
            (_, Err(Error::Difference(text))) if !rules.may_diverge(&own.following) => {
                panic!("{order:?} reports a false difference: {text}");
            }
            (Order::Promote, Ok(_)) => {
                assert!(own.following.is_primary(), "a promotion that succeeds has happened");
                assert!(own.auth.revision() >= users, "a promotion has all earlier users");
            }
            (Order::Promote, Err(error)) if error.to_string().contains("result is unknown") => {
                self.reach("result of a promotion is unknown");
            }
            (Order::TakeOver, Ok(_)) => assert!(own.following.is_primary()),
            (Order::Verify, Ok(_)) => self.reach("verified"),
            (Order::Resume, Ok(_)) => self.reach("resumed"),
            _ => {}
        }
    }

    /// Checks that a store has the keys of the source at a revision, attached to their leases.
    fn check_keys(&self, own: &View, revision: i64) {
        let (found, expected) = (keys(own, 0), keys(self.source.borrow().past.as_view(), revision));
        let brief = |it: &KeyValue| (it.key.clone(), it.mod_revision.0, it.version, it.lease.0);
        let brief = |kvs: &[KeyValue]| kvs.iter().take(12).map(brief).collect::<Vec<_>>();
        assert!(
            found == expected,
            "a whole state equals the source at revision {revision}: {:?} and {:?}",
            brief(&found),
            brief(&expected)
        );
        let leased = found.iter().filter(|kv| kv.lease.0 != 0);
        assert_eq!(own.leases().map(|it| it.keys).sum::<u64>(), leased.clone().count() as u64);
        leased.for_each(|kv| assert!(own.lease_keys(kv.lease).contains(&kv.key)));
    }

    fn check_promotion(&self, own: &Machine) {
        let (source, rules, store) =
            (self.source.borrow(), self.rules.borrow(), own.store.as_view());
        self.check_keys(store, own.revision());
        assert!(store.compacted() <= source.machine.store.compacted().max(0));
        let first = Revision(store.compacted().max(source.past.compacted()) + 1);
        let past = source.past.as_view().changes(first).unwrap();
        let past = past.take_while(|change| change.revision() <= store.revision());
        assert!(store.changes(first).unwrap().eq(past), "the history is the source's");
        let users = own.auth.to_etcd();
        assert!(source.past_users.iter().any(|it| it.to_etcd() == users), "the users are a copy");
        // Only a snapshot shows the users of etcd 3.4, and none is taken during the cutover.
        let is_blind = source.release == Release::Etcd34;
        assert!(is_blind || users.revision >= rules.users_at_cutover, "the users are current");
        if rules.may_diverge(&own.following) {
            return;
        }
        let leases = |view: &View| view.leases().collect::<Vec<_>>();
        assert_eq!(leases(store), leases(source.machine.store.as_view()), "the leases are equal");
        assert!(source.release != Release::RaftKv || users == source.machine.auth.to_etcd());
        check_nothing_lost(&rules, own);
    }

    fn check_takeover(&self, own: &Machine) {
        let kept = self.rules.borrow().whole_revision;
        assert_eq!(own.following.promoted_at(), kept, "a takeover keeps the last whole state");
        self.check_keys(own.store.as_view(), kept);
        assert!(own.revision() >= kept + SKIPPED_REVISIONS, "no revision of the source is reused");
        assert_eq!(own.store.compacted(), own.revision(), "undone changes cannot be read");
    }

    fn count_step(&self, step: &Step, is_applied: bool, before: &Following) {
        let after = self.follower().following();
        let has_whole_state = self.rules.borrow().whole_revision > 0;
        let was_promoting = before.stage() == Some(Stage::Promoting);
        self.reach(match step {
            Step::Copy(_) if !is_applied => "stale batch is void",
            Step::Promote(_) if !is_applied => "late promotion is void",
            Step::Abort(_) if !is_applied && after.is_primary() => "abort loses to the promotion",
            _ if !is_applied => return,
            Step::Copy(_) if after.jumps > before.jumps && has_whole_state => "copied again",
            Step::Copy(_) if after.partial().is_some() && !after.is_copying() => "partial events",
            Step::EndSession(_) if before.partial().is_some() && has_whole_state => {
                "copy interrupted"
            }
            Step::NoteUserChange(_) if was_promoting => "change of users undoes a promotion",
            Step::Abort(_) => "promotion is undone",
            Step::Promote(_) => "promoted",
            Step::Failover(_) if !after.is_primary() => "takeover needs several entries",
            Step::Failover(_) if before.is_copying() => "takeover during a second copy",
            Step::Failover(_) => "taken over",
            _ => return,
        });
    }
}

/// Compares a member with the committed state, if it is as far. Unlike that state, it sweeps.
pub fn check_member(member: &Machine, committed: &Machine) {
    let position = |it: &Machine| (it.revision(), it.following.partial(), it.following.jumps);
    if member.following.partial().is_none() && position(member) == position(committed) {
        let (own, committed) = (member.store.as_view(), committed.store.as_view());
        assert!(keys(own, 0) == keys(committed, 0), "members have the same keys");
    }
}

/// Checks a promoted cluster, whose history up to the promotion is known to be the source's.
fn check_nothing_lost(rules: &Rules, own: &Machine) {
    assert!(own.revision() >= rules.acknowledged.revision, "no acknowledged write is lost");
    for name in rules.acknowledged_users.iter().map(|id| user_name(*id)) {
        assert!(own.auth.user(name.as_bytes()).is_some(), "the acknowledged {name} is not lost");
    }
}

/// Returns all keys at a revision; 0 for the current one.
pub fn keys(view: &View, revision: i64) -> Vec<KeyValue> {
    let all = Range { key: "\0".into(), range_end: "\0".into(), revision, ..Range::default() };
    view.range(&all).unwrap().kvs
}
