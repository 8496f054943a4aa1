//! Finds the handler of each call.

use super::root_password;
use super::rpc_table::{Rpc, Rule, Scope};
use super::standby::{self, Facts, Route};
use crate::api::etcd::concurrency::{election, lock};
use crate::api::etcd::{auth, cluster, health, kv, lease, maintenance, watch};
use crate::api::execution::writes;
use crate::api::raftkv::status::{cluster_health, cluster_status};
use crate::api::raftkv::{
    backup, certificates, clients, follow, keys, members, monitor, sharing, upgrade,
};
use crate::api::relay;
use crate::api::routing::access;
use crate::node::handle::MemberHandle;
use crate::node::standby::Mode;
use crate::rpc::call::{Call, CallRecorder, Caller, Method, RpcRecorder, metadata_value, status};
use bytes::Bytes;
use replica::{FeatureLevel, LeaderContact, ReadState, RequestKind};
use std::sync::Arc;
use tonic::Status;
use tracing::debug;

/// The services of a client port, with the scope of the RPCs that name none. A call is looked up in this
/// order, so the frequent ones come first.
const SERVICES: &[(&str, Scope, &[Rpc])] = &[
    ("etcdserverpb.KV", Scope::Data, kv::RPCS),
    ("etcdserverpb.Watch", Scope::Data, watch::RPCS),
    ("etcdserverpb.Lease", Scope::Data, lease::RPCS),
    ("etcdserverpb.Cluster", Scope::Own, cluster::RPCS),
    ("etcdserverpb.Maintenance", Scope::Own, maintenance::RPCS),
    ("etcdserverpb.Auth", Scope::Source, auth::RPCS),
    ("v3lockpb.Lock", Scope::Data, lock::RPCS),
    ("v3electionpb.Election", Scope::Data, election::RPCS),
    ("raftkv.members.v1.Members", Scope::Own, members::RPCS),
    ("raftkv.members.v1.ClusterHealth", Scope::Own, cluster_health::RPCS),
    ("raftkv.members.v1.Certificates", Scope::Own, certificates::RPCS),
    ("raftkv.backup.v1.Backup", Scope::Own, backup::RPCS),
    ("raftkv.backup.v1.Archive", Scope::Own, backup::ARCHIVE_RPCS),
    ("raftkv.monitor.v1.Monitor", Scope::Own, monitor::RPCS),
    ("raftkv.status.v1.ClusterStatus", Scope::Own, cluster_status::RPCS),
    ("raftkv.clients.v1.Clients", Scope::Own, clients::RPCS),
    ("raftkv.keys.v1.Keys", Scope::Browsing, keys::RPCS),
    ("raftkv.sharing.v1.Sharing", Scope::Own, sharing::RPCS),
    ("raftkv.follow.v1.Follow", Scope::Following, follow::RPCS),
    ("raftkv.follow.v1.Standbys", Scope::Following, follow::STANDBY_RPCS),
    ("raftkv.upgrade.v1.Upgrade", Scope::Own, upgrade::RPCS),
    ("grpc.health.v1.Health", Scope::Own, health::RPCS),
];

/// Iterates over all RPCs, with the names of their services.
pub fn rpcs() -> impl Iterator<Item = (&'static str, &'static Rpc)> {
    SERVICES.iter().flat_map(|(service, _, rpcs)| rpcs.iter().map(|rpc| (*service, rpc)))
}

/// Returns the scope of the RPC at this place among [`rpcs`].
fn scope_at(place: usize) -> Scope {
    let mut scopes = SERVICES
        .iter()
        .flat_map(|(_, scope, rpcs)| rpcs.iter().map(|rpc| rpc.scope.unwrap_or(*scope)));
    scopes.nth(place).expect("the place is that of an RPC")
}

/// Creates the recorder of each RPC, so that its metrics exist before the first call.
pub fn recorders(calls: &Arc<CallRecorder>) -> Vec<Arc<RpcRecorder>> {
    rpcs().map(|(service, rpc)| calls.of_rpc(service, rpc.name, rpc.kind(), rpc.traits)).collect()
}

/// Finds the RPC of `/package.Service/Method`, and its place among [`rpcs`].
pub fn find(path: &str) -> Option<(usize, &'static Rpc)> {
    let path = path.strip_prefix('/')?;
    let is_named = |service: &str, rpc: &Rpc| {
        path.len() == service.len() + 1 + rpc.name.len()
            && path.strip_prefix(service).and_then(|it| it.strip_prefix('/')) == Some(rpc.name)
    };
    let found = rpcs().enumerate().find(|(_, (service, rpc))| is_named(service, rpc));
    found.map(|(place, (_, rpc))| (place, rpc))
}

/// Finds the recorder of `/package.Service/Method`.
pub fn recorder(service: &MemberHandle, path: &str) -> Option<Arc<RpcRecorder>> {
    find(path).map(|(place, _)| Arc::clone(&service.rpcs[place]))
}

/// Finds the RPC that has this recorder, with the name of its service.
pub fn of_recorder(
    service: &MemberHandle,
    recorder: &Arc<RpcRecorder>,
) -> Option<(&'static str, &'static Rpc)> {
    rpcs().nth(service.rpcs.iter().position(|it| Arc::ptr_eq(it, recorder))?)
}

/// Finds the handler of a call on a client port.
///
/// # Errors
/// When there is no such method, or the member cannot serve the caller now.
pub fn route(
    service: &MemberHandle,
    caller: &mut Caller,
    path: &str,
) -> Result<Method<MemberHandle>, Status> {
    let found = find(path);
    caller.rpc = found.map(|(place, _)| Arc::clone(&service.rpcs[place]));
    admit(service, caller, path)
        .and_then(|()| found.ok_or_else(|| status::unimplemented(path)))
        .and_then(|(place, rpc)| {
            let state = service.published.load();
            let serves_keys =
                || matches!(scope_at(place), Scope::Data | Scope::Browsing | Scope::Store);
            let method = match service.mode(&state) {
                _ if state.is_restoring() && serves_keys() => return Err(status::restoring()),
                Mode::Primary => access::guard(service, caller, rpc.rule, rpc.method()),
                _ => route_by_mode(service, &state, caller, (rpc, scope_at(place)))?,
            };
            Ok(await_leases(&state, rpc, require_leader(&service.leader_contact, caller, method)))
        })
        .inspect_err(
            |status| debug!(client = %caller, path, reason = status.message(), "rejected a call"),
        )
}

/// Finds the handler while the cluster follows another, or is fenced.
#[cold]
fn route_by_mode(
    service: &MemberHandle,
    state: &ReadState,
    caller: &mut Caller,
    (rpc, scope): (&Rpc, Scope),
) -> Result<Method<MemberHandle>, Status> {
    let link = service.standby.link();
    let facts = Facts {
        mode: service.mode(state),
        awaits_users: awaits_users(service, state),
        keeps_users: state.cluster.following.keeps_users(),
        // Only logins depend on it, so other calls are spared its cost.
        is_source_gone: scope == Scope::Login
            && (link.is_lost() || link.lag(service).is_source_fenced),
        is_from_standby: caller.is_follower(),
    };
    match standby::route(facts, scope, rpc.traits.kind) {
        Route::Serve => Ok(access::guard(service, caller, rpc.rule, rpc.method())),
        Route::ServeAtRelay { needs_source_rights, reads_store } => {
            let mut method = relay::local_method(rpc);
            if needs_source_rights {
                method = relay::guard(rpc.rule, reads_store, method);
            }
            Ok(relay::admit(service, caller, (rpc.rule, reads_store), method))
        }
        // The source decides about the call. The user counts here for its rates, its shares and the
        // audit log.
        Route::Relay => Ok(access::guard(service, caller, Rule::EachRequest, relay::method(rpc))),
        Route::RefuseCopying => Err(status::copying()),
        Route::RefuseFenced { is_write: true } => Err(status::not_primary()),
        Route::RefuseFenced { is_write: false } => Err(status::fenced()),
    }
}

/// Returns the fact [`Facts::awaits_users`].
pub fn awaits_users(service: &MemberHandle, state: &ReadState) -> bool {
    !service.mode(state).has_copy() && state.stored().revision().0 == 1
}

/// Serves a unary call that the source has not applied, because it is lost or this cluster has
/// taken over.
pub fn serve_here(
    service: &Arc<MemberHandle>,
    rpc: &Rpc,
    mut caller: Caller,
    message: Bytes,
    call: Call,
) {
    let admitted = root_password::check_protected(service)
        .and_then(|()| access::admit_caller(service, &mut caller, rpc.rule));
    match (admitted, rpc.method()) {
        (Ok(()), Method::Unary(handler)) => handler(service, &caller, message, call),
        (admitted, _) => call.refuse(&admitted.err().unwrap_or_else(status::dropped)),
    }
}

/// Refuses calls that etcd refuses whatever their method is, and those at an unprotected member.
fn admit(service: &MemberHandle, caller: &Caller, path: &str) -> Result<(), Status> {
    if let Some(version) = metadata_value(&caller.metadata, "client-api-version")
        && std::str::from_utf8(version.as_bytes()).is_err()
    {
        return Err(Status::invalid_argument("etcdserver: invalid client api version"));
    }
    if !service.lifecycle.is_ready() {
        return Err(status::catching_up());
    }
    match root_password::check_protected(service) {
        Err(_) if root_password::is_always_served(path) => Ok(()),
        checked => checked,
    }
}

/// Makes a call that needs leases wait for the feature level of a new cluster.
fn await_leases(
    state: &ReadState,
    rpc: &Rpc,
    method: Method<MemberHandle>,
) -> Method<MemberHandle> {
    if !rpc.needs_leases || state.cluster.feature_level >= FeatureLevel::LEASES {
        return method;
    }
    Method::Later(Box::new(|service, caller| {
        Box::pin(async move {
            writes::until_level_allows(&service, RequestKind::LeaseGrant).await;
            Ok((method, caller))
        })
    }))
}

/// Refuses the call of a client that asks to fail without a leader. During an election the call waits,
/// because clientv3 closes a watch for good after this error.
fn require_leader(
    contact: &tokio::sync::watch::Sender<LeaderContact>,
    caller: &Caller,
    method: Method<MemberHandle>,
) -> Method<MemberHandle> {
    if !caller.requires_leader() || *contact.borrow() == LeaderContact::Present {
        return method;
    }
    let mut contact = contact.subscribe();
    Method::Later(Box::new(|_, caller| {
        Box::pin(async move {
            match contact.wait_for(|contact| *contact != LeaderContact::Electing).await.as_deref() {
                Ok(LeaderContact::Present) => Ok((method, caller)),
                _ => Err(status::no_leader()),
            }
        })
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_rpc_of_a_client_port_has_a_row() {
        let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../proto/proto");
        let mut count = 0;
        for file in std::fs::read_dir(directory).unwrap() {
            let text = std::fs::read_to_string(file.unwrap().path()).unwrap();
            let (mut package, mut service) = ("", "");
            for line in text.lines() {
                match line.trim().split([' ', '(', ';']).collect::<Vec<_>>()[..] {
                    ["package", name, ..] => package = name,
                    ["service", name, ..] => service = name,
                    ["rpc", name, ..] if package != "raftkv.peer.v1" => {
                        assert!(find(&format!("/{package}.{service}/{name}")).is_some(), "{name}");
                        count += 1;
                    }
                    _ => {}
                }
            }
        }
        assert!(count >= 54, "only {count} RPCs were found");
    }
}
