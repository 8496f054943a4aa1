//! Random changes of users and roles, and random requests, against the simulator's model.
//!
//! `RAFT_KV_SEED` sets the first seed, and `AUTH_RUNS` the number of runs.

use bytes::Bytes;
use replica::{Action, Actor, Auth, AuthRefusal, LeaseChecks, ROOT};
use sim::check::auth_model::AuthModel;
use splitmix64::{SplitMix64, count_from_env, test_seeds};
use store::{
    Command, Compact, Compare, DeleteRange, LeaseGrant, LeaseId, LeaseRevoke, Model, Op, Put,
    Range, Span, Store, Txn,
};
use wire::log::AuthChange;
use wire::log::auth_change::Action as Change;

const USERS: [&str; 8] = ["u0", "u0", "u0", "u0", "u1", "u1", ROOT, ""];
const ROLES: [&str; 8] = ["r0", "r0", "r0", "r1", "r1", "r1", ROOT, ""];
/// Includes direct successors, so that ranges are often adjacent or a single key apart.
const KEYS: [&[u8]; 9] = [b"\0", b"a", b"a\0", b"a\0\0", b"b", b"b\0", b"c", b"d", b"\xff"];

/// The implementation and the model, with one [`LeaseChecks`] for all requests.
struct Run {
    seed: u64,
    random: SplitMix64,
    auth: Auth,
    auth_model: AuthModel,
    store: Store,
    store_model: Model,
    lease_checks: LeaseChecks,
    /// The numbers of denied and of allowed requests of users without the role `root`.
    verdicts: [u64; 2],
}

impl Run {
    /// Starts with authentication enabled, two users that have a role each, and two leases.
    fn new(seed: u64) -> Run {
        let mut run = Run {
            seed,
            random: SplitMix64::new(seed),
            auth: Auth::default(),
            auth_model: AuthModel::default(),
            store: Store::new(),
            store_model: Model::new(),
            lease_checks: LeaseChecks::default(),
            verdicts: [0; 2],
        };
        for (user, role) in [(ROOT, ROOT), ("u0", "r0"), ("u1", "r1")] {
            for action in [Change::Enable, Change::AddUser, Change::AddRole, Change::GrantRole] {
                let change = run.draw_change(action);
                run.change(&AuthChange { user: user.into(), role: role.into(), ..change });
            }
        }
        (1..=2).for_each(|id| run.write(&grant(LeaseId(id))));
        run
    }

    fn change(&mut self, change: &AuthChange) {
        let (seed, model) = (self.seed, &mut self.auth_model);
        assert_eq!(self.auth.apply(change), model.apply(change), "seed {seed}: {change:?}");
        assert!(model.matches(&self.auth), "seed {seed}: {change:?}: {:?}, {model:?}", self.auth);
    }

    fn write(&mut self, command: &Command) {
        assert_eq!(self.store.apply(command), self.store_model.apply(command));
    }

    fn check(&mut self, actor: &Actor, action: Action<'_>) -> Result<(), AuthRefusal> {
        let (seed, model) = (self.seed, &self.auth_model);
        let found =
            self.auth.authorize(actor, action, self.store.as_view(), &mut self.lease_checks);
        let expected = model.authorize(actor, action, &self.store_model);
        assert_eq!(found, expected, "seed {seed}: {actor:?}, {action:?}, {model:?}");
        if let Actor::User { name, .. } = actor
            && model.is_enabled()
            && self.auth.user(name).is_some_and(|user| !user.roles.contains(ROOT))
        {
            self.verdicts[usize::from(found.is_ok())] += 1;
        }
        found
    }

    fn change_randomly(&mut self) {
        use Change::*;
        let actions: &[Change] = match self.random.below(8) {
            0 => &[Unknown, Disable, DeleteUser, DeleteRole, RevokeRole, ChangePassword],
            1..4 => &[Enable, AddUser, AddRole, GrantRole],
            _ => &[GrantPermission, GrantPermission, RevokePermission],
        };
        let action = *self.random.pick(actions);
        let mut change = self.draw_change(action);
        let granted = self.auth.role(&change.role).filter(|granted| !granted.is_empty());
        if let Some(granted) = granted.filter(|_| self.random.one_in(3)) {
            let existing = self.random.pick(granted).clone();
            (change.key, change.range_end) = (existing.key, existing.range_end);
        }
        self.change(&change);
    }

    fn check_randomly(&mut self) {
        let (actor, (key, range_end)) = (self.draw_actor(), self.draw_range());
        let (txn, lease, command) = (self.draw_txn(0), self.draw_lease(), self.draw_command());
        let (user, role) = (*self.random.pick(&USERS), *self.random.pick(&ROLES));
        for action in [
            Action::Read(Span::new(&key, &range_end)),
            Action::Txn(&txn),
            Action::Command(&command),
            Action::ControlLease(lease),
            Action::ReadLease(lease),
            Action::ListLeases,
            Action::ReadUser(user),
            Action::ReadRole(role),
            Action::Administer,
        ] {
            _ = self.check(&actor, action);
        }
    }

    fn draw_change(&mut self, action: Change) -> AuthChange {
        let (key, range_end) = self.draw_range();
        let random = &mut self.random;
        AuthChange {
            action: action.into(),
            user: (*random.pick(&USERS)).into(),
            role: (*random.pick(&ROLES)).into(),
            secret: Bytes::copy_from_slice(&random.next().to_le_bytes()),
            has_no_password: random.one_in(4),
            permission_type: random.below(3) as i32,
            key: if random.one_in(20) { Bytes::new() } else { key },
            range_end,
        }
    }

    fn draw_actor(&mut self) -> Actor {
        let current = self.auth.revision();
        let revision = match self.random.below(20) {
            0 => return Actor::Anonymous,
            1 => return Actor::Member,
            2 => self.random.below(current),
            3 => current - 1,
            4 => u64::MAX,
            _ => current,
        };
        let name = Some(*self.random.pick(&USERS)).filter(|name| !name.is_empty());
        Actor::User { name: name.unwrap_or("unknown").into(), revision }
    }

    fn draw_key(&mut self) -> Bytes {
        let key = *self.random.pick(&KEYS);
        Bytes::from_static(key)
    }

    /// Draws a single key, or a range that may be empty or open-ended.
    fn draw_range(&mut self) -> (Bytes, Bytes) {
        (self.draw_key(), if self.random.one_in(3) { Bytes::new() } else { self.draw_key() })
    }

    /// Draws no lease, one of the two that are granted, or a missing one.
    fn draw_lease(&mut self) -> LeaseId {
        LeaseId(self.random.below(4).cast_signed())
    }

    fn draw_put(&mut self) -> Put {
        let (key, lease, prev_kv) = (self.draw_key(), self.draw_lease(), self.random.one_in(2));
        Put { key, lease, prev_kv, ..Put::default() }
    }

    fn draw_delete(&mut self) -> DeleteRange {
        let (key, range_end) = self.draw_range();
        DeleteRange { key, range_end, prev_kv: self.random.one_in(2) }
    }

    fn draw_txn(&mut self, depth: u32) -> Txn {
        let (key, range_end) = self.draw_range();
        let compare = Compare { key, range_end, ..Compare::default() };
        let compare = self.random.one_in(3).then_some(compare).into_iter().collect();
        let mut ops = || (0..self.random.below(3)).map(|_| self.draw_op(depth)).collect();
        Txn { compare, success: ops(), failure: ops() }
    }

    fn draw_op(&mut self, depth: u32) -> Op {
        let (key, range_end) = self.draw_range();
        match self.random.below(5) {
            0 => Op::Range(Range { key, range_end, ..Range::default() }),
            1 => Op::Put(self.draw_put()),
            2 => Op::DeleteRange(self.draw_delete()),
            3 if depth < 3 => Op::Txn(self.draw_txn(depth + 1)),
            _ => Op::Empty,
        }
    }

    fn draw_command(&mut self) -> Command {
        match self.random.below(9) {
            0..2 => Command::Put(self.draw_put()),
            2..4 => Command::DeleteRange(self.draw_delete()),
            4..6 => Command::Txn(self.draw_txn(0)),
            6 => Command::Compact(Compact { revision: self.store.revision().0 }),
            7 => grant(self.draw_lease()),
            _ => Command::LeaseRevoke(LeaseRevoke { id: self.draw_lease() }),
        }
    }

    /// Changes the store so that leases mostly hold many keys that begin with `a`, and at times one
    /// that begins with `c`.
    fn write_to_leases(&mut self) {
        let lease = LeaseId(1 + self.random.below(2).cast_signed());
        match self.random.below(200) {
            0 => {
                self.write(&Command::LeaseRevoke(LeaseRevoke { id: lease }));
                self.write(&grant(lease));
            }
            1..6 => self.write(&Command::Compact(Compact { revision: self.store.revision().0 })),
            6..16 => _ = self.store.sweep(1 + self.random.below(2000) as usize),
            kind => {
                let (key, lease) = match kind {
                    16..22 => ("c".into(), lease),
                    22..40 => ("c".into(), LeaseId(0)),
                    _ => (format!("a{}", self.random.below(50)).into(), lease),
                };
                self.write(&Command::Put(Put { key, lease, ..Put::default() }));
            }
        }
    }
}

fn grant(id: LeaseId) -> Command {
    Command::LeaseGrant(LeaseGrant { id, ttl: 5 })
}

#[test]
fn changes_and_verdicts_match_the_model() {
    let mut verdicts = [0; 2];
    for seed in test_seeds(count_from_env("AUTH_RUNS", 40)) {
        let mut run = Run::new(seed);
        for _ in 0..100 {
            run.change_randomly();
            let put = run.draw_put();
            run.write(&Command::Put(put));
            (0..4).for_each(|_| run.check_randomly());
        }
        verdicts = [0, 1].map(|at| verdicts[at] + run.verdicts[at]);
    }
    let [denied, allowed] = verdicts;
    assert!(4 * denied > allowed && 4 * allowed > denied, "{denied} denied, {allowed} allowed");
}

#[test]
fn remembered_checks_of_large_leases_match_the_model() {
    let mut verdicts = [0; 2];
    for seed in test_seeds(count_from_env("AUTH_RUNS", 10)) {
        let mut run = Run::new(seed);
        for step in 0..600 {
            // Rarely, because each change clears the remembered checks.
            if step % 100 == 0 {
                let ranges = [("r0", "a", "b"), ("r1", "a", "\0"), ("r0", "c", "")];
                let revokes = step > 200 && run.random.one_in(2);
                let (role, key, range_end) = ranges[step / 100 % 3];
                let action =
                    if revokes { Change::RevokePermission } else { Change::GrantPermission };
                let (role, key, range_end) = (role.into(), key.into(), range_end.into());
                let change = run.draw_change(action);
                run.change(&AuthChange { role, key, range_end, permission_type: 1, ..change });
            }
            run.write_to_leases();
            let (actor, lease) = (run.draw_actor(), run.draw_lease());
            let verdict = run.check(&actor, Action::ControlLease(lease));
            if run.store.lease(lease).is_some_and(|lease| lease.keys > 16) {
                verdicts[usize::from(verdict.is_ok())] += 1;
            }
        }
    }
    assert!(verdicts.iter().all(|count| *count > 0), "denied and allowed: {verdicts:?}");
}
