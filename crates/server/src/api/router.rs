//! Finds the handler of each call.

use super::rules::{RULES, Rule};
use super::{
    auth, backup, cluster, election, health, keys, kv, lease, lock, maintenance, members, monitor,
    watch,
};
use crate::base::metrics::{RpcMetrics, RpcType};
use crate::node::shared::Shared;
use crate::rpc::call::{Caller, Method, status};
use replica::{Actor, LeaderContact};
use std::sync::LazyLock;
use tonic::Status;
use tracing::debug;

/// The RPCs of a client port.
static RPCS: LazyLock<Vec<Rpc>> = LazyLock::new(|| {
    let of_row = |(service, rule, names): &(&'static str, Rule, &'static [&'static str])| {
        let (service, rule) = (*service, *rule);
        names.iter().map(move |name| Rpc::new(service, name, rule))
    };
    RULES.iter().flat_map(of_row).collect()
});

struct Rpc {
    path: String,
    service: &'static str,
    rule: Rule,
    metrics: RpcMetrics,
}

impl Rpc {
    fn new(service: &'static str, name: &'static str, rule: Rule) -> Rpc {
        let kind = match method(service, name) {
            _ if rule == Rule::EachRequest => RpcType::BidiStream,
            Some(Method::Streaming(_)) => RpcType::ServerStream,
            _ => RpcType::Unary,
        };
        let metrics = RpcMetrics::new(service, name, kind);
        Rpc { path: format!("/{service}/{name}"), service, rule, metrics }
    }
}

/// Creates the metrics of the RPCs, so that they exist before the first call.
pub fn register_rpcs() {
    LazyLock::force(&RPCS);
}

/// Finds the handler of a call on a client port.
///
/// # Errors
/// When there is no such method, or the member cannot serve the caller now.
pub fn route(service: &Shared, caller: &mut Caller, path: &str) -> Result<Method<Shared>, Status> {
    let rpc = RPCS.iter().find(|rpc| rpc.path == path);
    caller.rpc = rpc.map(|rpc| &rpc.metrics);
    let guarded = |caller: &mut Caller| {
        let Rpc { service: package, rule, metrics, .. } = rpc?;
        Some(service.guard(caller, *rule, method(package, metrics.method)?))
    };
    admit(service, caller)
        .and_then(|()| guarded(caller).ok_or_else(|| status::unimplemented(path)))
        .map(|method| require_leader(service, caller, method))
        .inspect_err(
            |status| debug!(client = %caller, path, reason = status.message(), "rejected a call"),
        )
}

/// Finds the handler of a call on the peer port, which serves only the `Members` service.
/// A caller with a peer certificate is a member; any other needs a token to change the cluster.
///
/// # Errors
/// For any other method.
pub fn route_on_peer_port(
    service: &Shared,
    caller: &mut Caller,
    path: &str,
) -> Result<Method<Shared>, Status> {
    let auth = &service.published.load().cluster.auth;
    caller.actor = match caller.client.common_name {
        Some(_) => Actor::Member,
        None => {
            service.identifier.identify((&caller.client, caller.token()), auth).unwrap_or_default()
        }
    };
    let name = path.strip_prefix("/raftkv.members.v1.Members/");
    name.and_then(members::method).ok_or_else(|| {
        Status::unimplemented("the peer port does not serve this method; use a client URL")
    })
}

/// Finds a method of `package.Service`. Each service knows its own.
pub(super) fn method(service: &str, name: &str) -> Option<Method<Shared>> {
    match service {
        "etcdserverpb.KV" => kv::method(name),
        "etcdserverpb.Watch" => watch::method(name),
        "etcdserverpb.Lease" => lease::method(name),
        "etcdserverpb.Cluster" => cluster::method(name),
        "etcdserverpb.Maintenance" => maintenance::method(name),
        "etcdserverpb.Auth" => auth::method(name),
        "v3lockpb.Lock" => lock::method(name),
        "v3electionpb.Election" => election::method(name),
        "raftkv.members.v1.Members" => members::method(name),
        "raftkv.backup.v1.Backup" => backup::method(name),
        "raftkv.backup.v1.Archive" => backup::archive_method(name),
        "raftkv.monitor.v1.Monitor" => monitor::method(name),
        "raftkv.keys.v1.Keys" => keys::method(name),
        "grpc.health.v1.Health" => health::method(name),
        _ => None,
    }
}

/// Refuses calls that etcd refuses whatever their method is.
fn admit(service: &Shared, caller: &Caller) -> Result<(), Status> {
    if let Some(version) = caller.metadata.get("client-api-version")
        && std::str::from_utf8(version.as_bytes()).is_err()
    {
        return Err(Status::invalid_argument("etcdserver: invalid client api version"));
    }
    if !service.ready.initialized() {
        return Err(status::catching_up());
    }
    Ok(())
}

/// Refuses the call of a client that asks to fail without a leader. During an election the call waits,
/// because clientv3 closes a watch for good after this error.
fn require_leader(service: &Shared, caller: &Caller, method: Method<Shared>) -> Method<Shared> {
    if !caller.requires_leader() || *service.leader_contact.borrow() == LeaderContact::Present {
        return method;
    }
    let mut contact = service.leader_contact.subscribe();
    Method::Later(Box::new(|_, caller| {
        Box::pin(async move {
            match contact.wait_for(|contact| *contact != LeaderContact::Electing).await.as_deref() {
                Ok(LeaderContact::Present) => Ok((method, caller)),
                _ => Err(status::no_leader()),
            }
        })
    }))
}
