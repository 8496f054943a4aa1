//! The client's methods for users, roles and authentication.

use proto::authpb::{Permission, UserAddOptions};
use proto::etcdserverpb as pb;

use crate::endpoints::Repeat;
use crate::{Client, Error, ToBytes};

impl Client {
    /// Returns the value for the `token` header of a call that bypasses this client, after logging
    /// in if necessary. Returns `None` without credentials, or while authentication is disabled.
    pub async fn token(&self) -> Result<Option<String>, Error> {
        Ok(self.endpoints.token().await?.text().map(str::to_owned))
    }

    /// Returns a replacement for a result of [`Client::token`] that the server has
    /// [rejected](crate::is_token_error). Callers with the same `rejected` token share one login.
    pub async fn renew_token(&self, rejected: Option<&str>) -> Result<Option<String>, Error> {
        let current = self.endpoints.token().await?;
        if current.text() == rejected {
            self.endpoints.login.discard(&current);
        }
        self.token().await
    }

    /// Enables authentication. The user `root` must exist and have the role `root`.
    pub async fn auth_enable(&self) -> Result<pb::AuthEnableResponse, Error> {
        let request = pb::AuthEnableRequest {};
        self.endpoints.call(Repeat::Unsafe, "/etcdserverpb.Auth/AuthEnable", request).await
    }

    /// Disables authentication.
    pub async fn auth_disable(&self) -> Result<pb::AuthDisableResponse, Error> {
        let request = pb::AuthDisableRequest {};
        self.endpoints.call(Repeat::Unsafe, "/etcdserverpb.Auth/AuthDisable", request).await
    }

    /// Returns whether authentication is enabled, and the revision of users and roles.
    pub async fn auth_status(&self) -> Result<pb::AuthStatusResponse, Error> {
        let request = pb::AuthStatusRequest {};
        self.endpoints.call(Repeat::Safe, "/etcdserverpb.Auth/AuthStatus", request).await
    }

    /// Adds a user. A user without a password can be identified only by a client certificate.
    pub async fn user_add(
        &self,
        name: &str,
        password: Option<&str>,
    ) -> Result<pb::AuthUserAddResponse, Error> {
        let request = pb::AuthUserAddRequest {
            name: name.into(),
            password: password.unwrap_or_default().into(),
            options: Some(UserAddOptions { no_password: password.is_none() }),
            hashed_password: String::new(),
        };
        self.endpoints.call(Repeat::Unsafe, "/etcdserverpb.Auth/UserAdd", request).await
    }

    /// Deletes a user.
    pub async fn user_delete(&self, name: &str) -> Result<pb::AuthUserDeleteResponse, Error> {
        let request = pb::AuthUserDeleteRequest { name: name.into() };
        self.endpoints.call(Repeat::Unsafe, "/etcdserverpb.Auth/UserDelete", request).await
    }

    /// Returns a user's roles.
    pub async fn user_get(&self, name: &str) -> Result<pb::AuthUserGetResponse, Error> {
        let request = pb::AuthUserGetRequest { name: name.into() };
        self.endpoints.call(Repeat::Safe, "/etcdserverpb.Auth/UserGet", request).await
    }

    /// Lists the names of all users.
    pub async fn user_list(&self) -> Result<pb::AuthUserListResponse, Error> {
        let request = pb::AuthUserListRequest {};
        self.endpoints.call(Repeat::Safe, "/etcdserverpb.Auth/UserList", request).await
    }

    /// Changes a user's password.
    pub async fn user_change_password(
        &self,
        name: &str,
        password: &str,
    ) -> Result<pb::AuthUserChangePasswordResponse, Error> {
        let request = pb::AuthUserChangePasswordRequest {
            name: name.into(),
            password: password.into(),
            hashed_password: String::new(),
        };
        self.endpoints.call(Repeat::Unsafe, "/etcdserverpb.Auth/UserChangePassword", request).await
    }

    /// Grants a role to a user.
    pub async fn user_grant_role(
        &self,
        user: &str,
        role: &str,
    ) -> Result<pb::AuthUserGrantRoleResponse, Error> {
        let request = pb::AuthUserGrantRoleRequest { user: user.into(), role: role.into() };
        self.endpoints.call(Repeat::Unsafe, "/etcdserverpb.Auth/UserGrantRole", request).await
    }

    /// Revokes a role from a user.
    pub async fn user_revoke_role(
        &self,
        user: &str,
        role: &str,
    ) -> Result<pb::AuthUserRevokeRoleResponse, Error> {
        let request = pb::AuthUserRevokeRoleRequest { name: user.into(), role: role.into() };
        self.endpoints.call(Repeat::Unsafe, "/etcdserverpb.Auth/UserRevokeRole", request).await
    }

    /// Adds a role without permissions.
    pub async fn role_add(&self, name: &str) -> Result<pb::AuthRoleAddResponse, Error> {
        let request = pb::AuthRoleAddRequest { name: name.into() };
        self.endpoints.call(Repeat::Unsafe, "/etcdserverpb.Auth/RoleAdd", request).await
    }

    /// Deletes a role, and revokes it from all users.
    pub async fn role_delete(&self, name: &str) -> Result<pb::AuthRoleDeleteResponse, Error> {
        let request = pb::AuthRoleDeleteRequest { role: name.into() };
        self.endpoints.call(Repeat::Unsafe, "/etcdserverpb.Auth/RoleDelete", request).await
    }

    /// Returns a role's permissions.
    pub async fn role_get(&self, name: &str) -> Result<pb::AuthRoleGetResponse, Error> {
        let request = pb::AuthRoleGetRequest { role: name.into() };
        self.endpoints.call(Repeat::Safe, "/etcdserverpb.Auth/RoleGet", request).await
    }

    /// Lists the names of all roles.
    pub async fn role_list(&self) -> Result<pb::AuthRoleListResponse, Error> {
        let request = pb::AuthRoleListRequest {};
        self.endpoints.call(Repeat::Safe, "/etcdserverpb.Auth/RoleList", request).await
    }

    /// Grants a permission to a role. The client's namespace does not apply to its keys.
    pub async fn role_grant_permission(
        &self,
        role: &str,
        permission: Permission,
    ) -> Result<pb::AuthRoleGrantPermissionResponse, Error> {
        let request =
            pb::AuthRoleGrantPermissionRequest { name: role.into(), perm: Some(permission) };
        self.endpoints.call(Repeat::Unsafe, "/etcdserverpb.Auth/RoleGrantPermission", request).await
    }

    /// Revokes a role's permission for exactly this range; `range_end` is empty for a single key.
    /// The client's namespace does not apply.
    pub async fn role_revoke_permission(
        &self,
        role: &str,
        key: impl ToBytes,
        range_end: impl ToBytes,
    ) -> Result<pb::AuthRoleRevokePermissionResponse, Error> {
        let request = pb::AuthRoleRevokePermissionRequest {
            role: role.into(),
            key: key.into_bytes(),
            range_end: range_end.into_bytes(),
        };
        self.endpoints
            .call(Repeat::Unsafe, "/etcdserverpb.Auth/RoleRevokePermission", request)
            .await
    }
}
