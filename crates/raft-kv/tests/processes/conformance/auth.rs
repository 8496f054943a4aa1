//! Users and roles: random programs get the same responses from a member and from a real etcd.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message;
use proto::authpb::{Permission, UserAddOptions};
use proto::etcdserverpb::{self as pb, request_op::Request as Op};
use splitmix64::SplitMix64;

use crate::support::cluster::{Cluster, Kind, START_LIMIT};
use crate::support::kv::Connection;
use crate::support::{block_on, count_from_env, seed};

const USERS: [&str; 4] = ["root", "u", "v", "w"];
const ROLES: [&str; 4] = ["root", "r", "s", "t"];
const KEYS: [&str; 6] = ["a", "b", "b\0", "c", "d", "e"];
/// Each begins at another key: etcd fails to replace the second of two with the same first key.
const GRANTS: [(&str, &str); 6] =
    [("a", "c"), ("b", ""), ("b\0", "d"), ("c", "e"), ("d", "\0"), ("e", "a")];

/// A method of the package `etcdserverpb`, and its request.
type Call = (&'static str, Box<dyn Request>);

trait Request: std::fmt::Debug {
    fn bytes(&self) -> Bytes;
}

impl<M: Message + std::fmt::Debug> Request for M {
    fn bytes(&self) -> Bytes {
        self.encode_to_vec().into()
    }
}

fn call(method: &'static str, request: impl Request + 'static) -> Call {
    (method, Box::new(request))
}

struct Program(SplitMix64);

impl Program {
    fn name(&mut self, names: &[&str]) -> String {
        if self.0.one_in(30) { String::new() } else { (*self.0.pick(names)).to_owned() }
    }

    fn key(&mut self) -> Bytes {
        (*self.0.pick(&KEYS)).into()
    }

    fn span(&mut self) -> (Bytes, Bytes) {
        let (key, end) = (self.key(), self.key());
        let end = if self.0.one_in(8) {
            "\0".into()
        } else if end > key {
            end
        } else {
            Bytes::new()
        };
        (key, end)
    }

    fn lease(&mut self) -> i64 {
        1 + self.0.below(3) as i64
    }

    fn administration(&mut self) -> Call {
        // The password of root stays, so that the program can always log in.
        let (name, role, other) = (self.name(&USERS), self.name(&ROLES), self.name(&USERS[1..]));
        let (key, range_end) = *self.0.pick(&GRANTS);
        let (key, range_end, password) = (key.into(), range_end.into(), "p".into());
        let hashed_password = String::new();
        match self.0.below(26) {
            0 => call("Auth/AuthDisable", pb::AuthDisableRequest {}),
            1..4 => call("Auth/AuthEnable", pb::AuthEnableRequest {}),
            4..7 => {
                let options = Some(UserAddOptions { no_password: name == "w" });
                call(
                    "Auth/UserAdd",
                    pb::AuthUserAddRequest { name, password, options, hashed_password },
                )
            }
            7 => call("Auth/UserDelete", pb::AuthUserDeleteRequest { name }),
            8 => call(
                "Auth/UserChangePassword",
                pb::AuthUserChangePasswordRequest { name: other, password, hashed_password },
            ),
            9..13 => {
                let role = if name == "root" { ROLES[0].into() } else { self.name(&ROLES[1..]) };
                call("Auth/UserGrantRole", pb::AuthUserGrantRoleRequest { user: name, role })
            }
            13 => call("Auth/UserRevokeRole", pb::AuthUserRevokeRoleRequest { name, role }),
            14..17 => call("Auth/RoleAdd", pb::AuthRoleAddRequest { name: role }),
            17 => call("Auth/RoleDelete", pb::AuthRoleDeleteRequest { role }),
            18 => call(
                "Auth/RoleRevokePermission",
                pb::AuthRoleRevokePermissionRequest { role, key, range_end },
            ),
            _ => {
                let perm_type = *self.0.pick(&[0, 1, 2, 2]);
                let perm = Some(Permission { perm_type, key, range_end });
                call(
                    "Auth/RoleGrantPermission",
                    pb::AuthRoleGrantPermissionRequest { name: role, perm },
                )
            }
        }
    }

    fn op(&mut self, depth: u32) -> Op {
        let ((key, range_end), prev_kv) = (self.span(), self.0.one_in(3));
        match self.0.below(if depth < 2 { 5 } else { 3 }) {
            0 => Op::RequestRange(pb::RangeRequest { key, range_end, ..Default::default() }),
            1 | 3 if depth > 0 && self.0.one_in(2) => {
                Op::RequestRange(pb::RangeRequest { key, ..Default::default() })
            }
            1 | 3 => {
                let lease = if self.0.one_in(3) { self.lease() } else { 0 };
                Op::RequestPut(pb::PutRequest { key, lease, prev_kv, ..Default::default() })
            }
            2 => Op::RequestDeleteRange(pb::DeleteRangeRequest { key, range_end, prev_kv }),
            _ => {
                let compare = pb::Compare { key, range_end, ..Default::default() };
                let compare = Vec::from_iter(self.0.one_in(2).then_some(compare));
                let [success, failure] =
                    [(); 2].map(|()| vec![pb::RequestOp { request: Some(self.op(depth + 1)) }]);
                Op::RequestTxn(pb::TxnRequest { compare, success, failure })
            }
        }
    }

    fn usage(&mut self) -> Call {
        let id = self.lease();
        match self.0.below(30) {
            0 => call("Auth/AuthStatus", pb::AuthStatusRequest {}),
            1 => {
                call("Auth/UserGet", pb::AuthUserGetRequest { name: (*self.0.pick(&USERS)).into() })
            }
            2 => call("Auth/RoleGet", pb::AuthRoleGetRequest { role: self.name(&ROLES) }),
            3 => call("Auth/UserList", pb::AuthUserListRequest {}),
            4 => call("Auth/RoleList", pb::AuthRoleListRequest {}),
            5..8 => call("Lease/LeaseGrant", pb::LeaseGrantRequest { id, ttl: 9000 }),
            8 => call("Lease/LeaseRevoke", pb::LeaseRevokeRequest { id }),
            9 => call(
                "Lease/LeaseTimeToLive",
                pb::LeaseTimeToLiveRequest { id, keys: self.0.one_in(2) },
            ),
            10 => call("Lease/LeaseLeases", pb::LeaseLeasesRequest {}),
            11 => call("KV/Compact", pb::CompactionRequest { revision: 1 << 40, physical: false }),
            12 => call("Maintenance/Alarm", pb::AlarmRequest::default()),
            13 => call("Cluster/MemberList", pb::MemberListRequest::default()),
            _ => match self.op(0) {
                Op::RequestRange(request) => call("KV/Range", request),
                Op::RequestPut(request) => call("KV/Put", request),
                Op::RequestDeleteRange(request) => call("KV/DeleteRange", request),
                Op::RequestTxn(request) => call("KV/Txn", request),
            },
        }
    }
}

/// One of the two servers, and the tokens that it has issued.
struct Side {
    connection: Connection,
    tokens: BTreeMap<&'static str, String>,
    _cluster: Cluster,
}

impl Side {
    async fn start(kind: Kind, tokens: &str) -> Side {
        let cluster = Cluster::start(kind, 1, &["--bcrypt-cost=4", tokens]).await;
        let connection = Connection::new(&cluster.members[0].endpoint(), START_LIMIT);
        Side { connection, tokens: BTreeMap::new(), _cluster: cluster }
    }

    async fn login(&mut self, user: &'static str, password: &str) -> String {
        match self.connection.login(user, password).await {
            Ok(token) => _ = self.tokens.insert(user, token),
            Err(status) => return format!("{:?}: {}", status.code(), status.message()),
        }
        "ok".to_owned()
    }

    /// Returns the error, or the response without the ids in its header.
    async fn call(&self, user: &str, (method, request): &Call) -> Result<(i64, Bytes), String> {
        let token = self.tokens.get(user);
        let connection = token.map_or(self.connection.clone(), |it| self.connection.with_token(it));
        let response = connection.call(&format!("/etcdserverpb.{method}"), request.bytes()).await;
        let mut rest =
            response.map_err(|it| format!("{:?}: {}", it.code(), it.message()))?.slice(1..);
        let revision = pb::ResponseHeader::decode_length_delimited(&mut rest).unwrap().revision;
        // These depend on the time, on the order of a Go map, and on ports.
        let varies = ["TimeToLive", "Leases", "MemberList"].iter().any(|it| method.ends_with(it));
        Ok((revision, if varies { Bytes::new() } else { rest }))
    }
}

async fn compare(tokens: &str, are_jwts: bool) {
    let mut program = Program(SplitMix64::new(seed("conformance::auth")));
    let mut ours = Side::start(Kind::under_test(), tokens).await;
    let mut etcd = Side::start(Kind::Etcd, tokens).await;
    let mut outcomes = BTreeSet::new();
    for step in 0..count_from_env("RAFT_KV_CONFORMANCE_REQUESTS", 1500) {
        let is_administration = program.0.one_in(4);
        let is_root = if is_administration { !program.0.one_in(8) } else { program.0.one_in(8) };
        let user = if is_root { "root" } else { *program.0.pick(&["u", "u", "v", "v", "w"]) };
        // etcd refuses a JWT after a change of any user, and accepts an old one for some methods.
        if are_jwts {
            ours.tokens.clear();
            etcd.tokens.clear();
        }
        if are_jwts || is_root || program.0.one_in(2) {
            let password = if program.0.one_in(20) { "wrong" } else { "p" };
            let outcome = ours.login(user, password).await;
            assert_eq!(outcome, etcd.login(user, password).await, "step {step}: login of {user}");
        }
        let call = if is_administration { program.administration() } else { program.usage() };
        let (outcome, expected) = (ours.call(user, &call).await, etcd.call(user, &call).await);
        // etcd validates a request before it identifies the client.
        let is_unidentified =
            |why: &String| why.contains("auth token") || why.contains("name is empty");
        if outcome.as_ref().is_err_and(is_unidentified)
            && expected.as_ref().is_err_and(|why| why.contains("duplicate key"))
        {
            continue;
        }
        // AuthStatus needs no user, so its token is ignored.
        if call.0 == "Auth/AuthStatus" && expected.as_ref().is_err_and(is_unidentified) {
            continue;
        }
        assert_eq!(outcome, expected, "step {step}: {user}: {} {:?}", call.0, call.1);
        outcomes.insert(outcome.err().unwrap_or_default());
    }
    for error in ["permission denied", "user name is empty", "invalid auth management"] {
        assert!(outcomes.iter().any(|it| it.ends_with(error)), "never {error}: {outcomes:?}");
    }
}

#[test]
#[ignore = "needs Go, to build etcd"]
fn programs_with_simple_tokens_match_etcd() {
    block_on(compare("--auth-token=simple", false));
}

#[test]
#[ignore = "needs Go, to build etcd"]
fn programs_with_jwts_match_etcd() {
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key, rcgen::KeyPair::generate().unwrap().serialize_pem()).unwrap();
    let flag = format!("--auth-token=jwt,sign-method=ES384,priv-key={}", key.path().display());
    block_on(compare(&flag, true));
}
