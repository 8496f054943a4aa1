//! Logins at a relay, and the places at which their tokens work.

use raft_kv_client::Code;

use super::{check_tokens, codes};
use crate::support::block_on;
use crate::support::cluster::Kind;
use crate::support::site::{PASSWORD, RELAY, Site};
use crate::support::store::until;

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
