//! When the holder of a lease learns that it is lost, tested on servers that do not renew it.

#![allow(clippy::unwrap_used)]

use std::time::Duration;

use proto::etcdserverpb::lease_server::{Lease, LeaseServer};
use proto::etcdserverpb::*;
use raft_kv_client::Client;
use tokio::net::TcpListener;
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status, Streaming};

/// Longer than anything takes that happens at all.
const LIMIT: Duration = Duration::from_secs(20);
const TTL: i64 = 2;

/// A server that grants leases.
struct FakeServer {
    /// Whether it answers a renewal that there is no such lease, or not at all.
    answers_renewals: bool,
}

#[tonic::async_trait]
impl Lease for FakeServer {
    type LeaseKeepAliveStream = tokio_stream::Once<Result<LeaseKeepAliveResponse, Status>>;

    async fn lease_grant(
        &self,
        _: Request<LeaseGrantRequest>,
    ) -> Result<Response<LeaseGrantResponse>, Status> {
        Ok(Response::new(LeaseGrantResponse { id: 7, ttl: TTL, ..Default::default() }))
    }

    async fn lease_revoke(
        &self,
        _: Request<LeaseRevokeRequest>,
    ) -> Result<Response<LeaseRevokeResponse>, Status> {
        Err(Status::not_found("etcdserver: requested lease not found"))
    }

    async fn lease_keep_alive(
        &self,
        _: Request<Streaming<LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        if !self.answers_renewals {
            std::future::pending::<()>().await;
        }
        Ok(Response::new(tokio_stream::once(Ok(LeaseKeepAliveResponse::default()))))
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

async fn client(answers_renewals: bool) -> Client {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let service = LeaseServer::new(FakeServer { answers_renewals });
    let router = tonic::transport::Server::builder().add_service(service);
    tokio::spawn(router.serve_with_incoming(TcpListenerStream::new(listener)));
    Client::new(address).unwrap()
}

#[tokio::test]
async fn a_lease_that_nobody_renews_is_lost_when_its_time_is_up() {
    let start = Instant::now();
    let lease = client(false).await.keep_lease(TTL).await.unwrap();
    assert_eq!(lease.id(), 7);
    timeout(LIMIT, lease.lost()).await.unwrap();
    assert!(lease.is_lost());
    assert!(start.elapsed() >= Duration::from_secs(2), "it was given up too early");
}

#[tokio::test]
async fn a_lease_that_is_gone_is_lost_and_revoked_all_the_same() {
    let lease = client(true).await.keep_lease(TTL).await.unwrap();
    timeout(LIMIT, lease.lost()).await.unwrap();
    assert!(lease.is_lost());
    lease.revoke().await.unwrap();
}
