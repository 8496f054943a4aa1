//! The RPC behind each path of the gateway.

use proto_json::Rpc;
use std::collections::HashMap;
use std::sync::LazyLock;

/// Each path below `/v3/`, and the gRPC path of its RPC. As in etcd, `RangeStream` has none.
const PATHS: &[(&str, &str)] = &[
    ("kv/range", "/etcdserverpb.KV/Range"),
    ("kv/put", "/etcdserverpb.KV/Put"),
    ("kv/deleterange", "/etcdserverpb.KV/DeleteRange"),
    ("kv/txn", "/etcdserverpb.KV/Txn"),
    ("kv/compaction", "/etcdserverpb.KV/Compact"),
    ("watch", "/etcdserverpb.Watch/Watch"),
    ("lease/grant", "/etcdserverpb.Lease/LeaseGrant"),
    ("lease/revoke", "/etcdserverpb.Lease/LeaseRevoke"),
    ("kv/lease/revoke", "/etcdserverpb.Lease/LeaseRevoke"),
    ("lease/keepalive", "/etcdserverpb.Lease/LeaseKeepAlive"),
    ("lease/timetolive", "/etcdserverpb.Lease/LeaseTimeToLive"),
    ("kv/lease/timetolive", "/etcdserverpb.Lease/LeaseTimeToLive"),
    ("lease/leases", "/etcdserverpb.Lease/LeaseLeases"),
    ("kv/lease/leases", "/etcdserverpb.Lease/LeaseLeases"),
    ("cluster/member/add", "/etcdserverpb.Cluster/MemberAdd"),
    ("cluster/member/remove", "/etcdserverpb.Cluster/MemberRemove"),
    ("cluster/member/update", "/etcdserverpb.Cluster/MemberUpdate"),
    ("cluster/member/list", "/etcdserverpb.Cluster/MemberList"),
    ("cluster/member/promote", "/etcdserverpb.Cluster/MemberPromote"),
    ("maintenance/alarm", "/etcdserverpb.Maintenance/Alarm"),
    ("maintenance/status", "/etcdserverpb.Maintenance/Status"),
    ("maintenance/defragment", "/etcdserverpb.Maintenance/Defragment"),
    ("maintenance/hash", "/etcdserverpb.Maintenance/Hash"),
    ("maintenance/hashkv", "/etcdserverpb.Maintenance/HashKV"),
    ("maintenance/snapshot", "/etcdserverpb.Maintenance/Snapshot"),
    ("maintenance/transfer-leadership", "/etcdserverpb.Maintenance/MoveLeader"),
    ("maintenance/downgrade", "/etcdserverpb.Maintenance/Downgrade"),
    ("auth/enable", "/etcdserverpb.Auth/AuthEnable"),
    ("auth/disable", "/etcdserverpb.Auth/AuthDisable"),
    ("auth/status", "/etcdserverpb.Auth/AuthStatus"),
    ("auth/authenticate", "/etcdserverpb.Auth/Authenticate"),
    ("auth/user/add", "/etcdserverpb.Auth/UserAdd"),
    ("auth/user/get", "/etcdserverpb.Auth/UserGet"),
    ("auth/user/list", "/etcdserverpb.Auth/UserList"),
    ("auth/user/delete", "/etcdserverpb.Auth/UserDelete"),
    ("auth/user/changepw", "/etcdserverpb.Auth/UserChangePassword"),
    ("auth/user/grant", "/etcdserverpb.Auth/UserGrantRole"),
    ("auth/user/revoke", "/etcdserverpb.Auth/UserRevokeRole"),
    ("auth/role/add", "/etcdserverpb.Auth/RoleAdd"),
    ("auth/role/get", "/etcdserverpb.Auth/RoleGet"),
    ("auth/role/list", "/etcdserverpb.Auth/RoleList"),
    ("auth/role/delete", "/etcdserverpb.Auth/RoleDelete"),
    ("auth/role/grant", "/etcdserverpb.Auth/RoleGrantPermission"),
    ("auth/role/revoke", "/etcdserverpb.Auth/RoleRevokePermission"),
    ("lock/lock", "/v3lockpb.Lock/Lock"),
    ("lock/unlock", "/v3lockpb.Lock/Unlock"),
    ("election/campaign", "/v3electionpb.Election/Campaign"),
    ("election/proclaim", "/v3electionpb.Election/Proclaim"),
    ("election/leader", "/v3electionpb.Election/Leader"),
    ("election/observe", "/v3electionpb.Election/Observe"),
    ("election/resign", "/v3electionpb.Election/Resign"),
    ("raftkv/keys/list", "/raftkv.keys.v1.Keys/List"),
    ("raftkv/keys/usage", "/raftkv.keys.v1.Keys/Usage"),
    ("raftkv/keys/find", "/raftkv.keys.v1.Keys/Find"),
    ("raftkv/keys/history", "/raftkv.keys.v1.Keys/History"),
    ("raftkv/monitor/overview", "/raftkv.monitor.v1.Monitor/Overview"),
    ("raftkv/monitor/events", "/raftkv.monitor.v1.Monitor/Events"),
    ("raftkv/monitor/top", "/raftkv.monitor.v1.Monitor/Top"),
    ("raftkv/monitor/loglevel", "/raftkv.monitor.v1.Monitor/LogLevel"),
    ("raftkv/members/status", "/raftkv.members.v1.Members/Status"),
    ("raftkv/backup/status", "/raftkv.backup.v1.Backup/Status"),
    ("raftkv/backup/revisionat", "/raftkv.backup.v1.Backup/RevisionAt"),
    ("raftkv/backup/coverage", "/raftkv.backup.v1.Archive/Coverage"),
    ("raftkv/backup/takebase", "/raftkv.backup.v1.Archive/TakeBase"),
];

static ROUTES: LazyLock<HashMap<&str, Route>> = LazyLock::new(|| {
    let route = |grpc_path| Route { grpc_path, rpc: Rpc::find(grpc_path).expect("it is defined") };
    PATHS.iter().map(|(name, grpc_path)| (*name, route(grpc_path))).collect()
});

/// An RPC that the gateway serves.
pub struct Route {
    pub grpc_path: &'static str,
    pub rpc: Rpc,
}

/// Returns the part of a path after the gateway's prefix, if it has that prefix.
pub fn route_name(path: &str) -> Option<&str> {
    path.strip_prefix("/v3/").or_else(|| path.strip_prefix("/v3beta/"))
}

/// Finds the route of a path.
pub fn find(path: &str) -> Option<&'static Route> {
    ROUTES.get(route_name(path)?)
}
