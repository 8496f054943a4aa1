//! Compares the relay's verdict on every RPC with etcd's, for a certificate's user with limited rights.
//! The relay sends such a user's calls as root, so it alone enforces those rights.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message;
use proto::etcdserverpb::request_op::Request;
use proto::{etcdserverpb as pb, v3electionpb as election, v3lockpb as lock};
use raft_kv_client::{Permission, PermissionType};
use tokio::sync::mpsc::unbounded_channel;

use super::create_watch;
use crate::support::block_on;
use crate::support::cluster::Kind;
use crate::support::kv::{Connection, all_rpcs};
use crate::support::site::{RELAY, Site};
use crate::support::store::{self, op, until};

/// The keys of the cases. Alice may read and write the first, only read the second, only write the
/// third, and neither the last. Each is attached to the lease whose id is its position plus 1.
const KEYS: [&str; 4] = ["key", "read", "write", "closed"];
/// A lease without keys.
const EMPTY_LEASE: i64 = 5;

/// The name of an RPC, a description of the request, and the request.
type Case = (&'static str, String, Bytes);

fn case(rpc: &'static str, request: impl Message + std::fmt::Debug) -> Case {
    (rpc, format!("{request:?}"), request.encode_to_vec().into())
}

fn txn(request: Request) -> pb::TxnRequest {
    pb::TxnRequest { failure: vec![op(request)], ..Default::default() }
}

/// Returns the requests of the KV and Watch services about one key.
fn cases_of_key(name: &'static str) -> Vec<Case> {
    let key = || Bytes::from(name);
    let compare = vec![pb::Compare { key: key(), ..Default::default() }];
    let mut cases = vec![case("Txn", pb::TxnRequest { compare, ..Default::default() })];
    let mut requests = Vec::new();
    for end in ["", "zz"] {
        let range = pb::RangeRequest { key: key(), range_end: end.into(), ..Default::default() };
        cases.extend(["Range", "RangeStream"].map(|rpc| case(rpc, range.clone())));
        cases.push(("Watch", format!("{name}..{end}"), create_watch(name, end).into()));
        requests.push(Request::RequestRange(range));
    }
    for prev_kv in [false, true] {
        // Beside the key, which must keep its lease.
        let key = Bytes::from(format!("{name}-other"));
        let put = pb::PutRequest { key: key.clone(), prev_kv, ..Default::default() };
        let delete = pb::DeleteRangeRequest { key, prev_kv, ..Default::default() };
        cases.extend([case("Put", put.clone()), case("DeleteRange", delete.clone())]);
        requests.extend([Request::RequestPut(put), Request::RequestDeleteRange(delete)]);
    }
    for request in requests {
        cases.push(case("Txn", txn(Request::RequestTxn(txn(request.clone())))));
        cases.push(case("Txn", txn(request)));
    }
    cases
}

/// Returns the requests about locks and elections below a key. No call waits, because claims with
/// one lease are the same.
fn cases_of_claim(key: &str, lease: i64) -> Vec<Case> {
    let name = Bytes::from(format!("{key}-{lease}"));
    let key = Bytes::from(format!("{key}-{lease}/{lease:x}"));
    let leader = Some(election::LeaderKey { name: name.clone(), key: key.clone(), rev: 1, lease });
    let campaign = election::CampaignRequest { name: name.clone(), lease, value: "1".into() };
    vec![
        case("Lock", lock::LockRequest { name: name.clone(), lease }),
        case("Campaign", campaign),
        case("Leader", election::LeaderRequest { name }),
        case("Proclaim", election::ProclaimRequest { leader: leader.clone(), value: "2".into() }),
        case("Resign", election::ResignRequest { leader }),
        case("Unlock", lock::UnlockRequest { key }),
    ]
}

fn cases_of_lease(id: i64) -> Vec<Case> {
    let put = pb::PutRequest { key: "key-leased".into(), lease: id, ..Default::default() };
    let mut cases = cases_of_claim("key", id);
    cases.extend([
        case("Put", put.clone()),
        case("Txn", txn(Request::RequestPut(put))),
        case("LeaseTimeToLive", pb::LeaseTimeToLiveRequest { id, keys: false }),
        case("LeaseTimeToLive", pb::LeaseTimeToLiveRequest { id, keys: true }),
        case("LeaseKeepAlive", pb::LeaseKeepAliveRequest { id }),
        case("LeaseRevoke", pb::LeaseRevokeRequest { id }),
    ]);
    cases
}

fn cases() -> Vec<Case> {
    let mut cases = vec![case("LeaseLeases", ())];
    for key in KEYS {
        cases.extend(cases_of_key(key).into_iter().chain(cases_of_claim(key, EMPTY_LEASE)));
    }
    for key in ["key", "read"] {
        cases.push(case("Observe", election::LeaderRequest { name: format!("{key}-led").into() }));
    }
    cases.extend((1..=EMPTY_LEASE).flat_map(cases_of_lease));
    for (user, role) in [("alice", "team"), ("root", "root")] {
        cases.push(case("UserGet", pb::AuthUserGetRequest { name: user.into() }));
        cases.push(case("RoleGet", pb::AuthRoleGetRequest { role: role.into() }));
    }
    let (alarm, peer_urls) =
        (pb::AlarmType::Nospace.into(), vec!["https://127.0.0.1:1".to_owned()]);
    cases.extend(
        [0, 1, 2].map(|action| case("Alarm", pb::AlarmRequest { action, member_id: 1, alarm })),
    );
    let perm = Some(Permission { perm_type: 0, key: "closed".into(), range_end: Bytes::new() });
    cases.extend([
        case("LeaseGrant", pb::LeaseGrantRequest { ttl: 600, id: 0 }),
        case("MemberAdd", pb::MemberAddRequest { peer_urls, is_learner: true }),
        case(
            "RoleGrantPermission",
            pb::AuthRoleGrantPermissionRequest { name: "team".into(), perm },
        ),
    ]);
    cases
}

/// Creates the keys, the leases and the leaders that the cases need.
async fn prepare(root: &Connection) {
    for id in 1..=EMPTY_LEASE {
        let _ = root
            .typed::<()>("/etcdserverpb.Lease/LeaseRevoke", &pb::LeaseRevokeRequest { id })
            .await;
        store::grant(root, id).await;
    }
    let leaders = [("key-led/1", 0), ("read-led/1", 0)];
    for (key, lease) in KEYS.into_iter().zip(1..).chain(leaders) {
        root.put(pb::PutRequest { key: key.into(), lease, ..Default::default() }).await.unwrap();
    }
}

/// Returns whether a call is denied before its first response, or by that of a watch.
async fn is_denied(user: &Connection, path: &str, request: Bytes) -> bool {
    let (requests, sent) = unbounded_channel();
    requests.send(request).unwrap();
    let is_watch = path.ends_with("/Watch");
    let _open = (is_watch || path.ends_with("/LeaseKeepAlive")).then_some(requests);
    let text = match async { user.stream(path, sent).await?.message().await }.await {
        Ok(Some(response)) if is_watch => {
            pb::WatchResponse::decode(response).unwrap().cancel_reason
        }
        Ok(_) => String::new(),
        Err(status) => {
            assert_ne!(status.code(), tonic::Code::Unavailable, "{path}: {status}");
            status.message().to_owned()
        }
    };
    text.contains("permission denied")
}

/// Returns the calls that alice is denied at a site. An RPC without a case gets an empty request.
async fn denials(site: &Site, etcd: &Site) -> BTreeSet<String> {
    prepare(&etcd.connections("root")[0]).await;
    let mut paths = all_rpcs();
    paths.retain(|path| !path.starts_with("/raftkv.") && !path.starts_with("/grpc."));
    let (alice, cases) = (&site.connections("alice")[0], cases());
    let name = |path: &str| path.rsplit('/').next().unwrap().to_owned();
    let path_of = |rpc| paths.iter().find(|path| name(path) == rpc).unwrap();
    let others = paths.iter().filter(|path| cases.iter().all(|it| it.0 != name(path)));
    let calls =
        cases.iter().map(|(rpc, text, request)| (path_of(*rpc), &text[..], request.clone()));
    let mut denied = BTreeSet::new();
    for (path, text, request) in calls.chain(others.map(|path| (path, "", Bytes::new()))) {
        if is_denied(alice, path, request).await {
            denied.insert(format!("{} {text}", name(path)));
        }
    }
    denied
}

#[test]
#[ignore = "needs Go"]
fn relay_denies_a_certificates_user_the_same_calls_as_etcd() {
    block_on(async {
        let etcd = Site::source(Kind::Etcd, 1, None).await;
        for (kind, key, end) in
            [(PermissionType::Read, "read", "reae"), (PermissionType::Write, "write", "writf")]
        {
            let permission =
                Permission { perm_type: kind.into(), key: key.into(), range_end: end.into() };
            etcd.client("root").role_grant_permission("team", permission).await.unwrap();
        }
        // A current copy would deny some calls by itself, and so hide a wrong check at the source.
        let own = etcd.start_follower(1, &[RELAY[0], "--quota-backend-bytes=100000"]).await;
        until("the copy has no space", async || {
            etcd.client("root").put("large", vec![0; 200_000]).await.unwrap();
            !own.client("root").alarms().await.unwrap().is_empty()
        })
        .await;
        let (theirs, relayed) = (denials(&etcd, &etcd).await, denials(&own, &etcd).await);
        assert!(theirs.contains("LeaseRevoke LeaseRevokeRequest { id: 2 }"), "{theirs:#?}");
        let (more, fewer) = (&theirs - &relayed, &relayed - &theirs);
        assert!(
            more.is_empty() && fewer.is_empty(),
            "only etcd denies {more:#?}, only the relay {fewer:#?}"
        );
    });
}
