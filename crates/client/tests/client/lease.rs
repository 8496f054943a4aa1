//! When the holder of a lease learns that it is lost, tested on servers that are slow or do not renew it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use proto::etcdserverpb::lease_server::{Lease, LeaseServer};
use proto::etcdserverpb::*;
use raft_kv_client::{Client, Error, Options};
use tokio::net::TcpListener;
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status, Streaming};

/// Longer than anything takes that happens at all.
const LIMIT: Duration = Duration::from_secs(20);
const TTL: i64 = 2;

/// A server that grants leases.
struct FakeServer {
    /// The seconds that it grants, and the time after which it says so.
    grant: (i64, Duration),
    /// The seconds with which it responds to a renewal, if it does: 0 if there is no such lease.
    renewal: Option<i64>,
    /// Whether the next revocation times out.
    times_out: AtomicBool,
}

#[tonic::async_trait]
impl Lease for FakeServer {
    type LeaseKeepAliveStream = tokio_stream::Once<Result<LeaseKeepAliveResponse, Status>>;

    async fn lease_grant(
        &self,
        _: Request<LeaseGrantRequest>,
    ) -> Result<Response<LeaseGrantResponse>, Status> {
        let (ttl, delay) = self.grant;
        sleep(delay).await;
        Ok(Response::new(LeaseGrantResponse { id: 7, ttl, ..Default::default() }))
    }

    async fn lease_revoke(
        &self,
        _: Request<LeaseRevokeRequest>,
    ) -> Result<Response<LeaseRevokeResponse>, Status> {
        if self.times_out.swap(false, Ordering::SeqCst) {
            return Err(Status::unavailable("etcdserver: request timed out"));
        }
        Err(Status::not_found("etcdserver: requested lease not found"))
    }

    async fn lease_keep_alive(
        &self,
        _: Request<Streaming<LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        let Some(ttl) = self.renewal else { return std::future::pending().await };
        let renewed = LeaseKeepAliveResponse { ttl, ..Default::default() };
        Ok(Response::new(tokio_stream::once(Ok(renewed))))
    }

    async fn lease_time_to_live(
        &self,
        _: Request<LeaseTimeToLiveRequest>,
    ) -> Result<Response<LeaseTimeToLiveResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn lease_leases(
        &self,
        _: Request<LeaseLeasesRequest>,
    ) -> Result<Response<LeaseLeasesResponse>, Status> {
        Err(Status::unimplemented(""))
    }
}

async fn client(grant: (i64, Duration), renewal: Option<i64>) -> Client {
    client_of(FakeServer { grant, renewal, times_out: false.into() }).await
}

async fn client_of(server: FakeServer) -> Client {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let service = LeaseServer::new(server);
    let server = tonic::transport::Server::builder();
    tokio::spawn(server.serve_with_incoming(service, TcpListenerStream::new(listener)));
    Client::with_options(address, Options::default().request_timeout(LIMIT)).unwrap()
}

#[tokio::test]
async fn a_lease_that_nobody_renews_is_lost_when_its_time_is_up() {
    let start = Instant::now();
    let lease = client((TTL, Duration::ZERO), None).await.keep_lease(TTL).await.unwrap();
    assert_eq!(lease.id(), 7);
    timeout(LIMIT, lease.lost()).await.unwrap();
    assert!(lease.is_lost());
    assert!(start.elapsed() >= Duration::from_secs(2), "it was given up too early");
}

#[tokio::test]
async fn a_lease_that_is_gone_is_lost_and_revoked_all_the_same() {
    let lease = client((TTL, Duration::ZERO), Some(0)).await.keep_lease(TTL).await.unwrap();
    timeout(LIMIT, lease.lost()).await.unwrap();
    assert!(lease.is_lost());
    lease.revoke().await.unwrap();
}

/// Another client may have granted a chosen id again, and a repetition would delete its keys.
#[tokio::test]
async fn revocation_with_an_unknown_outcome_is_repeated_unless_the_id_was_chosen() {
    let server =
        || FakeServer { grant: (600, Duration::ZERO), renewal: Some(600), times_out: true.into() };
    client_of(server()).await.keep_lease(600).await.unwrap().revoke().await.unwrap();
    let chosen = client_of(server()).await.keep_lease_with_id(7, 600).await.unwrap();
    for error in
        [chosen.revoke().await.err(), client_of(server()).await.revoke_lease(7).await.err()]
    {
        assert!(matches!(error, Some(Error::OutcomeUnknown { .. })), "{error:?}");
    }
}

/// The response waited for an election, say: a third of the time-to-live later would be too late.
#[tokio::test]
async fn a_lease_is_renewed_in_time_after_a_late_response() {
    let client = client((6, Duration::from_millis(4100)), Some(600)).await;
    let lease = client.keep_lease(6).await.unwrap();
    assert!(timeout(Duration::from_millis(2200), lease.lost()).await.is_err());
}
