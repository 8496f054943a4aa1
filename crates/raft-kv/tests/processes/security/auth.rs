//! Users and roles at the members: tokens, streams, locks, joining, and secrets.

use std::fs;
use std::time::Duration;

use bytes::Bytes;
use memchr::memmem;
use prost::Message;
use proto::etcdserverpb as pb;
use proto::{v3electionpb, v3lockpb};
use raft_kv_client::{Client, Options, Permission, PermissionType};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tonic::{Code, Status, Streaming};

use super::replace;
use crate::support::cluster::{Cluster, Kind, Member, START_LIMIT, connect};
use crate::support::kv::{Connection, all_rpcs, get_request, put_request};
use crate::support::pki::start;
use crate::support::store::until;
use crate::support::teams::{PASSWORD, login};
use crate::support::{block_on, distant};

const DENIED: &str = "etcdserver: permission denied";
const NO_USER: &str = "etcdserver: user name is empty";
const INVALID: &str = "etcdserver: invalid auth token";
const OLD: &str = "etcdserver: revision of auth store is old";

/// Enables authentication. The users `a` and `b` may read and write the keys with their prefix.
async fn enable(root: &Client) {
    root.role_add("root").await.unwrap();
    for name in ["root", "a", "b"] {
        root.user_add(name, Some(PASSWORD)).await.unwrap();
        if name != "root" {
            root.role_add(name).await.unwrap();
            grant(root, name, name).await;
        }
        root.user_grant_role(name, name).await.unwrap();
    }
    root.auth_enable().await.unwrap();
}

async fn grant(root: &Client, role: &str, prefix: &str) {
    let (key, range_end) = (prefix.to_owned().into(), format!("{prefix}~").into());
    let permission = Permission { perm_type: PermissionType::Readwrite.into(), key, range_end };
    root.role_grant_permission(role, permission).await.unwrap();
}

/// Starts a cluster with authentication, and returns it with a client of root.
async fn cluster(size: usize, flags: &[&str]) -> (Cluster, Client) {
    let cluster = Cluster::start(Kind::RaftKv, size, &[&["--bcrypt-cost=4"], flags].concat()).await;
    let root = root_of(&cluster);
    enable(&root).await;
    (cluster, root)
}

fn root_of(cluster: &Cluster) -> Client {
    let options = Options::default().user("root", PASSWORD).request_timeout(START_LIMIT);
    Client::with_options(cluster.endpoints(), options).unwrap()
}

/// Returns `ok`, or the text of the error.
fn text<T>(result: Result<T, Status>) -> String {
    result.map_or_else(|status| status.message().to_owned(), |_| "ok".to_owned())
}

async fn put(connection: &Connection, key: &str) -> String {
    text(connection.put(put_request(key, "")).await)
}

/// A stream of a method.
struct Stream(UnboundedSender<Bytes>, Streaming<Bytes>);

impl Stream {
    async fn open(
        connection: &Connection,
        path: &str,
        first: impl Message,
    ) -> Result<Stream, Status> {
        let (sender, messages) = unbounded_channel();
        sender.send(first.encode_to_vec().into()).unwrap();
        Ok(Stream(sender, connection.stream(path, messages).await?))
    }

    async fn next<M: Message + Default>(&mut self) -> Result<M, Status> {
        Ok(M::decode(self.1.message().await?.expect("the stream is open")).unwrap())
    }
}

const WATCH: &str = "/etcdserverpb.Watch/Watch";

fn watch(key: &'static str) -> pb::WatchRequest {
    let create = pb::WatchCreateRequest { key: key.into(), ..Default::default() };
    pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) }
}

/// The follower responds about 40 ms before the leader knows that the write is committed.
#[test]
fn login_and_snapshot_at_leader_see_writes_acknowledged_by_distant_follower() {
    block_on(async {
        let cluster = distant::start_with(3, Duration::from_millis(40), &["--bcrypt-cost=4"]).await;
        let number = cluster.leader().await;
        let (leader, follower) = (&cluster.members[number], &cluster.members[(number + 1) % 3]);
        let [at_leader, at_follower] = [leader, follower].map(|member| {
            let options = Options::default().user("root", PASSWORD).request_timeout(START_LIMIT);
            Client::with_options(member.endpoint(), options).unwrap()
        });
        enable(&at_follower).await;
        // Both connect and log in now, because the leader would catch up during a later login.
        let connection = login(leader, "a").await;
        at_leader.get("k").await.unwrap();

        at_follower.user_change_password("b", "changed").await.unwrap();
        let (old, new) =
            tokio::join!(connection.login("b", PASSWORD), connection.login("b", "changed"));
        assert!(text(old).contains("authentication failed"));
        assert_eq!(text(new), "ok");

        let value = "acknowledged by the follower";
        at_follower.put("k", value).await.unwrap();
        let (mut snapshot, mut bytes) = (at_leader.snapshot().await.unwrap(), Vec::<u8>::new());
        while let Some(part) = snapshot.part().await.unwrap() {
            bytes.extend_from_slice(&part.blob);
        }
        assert!(memmem::find(&bytes, value.as_bytes()).is_some(), "the snapshot has the put");

        at_follower.user_grant_role("a", "root").await.unwrap();
        assert_eq!(text(connection.call("/etcdserverpb.Auth/UserList", Bytes::new()).await), "ok");
    });
}

#[test]
fn every_rpc_is_refused_without_a_user_and_administration_without_root() {
    block_on(async {
        let (cluster, _root) = cluster(1, &[]).await;
        let (nobody, user) = (connect(&cluster.members[0]), login(&cluster.members[0], "a").await);
        let (mut open, mut for_users) = (Vec::new(), Vec::new());
        for path in all_rpcs().into_iter().filter(|it| it != WATCH && !it.contains("Health")) {
            let name = path.rsplit('/').next().unwrap().to_owned();
            match nobody.call(&path, Bytes::new()).await {
                Err(status) if status.code() == Code::Unimplemented => continue,
                Err(status) if status.message() == NO_USER => {}
                _ => open.push(name.clone()),
            }
            if text(user.call(&path, Bytes::new()).await) != DENIED {
                for_users.push(name);
            }
        }
        open.sort();
        for_users.sort();
        assert_eq!(open, ["AuthStatus", "Authenticate"]);
        assert_eq!(
            for_users.join(" "),
            "Alarm AuthStatus Authenticate Close Coverage DeleteRange Gather LeaseGrant \
             LeaseKeepAlive LeaseLeases LeaseRevoke LeaseTimeToLive Leases List MemberList Overview \
             Proclaim Progress Put QuotaList Range RangeStream RatesList Resign RevisionAt Status Status Status Txn"
        );
    });
}

#[test]
fn simple_token_works_at_every_member_and_after_restarts_until_the_password_changes() {
    block_on(async {
        let (mut cluster, root) = cluster(3, &["--log-level=debug"]).await;
        let token = connect(&cluster.members[0]).login("a", PASSWORD).await.unwrap();
        cluster.members.iter_mut().for_each(|member| member.kill());
        cluster.members.iter_mut().for_each(Member::start);
        for (member, prefix) in cluster.members.iter().zip(["x", "y", "z"]) {
            let user = connect(member).with_token(&token);
            until("the token works", async || put(&user, "a").await == "ok").await;
            assert_eq!(put(&user, prefix).await, DENIED);
            grant(&root, "a", prefix).await;
            assert_eq!(put(&user, prefix).await, "ok");
        }
        root.user_change_password("a", "battery-staple").await.unwrap();
        for member in &cluster.members {
            let refused = put(&connect(member).with_token(&token), "a").await;
            // A member that has not applied the change yet leaves the refusal to the log.
            assert!([INVALID, OLD].contains(&&refused[..]), "{refused}");
            for secret in [PASSWORD, "battery-staple", "$2a$", &token] {
                assert!(!member.log().contains(secret), "{secret} is in the log");
            }
            for file in fs::read_dir(member.files_dir()).unwrap() {
                let bytes = fs::read(file.unwrap().path()).unwrap_or_default();
                assert!(memmem::find(&bytes, PASSWORD.as_bytes()).is_none());
            }
        }
    });
}

#[test]
fn user_logs_in_and_reads_the_status_without_a_quorum() {
    block_on(async {
        let (mut cluster, _root) = cluster(2, &[]).await;
        let user = login(&cluster.members[0], "a").await;
        cluster.members[1].kill();
        let status = async |user: &Connection| -> pb::StatusResponse {
            user.typed("/etcdserverpb.Maintenance/Status", &pb::StatusRequest {}).await.unwrap()
        };
        until("the leader is gone", async || status(&user).await.leader == 0).await;
        let errors = status(&login(&cluster.members[0], "b").await).await.errors;
        assert_eq!(errors, ["etcdserver: no leader"]);
    });
}

#[test]
fn jwt_is_old_only_for_the_changed_user_and_ends_with_its_key() {
    block_on(async {
        let mut cluster = Cluster::new(Kind::RaftKv, 1, &["--bcrypt-cost=4"]);
        let (member, key) = (&mut cluster.members[0], || rcgen::KeyPair::generate().unwrap());
        let path = member.folder.join("jwt.key");
        fs::write(&path, key().serialize_pem()).unwrap();
        member
            .flags
            .push(format!("--auth-token=jwt,sign-method=ES384,priv-key={}", path.display()));
        start(&mut cluster).await;
        let (member, root) = (&cluster.members[0], root_of(&cluster));
        enable(&root).await;
        let (a, b) = (login(member, "a").await, login(member, "b").await);
        grant(&root, "b", "x").await;
        assert_eq!([put(&a, "a").await, put(&b, "b").await], ["ok", OLD]);
        let grant = pb::LeaseGrantRequest { ttl: 60, id: 0 }.encode_to_vec().into();
        assert_eq!(text(b.call("/etcdserverpb.Lease/LeaseGrant", grant).await), OLD);
        replace(member, &[("jwt.key", key().serialize_pem().as_bytes())], ("reloaded JWT", 1))
            .await;
        assert_eq!(
            [put(&a, "a").await, put(&login(member, "a").await, "a").await],
            [INVALID, "ok"]
        );
    });
}

#[test]
fn watchers_outlive_their_token_but_not_their_permission() {
    block_on(async {
        let key = tempfile::NamedTempFile::new().unwrap();
        fs::write(&key, "a shared secret").unwrap();
        let flag =
            format!("--auth-token=jwt,sign-method=HS256,ttl=4s,priv-key={}", key.path().display());
        let (cluster, root) = cluster(1, &[&flag]).await;
        let user = login(&cluster.members[0], "a").await;
        let mut stream = Stream::open(&user, WATCH, watch("a1")).await.unwrap();
        let reason = async |stream: &mut Stream| {
            stream.next::<pb::WatchResponse>().await.unwrap().cancel_reason
        };
        assert_eq!(reason(&mut stream).await, "");
        stream.0.send(watch("b").encode_to_vec().into()).unwrap();
        assert_eq!(
            reason(&mut stream).await,
            format!("rpc error: code = PermissionDenied desc = {DENIED}")
        );
        until("the token expires", async || put(&user, "a2").await == INVALID).await;
        stream.0.send(watch("a3").encode_to_vec().into()).unwrap();
        assert_eq!(
            reason(&mut stream).await,
            format!("rpc error: code = Unauthenticated desc = {INVALID}")
        );
        grant(&root, "b", "x").await;
        root.put("a1", "seen").await.unwrap();
        assert_eq!(stream.next::<pb::WatchResponse>().await.unwrap().events.len(), 1);
        root.user_revoke_role("a", "a").await.unwrap();
        root.put("a1", "secret").await.unwrap();
        assert_eq!(stream.next::<pb::WatchResponse>().await.unwrap_err().code(), Code::Unavailable);
    });
}

#[test]
fn idle_watchers_observers_and_waiters_end_when_they_lose_their_permission() {
    block_on(async {
        let (cluster, root) = cluster(1, &[]).await;
        let member = &cluster.members[0];
        let (bystander, name) = (login(member, "b").await, Bytes::from("a"));
        let mut unaffected = Stream::open(&bystander, WATCH, watch("b1")).await.unwrap();
        unaffected.next::<pb::WatchResponse>().await.unwrap();
        root.put("a/holder", "").await.unwrap();
        let losses = ["permission", "role", "deleted role", "password", "user", "enabled"];
        for loss in losses {
            let _ = root.user_add("a", Some(PASSWORD)).await;
            let _ = root.role_add("a").await;
            root.user_change_password("a", PASSWORD).await.unwrap();
            root.user_grant_role("a", "a").await.unwrap();
            grant(&root, "a", "a").await;
            let mut user = login(member, "a").await;
            if loss == "enabled" {
                root.put("b1", "").await.unwrap();
                assert_eq!(unaffected.next::<pb::WatchResponse>().await.unwrap().events.len(), 1);
                root.auth_disable().await.unwrap();
                user = connect(member);
            }
            let mut watcher = Stream::open(&user, WATCH, watch("a1")).await.unwrap();
            watcher.next::<pb::WatchResponse>().await.unwrap();
            let (requests, sent) = unbounded_channel();
            let of_name = v3electionpb::LeaderRequest { name: name.clone() };
            requests.send(of_name.encode_to_vec().into()).unwrap();
            drop(requests);
            let mut observer = user.stream("/v3electionpb.Election/Observe", sent).await.unwrap();
            observer.message().await.unwrap();
            let lock = v3lockpb::LockRequest { name: name.clone(), lease: 0 }.encode_to_vec();
            let waiter = user.clone();
            let lock =
                tokio::spawn(async move { waiter.call("/v3lockpb.Lock/Lock", lock.into()).await });
            let all = pb::RangeRequest { range_end: "a0".into(), ..get_request("a/") };
            until("it waits", async || user.range(all.clone()).await.unwrap().count == 2).await;
            match loss {
                "permission" => root.role_revoke_permission("a", "a", "a~").await.map(drop),
                "role" => root.user_revoke_role("a", "a").await.map(drop),
                "deleted role" => root.role_delete("a").await.map(drop),
                "password" => root.user_change_password("a", "another").await.map(drop),
                "user" => root.user_delete("a").await.map(drop),
                _ => root.auth_enable().await.map(drop),
            }
            .unwrap();
            let ends = async {
                let ended = watcher.next::<pb::WatchResponse>().await.unwrap_err();
                assert_eq!(ended.code(), Code::Unavailable, "{loss}");
                observer.message().await.unwrap_err();
                lock.await.unwrap().unwrap_err();
            };
            tokio::time::timeout(START_LIMIT, ends).await.expect(loss);
            let queue = raft_kv_client::Get::prefix("a/");
            until("its key is gone", async || root.get(queue.clone()).await.unwrap().count == 1)
                .await;
        }
    });
}

#[test]
fn locks_elections_and_leases_need_permission_for_their_keys() {
    block_on(async {
        let (cluster, root) = cluster(1, &[]).await;
        let (a, b) = (login(&cluster.members[0], "a").await, login(&cluster.members[0], "b").await);
        let call = async |by: &Connection, path, request: Vec<u8>| {
            text(by.call(path, request.into()).await)
        };
        let grant = |id, ttl| pb::LeaseGrantRequest { id, ttl }.encode_to_vec();
        assert_eq!(call(&a, "/etcdserverpb.Lease/LeaseGrant", grant(7, 600)).await, "ok");
        let (name, key) = (Bytes::from("a"), Bytes::from("a/7"));
        let leader = Some(v3electionpb::LeaderKey {
            name: name.clone(),
            key: key.clone(),
            rev: 2,
            lease: 7,
        });
        let of_name = v3electionpb::LeaderRequest { name: name.clone() }.encode_to_vec();
        let range = pb::RangeRequest { key: key.clone(), ..Default::default() };
        for (path, request) in [
            ("/v3lockpb.Lock/Lock", v3lockpb::LockRequest { name, lease: 7 }.encode_to_vec()),
            ("/v3electionpb.Election/Leader", of_name),
            ("/etcdserverpb.KV/RangeStream", range.encode_to_vec()),
            (
                "/etcdserverpb.Lease/LeaseKeepAlive",
                pb::LeaseKeepAliveRequest { id: 7 }.encode_to_vec(),
            ),
            (
                "/etcdserverpb.Lease/LeaseTimeToLive",
                pb::LeaseTimeToLiveRequest { id: 7, keys: true }.encode_to_vec(),
            ),
            ("/etcdserverpb.Lease/LeaseLeases", Vec::new()),
            (
                "/v3electionpb.Election/Resign",
                v3electionpb::ResignRequest { leader }.encode_to_vec(),
            ),
            ("/v3lockpb.Lock/Unlock", v3lockpb::UnlockRequest { key }.encode_to_vec()),
        ] {
            let results = [call(&b, path, request.clone()).await, call(&a, path, request).await];
            assert_eq!(results, [DENIED, "ok"], "{path}");
        }
        assert_eq!(call(&a, "/etcdserverpb.Lease/LeaseGrant", grant(8, 2)).await, "ok");
        let leased =
            a.put(pb::PutRequest { key: "a8".into(), lease: 8, ..Default::default() }).await;
        assert!(leased.is_ok() || text(leased).contains("lease not found"));
        until("the lease expires", async || root.get("a8").await.unwrap().kvs.is_empty()).await;
    });
}

#[test]
fn puts_and_known_passwords_are_served_while_logins_wait_for_bcrypt() {
    block_on(async {
        let (cluster, _root) = cluster(1, &[]).await;
        let user = login(&cluster.members[0], "a").await;
        // A hash of cost 20 takes a minute to check.
        let hashed_password =
            "JDJhJDIwJC4uLi4uLi4uLi4uLi4uLi4uLi4uLi4uLi4uLi4uLi4uLi4uLi4uLi4uLi4uLi4uLi4uLi4u"
                .into();
        let change = pb::AuthUserChangePasswordRequest {
            name: "b".into(),
            hashed_password,
            ..Default::default()
        };
        let admin = login(&cluster.members[0], "root").await;
        admin
            .call("/etcdserverpb.Auth/UserChangePassword", change.encode_to_vec().into())
            .await
            .unwrap();
        let mut logins = tokio::task::JoinSet::new();
        for user in vec![user.clone(); 100] {
            logins.spawn(async move { user.login("b", "wrong").await });
        }
        for _ in 0..20 {
            assert_eq!(put(&user, "a").await, "ok");
        }
        // A password that was accepted before needs no bcrypt.
        login(&cluster.members[0], "a").await;
        assert!(logins.try_join_next().is_none());
    });
}

#[test]
fn join_needs_a_peer_certificate_once_authentication_is_enabled() {
    block_on(async {
        let (mut plain, _root) = cluster(1, &[]).await;
        let join = format!("--join={},{}", plain.endpoints()[0], plain.members[0].peer_url());
        let refused = plain.add();
        refused.start();
        assert!(!refused.ends().await.success());
        assert!(refused.log().contains("name peer URLs in --join"), "{}", refused.log());
        refused.flags.push(join);
        refused.start();
        assert!(!refused.ends().await.success());
        assert!(refused.log().contains("--join needs a peer certificate"), "{}", refused.log());
    });
}
