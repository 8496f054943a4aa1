//! The checks that handlers make themselves, after the rule of their row.

use super::{Member, all_keys, with_flags};
use crate::api::chunked::read_in_chunks;
use crate::api::execution::reads::Read;
use crate::api::routing::peer_port;
use crate::base::limits::SHORT_READ_KEYS_MAX;
use crate::base::workers::Length;
use crate::node::peers::{member_key, pieces::FETCH_PIECES};
use crate::rpc::call::{Caller, Method};
use prost::Message;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::{authpb, clients, etcdserverpb as pb, keys, sharing, v3electionpb};
use std::sync::Arc;
use tonic::{Code, Status};

/// A user who has logged in.
struct User<'a>(&'a Member, String);

impl User<'_> {
    /// Returns the first response to a request. `path` may omit the package `etcdserverpb`.
    async fn call<R: Message + Default>(&self, path: &str, it: impl Message) -> Result<R, Status> {
        let mut caller = Caller::default();
        caller.metadata.insert("token", self.1.parse().unwrap());
        let mut client = match path.starts_with('/') {
            true => self.0.open_path(caller, path),
            false => self.0.open_as(caller, path),
        };
        client.send(&it);
        match client.next().await {
            Some(response) => Ok(response),
            None => Err(client.finish().await.unwrap_err()),
        }
    }

    async fn run(&self, path: &str, request: impl Message) {
        self.call::<()>(path, request).await.expect(path);
    }

    async fn assert_denied(&self, path: &str, request: impl Message) {
        let error = self.call::<()>(path, request).await.expect_err(path);
        assert_eq!(error.message(), "etcdserver: permission denied", "{path}");
    }
}

/// Runs a test with root and with alice, who may read and write only the key `a/`.
fn with_users(flags: &[&str], test: impl AsyncFnOnce(User<'_>, User<'_>)) {
    with_flags(&[flags, &["--bcrypt-cost=4"]].concat(), async |member| {
        let anonymous = User(&member, String::new());
        for name in ["root", "alice"] {
            let (user, role, password) = (name.to_owned(), name.to_owned(), name.to_owned());
            let add = pb::AuthUserAddRequest { name: name.into(), password, ..Default::default() };
            anonymous.run("Auth/UserAdd", add).await;
            anonymous.run("Auth/RoleAdd", pb::AuthRoleAddRequest { name: name.into() }).await;
            anonymous.run("Auth/UserGrantRole", pb::AuthUserGrantRoleRequest { user, role }).await;
        }
        let perm_type = authpb::permission::Type::Readwrite.into();
        let perm = Some(authpb::Permission { perm_type, key: "a/".into(), ..Default::default() });
        let grant = pb::AuthRoleGrantPermissionRequest { name: "alice".into(), perm };
        anonymous.run("Auth/RoleGrantPermission", grant).await;
        anonymous.run("Auth/AuthEnable", ()).await;
        let log_in = async |name: &str| {
            let request = pb::AuthenticateRequest { name: name.into(), password: name.into() };
            let response = member.call::<pb::AuthenticateResponse>("Auth/Authenticate", request);
            User(&member, response.await.unwrap().token)
        };
        test(log_in("root").await, log_in("alice").await).await;
    });
}

fn txn(requests: impl IntoIterator<Item = Request>) -> pb::TxnRequest {
    let success = requests.into_iter().map(|it| pb::RequestOp { request: Some(it) }).collect();
    pb::TxnRequest { success, ..Default::default() }
}

#[test]
fn read_of_a_range_needs_permission_for_more_than_its_first_key() {
    with_users(&[], async |_, alice| {
        let first = pb::RangeRequest { key: "a/".into(), ..Default::default() };
        let range = pb::RangeRequest { range_end: "a0".into(), ..first.clone() };
        alice.run("KV/Range", first.clone()).await;
        alice.assert_denied("KV/Range", range.clone()).await;
        alice.assert_denied("KV/RangeStream", range.clone()).await;
        alice.assert_denied("KV/Txn", txn([first, range.clone()].map(Request::RequestRange))).await;
        let list = keys::ListRequest { prefix: "a/".into(), ..Default::default() };
        alice.assert_denied("/raftkv.keys.v1.Keys/List", list).await;
        let history = keys::HistoryRequest { key: "a/".into(), ..Default::default() };
        alice.run("/raftkv.keys.v1.Keys/History", history).await;
        let leader = v3electionpb::LeaderRequest { name: "a".into() };
        alice.assert_denied("/v3electionpb.Election/Leader", leader).await;

        let pb::RangeRequest { key, range_end, .. } = range;
        let create = pb::WatchCreateRequest { key, range_end, ..Default::default() };
        let watch = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let response: pb::WatchResponse = alice.call("Watch/Watch", watch).await.unwrap();
        assert!(response.cancel_reason.ends_with("permission denied"), "{response:?}");
        // clientv3 needs these to give the refusal to the watcher that it is creating.
        assert_eq!((response.watch_id, response.created, response.canceled), (-1, true, true));
        assert!(response.header.is_some());
    });
}

/// The anonymous read stands for one that was queued before authentication was enabled.
#[test]
fn queued_read_is_authorized_again_on_its_reader_thread() {
    with_users(&[], async |User(member, _), _| {
        let queued = Method::Unary(|service, caller, _, call| {
            let read = Read::Range(replica::range(all_keys()));
            read_in_chunks(service, call, caller.actor.clone(), read, Length::Medium);
        });
        let client = member.start(queued, Caller::default());
        client.send(&());
        assert_eq!(client.finish().await.unwrap_err().code(), Code::InvalidArgument);
    });
}

#[test]
fn lease_with_keys_of_another_user_is_not_renewed_and_its_revocation_is_not_proposed() {
    with_users(&["--max-txn-ops=10000"], async |root, alice| {
        // The keys of the second lease are checked on a reader thread.
        for (id, count) in [(1, 1), (2, SHORT_READ_KEYS_MAX + 1)] {
            root.run("Lease/LeaseGrant", pb::LeaseGrantRequest { id, ttl: 600 }).await;
            let put =
                |key: String| pb::PutRequest { key: key.into(), lease: id, ..Default::default() };
            let puts = (0..count).map(|it| Request::RequestPut(put(format!("{id}/{it}"))));
            root.run("KV/Txn", txn(puts)).await;
            alice.assert_denied("Lease/LeaseKeepAlive", pb::LeaseKeepAliveRequest { id }).await;
        }
        // The member may append a few entries of its own meanwhile.
        let applied = || root.0.0.published.load().status.applied.0;
        let before = applied();
        for _ in 0..50 {
            alice.assert_denied("Lease/LeaseRevoke", pb::LeaseRevokeRequest { id: 1 }).await;
        }
        assert!(applied() < before + 25);
    });
}

#[test]
fn user_may_not_change_alarms_or_read_other_users_and_roles() {
    with_users(&[], async |_, alice| {
        let action = pb::alarm_request::AlarmAction::Deactivate.into();
        let disarm = pb::AlarmRequest { action, ..Default::default() };
        alice.assert_denied("Maintenance/Alarm", disarm).await;
        alice.assert_denied("Auth/UserGet", pb::AuthUserGetRequest { name: "root".into() }).await;
        alice.assert_denied("Auth/RoleGet", pb::AuthRoleGetRequest { role: "root".into() }).await;
    });
}

#[test]
fn reports_hide_the_archive_and_the_limits_of_other_users() {
    /// Asserts that only the first user sees the text `hidden` in the response.
    async fn shows<R: Message + Default + std::fmt::Debug>(users: [&User<'_>; 2], path: &str) {
        for (user, is_shown) in users.into_iter().zip([true, false]) {
            let response = format!("{:?}", user.call::<R>(path, ()).await.unwrap());
            assert_eq!(response.contains("hidden"), is_shown, "{response}");
        }
    }
    let archive = tempfile::tempdir().unwrap();
    let flag = format!("--backup-url=file://{}/hidden", archive.path().display());
    with_users(&[&flag, "--backup-unencrypted"], async |root, alice| {
        let sharing = |method| format!("/raftkv.sharing.v1.Sharing/{method}");
        let quota = sharing::QuotaSetRequest { prefix: "hidden".into(), keys_max: 1, bytes_max: 0 };
        root.run(&sharing("QuotaSet"), quota).await;
        let (name, password) = ("hidden".into(), "secret".into());
        root.run("Auth/UserAdd", pb::AuthUserAddRequest { name, password, ..Default::default() })
            .await;
        let rates = Some(sharing::Rates { user: "hidden".into(), requests: 1, write_bytes: 0 });
        root.run(&sharing("RatesSet"), sharing::RatesSetRequest { rates }).await;

        let (users, gather) = ([&root, &alice], "/raftkv.status.v1.ClusterStatus/Gather");
        shows::<sharing::QuotaListResponse>(users, &sharing("QuotaList")).await;
        shows::<sharing::RatesListResponse>(users, &sharing("RatesList")).await;
        shows::<proto::status::GatherResponse>(users, gather).await;
        shows::<proto::backup::CoverageResponse>(users, "/raftkv.backup.v1.Archive/Coverage").await;
    });
}

#[test]
fn list_of_leases_has_their_granters_and_only_keys_that_the_user_may_read() {
    with_users(&[], async |root, alice| {
        for (id, key) in [(1, "a/"), (2, "closed")] {
            alice.run("Lease/LeaseGrant", pb::LeaseGrantRequest { id, ttl: 600 }).await;
            root.run("Lease/LeaseKeepAlive", pb::LeaseKeepAliveRequest { id }).await;
            let put = pb::PutRequest { key: key.into(), lease: id, ..Default::default() };
            root.run("KV/Put", put).await;
        }
        for (user, expected) in [(root, ["a/", "closed"]), (alice, ["a/", ""])] {
            let path = "/raftkv.clients.v1.Clients/Leases";
            let list: clients::LeasesResponse = user.call(path, ()).await.unwrap();
            assert!(list.leases.iter().all(|it| it.user == "alice"), "{list:?}");
            assert_eq!(Vec::from_iter(list.leases.into_iter().map(|it| it.key)), expected);
        }
    });
}

#[test]
fn user_without_a_password_cannot_log_in_after_a_password_change() {
    with_users(&[], async |root, _| {
        let (name, password) = (|| "carol".to_owned(), || "secret".to_owned());
        let options = Some(authpb::UserAddOptions { no_password: true });
        let add = pb::AuthUserAddRequest { name: name(), options, ..Default::default() };
        root.run("Auth/UserAdd", add).await;
        let mut change = pb::AuthUserChangePasswordRequest::default();
        (change.name, change.password) = (name(), password());
        root.run("Auth/UserChangePassword", change).await;
        let login = pb::AuthenticateRequest { name: name(), password: password() };
        let error = root.0.call::<()>("Auth/Authenticate", login).await.unwrap_err();
        assert!(error.message().ends_with("no password user"), "{error}");
    });
}

#[test]
fn peer_gets_pieces_unless_the_member_has_neither_a_key_nor_applied_entries() {
    with_users(&[], async |User(member, _), _| {
        let admits = |key: &'static str, applied| {
            let request = member_key::prove(http::Request::post(FETCH_PIECES), key.as_bytes());
            let request = request.body(()).unwrap();
            let change = |state: &mut replica::ReadState| {
                Arc::make_mut(&mut state.cluster).member_key = key.into();
                state.status.applied = raft::Index(applied);
            };
            member.in_state(change, || {
                peer_port::admits(&member.0, &Arc::default(), &request).is_some()
            })
        };
        assert_eq!([admits("", 1), admits("", 2), admits("key", 1)], [false, true, true]);
    });
}
