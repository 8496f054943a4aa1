//! The identity that each RPC needs while authentication is enabled.
//!
//! An RPC without a rule is not served. Handlers and the state machine then authorize the keys and
//! leases that a request names.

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

/// Returns the rule of a method.
pub(super) fn rule(service: &str, method: &str) -> Option<Rule> {
    use Rule::{Admin, EachRequest, Open, User};
    Some(match (service, method) {
        ("etcdserverpb.KV", "Put" | "Range" | "Txn" | "DeleteRange" | "RangeStream") => User,
        ("etcdserverpb.KV", "Compact") => Admin,
        ("etcdserverpb.Watch", "Watch") | ("etcdserverpb.Lease", "LeaseKeepAlive") => EachRequest,
        (
            "etcdserverpb.Lease",
            "LeaseGrant" | "LeaseRevoke" | "LeaseTimeToLive" | "LeaseLeases",
        ) => User,
        ("etcdserverpb.Cluster", "MemberList") => User,
        (
            "etcdserverpb.Cluster",
            "MemberAdd" | "MemberRemove" | "MemberUpdate" | "MemberPromote",
        ) => Admin,
        ("etcdserverpb.Maintenance", "Status" | "Alarm") => User,
        (
            "etcdserverpb.Maintenance",
            "Defragment" | "Hash" | "HashKV" | "Snapshot" | "MoveLeader" | "Downgrade",
        ) => Admin,
        ("etcdserverpb.Auth", "Authenticate" | "AuthStatus") => Open,
        ("etcdserverpb.Auth", "UserGet" | "RoleGet") => User,
        (
            "etcdserverpb.Auth",
            "AuthEnable"
            | "AuthDisable"
            | "UserAdd"
            | "UserList"
            | "UserDelete"
            | "UserChangePassword"
            | "UserGrantRole"
            | "UserRevokeRole"
            | "RoleAdd"
            | "RoleList"
            | "RoleDelete"
            | "RoleGrantPermission"
            | "RoleRevokePermission",
        ) => Admin,
        ("v3lockpb.Lock", "Lock" | "Unlock") => User,
        ("v3electionpb.Election", "Campaign" | "Proclaim" | "Leader" | "Observe" | "Resign") => {
            User
        }
        ("raftkv.members.v1.Members", "Status" | "Progress") => User,
        ("raftkv.members.v1.Members", "Join") => Admin,
        ("raftkv.backup.v1.Backup", "RevisionAt") => User,
        ("raftkv.backup.v1.Backup", "Status") => Admin,
        ("grpc.health.v1.Health", "Check" | "Watch" | "List") => Open,
        _ => return None,
    })
}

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
                        assert!(rule(&service, name).is_some(), "{name}");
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
