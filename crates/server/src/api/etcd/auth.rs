//! The service `etcdserverpb.Auth`: logins, users and roles.

use crate::api::execution::audit_subjects;
use crate::api::execution::writes;
use crate::api::routing::access::authorize;
use crate::api::routing::root_password;
use crate::api::routing::rpc_table::{Rpc, Rule, Scope};
use crate::base::fair_queue::Holder;
use crate::base::limits::RECORDED_KEY_BYTES;
use crate::base::logging::{SECURITY, key_text};
use crate::net::budget::account::Account;
use crate::node::client;
use crate::node::handle::MemberHandle;
use crate::rpc::auth::simple_token::SimpleToken;
use crate::rpc::call::audit::{Kind, OF_TASK, without_password};
use crate::rpc::call::{Call, Caller, Client, status};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use prost::Message;
use proto::authpb::{self, permission};
use proto::etcdserverpb as pb;
use proto::texts::auth::NOT_ENABLED;
use replica::{Action, Actor, Auth, AuthRefusal, Permission, ROOT, Reply, RequestKind};
use std::sync::Arc;
use tonic::Status;
use tracing::{info, warn};
use wire::log::AuthChange;
use wire::log::auth_change::Action as Change;

/// The response to every change: they all have a header and nothing else.
type Changed = pb::AuthEnableResponse;

/// The RPCs of `etcdserverpb.Auth`.
pub const RPCS: &[Rpc] = &[
    Rpc::unary("Authenticate", Rule::Open, &["auth/authenticate"], |it, by, message, call| {
        let account = Arc::clone(&call.budget.account);
        call.respond_in_task(message, |request| Served::new(it, by).login(request, account));
    })
    .scope(Scope::Login)
    .about(Kind::Administration, audit_subjects::login),
    Rpc::unary("AuthStatus", Rule::Open, &["auth/status"], |it, by, message, call| {
        serve(it, by, message, call, Served::status);
    }),
    Rpc::unary("AuthEnable", Rule::Admin, &["auth/enable"], |it, by, message, call| {
        serve(it, by, message, call, Served::enable);
    }),
    Rpc::unary("AuthDisable", Rule::Admin, &["auth/disable"], |it, by, message, call| {
        serve(it, by, message, call, Served::disable);
    }),
    Rpc::unary("UserAdd", Rule::Admin, &["auth/user/add"], |it, by, message, call| {
        serve(it, by, message, call, Served::add_user);
    })
    .about(Kind::Administration, audit_subjects::user),
    Rpc::unary("UserGet", Rule::User, &["auth/user/get"], |it, by, message, call| {
        serve_list(it, by, message, call, Served::get_user);
    }),
    Rpc::unary("UserList", Rule::Admin, &["auth/user/list"], |it, by, message, call| {
        serve_list(it, by, message, call, Served::list_users);
    }),
    Rpc::unary("UserDelete", Rule::Admin, &["auth/user/delete"], |it, by, message, call| {
        serve(it, by, message, call, Served::delete_user);
    })
    .about(Kind::Administration, audit_subjects::user),
    Rpc::unary(
        "UserChangePassword",
        Rule::Admin,
        &["auth/user/changepw"],
        |it, by, message, call| {
            serve(it, by, message, call, Served::change_password);
        },
    )
    .about(Kind::Administration, audit_subjects::user),
    Rpc::unary("UserGrantRole", Rule::Admin, &["auth/user/grant"], |it, by, message, call| {
        serve(it, by, message, call, Served::grant_role);
    })
    .about(Kind::Administration, audit_subjects::user_and_role),
    Rpc::unary("UserRevokeRole", Rule::Admin, &["auth/user/revoke"], |it, by, message, call| {
        serve(it, by, message, call, Served::revoke_role);
    })
    .about(Kind::Administration, audit_subjects::user_and_role),
    Rpc::unary("RoleAdd", Rule::Admin, &["auth/role/add"], |it, by, message, call| {
        serve(it, by, message, call, Served::add_role);
    })
    .about(Kind::Administration, audit_subjects::role),
    Rpc::unary("RoleGet", Rule::User, &["auth/role/get"], |it, by, message, call| {
        serve_list(it, by, message, call, Served::get_role);
    }),
    Rpc::unary("RoleList", Rule::Admin, &["auth/role/list"], |it, by, message, call| {
        serve_list(it, by, message, call, Served::list_roles);
    }),
    Rpc::unary("RoleDelete", Rule::Admin, &["auth/role/delete"], |it, by, message, call| {
        serve(it, by, message, call, Served::delete_role);
    })
    .about(Kind::Administration, audit_subjects::role),
    Rpc::unary(
        "RoleGrantPermission",
        Rule::Admin,
        &["auth/role/grant"],
        |it, by, message, call| {
            serve(it, by, message, call, Served::grant);
        },
    )
    .about(Kind::Administration, audit_subjects::granted),
    Rpc::unary(
        "RoleRevokePermission",
        Rule::Admin,
        &["auth/role/revoke"],
        |it, by, message, call| {
            serve(it, by, message, call, Served::revoke);
        },
    )
    .about(Kind::Administration, audit_subjects::revoked),
];

fn serve<Q, A, F>(
    service: &Arc<MemberHandle>,
    caller: &Caller,
    message: Bytes,
    call: Call,
    handler: fn(Served, Q) -> F,
) where
    Q: Message + Default,
    A: Message + 'static,
    F: Future<Output = Result<A, Status>> + Send + 'static,
{
    call.respond_in_task(message, |request| handler(Served::new(service, caller), request));
}

fn serve_list<Q, A, F>(
    service: &Arc<MemberHandle>,
    caller: &Caller,
    message: Bytes,
    call: Call,
    handler: fn(Served, Q) -> F,
) where
    Q: Message + Default + Clone + 'static,
    A: Message + 'static,
    F: Future<Output = Result<A, Status>> + Send + 'static,
{
    let served = Served::new(service, caller);
    call.respond_to_read_in_task(message, move |request| handler(served.clone(), request));
}

/// One call of the service.
#[derive(Clone)]
struct Served {
    service: Arc<MemberHandle>,
    client: Arc<Client>,
    actor: Actor,
}

impl Served {
    fn new(service: &Arc<MemberHandle>, caller: &Caller) -> Served {
        let (service, client) = (Arc::clone(service), Arc::clone(&caller.client));
        Served { service, client, actor: caller.actor.clone() }
    }

    async fn login(
        self,
        request: pb::AuthenticateRequest,
        account: Arc<Account>,
    ) -> Result<pb::AuthenticateResponse, Status> {
        let result = self.try_login(&request).await;
        if result.is_ok() {
            account.note_login(&request.name);
        }
        let is_known =
            self.service.published.load().cluster.auth.user(request.name.as_bytes()).is_some();
        if is_known && let Ok(Some(audited)) = OF_TASK.try_with(Option::clone) {
            _ = audited.known_user.set(());
        }
        let name = if is_known { &request.name } else { without_password(&request.name) };
        let name = &name[..name.floor_char_boundary(RECORDED_KEY_BYTES)];
        let wrong = [status::authentication_failed(), no_password_user()];
        if result
            .as_ref()
            .is_err_and(|error| wrong.iter().any(|it| it.message() == error.message()))
            && let Some(not_logged) = self.service.access.count_failed_login()
        {
            warn!(target: SECURITY, name, client = %self.client, not_logged, "login failed: wrong name or password");
        }
        result
    }

    async fn try_login(
        &self,
        request: &pb::AuthenticateRequest,
    ) -> Result<pb::AuthenticateResponse, Status> {
        // An operator needs the status most when there is no leader. If this member has missed a
        // password change, the token ends wherever that change is known.
        tokio::select! {
            biased;
            () = self.service.leader_missed() => {}
            read = self.read(None) => return self.login_with(&read?.1, request).await,
        }
        let auth = Arc::clone(&self.service.published.load().cluster.auth);
        if let Ok(response) = self.login_with(&auth, request).await {
            return Ok(response);
        }
        self.login_with(&self.read(None).await?.1, request).await
    }

    async fn login_with(
        &self,
        auth: &Auth,
        request: &pb::AuthenticateRequest,
    ) -> Result<pb::AuthenticateResponse, Status> {
        if !auth.is_enabled() {
            return Err(Status::failed_precondition(format!("etcdserver: {NOT_ENABLED}")));
        }
        let pb::AuthenticateRequest { name, password } = request;
        let user = auth.user(name.as_bytes()).ok_or_else(status::authentication_failed)?;
        let hash = user.password_hash.clone().ok_or_else(no_password_user)?;
        let _turn = self.client.login_turn.lock().await;
        // The name is only claimed, so wrong passwords for it must not delay its own hosts.
        let host = self.client.address.map(|it| format!("@{}", it.ip())).unwrap_or_default();
        let holder = Holder { user: format!("{name}{host}").into(), client: self.client.address };
        if !self.service.access.passwords().verify(holder, password, hash.clone()).await? {
            return Err(status::authentication_failed());
        }
        // The newest revision, so that a JWT is not old on arrival after a long wait for bcrypt.
        let state = self.service.published.load_full();
        let user = state.cluster.auth.user(name.as_bytes());
        if !state.cluster.auth.is_enabled()
            || user.is_none_or(|user| user.password_hash != Some(hash))
        {
            return Err(status::authentication_failed());
        }
        let header = Some(self.service.header_of(&state));
        let token = self.service.access.identifier().issue(name, &state.cluster.auth)?;
        Ok(pb::AuthenticateResponse { header, token })
    }

    async fn status(self, _: pb::AuthStatusRequest) -> Result<pb::AuthStatusResponse, Status> {
        let (header, auth) = self.read(None).await?;
        Ok(pb::AuthStatusResponse {
            header,
            enabled: auth.is_enabled(),
            auth_revision: auth.revision(),
        })
    }

    async fn enable(self, _: pb::AuthEnableRequest) -> Result<Changed, Status> {
        let secret =
            SimpleToken::new_key().ok_or_else(|| Status::internal("cannot generate a key"))?;
        self.change(Change::Enable, AuthChange { secret, ..Default::default() }).await
    }

    async fn disable(self, _: pb::AuthDisableRequest) -> Result<Changed, Status> {
        self.change(Change::Disable, AuthChange::default()).await
    }

    async fn add_user(self, request: pb::AuthUserAddRequest) -> Result<Changed, Status> {
        let has_no_password = request.options.is_some_and(|options| options.no_password);
        let secret =
            if has_no_password { Bytes::new() } else { self.hash(request.password).await? };
        let change = AuthChange { secret, has_no_password, ..of_user(request.name) };
        self.change(Change::AddUser, change).await
    }

    async fn get_user(
        self,
        request: pb::AuthUserGetRequest,
    ) -> Result<pb::AuthUserGetResponse, Status> {
        let (header, auth) = self.read(Some(Action::ReadUser(&request.name))).await?;
        let user = auth.user(request.name.as_bytes());
        let user = user.ok_or_else(|| status::denied(AuthRefusal::UserNotFound))?;
        Ok(pb::AuthUserGetResponse { header, roles: user.roles.iter().cloned().collect() })
    }

    async fn list_users(
        self,
        _: pb::AuthUserListRequest,
    ) -> Result<pb::AuthUserListResponse, Status> {
        let (header, auth) = self.read(Some(Action::Administer)).await?;
        Ok(pb::AuthUserListResponse { header, users: auth.user_names().collect() })
    }

    async fn delete_user(self, request: pb::AuthUserDeleteRequest) -> Result<Changed, Status> {
        self.change(Change::DeleteUser, of_user(request.name)).await
    }

    async fn change_password(
        self,
        request: pb::AuthUserChangePasswordRequest,
    ) -> Result<Changed, Status> {
        let secret = match request.password.is_empty() {
            true => BASE64.decode(request.hashed_password).map_err(|_| no_password_user())?.into(),
            false => self.hash(request.password).await?,
        };
        self.change(Change::ChangePassword, AuthChange { secret, ..of_user(request.name) }).await
    }

    async fn grant_role(self, request: pb::AuthUserGrantRoleRequest) -> Result<Changed, Status> {
        self.change(Change::GrantRole, AuthChange { role: request.role, ..of_user(request.user) })
            .await
    }

    async fn revoke_role(self, request: pb::AuthUserRevokeRoleRequest) -> Result<Changed, Status> {
        self.change(Change::RevokeRole, AuthChange { role: request.role, ..of_user(request.name) })
            .await
    }

    async fn add_role(self, request: pb::AuthRoleAddRequest) -> Result<Changed, Status> {
        self.change(Change::AddRole, of_role(request.name)).await
    }

    async fn get_role(
        self,
        request: pb::AuthRoleGetRequest,
    ) -> Result<pb::AuthRoleGetResponse, Status> {
        let (header, auth) = self.read(Some(Action::ReadRole(&request.role))).await?;
        let granted =
            auth.role(&request.role).ok_or_else(|| status::denied(AuthRefusal::RoleNotFound))?;
        let permission_type = permission::Type::Readwrite.into();
        let everything =
            [Permission { permission_type, key: Bytes::new(), range_end: "\0".into() }];
        let convert = |Permission { permission_type, key, range_end }| authpb::Permission {
            perm_type: permission_type,
            key,
            range_end,
        };
        let granted = if request.role == ROOT { &everything } else { granted };
        Ok(pb::AuthRoleGetResponse { header, perm: granted.iter().cloned().map(convert).collect() })
    }

    async fn list_roles(
        self,
        _: pb::AuthRoleListRequest,
    ) -> Result<pb::AuthRoleListResponse, Status> {
        let (header, auth) = self.read(Some(Action::Administer)).await?;
        Ok(pb::AuthRoleListResponse { header, roles: auth.role_names().collect() })
    }

    async fn delete_role(self, request: pb::AuthRoleDeleteRequest) -> Result<Changed, Status> {
        self.change(Change::DeleteRole, of_role(request.role)).await
    }

    async fn grant(self, request: pb::AuthRoleGrantPermissionRequest) -> Result<Changed, Status> {
        let missing = || Status::invalid_argument("etcdserver: permission not given");
        let authpb::Permission { perm_type, key, range_end } = request.perm.ok_or_else(missing)?;
        let change =
            AuthChange { permission_type: perm_type, key, range_end, ..of_role(request.name) };
        self.change(Change::GrantPermission, change).await
    }

    async fn revoke(self, request: pb::AuthRoleRevokePermissionRequest) -> Result<Changed, Status> {
        let pb::AuthRoleRevokePermissionRequest { role, key, range_end } = request;
        self.change(Change::RevokePermission, AuthChange { key, range_end, ..of_role(role) }).await
    }

    /// Returns the users and roles with every acknowledged change, if the actor may read them.
    async fn read(
        &self,
        action: Option<Action<'_>>,
    ) -> Result<(Option<pb::ResponseHeader>, Arc<Auth>), Status> {
        client::read_barrier().await?;
        let state = self.service.published.load();
        action.map_or(Ok(()), |action| authorize(&state, &self.actor, action))?;
        Ok((Some(self.service.header_of(&state)), Arc::clone(&state.cluster.auth)))
    }

    async fn hash(&self, password: String) -> Result<Bytes, Status> {
        self.service.access.passwords().hash(password, self.service.config.auth.bcrypt_cost).await
    }

    async fn change(&self, action: Change, change: AuthChange) -> Result<Changed, Status> {
        let Served { service, actor, client } = self;
        writes::until_level_allows(service, RequestKind::AuthChange).await;
        let change = AuthChange { action: action.into(), ..change };
        root_password::check_auth_change(service, &change).await?;
        let proposal =
            writes::proposal(service, actor, RequestKind::AuthChange, &change.encode_to_vec())?;
        let (by, client) = (Holder::of(actor).user, Arc::clone(client));
        let committed = writes::commit(service, proposal);
        // In a task of its own, so that a client cannot avoid the line by cancelling its call.
        let changed = tokio::spawn(async move {
            let reply = committed.await;
            log_change(&change, (&by, &client), &reply);
            reply
        });
        match changed.await.map_err(|_| status::dropped())? {
            Reply::Recorded => {
                Ok(Changed { header: Some(service.header_of(&service.published.load())) })
            }
            reply => Err(status::failed(&reply, status::Access::Write)),
        }
    }
}

fn log_change(change: &AuthChange, (by, client): (&[u8], &Client), reply: &Reply) {
    let message = match reply {
        Reply::Recorded => "changed users, roles or authentication",
        Reply::OutcomeUnknown | Reply::TimedOut => {
            "may have changed users, roles or authentication"
        }
        _ => return,
    };
    let text = |bytes: &[u8]| (!bytes.is_empty()).then(|| key_text(bytes));
    let permission = permission::Type::try_from(change.permission_type).ok();
    info!(
        target: SECURITY,
        action = change.action().as_str_name().to_lowercase(),
        name = text(change.user.as_bytes()),
        role = text(change.role.as_bytes()),
        permission = permission.filter(|_| change.action() == Change::GrantPermission).map(|it| it.as_str_name()),
        key = text(&change.key),
        range_end = text(&change.range_end),
        by = text(by),
        %client,
        "{message}"
    );
}

fn of_user(user: String) -> AuthChange {
    AuthChange { user, ..AuthChange::default() }
}

fn of_role(role: String) -> AuthChange {
    AuthChange { role, ..AuthChange::default() }
}

fn no_password_user() -> Status {
    Status::unknown("auth: authentication failed, password was given for no password user")
}
