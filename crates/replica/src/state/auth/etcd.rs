//! Users and roles as etcd stores them, for snapshots.

use super::{Auth, Cached, NAME_BYTES_MAX, Permission, ROOT, Role, User};
use bytes::Bytes;
use proto::authpb;
use proto::authpb::permission::Type;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use store::Span;

/// The contents of etcd's buckets `auth`, `authUsers` and `authRoles`. It has no `Debug`, because
/// it holds password hashes.
#[derive(Clone, Default, PartialEq)]
pub struct EtcdAuth {
    /// Whether authentication is enabled.
    pub is_enabled: bool,
    /// The auth revision.
    pub revision: u64,
    /// The users, ascending by name.
    pub users: Vec<authpb::User>,
    /// The roles, ascending by name.
    pub roles: Vec<authpb::Role>,
}

/// The reason why etcd's users and roles cannot be imported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidAuth {
    /// The name of a user or role is empty, too long or not UTF-8.
    Name,
    /// Authentication is enabled, but the user `root` does not have the role `root`.
    NoRoot,
    /// The auth revision is about to overflow.
    Revision,
}

impl Auth {
    /// Returns the users and roles in etcd's form, without the token key.
    pub fn to_etcd(&self) -> EtcdAuth {
        let user = |(name, user): (&Bytes, &Arc<User>)| authpb::User {
            name: name.clone(),
            password: user.password_hash.clone().unwrap_or_default(),
            roles: user.roles.iter().cloned().collect(),
            options: Some(authpb::UserAddOptions { no_password: user.password_hash.is_none() }),
        };
        let permission = |it: &Permission| authpb::Permission {
            perm_type: it.permission_type,
            key: it.key.clone(),
            range_end: it.range_end.clone(),
        };
        let role = |(name, role): (&String, &Arc<Role>)| authpb::Role {
            name: name.clone().into(),
            key_permission: role.permissions.iter().map(permission).collect(),
        };
        EtcdAuth {
            is_enabled: self.is_enabled(),
            revision: self.revision,
            users: self.users.iter().map(user).collect(),
            roles: self.roles.iter().map(role).collect(),
        }
    }

    /// Takes over etcd's users and roles. The token key is empty, and, as in etcd, tokens of
    /// earlier auth revisions are outdated.
    ///
    /// # Errors
    /// [`InvalidAuth`].
    pub fn from_etcd(stored: EtcdAuth) -> Result<Auth, InvalidAuth> {
        let revision = stored.revision.max(1);
        if revision > u64::MAX / 2 {
            return Err(InvalidAuth::Revision);
        }
        let enabled_at = if stored.is_enabled { revision } else { 0 };
        let mut auth = Auth { revision, enabled_at, ..Auth::default() };
        for role in stored.roles {
            let permissions = merged(role.key_permission);
            let imported = Role { permissions, ranges: Cached::default() };
            auth.roles.insert(name(&role.name)?, Arc::new(imported));
        }
        for user in stored.users {
            let has_password = !user.options.is_some_and(|options| options.no_password);
            let exists = |role: &String| role == ROOT || auth.roles.contains_key(role);
            let imported = User {
                rates: Default::default(),
                password_hash: has_password.then_some(user.password),
                roles: user.roles.into_iter().filter(exists).collect(),
                password_revision: revision,
                rights_revision: revision,
                rights: Cached::default(),
            };
            auth.users.insert(name(&user.name)?.into(), Arc::new(imported));
        }
        let has_root = auth.user(ROOT.as_bytes()).is_some_and(|user| user.roles.contains(ROOT));
        if auth.is_enabled() && !has_root { Err(InvalidAuth::NoRoot) } else { Ok(auth) }
    }
}

fn name(bytes: &[u8]) -> Result<String, InvalidAuth> {
    let name = str::from_utf8(bytes).ok().filter(|it| (1..=NAME_BYTES_MAX).contains(&it.len()));
    name.map(str::to_owned).ok_or(InvalidAuth::Name)
}

/// Sorts permissions by key, and merges those of the same range. etcd can store a range twice, and
/// then grants the union; here a revocation would remove only one of the two.
fn merged(stored: Vec<authpb::Permission>) -> Vec<Permission> {
    let is_known = |kind: i32| Type::try_from(kind).is_ok();
    let mut permissions: Vec<Permission> = Vec::new();
    let mut positions = BTreeMap::new();
    for authpb::Permission { perm_type, key, range_end } in stored {
        // etcd 3.4 accepts ranges without keys, which grant nothing.
        if matches!(Span::new(&key, &range_end), Span::From(from, Some(to)) if from >= to) {
            continue;
        }
        let at = *positions.entry((key.clone(), range_end.clone())).or_insert(permissions.len());
        match permissions.get_mut(at).map(|earlier| &mut earlier.permission_type) {
            None => permissions.push(Permission { permission_type: perm_type, key, range_end }),
            Some(earlier) if !is_known(*earlier) => *earlier = perm_type,
            Some(earlier) if is_known(perm_type) && *earlier != perm_type => {
                *earlier = Type::Readwrite.into();
            }
            Some(_) => {}
        }
    }
    permissions.sort_by(|a, b| a.key.cmp(&b.key));
    permissions
}

impl fmt::Display for InvalidAuth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            InvalidAuth::Name => {
                write!(f, "the name of a user or role is not 1 to {NAME_BYTES_MAX} bytes of UTF-8")
            }
            InvalidAuth::NoRoot => {
                f.write_str("authentication is enabled without a user root that has the role root")
            }
            InvalidAuth::Revision => f.write_str("the auth revision is out of range"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn permission(kind: Type, key: &'static str, range_end: &'static str) -> authpb::Permission {
        authpb::Permission { perm_type: kind.into(), key: key.into(), range_end: range_end.into() }
    }

    fn stored(key_permission: Vec<authpb::Permission>) -> EtcdAuth {
        let user = |name: &'static str, password: &'static str| authpb::User {
            name: name.into(),
            password: password.into(),
            roles: vec![name.to_owned()],
            options: Some(authpb::UserAddOptions { no_password: password.is_empty() }),
        };
        let roles = vec![authpb::Role { name: "app".into(), key_permission }];
        let users = vec![user("app", ""), user(ROOT, "hash")];
        EtcdAuth { is_enabled: true, revision: 9, users, roles }
    }

    #[test]
    fn users_and_roles_survive_import_and_export() {
        let stored =
            stored(vec![permission(Type::Read, "a", "c"), permission(Type::Write, "a", "")]);
        let auth = Auth::from_etcd(stored.clone()).unwrap();
        assert!(auth.to_etcd() == stored);
        assert!(auth.user_as_of(b"app", 9).is_ok() && auth.user_as_of(b"app", 8).is_err());
    }

    #[test]
    fn permissions_of_one_range_are_merged() {
        let twice = stored([Type::Read, Type::Write].map(|it| permission(it, "a", "c")).into());
        let once = stored(vec![permission(Type::Readwrite, "a", "c")]);
        assert_eq!(Auth::from_etcd(twice), Auth::from_etcd(once));
    }

    #[test]
    fn import_refuses_a_lockout_and_invalid_names() {
        let mut stored = stored(Vec::new());
        stored.users.pop();
        assert_eq!(Auth::from_etcd(stored.clone()), Err(InvalidAuth::NoRoot));
        stored.users[0].name = Bytes::from_static(b"\xff");
        assert_eq!(Auth::from_etcd(stored), Err(InvalidAuth::Name));
    }
}
