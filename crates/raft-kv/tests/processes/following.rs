//! Clusters that follow etcd or another Raft-KV, relay their clients to it, and take over from it.
//! Most of them require mutual TLS, and have users.

mod commands;
mod connections;
mod etcd_releases;
mod from_etcd;
mod learning;
mod logins;
mod lost_writes;
mod promotion_checks;
mod proxy;
mod rehearsals;
mod relay;
mod standby;
mod switchover;
mod verdicts;

use std::path::{Path, PathBuf};

use prost::Message as _;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::keys::ListRequest;
use raft_kv_client::{Code, Watch};
use tokio::sync::mpsc::unbounded_channel;

use crate::support::cluster::Kind;
use crate::support::command::{Run as _, raft_kv};
use crate::support::kv::{Connection, get_request};
use crate::support::peer;
use crate::support::site::{PASSWORD, RELAY, Site, put};
use crate::support::store::{self, until};

const FAIL_OVER: &str = "follow promote --source-lost --yes";

/// Starts a primary with the key `key-a` and the credentials for a switchover, and its standby.
async fn pair(primary_size: usize, standby_size: usize) -> (Site, Site) {
    pair_with(primary_size, standby_size, &[]).await
}

async fn pair_with(primary_size: usize, standby_size: usize, flags: &[&str]) -> (Site, Site) {
    let mut primary = Site::source(Kind::RaftKv, primary_size, None).await;
    primary.kill();
    give_credentials(&mut primary);
    primary.start();
    primary.succeeds("put key-a first").await;
    let standby = primary.start_follower(standby_size, flags).await;
    (primary, standby)
}

/// Returns the programs of etcd 3.4 to 3.7.
fn programs() -> Vec<PathBuf> {
    let old = std::env::var("RAFT_KV_OLD_ETCD").expect("RAFT_KV_OLD_ETCD is set");
    old.lines().map(PathBuf::from).chain([peer::program().to_owned()]).collect()
}

/// Sets the flags with which a cluster logs in at another, without `--follow`.
fn give_credentials(site: &mut Site) {
    let files = [("cacert", "ca.crt"), ("cert", "client-root.crt"), ("key", "client-root.key")];
    let files = files.map(|(flag, name)| (format!("follow-{flag}"), site.path(name)));
    for member in &mut site.cluster.members {
        files.iter().for_each(|(flag, path)| member.set_flag(flag, path));
    }
}

/// Replaces the data of a cluster's only member with a snapshot, and leaves it stopped. It reuses
/// revisions, which is the harder case for the other cluster.
fn restore(site: &mut Site, file: &str) {
    restore_with(site, file, &[]);
}

/// Does the same with further flags of `snapshot restore`.
fn restore_with(site: &mut Site, file: &str, flags: &[&str]) {
    site.kill();
    let member = &mut site.cluster.members[0];
    member.flags.retain(|flag| !flag.starts_with("--follow="));
    std::fs::remove_dir_all(member.data_dir()).unwrap();
    let mut command = raft_kv("snapshot restore --bump-revision=0");
    command.arg(file).args(member.restore_flags()).args(flags).succeeds();
}

fn create_watch(key: &'static str, range_end: &'static str) -> Vec<u8> {
    let (key, range_end) = (key.into(), range_end.into());
    let create = pb::WatchCreateRequest { key, range_end, start_revision: 1, ..Default::default() };
    pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }.encode_to_vec()
}

/// Returns whether a user may list keys from the member's own copy.
async fn browses(site: &Site, user: &str) -> bool {
    let request = ListRequest { prefix: "key".into(), serializable: true, ..Default::default() };
    site.connections(user)[0].typed::<()>("/raftkv.keys.v1.Keys/List", &request).await.is_ok()
}

async fn check_rights(kind: Kind, program: Option<&Path>) {
    let source = Site::source(kind, 1, program).await;
    put(&source.client("root"), "closed", "1").await;
    let own = source.start_follower(1, RELAY).await;
    for user in [own.client("alice"), own.bob()] {
        put(&user, "key-a", "1").await;
        assert_eq!(user.get("closed").await.unwrap_err().code(), Code::PermissionDenied);
        assert_eq!(user.put("closed", "2").await.unwrap_err().code(), Code::PermissionDenied);
        assert!(user.watch(Watch::key("closed")).await.is_err());
        assert!(user.user_add("mallory", None).await.is_err());
        assert!(user.follow_status().await.is_err() && user.fence(0, false).await.is_err());
    }
    let forged = own.connections("alice")[0].with_token("forged");
    let private = get_request("closed");
    assert_eq!(forged.range(private).await.unwrap_err().code(), Code::Unauthenticated);
    let members = own.client("root").member_list(true).await.unwrap().members;
    assert!(members[0].client_urls[0].ends_with(&own.cluster.members[0].endpoint()));

    assert_repeated_field_reveals_nothing(&own).await;

    // Changes of users count at once or within a second, wherever they are made.
    let root = own.client("root");
    let mut watch = own.client("alice").watch(Watch::key("key-a")).await.unwrap();
    root.user_add("carol", Some(PASSWORD)).await.unwrap();
    source.client("root").user_revoke_role("alice", "team").await.unwrap();
    until("alice is denied", async || own.client("alice").get("key-a").await.is_err()).await;
    assert!(!browses(&own, "alice").await && browses(&own, "root").await);
    put(&root, "key-a", "hidden").await;
    assert!(watch.changes().await.is_err());
    own.succeeds("follow promote --yes").await;
    root.user_get("carol").await.unwrap();
    assert!(own.client("alice").get("key-a").await.is_err());
    put(&own.bob(), "key-a", "2").await;
}

/// One decoder merges the two requests into an allowed one, and another keeps only the second.
async fn assert_repeated_field_reveals_nothing(own: &Site) {
    let (requests, sent) = unbounded_channel();
    requests.send([create_watch("key", "lp"), create_watch("", "lp")].concat().into()).unwrap();
    let connection = &own.connections("alice")[0];
    let mut responses = connection.stream("/etcdserverpb.Watch/Watch", sent).await.unwrap();
    loop {
        let response = pb::WatchResponse::decode(responses.message().await.unwrap().unwrap());
        if let Some(event) = response.unwrap().events.first() {
            return assert_eq!(event.kv.as_ref().unwrap().key, "key-a");
        }
    }
}

/// Checks the tokens of logins at a relay and at its source, at both of them.
async fn check_tokens(source: &Site, own: &Site) {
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
