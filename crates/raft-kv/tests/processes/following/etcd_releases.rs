//! A relay in front of each supported release of etcd.

use std::path::Path;

use prost::Message as _;
use proto::etcdserverpb as pb;
use raft_kv_client::{Code, Lock, Watch};
use tokio::sync::mpsc::unbounded_channel;

use super::{check_tokens, create_watch, programs};
use crate::support::cluster::Kind;
use crate::support::site::{PASSWORD, RELAY, Site, assert_delivers, put};
use crate::support::store::until;
use crate::support::{block_on, print_note};

fn with_each_release(check: impl AsyncFn(Option<&Path>)) {
    for program in programs() {
        print_note(program.display());
        block_on(check(Some(&program)));
    }
}

/// Uses mutual TLS without users, as kubeadm does, and then enables and disables authentication.
async fn check_without_users(program: Option<&Path>) {
    let etcd = Site::open(Kind::Etcd, 1, program).await;
    let own = etcd.start_follower(1, RELAY).await;
    let alice = own.client("alice");
    let mut watch = alice.watch(Watch::key("closed")).await.unwrap();
    let revision = put(&alice, "closed", "1").await;
    assert_delivers(&mut watch, revision..=revision).await;
    alice.lock(Lock::new("lock")).await.unwrap().unlock().await.unwrap();
    own.succeeds("follow promote --dry-run").await;

    // This stream outlives the time in which every client may watch every key.
    let ((requests, sent), connection) = (unbounded_channel(), &own.connections("alice")[0]);
    requests.send(create_watch("quiet", "").into()).unwrap();
    let mut responses = connection.stream("/etcdserverpb.Watch/Watch", sent).await.unwrap();
    responses.message().await.unwrap();
    etcd.enable_users().await;
    assert!(alice.user_grant_role("alice", "root").await.is_err());
    until("alice has only her own rights", async || {
        alice.get("closed").await.is_err_and(|it| it.code() == Code::PermissionDenied)
    })
    .await;
    // The relay may have ended the stream already.
    let _ = requests.send(create_watch("closed", "").into());
    if let Ok(Some(response)) = responses.message().await {
        assert!(pb::WatchResponse::decode(response).unwrap().canceled);
    }

    own.client("root").auth_disable().await.unwrap();
    put(&alice, "closed", "2").await;
    own.succeeds("follow promote --yes").await;
    assert_eq!(alice.get_text("closed").await.unwrap().unwrap(), "2");
}

#[test]
#[ignore = "needs Go, and the output of tests/old-etcd/install in RAFT_KV_OLD_ETCD"]
fn relay_serves_current_and_old_etcd_without_users() {
    with_each_release(check_without_users);
}

/// Has bob administer users behind an alarm that the relay does not expect, like the late fence of an
/// undone cutover, and then throughout a promotion.
async fn check_fence(program: Option<&Path>) {
    let etcd = Site::source(Kind::Etcd, 1, program).await;
    let own = etcd.start_follower(1, RELAY).await;
    let connection = &own.connections("alice")[0];
    let bob = connection.with_token(&connection.login("bob", PASSWORD).await.unwrap());
    let grant = pb::AuthUserGrantRoleRequest { user: "bob".into(), role: "root".into() };
    let become_root = async || bob.typed::<()>("/etcdserverpb.Auth/UserGrantRole", &grant).await;
    let list_users = async || bob.typed::<()>("/etcdserverpb.Auth/UserList", &()).await;

    let (root, alarm) = (&etcd.connections("root")[0], pb::AlarmType::Corrupt.into());
    let set_fence = async |action: pb::alarm_request::AlarmAction| {
        let request = pb::AlarmRequest { action: action.into(), member_id: 0, alarm };
        root.typed::<()>("/etcdserverpb.Maintenance/Alarm", &request).await.unwrap();
    };
    set_fence(pb::alarm_request::AlarmAction::Activate).await;
    let (listed, ()) = tokio::join!(list_users(), async {
        for _ in 0..10 {
            assert_eq!(become_root().await.unwrap_err().code(), Code::PermissionDenied);
        }
        set_fence(pb::alarm_request::AlarmAction::Deactivate).await;
    });
    assert_eq!(listed.unwrap_err().code(), Code::PermissionDenied);

    tokio::select! {
        _ = own.succeeds("follow promote --yes") => {}
        () = async { while become_root().await.is_err() {} } => panic!("bob has become root"),
        () = async { while list_users().await.is_err() {} } => panic!("bob has listed the users"),
    }
    for site in [&own, &etcd] {
        assert_eq!(site.client("root").user_get("bob").await.unwrap().roles, ["team"]);
    }
}

#[test]
#[ignore = "needs Go, and the output of tests/old-etcd/install in RAFT_KV_OLD_ETCD"]
fn fence_of_current_and_old_etcd_gives_relayed_clients_no_rights() {
    with_each_release(check_fence);
}

#[test]
#[ignore = "needs Go, and the output of tests/old-etcd/install in RAFT_KV_OLD_ETCD"]
fn tokens_work_at_a_relay_and_at_current_and_old_etcd() {
    with_each_release(async |program| {
        let etcd = Site::source(Kind::Etcd, 1, program).await;
        check_tokens(&etcd, &etcd.start_follower(1, RELAY).await).await;
    });
}

#[test]
#[ignore = "needs Go, and the output of tests/old-etcd/install in RAFT_KV_OLD_ETCD"]
fn relay_and_promotion_warn_only_of_an_old_etcd_that_lists_its_members_without_a_login() {
    let warned = std::cell::RefCell::new(Vec::new());
    with_each_release(async |program| {
        let etcd = Site::source(Kind::Etcd, 1, program).await;
        let nobody = etcd.connections("alice")[0].with_token("none");
        let is_open = nobody.typed::<()>("/etcdserverpb.Cluster/MemberList", &()).await.is_ok();
        let own = etcd.start_follower(1, RELAY).await;
        put(&own.bob(), "key-a", "1").await;
        for command in ["follow status", "status", "follow promote --yes"] {
            assert_eq!(own.succeeds(command).await.contains("Patroni"), is_open, "{command}");
        }
        assert_eq!(own.cluster.members[0].log().contains("Patroni"), is_open);
        warned.borrow_mut().push(is_open);
    });
    assert!(warned.borrow().contains(&true) && warned.borrow().contains(&false));
}
