//! The identity that each RPC needs while authentication is enabled.
//!
//! An RPC without a rule is not served. Handlers and the state machine then authorize the keys and
//! leases that a request names.

use Rule::{Admin, EachRequest, Open, User};

/// The check that a call passes before its handler starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rule {
    /// None.
    Open,
    /// None yet: the stream identifies its client for each request, because tokens end.
    EachRequest,
    /// The client must be identified.
    User,
    /// The client must have the role `root`.
    Admin,
}

/// The methods of each service with their rule. A call is looked up in this order, so the frequent
/// ones come first.
#[rustfmt::skip]
pub(super) const RULES: &[(&str, Rule, &[&str])] = &[
    ("etcdserverpb.KV", User, &["Range", "Put", "Txn", "DeleteRange", "RangeStream"]),
    ("etcdserverpb.KV", Admin, &["Compact"]),
    ("etcdserverpb.Watch", EachRequest, &["Watch"]),
    ("etcdserverpb.Lease", EachRequest, &["LeaseKeepAlive"]),
    ("etcdserverpb.Lease", User, &["LeaseGrant", "LeaseRevoke", "LeaseTimeToLive", "LeaseLeases"]),
    ("etcdserverpb.Cluster", User, &["MemberList"]),
    ("etcdserverpb.Cluster", Admin, &["MemberAdd", "MemberRemove", "MemberUpdate", "MemberPromote"]),
    ("etcdserverpb.Maintenance", User, &["Status", "Alarm"]),
    ("etcdserverpb.Maintenance", Admin, &[
        "Defragment", "Hash", "HashKV", "Snapshot", "MoveLeader", "Downgrade",
    ]),
    ("etcdserverpb.Auth", Open, &["Authenticate", "AuthStatus"]),
    ("etcdserverpb.Auth", User, &["UserGet", "RoleGet"]),
    ("etcdserverpb.Auth", Admin, &[
        "AuthEnable", "AuthDisable", "UserAdd", "UserList", "UserDelete", "UserChangePassword",
        "UserGrantRole", "UserRevokeRole", "RoleAdd", "RoleList", "RoleDelete",
        "RoleGrantPermission", "RoleRevokePermission",
    ]),
    ("v3lockpb.Lock", User, &["Lock", "Unlock"]),
    ("v3electionpb.Election", User, &["Campaign", "Proclaim", "Leader", "Observe", "Resign"]),
    ("raftkv.members.v1.Members", User, &["Status", "Progress"]),
    ("raftkv.members.v1.Members", Admin, &["Join"]),
    ("raftkv.backup.v1.Backup", User, &["RevisionAt"]),
    ("raftkv.backup.v1.Backup", Admin, &["Status"]),
    ("raftkv.backup.v1.Archive", User, &["Coverage"]),
    ("raftkv.backup.v1.Archive", Admin, &["TakeBase"]),
    ("raftkv.monitor.v1.Monitor", User, &["Overview"]),
    ("raftkv.monitor.v1.Monitor", Admin, &["LogLevel", "Events", "Top"]),
    ("raftkv.keys.v1.Keys", User, &["List", "Usage", "Find", "History"]),
    ("grpc.health.v1.Health", Open, &["Check", "Watch", "List"]),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_rpc_of_a_client_port_has_a_rule_and_a_handler() {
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
                        let service = format!("{package}.{service}");
                        let has_rule =
                            RULES.iter().any(|it| it.0 == service && it.2.contains(&name));
                        assert!(has_rule, "{name}");
                        assert!(super::super::router::method(&service, name).is_some(), "{name}");
                        count += 1;
                    }
                    _ => {}
                }
            }
        }
        assert!(count >= 54, "only {count} RPCs were found");
    }
}
