//! The credentials with which a client's call is relayed.
//!
//! The source gives a call without a token the rights of the relay's certificate. So such a call gets
//! an invalid token, unless the client's own certificate names a user who may make it.

use crate::api::kv::steps;
use crate::base::limits::{TOKEN_BYTES_MAX, TXN_STEPS_DECODED_MAX};
use crate::node::shared::Shared;
use crate::node::source::{Credentials, INVALID_TOKEN, SourceConnection};
use crate::rpc::auth::TOKEN_SEPARATOR;
use crate::rpc::call::{self, Caller, decode, status};
use bytes::Bytes;
use follow::Source;
use http::{HeaderMap, HeaderValue};
use proto::{etcdserverpb as pb, v3electionpb, v3lockpb};
use replica::{Action, Actor, Auth, AuthRefusal, LeaseChecks};
use std::sync::Arc;
use store::{Command, DeleteRange, LeaseId, Span};
use tonic::Status;

/// The parts of a caller that a relayed call needs.
pub(super) struct Client {
    connection: Arc<call::Client>,
    token: Option<HeaderValue>,
    requires_leader: bool,
}

/// The way in which one client's calls are sent.
pub(super) struct Relayed {
    pub(super) sent: Credentials,
    /// The user for whom they are sent as root, and its rights.
    rights: Option<(Bytes, Arc<Auth>)>,
}

impl Client {
    pub(super) fn of(caller: &Caller) -> Client {
        let token = caller.token().map(|it| &it[..it.len().min(TOKEN_BYTES_MAX + 1)]);
        Client {
            connection: Arc::clone(&caller.client),
            token: token.map(|it| HeaderValue::from_bytes(it).unwrap_or(INVALID_TOKEN)),
            requires_leader: caller.requires_leader(),
        }
    }

    pub(super) fn into_caller(self) -> Caller {
        let mut metadata = self.headers();
        metadata.extend(self.token.map(|token| (http::HeaderName::from_static("token"), token)));
        Caller::new(&self.connection, metadata)
    }

    pub(super) fn headers(&self) -> HeaderMap {
        let header = (http::HeaderName::from_static("hasleader"), HeaderValue::from_static("true"));
        HeaderMap::from_iter(self.requires_leader.then_some(header))
    }

    /// Decides how a call of this method is sent.
    pub(super) async fn credentials(
        &self,
        service: &Shared,
        source: &Source<SourceConnection>,
        method: &str,
    ) -> Result<Relayed, Status> {
        let as_token = |token| Ok(Relayed { sent: Credentials::Token(token), rights: None });
        if method == "Authenticate" {
            return as_token(None);
        }
        if let Some(token) = &self.token {
            let theirs = token.as_bytes().split(|byte| *byte == TOKEN_SEPARATOR).next();
            let theirs =
                theirs.filter(|it| !it.is_empty()).and_then(|it| HeaderValue::from_bytes(it).ok());
            return as_token(Some(theirs.unwrap_or(INVALID_TOKEN)));
        }
        let has_certificate = service.config.follow.as_ref().is_some_and(|it| it.has_certificate);
        let name =
            self.connection.common_name.clone().filter(|_| service.config.auth.uses_certificates);
        if let Some(name) = name.filter(|name| !name.is_empty())
            && let Some(auth) = service.source_rights.of(&name, &source.connection).await?
        {
            return Ok(Relayed { sent: Credentials::Root, rights: Some((name, auth)) });
        }
        as_token(has_certificate.then_some(INVALID_TOKEN))
    }
}

impl Relayed {
    /// Returns whether a stream that was opened with `first` may carry these calls.
    pub(super) fn is_sent_like(&self, first: &Relayed) -> bool {
        self.rights.is_some() == first.rights.is_some()
    }

    /// Returns the error that the client would have got from the source.
    pub(super) fn explained(&self, status: Status) -> Status {
        let is_invalid =
            matches!(&self.sent, Credentials::Token(Some(token)) if *token == INVALID_TOKEN);
        if is_invalid && status.message().ends_with("invalid auth token") {
            status::denied(AuthRefusal::UserEmpty)
        } else {
            status
        }
    }

    /// Decides whether the client may send a request of this method, unless the source does.
    pub(super) fn authorize(
        &self,
        service: &Shared,
        method: &str,
        request: &Bytes,
    ) -> Result<(), Status> {
        let Some((name, auth)) = &self.rights else { return Ok(()) };
        let (actor, state) =
            (Actor::User { name: name.clone(), revision: u64::MAX }, service.published.load());
        let allow = |action: Action<'_>| {
            auth.authorize(&actor, action, state.stored(), &mut LeaseChecks::default())
                .map_err(status::denied)
        };
        if allow(Action::Administer).is_ok() {
            Ok(())
        } else {
            authorize(method, request.clone(), &allow)
        }
    }
}

/// Asks `allow` about everything that a request does. Long because it has one arm for each method.
fn authorize(
    method: &str,
    request: Bytes,
    allow: &dyn Fn(Action<'_>) -> Result<(), Status>,
) -> Result<(), Status> {
    let write = |key: Bytes, range_end: Bytes| {
        allow(Action::Command(&Command::DeleteRange(DeleteRange { key, range_end, prev_kv: true })))
    };
    let claims =
        |name: Bytes| -> [Bytes; 2] { [b"/", b"0"].map(|end| [&name[..], end].concat().into()) };
    let claim = |name, lease| {
        let [first, end] = claims(name);
        write(first, end).and_then(|()| allow(Action::ControlLease(LeaseId(lease))))
    };
    match method {
        "Range" | "RangeStream" => {
            let range: pb::RangeRequest = decode(request)?;
            allow(Action::Read(Span::new(&range.key, &range.range_end)))
        }
        "Put" => allow(Action::Command(&Command::Put(replica::put(decode(request)?)))),
        "DeleteRange" => {
            allow(Action::Command(&Command::DeleteRange(replica::delete_range(decode(request)?))))
        }
        "Txn" if steps(&request) > TXN_STEPS_DECODED_MAX => {
            Err(status::refused(&store::Refusal::TooManyOps))
        }
        "Txn" => allow(Action::Txn(&replica::txn(decode(request)?))),
        "Watch" => match decode::<pb::WatchRequest>(request)?.request_union {
            Some(pb::watch_request::RequestUnion::CreateRequest(create)) => {
                let key = if create.key.is_empty() { &[0] } else { &create.key[..] };
                allow(Action::Read(Span::new(key, &create.range_end)))
            }
            _ => Ok(()),
        },
        "LeaseRevoke" | "LeaseKeepAlive" => {
            allow(Action::ControlLease(LeaseId(decode::<pb::LeaseRevokeRequest>(request)?.id)))
        }
        "LeaseTimeToLive" => match decode(request)? {
            pb::LeaseTimeToLiveRequest { id, keys: true } => allow(Action::ReadLease(LeaseId(id))),
            pb::LeaseTimeToLiveRequest { .. } => Ok(()),
        },
        "LeaseLeases" => allow(Action::ListLeases),
        "LeaseGrant" | "Status" | "AuthStatus" => Ok(()),
        "UserGet" => allow(Action::ReadUser(&decode::<pb::AuthUserGetRequest>(request)?.name)),
        "RoleGet" => allow(Action::ReadRole(&decode::<pb::AuthRoleGetRequest>(request)?.role)),
        "Lock" => decode(request).and_then(|it: v3lockpb::LockRequest| claim(it.name, it.lease)),
        "Campaign" => {
            decode(request).and_then(|it: v3electionpb::CampaignRequest| claim(it.name, it.lease))
        }
        "Unlock" => write(decode::<v3lockpb::UnlockRequest>(request)?.key, Bytes::new()),
        "Proclaim" | "Resign" => {
            let leader = decode::<v3electionpb::ResignRequest>(request)?.leader.unwrap_or_default();
            write(leader.key, Bytes::new())
                .and_then(|()| allow(Action::ControlLease(LeaseId(leader.lease))))
        }
        "Leader" | "Observe" => {
            let [first, end] = claims(decode::<v3electionpb::LeaderRequest>(request)?.name);
            allow(Action::Read(Span::new(&first, &end)))
        }
        _ => allow(Action::Administer),
    }
}
