//! Changes of users and roles.

use super::{
    AUTH_ITEMS_MAX, Auth, AuthRefusal, Cached, NAME_BYTES_MAX, Permission, ROOT, Rates, User,
};
use bytes::Bytes;
use std::sync::Arc;
use store::Span;
use wire::log::auth_change::Action;
use wire::log::{AuthChange, SetRates};

impl Auth {
    /// Applies a change that an administrator has asked for.
    ///
    /// # Errors
    /// The reason why nothing was changed.
    pub fn apply(&mut self, change: &AuthChange) -> Result<(), AuthRefusal> {
        let AuthChange { user, role, .. } = change;
        // Copies, because the change shares the buffer of a batch of entries.
        let secret = Bytes::copy_from_slice(&change.secret);
        let protects = |name: &str| self.is_enabled() && name == ROOT;
        match change.action() {
            Action::Enable => return self.enable(secret),
            Action::SetTokenKey => {
                if self.lacks_token_key() {
                    self.token_key = secret;
                }
                return Ok(());
            }
            Action::Disable if !self.is_enabled() => return Ok(()),
            Action::Disable => (self.enabled_at, self.token_key) = (0, Bytes::new()),
            Action::AddUser => self.add_user(user, (!change.has_no_password).then_some(secret))?,
            Action::DeleteUser => {
                require(!protects(user), AuthRefusal::InvalidChange)?;
                self.users.remove(user.as_bytes()).ok_or(AuthRefusal::UserNotFound)?;
            }
            Action::ChangePassword => {
                let user = self.changed_user(user)?;
                user.password_hash = user.password_hash.take().and(Some(secret));
                user.password_revision = user.rights_revision;
            }
            Action::GrantRole => {
                let is_granted = self.has_role(user, role)?;
                require(role == ROOT || self.role(role).is_some(), AuthRefusal::RoleNotFound)?;
                if is_granted {
                    return Ok(());
                }
                self.changed_user(user)?.roles.insert(role.clone());
            }
            Action::RevokeRole => {
                require(!(protects(user) && role == ROOT), AuthRefusal::InvalidChange)?;
                require(self.has_role(user, role)?, AuthRefusal::RoleNotGranted)?;
                self.changed_user(user)?.roles.remove(role);
            }
            Action::AddRole => self.add_role(role)?,
            Action::DeleteRole => {
                require(!protects(role), AuthRefusal::InvalidChange)?;
                self.roles.remove(role).ok_or(AuthRefusal::RoleNotFound)?;
                self.change_holders(role, |user| _ = user.roles.remove(role));
            }
            Action::GrantPermission => self.grant(role, permission(change))?,
            Action::RevokePermission => self.revoke(role, &permission(change))?,
            Action::Unknown => return Err(AuthRefusal::InvalidChange),
        }
        self.revision += 1;
        Ok(())
    }

    /// Replaces the rates of a user. This changes no right, and so keeps the revision.
    ///
    /// # Errors
    /// When there is no such user.
    pub fn set_rates(&mut self, rates: &SetRates) -> Result<(), AuthRefusal> {
        let user = self.users.get_mut(rates.user.as_bytes()).ok_or(AuthRefusal::UserNotFound)?;
        Arc::make_mut(user).rates =
            Rates { requests: rates.requests, write_bytes: rates.write_bytes };
        Ok(())
    }

    fn enable(&mut self, token_key: Bytes) -> Result<(), AuthRefusal> {
        if !self.is_enabled() {
            let is_root = self.has_role(ROOT, ROOT).map_err(|_| AuthRefusal::RootUserMissing)?;
            require(is_root, AuthRefusal::RootRoleMissing)?;
            (self.enabled_at, self.token_key) = (self.revision, token_key);
        }
        Ok(())
    }

    fn add_user(&mut self, name: &str, password_hash: Option<Bytes>) -> Result<(), AuthRefusal> {
        require(!name.is_empty(), AuthRefusal::UserEmpty)?;
        require(self.user(name.as_bytes()).is_none(), AuthRefusal::UserExists)?;
        require_room(name, self.users.len())?;
        let (password_revision, rights_revision) = (self.revision + 1, self.revision + 1);
        let user = User { password_hash, password_revision, rights_revision, ..User::default() };
        self.users.insert(name.to_owned().into(), Arc::new(user));
        Ok(())
    }

    fn add_role(&mut self, name: &str) -> Result<(), AuthRefusal> {
        require(!name.is_empty(), AuthRefusal::RoleEmpty)?;
        require(self.role(name).is_none(), AuthRefusal::RoleExists)?;
        require_room(name, self.roles.len())?;
        self.roles.insert(name.to_owned(), Arc::default());
        Ok(())
    }

    fn grant(&mut self, role: &str, new: Permission) -> Result<(), AuthRefusal> {
        let is_empty =
            matches!(Span::new(&new.key, &new.range_end), Span::From(a, Some(b)) if a == b);
        require(!new.key.is_empty() && !is_empty, AuthRefusal::InvalidChange)?;
        let granted = self.changed_permissions(role)?;
        match position(granted, &new) {
            Some(at) => granted[at] = new,
            None => {
                require_room(role, granted.len())?;
                granted.insert(granted.partition_point(|it| it.key <= new.key), new);
            }
        }
        self.change_holders(role, |_| ());
        Ok(())
    }

    fn revoke(&mut self, role: &str, revoked: &Permission) -> Result<(), AuthRefusal> {
        let granted = self.role(role).ok_or(AuthRefusal::RoleNotFound)?;
        let at = position(granted, revoked).ok_or(AuthRefusal::PermissionNotGranted)?;
        self.changed_permissions(role)?.remove(at);
        self.change_holders(role, |_| ());
        Ok(())
    }

    fn changed_permissions(&mut self, role: &str) -> Result<&mut Vec<Permission>, AuthRefusal> {
        let role = Arc::make_mut(self.roles.get_mut(role).ok_or(AuthRefusal::RoleNotFound)?);
        role.ranges = Cached::default();
        Ok(&mut role.permissions)
    }

    fn has_role(&self, user: &str, role: &str) -> Result<bool, AuthRefusal> {
        Ok(self.user(user.as_bytes()).ok_or(AuthRefusal::UserNotFound)?.roles.contains(role))
    }

    /// Returns a user whose rights change with the next revision.
    fn changed_user(&mut self, name: &str) -> Result<&mut User, AuthRefusal> {
        let user = self.users.get_mut(name.as_bytes()).ok_or(AuthRefusal::UserNotFound)?;
        Ok(with_new_rights(user, self.revision + 1))
    }

    /// Changes the rights of all users that have a role.
    fn change_holders(&mut self, role: &str, change: impl Fn(&mut User)) {
        for user in self.users.values_mut().filter(|user| user.roles.contains(role)) {
            change(with_new_rights(user, self.revision + 1));
        }
    }
}

fn with_new_rights(user: &mut Arc<User>, revision: u64) -> &mut User {
    let user = Arc::make_mut(user);
    (user.rights_revision, user.rights) = (revision, Cached::default());
    user
}

fn permission(change: &AuthChange) -> Permission {
    let [key, range_end] = [&change.key, &change.range_end].map(|it| Bytes::copy_from_slice(it));
    Permission { permission_type: change.permission_type, key, range_end }
}

fn position(granted: &[Permission], of: &Permission) -> Option<usize> {
    granted.iter().position(|it| (&it.key, &it.range_end) == (&of.key, &of.range_end))
}

fn require_room(name: &str, count: usize) -> Result<(), AuthRefusal> {
    require(name.len() <= NAME_BYTES_MAX && count < AUTH_ITEMS_MAX, AuthRefusal::TooLarge)
}

fn require(holds: bool, refusal: AuthRefusal) -> Result<(), AuthRefusal> {
    if holds { Ok(()) } else { Err(refusal) }
}
