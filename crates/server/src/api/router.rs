//! Brings each call to the method that answers it.

use super::service::{ApiService, needs_leader};
use super::{cluster, election, health, kv, lease, lock, maintenance, members, watch};
use crate::connections::budget::ConnectionBudget;
use crate::grpc::{self, Method, status};
use crate::limits::{PEER_URLS_BYTES_MAX, REQUEST_SLACK_BYTES};
use crate::peers::OtherCalls;
use bytes::Bytes;
use h2::RecvStream;
use h2::server::SendResponse;
use http::{HeaderMap, Request};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tonic::Status;

/// Serves one call of a client. Must run on the thread of its connection.
pub fn serve(
    service: &Arc<ApiService>,
    budget: &Arc<ConnectionBudget>,
    request: Request<RecvStream>,
    respond: SendResponse<Bytes>,
) {
    let bytes_max = service.config.request_bytes_max + REQUEST_SLACK_BYTES;
    grpc::serve(service, budget, (request, respond), bytes_max, |head| {
        admit(service, &head.headers)?;
        method(head.uri.path()).ok_or_else(|| status::unimplemented(head.uri.path()))
    });
}

/// Returns what serves the few methods that the peer port has, too.
pub fn for_peers(service: &Arc<ApiService>) -> OtherCalls {
    let (service, budget) =
        (Arc::clone(service), ConnectionBudget::new(Arc::clone(&service.shared)));
    Box::new(move |request, respond| {
        grpc::serve(&service, &budget, (request, respond), 2 * PEER_URLS_BYTES_MAX, |head| {
            let name = head.uri.path().strip_prefix("/raftkv.members.v1.Members/");
            name.and_then(members::method)
                .ok_or_else(|| Status::unimplemented("members make no such call"))
        });
    })
}

/// Finds a method by its path, `/package.Service/Method`. Each service knows its own.
fn method(path: &str) -> Option<Method<ApiService>> {
    let (service, name) = path.strip_prefix('/')?.split_once('/')?;
    match service {
        "etcdserverpb.KV" => kv::method(name),
        "etcdserverpb.Watch" => watch::method(name),
        "etcdserverpb.Lease" => lease::method(name),
        "etcdserverpb.Cluster" => cluster::method(name),
        "etcdserverpb.Maintenance" => maintenance::method(name),
        "v3lockpb.Lock" => lock::method(name),
        "v3electionpb.Election" => election::method(name),
        "raftkv.members.v1.Members" => members::method(name),
        "grpc.health.v1.Health" => health::method(name),
        _ => None,
    }
}

/// Refuses calls that etcd refuses whatever their method is.
fn admit(service: &ApiService, headers: &HeaderMap) -> Result<(), Status> {
    if let Some(version) = headers.get("client-api-version")
        && std::str::from_utf8(version.as_bytes()).is_err()
    {
        return Err(Status::invalid_argument("etcdserver: invalid client api version"));
    }
    if needs_leader(headers) && service.published.load().status.leader.is_none() {
        return Err(status::no_leader());
    }
    if service.stopping.load(Ordering::Relaxed) {
        return Err(status::stopped());
    }
    if !service.ready.initialized() {
        return Err(status::catching_up());
    }
    Ok(())
}
