//! Logins at a relay, and the places at which their tokens work.

use proto::keys::ListRequest;
use raft_kv_client::Code;

use super::site::{PASSWORD, RELAY, Site};
use crate::support::block_on;
use crate::support::cluster::Kind;
use crate::support::kv::Connection;
use crate::support::store::{self, until};

/// Returns the codes of a put, which is relayed, and of calls that a relay serves itself: one for any
/// user, one that reads keys, and one for root.
async fn codes(connection: &Connection, token: &str) -> [Code; 4] {
    let user = connection.with_token(token);
    let list = ListRequest { prefix: "key".into(), serializable: true, ..Default::default() };
    [
        store::put(&user, "key-a", 1).await,
        user.typed("/etcdserverpb.Cluster/MemberList", &()).await,
        user.typed("/raftkv.keys.v1.Keys/List", &list).await,
        user.typed("/raftkv.follow.v1.Follow/Status", &()).await,
    ]
    .map(|result| result.map_or_else(|status| status.code(), |()| Code::Ok))
}

/// Checks the tokens of logins at a relay and at its source, at both of them.
pub async fn check_tokens(source: &Site, own: &Site) {
    use Code::{Ok, PermissionDenied, Unauthenticated};
    let [theirs, relay] = [source, own].map(|site| site.connections("alice").remove(0));
    let relayed = relay.login("bob", PASSWORD).await.unwrap();
    store::put(&theirs.with_token(&relayed), "key-a", 1).await.unwrap();
    assert_eq!(codes(&relay, &relayed).await, [Ok, Ok, Ok, PermissionDenied]);

    // This relay knows no more of a login at another relay than of these.
    let direct = theirs.login("bob", PASSWORD).await.unwrap();
    assert_eq!(codes(&relay, &direct).await, [Ok, Ok, Unauthenticated, PermissionDenied]);
    assert_eq!(codes(&relay, &theirs.login("root", PASSWORD).await.unwrap()).await, [Ok; 4]);
    assert_eq!(codes(&relay, "forged").await, [Unauthenticated; 4]);

    own.succeeds("follow promote --yes").await;
    assert_eq!(codes(&relay, &relayed).await, [Ok, Ok, Ok, PermissionDenied]);
    assert_eq!(codes(&relay, &direct).await, [Unauthenticated; 4]);
}

#[test]
#[ignore = "needs Go"]
fn token_of_a_relayed_login_works_at_etcd_and_after_the_promotion() {
    block_on(async {
        let etcd = Site::source(Kind::Etcd, 1, None).await;
        check_tokens(&etcd, &etcd.start_follower(1, RELAY).await).await;
    });
}

#[test]
fn joined_token_of_an_earlier_relay_works_before_and_after_the_promotion() {
    block_on(async {
        let source = Site::source(Kind::RaftKv, 1, None).await;
        let mut own = source.start_follower(1, &[]).await;
        let mut halves = Vec::new();
        for site in [&source, &own] {
            halves.push(site.connections("alice")[0].login("bob", PASSWORD).await.unwrap());
        }
        own.cluster.members[0].terminate();
        own.cluster.members[0].set_flag("follow-relay", "true");
        own.start();
        until("it relays", async || own.is_ready().await).await;
        let (relay, joined) = (&own.connections("alice")[0], halves.join("~"));
        let expected = [Code::Ok, Code::Ok, Code::Ok, Code::PermissionDenied];
        assert_eq!(codes(relay, &joined).await, expected);
        check_tokens(&source, &own).await;
        assert_eq!(codes(relay, &joined).await, expected);
    });
}

#[test]
fn login_without_a_quorum_fails_with_a_text_that_clientv3_retries() {
    block_on(async {
        let source = Site::source(Kind::RaftKv, 1, None).await;
        let timing = ["--heartbeat-interval=20", "--election-timeout=200"];
        let mut own = source.start_follower(2, &[RELAY, &timing].concat()).await;
        let relay = &own.connections("alice")[0];
        until("it relays", async || relay.login("bob", PASSWORD).await.is_ok()).await;
        own.cluster.members[1].kill();
        let status = relay.login("bob", PASSWORD).await.unwrap_err();
        assert_eq!(status.code(), Code::Unavailable);
        assert!(status.message().starts_with("raft-kv: cannot relay the login"), "{status}");
    });
}
