//! A lease that lives as long as this program does, and calls that wait for as long as it lives.

use std::future::Future;
use std::time::Duration;

use raft_kv_client::Lease;
use raft_kv_client::transport::Endpoint;
use tokio::time::sleep;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::failure::Failure;
use crate::session::Session;

/// Pause before a request is sent again.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A lease that is renewed in the background.
pub(crate) struct LeaseSession {
    pub(crate) lease: Lease,
    endpoints: Vec<Endpoint>,
}

impl LeaseSession {
    /// Grants a lease of so many seconds, and begins to renew it.
    pub(crate) async fn begin(session: &Session, ttl: i64) -> Result<LeaseSession, Failure> {
        let endpoints = session.parsed_endpoints()?;
        Ok(LeaseSession { lease: session.client()?.keep_lease(ttl).await?, endpoints })
    }

    /// Calls a method that waits, at the first endpoint from this one on that can be connected to. Returns nothing if its
    /// answer did not come.
    pub(crate) async fn call<T, F: Future<Output = Result<T, Status>>>(
        &self,
        first: usize,
        method: impl Fn(Channel) -> F,
    ) -> Result<Option<T>, Failure> {
        let call = async {
            for endpoint in self.endpoints.iter().cycle().skip(first) {
                if let Ok(channel) = endpoint.connect().await {
                    return method(channel).await;
                }
                sleep(RETRY_PAUSE).await;
            }
            Err(Status::unavailable("there is no endpoint"))
        };
        let answer = tokio::select! {
            answer = call => answer,
            () = self.lease.lost() => return Err(Failure::error("session expired")),
        };
        match answer {
            Ok(answer) => Ok(Some(answer)),
            Err(status) if is_final(&status) => Err(Failure::error(status.message())),
            Err(_) => {
                sleep(RETRY_PAUSE).await;
                Ok(None)
            }
        }
    }

    /// Revokes the lease: everything that goes with it is given up.
    pub(crate) async fn end(self) -> Result<(), Failure> {
        Ok(self.lease.revoke().await?)
    }
}

/// Returns whether another endpoint would answer the same. All errors of these methods have one code.
fn is_final(status: &Status) -> bool {
    let of_members = [
        "etcdserver: no leader",
        "etcdserver: leader changed",
        "etcdserver: server stopped",
        "etcdserver: request timed out",
        "etcdserver: member is catching up",
    ];
    let is_unserved = matches!(status.code(), Code::Unimplemented | Code::InvalidArgument);
    let is_answer = status.code() == Code::Unknown
        && std::error::Error::source(status).is_none()
        && !of_members.iter().any(|text| status.message().starts_with(text));
    is_unserved || is_answer
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_of_leader_is_no_answer() {
        assert!(!is_final(&Status::unknown("etcdserver: leader changed")));
        assert!(is_final(&Status::unknown("mutex: session is expired")));
    }
}
