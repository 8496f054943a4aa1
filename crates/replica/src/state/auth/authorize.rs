//! The one function that decides whether an actor may do something.

use super::ranges::{Cover, Rights, RoleRanges};
use super::{Actor, Auth, AuthRefusal, ROOT, User};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use store::{Address, Command, DeleteRange, LeaseId, Op, Put, Span, Txn, View};

/// Keys of a lease above which its check is remembered.
const REMEMBERED_FROM_KEYS: u64 = 16;
/// Maximum number of remembered checks. Beyond it, all are forgotten.
const REMEMBERED_MAX: usize = 4096;

/// Something that a client asks for.
#[derive(Clone, Copy, Debug)]
pub enum Action<'a> {
    /// To read or watch keys.
    Read(Span<'a>),
    /// To run a transaction, whichever branches it takes.
    Txn(&'a Txn),
    /// To apply a command of the store.
    Command(&'a Command),
    /// To renew or revoke a lease, which decides how long its keys live.
    ControlLease(LeaseId),
    /// To list the keys of a lease.
    ReadLease(LeaseId),
    /// To list all leases.
    ListLeases,
    /// To read the roles of a user.
    ReadUser(&'a str),
    /// To read the permissions of a role.
    ReadRole(&'a str),
    /// Anything else, which needs the role `root`.
    Administer,
}

/// The large leases whose keys a user was found to be allowed to write, each up to but without an
/// address.
///
/// Keys are attached at rising addresses, so a later check looks at the new ones only. Otherwise
/// filling a lease would take quadratic time. It changes no decision, provided that its owner
/// passes views in the order of their revisions.
#[derive(Debug, Default)]
pub struct LeaseChecks {
    auth_revision: u64,
    checked: BTreeMap<(LeaseId, Bytes), Address>,
}

impl Auth {
    /// Decides whether an actor may do something with the store as `view` has it.
    ///
    /// # Errors
    /// The reason why it may not. Whatever no permission allows is denied.
    #[inline]
    pub fn authorize(
        &self,
        actor: &Actor,
        action: Action<'_>,
        view: &View,
        leases: &mut LeaseChecks,
    ) -> Result<(), AuthRefusal> {
        match actor {
            _ if !self.is_enabled() => Ok(()),
            Actor::Member => Ok(()),
            Actor::Anonymous => Err(AuthRefusal::UserEmpty),
            Actor::User { name, revision } => {
                self.authorize_user((name, *revision), action, view, leases)
            }
        }
    }

    fn authorize_user(
        &self,
        (name, revision): (&Bytes, u64),
        action: Action<'_>,
        view: &View,
        leases: &mut LeaseChecks,
    ) -> Result<(), AuthRefusal> {
        let (user, none) = (self.user_as_of(name, revision)?, Rights::default());
        let rights = user.map_or(&none, |user| self.rights(user));
        if rights.is_root {
            return Ok(());
        }
        if leases.auth_revision != self.revision || leases.checked.len() >= REMEMBERED_MAX {
            *leases = LeaseChecks { auth_revision: self.revision, checked: BTreeMap::new() };
        }
        let mut check = Check { name, rights, view, leases };
        let is_allowed = match action {
            Action::Read(span) => rights.read.cover(span),
            Action::Txn(txn) => check.txn(txn),
            Action::Command(Command::Put(put)) => check.put(put),
            Action::Command(Command::DeleteRange(delete)) => check.delete(delete),
            Action::Command(Command::Txn(txn)) => check.txn(txn),
            Action::Command(Command::LeaseRevoke(revoke)) => check.controls(revoke.id),
            Action::ControlLease(lease) => check.controls(lease),
            Action::ReadLease(lease) => check.reads(lease),
            Action::ListLeases => view.leases().all(|lease| check.reads(lease.id)),
            Action::ReadUser(other) if name == other => true,
            Action::ReadRole(role) if user.is_some_and(|user| user.roles.contains(role)) => true,
            Action::Command(Command::LeaseGrant(_)) => true,
            Action::Administer
            | Action::ReadUser(_)
            | Action::ReadRole(_)
            | Action::Command(Command::Compact(_) | Command::SetQuota(_)) => {
                return Err(user.map_or(AuthRefusal::UserNotFound, |_| AuthRefusal::Denied));
            }
        };
        if is_allowed { Ok(()) } else { Err(AuthRefusal::Denied) }
    }

    fn rights<'a>(&self, user: &'a User) -> &'a Rights {
        user.rights.0.get_or_init(|| {
            let roles = user.roles.iter().filter_map(|name| self.roles.get(name));
            let ranges = roles.map(|role| {
                &**role.ranges.0.get_or_init(|| Arc::new(RoleRanges::new(&role.permissions)))
            });
            Arc::new(Rights::new(user.roles.contains(ROOT), ranges))
        })
    }
}

/// The walk over one request of a user that is not an administrator.
struct Check<'a> {
    name: &'a Bytes,
    rights: &'a Rights,
    view: &'a View,
    leases: &'a mut LeaseChecks,
}

impl Check<'_> {
    fn txn(&mut self, txn: &Txn) -> bool {
        let read = &self.rights.read;
        txn.compare.iter().all(|compare| read.cover(Span::new(&compare.key, &compare.range_end)))
            && txn.success.iter().chain(&txn.failure).all(|op| match op {
                Op::Range(range) => read.cover(Span::new(&range.key, &range.range_end)),
                Op::Put(put) => self.put(put),
                Op::DeleteRange(delete) => self.delete(delete),
                Op::Txn(txn) => self.txn(txn),
                Op::Empty => true,
            })
    }

    /// A put with a lease needs control of that lease, as in etcd.
    fn put(&mut self, put: &Put) -> bool {
        self.changes(Span::One(&put.key), put.prev_kv)
            && (put.lease == LeaseId(0) || self.controls(put.lease))
    }

    fn delete(&self, delete: &DeleteRange) -> bool {
        self.changes(Span::new(&delete.key, &delete.range_end), delete.prev_kv)
    }

    fn changes(&self, span: Span<'_>, reads_previous: bool) -> bool {
        self.rights.write.cover(span) && (!reads_previous || self.rights.read.cover(span))
    }

    fn reads(&self, lease: LeaseId) -> bool {
        self.last_covered(&self.rights.read, lease, Address::default()).is_ok()
    }

    fn controls(&mut self, lease: LeaseId) -> bool {
        let write = &self.rights.write;
        if self.view.lease(lease).is_none_or(|lease| lease.keys <= REMEMBERED_FROM_KEYS) {
            return self.last_covered(write, lease, Address::default()).is_ok();
        }
        // A copy, because the name may share the buffer of a large entry.
        let key = (lease, Bytes::copy_from_slice(self.name));
        let first = self.leases.checked.get(&key).copied().unwrap_or_default();
        let checked = self.last_covered(write, lease, first);
        // A denial is remembered too, or repeated ones would each scan the lease at apply.
        self.leases.checked.insert(key, checked.unwrap_or_else(|uncovered| uncovered));
        checked.is_ok()
    }

    /// Checks the keys of a lease from the address `first` on, and returns the address of the last.
    ///
    /// # Errors
    /// The address of the first key that `ranges` do not cover.
    fn last_covered(
        &self,
        ranges: &Cover,
        lease: LeaseId,
        first: Address,
    ) -> Result<Address, Address> {
        let mut keys = self.view.lease_keys_from(lease, first);
        keys.try_fold(first, |_, (at, key)| ranges.cover(Span::One(key)).then_some(at).ok_or(at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::auth::Permission;
    use store::{LeaseGrant, Store};

    #[test]
    fn denied_check_of_a_large_lease_resumes_at_the_uncovered_key() {
        let (mut store, lease) = (Store::new(), LeaseId(1));
        store.apply(&Command::LeaseGrant(LeaseGrant { id: lease, ttl: 9 })).unwrap();
        for key in (0..100).map(|n| format!("a{n}").into()).chain(["z".into()]) {
            store.apply(&Command::Put(Put { key, lease, ..Put::default() })).unwrap();
        }
        let granted = Permission { permission_type: 1, key: "a".into(), range_end: "b".into() };
        let rights = &Rights::new(false, [&RoleRanges::new(&[granted])].into_iter());
        let name = &Bytes::from("u");
        let (view, mut leases) = (store.as_view(), LeaseChecks::default());
        assert!(!Check { name, rights, view, leases: &mut leases }.controls(lease));
        let left = view.lease_keys_from(lease, leases.checked[&(lease, name.clone())]);
        assert_eq!(left.map(|(_, key)| key).collect::<Vec<_>>(), [b"z"]);
    }
}
