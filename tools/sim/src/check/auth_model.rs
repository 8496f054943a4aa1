//! A reference model of users, roles and permissions: flat lists, searched from start to end.
//!
//! It follows etcd's rules, with two deliberate differences. A token ends only when its user is
//! added, deleted or given a new password, or when authentication is disabled, and not with every
//! change. Granting a range again always replaces its type.

use bytes::Bytes;
use proto::authpb::permission::Type;
use replica::{Action, Actor, Auth, AuthRefusal, Permission};
use store::{Command, DeleteRange, LeaseId, Model, Op, Put, Span, Txn};
use wire::log::AuthChange;
use wire::log::auth_change::Action as Change;

const ROOT: &str = "root";

/// All users, roles and permissions. The lists are sorted, so that equal states compare equal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthModel {
    revision: u64,
    /// The key of tokens, while authentication is enabled.
    token_key: Option<Bytes>,
    /// Each user's name and password hash, and the oldest auth revision of its valid tokens.
    users: Vec<(String, Option<Bytes>, u64)>,
    roles: Vec<String>,
    /// Pairs of a user and one of its roles.
    grants: Vec<(String, String)>,
    /// A role, with the key, range end and type of one of its permissions.
    permissions: Vec<(String, Bytes, Bytes, i32)>,
    /// The auth revision at which authentication was enabled; 0 while it is disabled.
    enabled_at: u64,
}

impl Default for AuthModel {
    fn default() -> AuthModel {
        let (token_key, users, roles, grants, permissions) = Default::default();
        AuthModel { revision: 1, token_key, users, roles, grants, permissions, enabled_at: 0 }
    }
}

impl AuthModel {
    /// Reads the state of the implementation through its public methods, for a comparison.
    pub fn of(auth: &Auth) -> AuthModel {
        let mut model = AuthModel { revision: auth.revision(), ..AuthModel::default() };
        for name in auth.user_names() {
            let user = auth.user(name.as_bytes()).expect("a listed user exists");
            model.grants.extend(user.roles.iter().map(|role| (name.clone(), role.clone())));
            model.users.push((name, user.password_hash.clone(), user.password_revision));
        }
        for role in auth.role_names() {
            let granted = auth.role(&role).expect("a listed role exists");
            assert!(granted.is_sorted_by_key(|it| &it.key), "{role} is unsorted: {granted:?}");
            for Permission { permission_type, key, range_end } in granted.iter().cloned() {
                model.permissions.push((role.clone(), key, range_end, permission_type));
            }
            model.roles.push(role);
        }
        model.permissions.sort();
        if auth.is_enabled() {
            model.token_key = Some(Bytes::copy_from_slice(auth.token_key()));
            let mut valid = (0..).filter(|at| auth.user_as_of(ROOT.as_bytes(), *at).is_ok());
            model.enabled_at = valid.next().expect("some token of root is valid");
        }
        model
    }

    /// Returns whether the implementation is in this state.
    pub fn matches(&self, auth: &Auth) -> bool {
        // `enabled_at` shows only in the tokens that are accepted, such as those of root.
        let enabled_at = if self.is_enabled() { self.oldest_token(ROOT) } else { 0 };
        AuthModel::of(auth) == AuthModel { enabled_at, ..self.clone() }
    }

    /// Returns whether requests need an identity and permissions.
    pub fn is_enabled(&self) -> bool {
        self.token_key.is_some()
    }

    /// Returns the auth revision.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Applies a change.
    ///
    /// # Errors
    /// The reason why nothing was changed.
    pub fn apply(&mut self, change: &AuthChange) -> Result<(), AuthRefusal> {
        if let Some((_, refusal)) = self.refusals(change).into_iter().find(|(holds, _)| *holds) {
            return Err(refusal);
        }
        let AuthChange { user, role, secret, key, range_end, .. } = change.clone();
        let next = self.revision + 1;
        match change.action() {
            Change::Enable if self.is_enabled() => return Ok(()),
            Change::Enable => {
                (self.token_key, self.enabled_at) = (Some(secret), self.revision);
                return Ok(());
            }
            Change::Disable if !self.is_enabled() => return Ok(()),
            Change::Disable => (self.token_key, self.enabled_at) = (None, 0),
            Change::AddUser => {
                self.users.push((user, (!change.has_no_password).then_some(secret), next));
            }
            Change::DeleteUser => {
                self.users.retain(|it| it.0 != user);
                self.grants.retain(|it| it.0 != user);
            }
            Change::ChangePassword => {
                let found = self.users.iter_mut().find(|it| it.0 == user).expect("it exists");
                (found.1, found.2) = (found.1.is_some().then_some(secret), next);
            }
            Change::GrantRole if self.has_role(&user, &role) => return Ok(()),
            Change::GrantRole => self.grants.push((user, role)),
            Change::RevokeRole => self.grants.retain(|it| (&it.0, &it.1) != (&user, &role)),
            Change::AddRole => self.roles.push(role),
            Change::DeleteRole => {
                self.roles.retain(|it| *it != role);
                self.grants.retain(|it| it.1 != role);
                self.permissions.retain(|it| it.0 != role);
            }
            Change::GrantPermission | Change::RevokePermission => {
                self.permissions.retain(|it| (&it.0, &it.1, &it.2) != (&role, &key, &range_end));
                if change.action() == Change::GrantPermission {
                    self.permissions.push((role, key, range_end, change.permission_type));
                }
            }
            Change::SetTokenKey => unreachable!("only restored members send it"),
            Change::Unknown => unreachable!("it is refused"),
        }
        self.revision = next;
        self.users.sort();
        self.roles.sort();
        self.grants.sort();
        self.permissions.sort();
        Ok(())
    }

    /// Lists the conditions under which a change is refused, in the order of their precedence.
    fn refusals(&self, change: &AuthChange) -> Vec<(bool, AuthRefusal)> {
        use AuthRefusal::*;
        let AuthChange { user, role, key, range_end, .. } = change;
        let no_user = (!self.has_user(user), UserNotFound);
        let no_role = (!self.roles.contains(role), RoleNotFound);
        let locks_out = |is_root: bool| (is_root && self.is_enabled(), InvalidChange);
        match change.action() {
            Change::Enable => vec![
                (!self.has_user(ROOT), RootUserMissing),
                (!self.has_role(ROOT, ROOT), RootRoleMissing),
            ],
            Change::Disable => vec![],
            Change::AddUser => vec![(user.is_empty(), UserEmpty), (!no_user.0, UserExists)],
            Change::DeleteUser => vec![locks_out(user == ROOT), no_user],
            Change::ChangePassword => vec![no_user],
            Change::GrantRole => vec![no_user, (no_role.0 && role != ROOT, RoleNotFound)],
            Change::RevokeRole => vec![
                locks_out(user == ROOT && role == ROOT),
                no_user,
                (!self.has_role(user, role), RoleNotGranted),
            ],
            Change::AddRole => vec![(role.is_empty(), RoleEmpty), (!no_role.0, RoleExists)],
            Change::DeleteRole => vec![locks_out(role == ROOT), no_role],
            Change::GrantPermission => {
                let is_empty = !matches!(range_end[..], [] | [0]) && range_end <= key;
                vec![(key.is_empty() || is_empty, InvalidChange), no_role]
            }
            Change::RevokePermission => {
                let mut all = self.permissions.iter();
                let is_granted = all.any(|it| (&it.0, &it.1, &it.2) == (role, key, range_end));
                vec![no_role, (!is_granted, PermissionNotGranted)]
            }
            Change::SetTokenKey => Vec::new(),
            Change::Unknown => vec![(true, InvalidChange)],
        }
    }

    /// Decides whether an actor may do something with a store.
    ///
    /// # Errors
    /// The reason why it may not.
    pub fn authorize(
        &self,
        actor: &Actor,
        action: Action<'_>,
        store: &Model,
    ) -> Result<(), AuthRefusal> {
        if !self.is_enabled() || *actor == Actor::Member {
            return Ok(());
        }
        let Actor::User { name, revision } = actor else { return Err(AuthRefusal::UserEmpty) };
        let user = str::from_utf8(name).expect("names are UTF-8");
        if *revision < self.oldest_token(user) {
            return Err(AuthRefusal::Outdated);
        }
        let check = Check { auth: self, user, store };
        let is_allowed = match action {
            _ if self.has_role(user, ROOT) => true,
            Action::Command(Command::LeaseGrant(_)) => true,
            Action::Read(span) => check.covers(Type::Read, span),
            Action::Txn(txn) | Action::Command(Command::Txn(txn)) => check.txn(txn),
            Action::Command(Command::Put(put)) => check.put(put),
            Action::Command(Command::DeleteRange(delete)) => check.delete(delete),
            Action::Command(Command::LeaseRevoke(revoke)) => check.lease(Type::Write, revoke.id),
            Action::ControlLease(lease) => check.lease(Type::Write, lease),
            Action::ReadLease(lease) => check.lease(Type::Read, lease),
            Action::ListLeases => store.leases().all(|(lease, _)| check.lease(Type::Read, lease)),
            Action::ReadUser(other) if other == user => true,
            Action::ReadRole(role) if self.has_role(user, role) => true,
            // All other actions need the role `root`.
            _ if !self.has_user(user) => return Err(AuthRefusal::UserNotFound),
            _ => false,
        };
        if is_allowed { Ok(()) } else { Err(AuthRefusal::Denied) }
    }

    /// Returns the oldest auth revision of a valid token that names a user.
    fn oldest_token(&self, user: &str) -> u64 {
        let found = self.users.iter().find(|it| it.0 == user);
        found.map_or(self.revision, |it| it.2).max(self.enabled_at)
    }

    fn has_user(&self, user: &str) -> bool {
        self.users.iter().any(|it| it.0 == user)
    }

    fn has_role(&self, user: &str, role: &str) -> bool {
        self.grants.iter().any(|it| it.0 == user && it.1 == role)
    }
}

/// The permissions of one user, applied to one store.
struct Check<'a> {
    auth: &'a AuthModel,
    user: &'a str,
    store: &'a Model,
}

impl Check<'_> {
    fn txn(&self, txn: &Txn) -> bool {
        let reads = |key, range_end| self.covers(Type::Read, Span::new(key, range_end));
        txn.compare.iter().all(|compare| reads(&compare.key, &compare.range_end))
            && txn.success.iter().chain(&txn.failure).all(|op| match op {
                Op::Range(range) => reads(&range.key, &range.range_end),
                Op::Put(put) => self.put(put),
                Op::DeleteRange(delete) => self.delete(delete),
                Op::Txn(txn) => self.txn(txn),
                Op::Empty => true,
            })
    }

    fn put(&self, put: &Put) -> bool {
        self.allows(Type::Write, &put.key)
            && (!put.prev_kv || self.allows(Type::Read, &put.key))
            && self.lease(Type::Write, put.lease)
    }

    fn delete(&self, delete: &DeleteRange) -> bool {
        let span = Span::new(&delete.key, &delete.range_end);
        self.covers(Type::Write, span) && (!delete.prev_kv || self.covers(Type::Read, span))
    }

    fn lease(&self, access: Type, lease: LeaseId) -> bool {
        let mut keys = self.store.contents(self.store.revision());
        lease == LeaseId(0) || keys.all(|kv| kv.lease != lease || self.allows(access, &kv.key))
    }

    /// A gap can begin only at the start of the span, or where a permission ends.
    fn covers(&self, access: Type, span: Span<'_>) -> bool {
        let (Span::One(start) | Span::From(start, _)) = span;
        let mut ends = self.auth.permissions.iter().map(|(_, key, range_end, _)| {
            if range_end.is_empty() { [key, &[0][..]].concat() } else { range_end.to_vec() }
        });
        self.allows(access, start)
            && ends.all(|end| !span.contains(&end) || self.allows(access, &end))
    }

    fn allows(&self, access: Type, key: &[u8]) -> bool {
        self.auth.permissions.iter().any(|(role, first, range_end, granted)| {
            self.auth.has_role(self.user, role)
                && [access as i32, Type::Readwrite as i32].contains(granted)
                && Span::new(first, range_end).contains(key)
        })
    }
}
