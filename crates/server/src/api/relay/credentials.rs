//! The credentials with which a client's call is relayed.
//!
//! The source gives a call without a token the rights of the relay's certificate. So such a call gets
//! an invalid token, unless the client's own certificate names a user who may make it, or the
//! source has no authentication and refuses all tokens.

use super::Target;
use super::authorization::authorized;
use crate::base::limits::TOKEN_BYTES_MAX;
use crate::node::handle::MemberHandle;
use crate::node::standby::source::{Authentication, Credentials, Freshness, INVALID_TOKEN};
use crate::rpc::call::{self, Caller, status};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue};
use proto::texts;
use replica::{Actor, Auth, AuthRefusal};
use std::mem::discriminant;
use std::sync::Arc;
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
    authority: Authority,
}

/// The party that authorizes a client's calls.
enum Authority {
    /// The source, by the token that is sent.
    Source,
    /// The relay, with the rights of this user. It sends the calls as root.
    Relay(Bytes, Arc<Auth>),
    /// Neither, because the source has no authentication. The calls are sent without a token, so
    /// they would get the rights of the relay's certificate if authentication were enabled.
    None,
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

    /// Returns whether the client has a current token of this cluster, which the source cannot know.
    pub(super) fn has_own_token(&self, service: &MemberHandle) -> bool {
        let (identifier, state) = (service.access.identifier(), service.published.load());
        self.token
            .as_ref()
            .is_some_and(|it| identifier.has_issued(it.as_bytes(), &state.cluster.auth))
    }

    pub(super) fn headers(&self) -> HeaderMap {
        let header = (http::HeaderName::from_static("hasleader"), HeaderValue::from_static("true"));
        HeaderMap::from_iter(self.requires_leader.then_some(header))
    }

    /// Decides how a call of this RPC is sent.
    pub(super) async fn credentials(
        &self,
        service: &MemberHandle,
        target: Target,
    ) -> Result<Relayed, Status> {
        let as_token =
            |token| Ok(Relayed { sent: Credentials::Token(token), authority: Authority::Source });
        if target.is_login() {
            return as_token(None);
        }
        if let Some(relayed) = self.by_own_users(service).await? {
            return Ok(relayed);
        }
        if let Some(token) = &self.token {
            return as_token(Some(source_token(token.as_bytes())));
        }
        let has_certificate = service.config.follow.has_certificate();
        let name =
            self.connection.common_name.clone().filter(|_| service.config.auth.uses_certificates);
        let name = name.filter(|name| !name.is_empty());
        if name.is_none() && !has_certificate {
            return as_token(None);
        }
        // With cached rights, a client that has just lost them could grant them to itself again.
        let freshness = if target.changes_users() { Freshness::Current } else { Freshness::Cached };
        let (source, rights) =
            (service.standby.link().source(service).await?, service.standby.source_rights());
        match (rights.authentication(&source, freshness).await?, name) {
            (Authentication::Enabled, Some(name)) => {
                let auth = rights.of(&name, &source.connection, freshness).await?;
                Ok(Relayed { sent: Credentials::Root, authority: Authority::Relay(name, auth) })
            }
            (Authentication::DisabledRefusingTokens, _) => {
                Ok(Relayed { sent: Credentials::Token(None), authority: Authority::None })
            }
            _ => as_token(has_certificate.then_some(INVALID_TOKEN)),
        }
    }

    /// Lets this cluster's own users decide, if it has any and the source would allow every call.
    async fn by_own_users(&self, service: &MemberHandle) -> Result<Option<Relayed>, Status> {
        let cluster = Arc::clone(&service.published.load().cluster);
        let (following, auth) = (&cluster.following, &cluster.auth);
        let has_own =
            following.keeps_users() || following.is_in_first_copy() || following.is_primary();
        if !has_own || !auth.is_enabled() {
            return Ok(None);
        }
        let (source, rights) =
            (service.standby.link().source(service).await?, service.standby.source_rights());
        if rights.authentication(&source, Freshness::Cached).await? == Authentication::Enabled {
            return Ok(None);
        }
        let token = self.token.as_ref().map(HeaderValue::as_bytes);
        match service.access.identifier().identify((&self.connection, token), auth)? {
            Actor::User { name, .. } => Ok(Some(Relayed {
                sent: Credentials::Token(None),
                authority: Authority::Relay(name, Arc::clone(auth)),
            })),
            _ => Err(status::denied(AuthRefusal::UserEmpty)),
        }
    }
}

impl Relayed {
    /// Returns whether a stream that was opened with `first` may carry these calls.
    pub(super) fn is_sent_like(&self, first: &Relayed) -> bool {
        match (&self.authority, &first.authority) {
            (Authority::Relay(_, now), Authority::Relay(_, then)) => Arc::ptr_eq(now, then),
            (now, then) => discriminant(now) == discriminant(then),
        }
    }

    /// Returns whether the calls are sent with the relay's own login or certificate.
    pub(super) fn is_as_root(&self) -> bool {
        !matches!(self.authority, Authority::Source)
    }

    /// Returns the error that the client would have got from the source.
    pub(super) fn explained(&self, status: Status) -> Status {
        let is_invalid =
            matches!(&self.sent, Credentials::Token(Some(token)) if *token == INVALID_TOKEN);
        if is_invalid && status.message().ends_with(texts::auth::INVALID_TOKEN) {
            status::denied(AuthRefusal::UserEmpty)
        } else {
            status
        }
    }

    /// Returns the request to send, if the client may make it or the source decides about that.
    pub(super) async fn authorized(
        &self,
        service: &MemberHandle,
        method: &str,
        request: Bytes,
    ) -> Result<Bytes, Status> {
        match &self.authority {
            Authority::Relay(name, auth) => {
                Box::pin(authorized(service, (name, auth), method, request)).await
            }
            Authority::Source | Authority::None => Ok(request),
        }
    }
}

/// Returns a client's token as it is sent to the source.
pub(super) fn source_token(token: &[u8]) -> HeaderValue {
    let token = Some(token).filter(|it| (1..=TOKEN_BYTES_MAX).contains(&it.len()));
    token.and_then(|it| HeaderValue::from_bytes(it).ok()).unwrap_or(INVALID_TOKEN)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::tests::with_relay;
    use futures_util::FutureExt as _;
    use futures_util::future::maybe_done;
    use replica::{EtcdAuth, Phase, ROOT, ReadState};

    fn client_with(name: &'static str, value: &str) -> Client {
        let mut caller = Caller::default();
        caller.metadata.insert(name, value.parse().unwrap());
        Client::of(&caller)
    }

    #[test]
    fn token_beyond_the_limit_is_sent_as_invalid_and_not_as_its_prefix() {
        let longest = "t".repeat(TOKEN_BYTES_MAX);
        let sent = |token| source_token(client_with("token", token).token.unwrap().as_bytes());
        assert!(sent(&longest) == longest);
        assert!(sent(&format!("{longest}t")) == INVALID_TOKEN);
    }

    #[test]
    fn requirement_of_a_leader_is_passed_on() {
        assert!(client_with("hasleader", "true").into_caller().requires_leader());
        assert!(!client_with("token", "t").into_caller().requires_leader());
    }

    #[test]
    fn stream_carries_only_calls_of_the_same_authority_and_rights() {
        let by_relay = || Authority::Relay("alice".into(), Arc::default());
        let all = [Authority::Source, Authority::None, by_relay(), by_relay()]
            .map(|authority| Relayed { sent: Credentials::Token(None), authority });
        for (row, now) in all.iter().enumerate() {
            for (column, first) in all.iter().enumerate() {
                assert_eq!(now.is_sent_like(first), row == column, "{row} after {column}");
            }
        }
        assert_eq!(all.map(|it| it.is_as_root()), [false, true, true, true]);
    }

    #[test]
    fn users_guard_an_open_source_only_if_they_are_enabled_and_not_copied() {
        with_relay(async |relay| {
            let (name, roles) = (ROOT.into(), vec![ROOT.to_owned()]);
            let users = vec![proto::authpb::User { name, roles, ..Default::default() }];
            let with_root = EtcdAuth { is_enabled: true, revision: 1, users, roles: Vec::new() };
            let enabled = Arc::new(Auth::from_etcd(with_root).unwrap());
            let anonymous = Client::of(&Caller::default());
            for (is_primary, has_users) in [(true, true), (true, false), (false, true)] {
                let change = |state: &mut ReadState| {
                    let cluster = Arc::make_mut(&mut state.cluster);
                    cluster.auth = if has_users { Arc::clone(&enabled) } else { Arc::default() };
                    if is_primary {
                        cluster.following.phase = Phase::default();
                    }
                };
                // The first poll reads the state.
                let mut decision = relay.in_state(change, || {
                    let mut decision = Box::pin(maybe_done(anonymous.by_own_users(&relay.0)));
                    decision.as_mut().now_or_never();
                    decision
                });
                decision.as_mut().await;
                let refusal = decision.as_mut().take_output().unwrap().err().map(|it| it.code());
                let expected = (is_primary && has_users).then_some(tonic::Code::InvalidArgument);
                assert_eq!(refusal, expected, "primary: {is_primary}, users: {has_users}");
            }
        });
    }
}
