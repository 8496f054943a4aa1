//! The credentials with which a client's call is relayed.
//!
//! The source gives a call without a token the rights of the relay's certificate. So such a call gets
//! an invalid token, unless the client's own certificate names a user who may make it.

use super::authorization::authorized;
use crate::base::limits::TOKEN_BYTES_MAX;
use crate::node::shared::Shared;
use crate::node::source::{Credentials, INVALID_TOKEN};
use crate::rpc::auth::TOKEN_SEPARATOR;
use crate::rpc::call::{self, Caller, status};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue};
use replica::{Auth, AuthRefusal};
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
        let has_certificate = service.config.follow.has_certificate();
        let name =
            self.connection.common_name.clone().filter(|_| service.config.auth.uses_certificates);
        if let Some(name) = name.filter(|name| !name.is_empty())
            && let Some(auth) = service
                .source_rights
                .of(&name, &service.link.source(service).await?.connection)
                .await?
        {
            return Ok(Relayed { sent: Credentials::Root, rights: Some((name, auth)) });
        }
        as_token(has_certificate.then_some(INVALID_TOKEN))
    }
}

impl Relayed {
    /// Returns whether a stream that was opened with `first` may carry these calls.
    pub(super) fn is_sent_like(&self, first: &Relayed) -> bool {
        match (&self.rights, &first.rights) {
            (Some((_, now)), Some((_, then))) => Arc::ptr_eq(now, then),
            (now, then) => now.is_some() == then.is_some(),
        }
    }

    /// Returns whether the relay itself decides about the calls, and sends them with its own login.
    pub(super) fn is_as_root(&self) -> bool {
        self.rights.is_some()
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

    /// Returns the request to send, if the client may make it or the source decides about that.
    pub(super) async fn authorized(
        &self,
        service: &Shared,
        method: &str,
        request: Bytes,
    ) -> Result<Bytes, Status> {
        match &self.rights {
            Some((name, auth)) => {
                Box::pin(authorized(service, (name, auth), method, request)).await
            }
            None => Ok(request),
        }
    }
}
