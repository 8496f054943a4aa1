//! `raft-kv clients`, and the commands that lead from leases and locks to connections.

use bytes::Bytes;
use prost::Message as _;
use proto::clients::part_request::Request;
use proto::clients::{CloseRequest, ListRequest, PartRequest};
use proto::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest, PutRequest};
use serde_json::{Value, json};
use tokio::sync::mpsc::unbounded_channel;
use tonic::Code;

use crate::support::cluster::{Cluster, Kind, START_LIMIT};
use crate::support::command::{assert_prints, stdout};
use crate::support::http1::{Http, base64};
use crate::support::kv::{Connection, get_request, put_request};
use crate::support::reports::records_until;
use crate::support::store::{Watch, all_keys, grant, renew, until};
use crate::support::teams::{self, PASSWORD, as_root, login, run_as};

/// Revokes the leaked leases of the user `a` without waiting for half of their TTL.
const REVOKE_EARLY: &str = "lease revoke --of-user a --older-than 2s";

async fn three_members() -> Cluster {
    let cluster = Cluster::start(Kind::RaftKv, 3, &["--bcrypt-cost=4"]).await;
    teams::add(&cluster).await;
    cluster
}

async fn rows(cluster: &Cluster, user: &str, words: &str) -> Vec<Value> {
    let output = stdout(run_as(cluster, user, &format!("{words} -w json")).await);
    output.lines().map(|line| line.parse().unwrap()).collect()
}

fn field<'a>(rows: &'a [Value], name: &str) -> Vec<&'a str> {
    rows.iter().map(|it| it[name].as_str().unwrap_or_default()).collect()
}

async fn until_no_lease_is_new(cluster: &Cluster) {
    let is_old = |it: &Value| (0..3597).contains(&it["remaining"].as_i64().unwrap_or(-1));
    until("no lease is new", async || {
        rows(cluster, "root", "lease list --long").await.iter().all(is_old)
    })
    .await;
}

/// Grants a lease of the user `a` at the first member, over a connection that is then closed.
async fn grant_and_close(cluster: &Cluster, id: i64) {
    grant(&login(&cluster.members[0], "a").await, id).await;
    let last_use = async || {
        let leases = rows(cluster, "root", "lease list --long").await;
        leases.iter().find(|it| it["lease"] == format!("{id:016x}")).unwrap()["lastUse"].clone()
    };
    until("the connection is closed", async || last_use().await["isOpen"] == false).await;
}

#[tokio::test]
async fn connections_of_all_members_are_filtered_and_closed_by_root_or_their_user() {
    let mut cluster = Cluster::new(Kind::RaftKv, 3, &["--bcrypt-cost=4"]);
    let audit = cluster.folder().join("audit");
    cluster.members[0].set_flag("audit-log", audit.to_str().unwrap());
    cluster.members.iter_mut().for_each(|member| member.start());
    cluster.wait_until_serving().await;
    teams::add(&cluster).await;
    let (a, b) = (login(&cluster.members[1], "a").await, login(&cluster.members[2], "b").await);
    let watch = Watch::open(&a).await.unwrap();
    grant(&b, 1).await;
    renew(&b).await;

    let of_a = rows(&cluster, "root", "clients --of-user a").await;
    assert_eq!(field(&of_a, "member"), [cluster.members[1].name.as_str()]);
    assert_eq!((&of_a[0]["watchers"], &of_a[0]["watched"][0]["watchers"]), (&json!(1), &json!(1)));
    let prefix = String::from_utf8(all_keys().key.into()).unwrap();
    let by_prefix = rows(&cluster, "root", &format!("clients --prefix {prefix}x")).await;
    assert_eq!(field(&by_prefix, "user"), ["a"]);
    let by_lease = rows(&cluster, "root", "clients --lease 1").await;
    assert_eq!(field(&by_lease, "user"), ["b"]);
    assert_eq!(by_lease[0]["renewedLeases"], json!(["0000000000000001"]));

    assert_prints(&run_as(&cluster, "b", "clients --address db1").await, false, &["IP address"]);
    let own = rows(&cluster, "b", "clients").await;
    assert!(own.len() >= 2 && field(&own, "user").iter().all(|it| *it == "b"), "{own:?}");
    assert!(field(&own, "userAgent").iter().any(|it| it.contains("raft-kv-client/")), "{own:?}");
    assert!(rows(&cluster, "b", "clients --of-user a").await.is_empty());
    assert!(rows(&cluster, "a", "lease list --long").await.is_empty());
    let address = field(&of_a, "address")[0];
    let close = format!("clients close {address}");
    assert_prints(&run_as(&cluster, "b", &close).await, false, &["found no connection"]);
    let member_id = a.range(get_request("k")).await.unwrap().header.unwrap().member_id;
    let request = CloseRequest { member_id, address: address.to_owned() };
    let refusal = b.typed::<()>("/raftkv.clients.v1.Clients/Close", &request).await.unwrap_err();
    assert_eq!(refusal.code(), Code::NotFound);

    let root = login(&cluster.members[0], "root").await;
    root.typed::<()>("/raftkv.clients.v1.Clients/Close", &request).await.unwrap();
    watch.end().await;
    let records = records_until(&audit, "Clients/Close").await;
    let record = records.iter().find(|it| it["connection"] == address).unwrap();
    assert_eq!((&record["user"], &record["result"]), (&json!("root"), &json!("OK")));
    let own = format!("clients close {}", field(&by_lease, "address")[0]);
    assert_prints(&run_as(&cluster, "b", &own).await, true, &["Closed the connection"]);

    cluster.members[2].kill();
    let missing = format!("The clients of member {} are missing", cluster.members[2].name);
    assert_prints(&run_as(&cluster, "root", "clients").await, false, &["root", &missing]);
}

#[tokio::test]
async fn part_of_a_member_is_refused_to_users_and_to_strangers_on_the_peer_port() {
    let cluster = teams::start(&[]).await;
    let member = &cluster.members[0];
    let stranger = Connection::new(&format!("127.0.0.1:{}", member.peer_port), START_LIMIT);
    let request = Some(Request::List(ListRequest::default()));
    let request = Bytes::from(PartRequest { request, ..Default::default() }.encode_to_vec());
    let part = "/raftkv.clients.v1.Clients/Part";
    for caller in [stranger, login(member, "a").await] {
        let refusal = caller.call(part, request.clone()).await.unwrap_err();
        assert_eq!(refusal.code(), Code::PermissionDenied, "{refusal}");
    }
    login(member, "root").await.call(part, request).await.unwrap();
}

#[tokio::test]
async fn lock_of_the_lock_service_or_of_a_single_key_leads_to_its_connections() {
    let cluster = three_members().await;
    let gateway = async |at: usize, user: &str| {
        let member = &cluster.members[at];
        let token = login(member, user).await.login(user, PASSWORD).await.unwrap();
        let http = Http::new(&member.endpoint()).with(&format!("Authorization: {token}"));
        let address = http.socket.get_ref().local_addr().unwrap().to_string();
        (http.with("User-Agent: script/1"), address)
    };
    let ((mut holder, first), (mut waiter, second)) =
        (gateway(1, "a").await, gateway(2, "b").await);
    holder.ok("/v3/lock/lock", json!({"name": base64("job")}));
    waiter.send("POST /v3/lock/lock", json!({"name": base64("job")}));
    let queue = async |name| rows(&cluster, "root", &format!("clients --lock {name}")).await;
    until("the waiter is queued", async || queue("job").await.len() == 2).await;
    let uses = Vec::from_iter(queue("job").await.iter().map(|it| it["lastUse"].clone()));
    assert_eq!(field(&uses, "address"), [&first, &second]);
    assert_eq!(field(&uses, "userAgent"), ["script/1"; 2]);
    assert_eq!(field(&queue("job/").await, "user"), ["a", "b"]);
    let details = as_root(&cluster, &format!("clients --address {second}")).await;
    assert!(details.contains("waiting: Lock job for"), "{details}");
    let lease = queue("job").await[1]["lease"].as_str().unwrap().trim_start_matches('0').to_owned();
    for name in ["job/", &format!("job/{lease}")] {
        assert_eq!(
            field(&rows(&cluster, "root", &format!("clients --lock {name}")).await, "user"),
            ["a", "b"]
        );
    }
    let own = rows(&cluster, "root", "clients --of-user root").await;
    assert!(own.iter().all(|it| it["waitingCalls"] == 0), "{own:?}");
    // A user sees the whole queue that it may read, but only its own connections.
    let seen = rows(&cluster, "b", "clients --lock job").await;
    assert_eq!(field(&seen, "user"), ["", "b"]);

    holder.ok("/v3/lease/grant", json!({"ID": 7, "TTL": 600}));
    holder.ok("/v3/kv/put", json!({"key": base64("single"), "lease": 7}));
    assert_eq!(queue("single").await[0]["lastUse"]["address"], first);
    assert_prints(&run_as(&cluster, "a", "clients --lock none").await, true, &["is free"]);
}

#[tokio::test]
async fn revocation_of_leaked_leases_spares_those_in_use_and_those_of_other_users() {
    let mut cluster = three_members().await;
    let (a, b) = (login(&cluster.members[1], "a").await, login(&cluster.members[2], "b").await);
    for id in 1..=5 {
        grant(&a, id).await;
    }
    grant(&b, 6).await;
    // A refused grant does not make the lease this user's.
    let again = LeaseGrantRequest { id: 2, ttl: 60 };
    b.range(get_request("k")).await.unwrap();
    b.typed::<()>("/etcdserverpb.Lease/LeaseGrant", &again).await.unwrap_err();
    renew(&a).await;
    a.put(PutRequest { lease: 2, ..put_request("kept", "") }).await.unwrap();
    // The holder of lease 1 has yet to reconnect, and the first renewal of lease 7 is not due.
    let of_a = rows(&cluster, "root", "clients --lease 1").await;
    as_root(&cluster, &format!("clients close {}", field(&of_a, "address")[0])).await;
    let healthy = login(&cluster.members[1], "a").await;
    grant(&healthy, 7).await;
    let all = rows(&cluster, "root", "lease list --long").await;
    assert_eq!(field(&all, "user"), ["a", "a", "a", "a", "a", "b", "a"]);
    assert_eq!((&all[1]["ttl"], &all[1]["keys"]), (&json!(3600), &json!(1)));
    assert_eq!(field(&rows(&cluster, "root", "lease list --of-user b").await, "user"), ["b"]);
    until_no_lease_is_new(&cluster).await;
    assert_prints(&run_as(&cluster, "b", REVOKE_EARLY).await, true, &["0 of the 0"]);
    assert!(as_root(&cluster, REVOKE_EARLY).await.contains("Revoked 3 of the 6"));
    let ids = async || {
        let all = rows(&cluster, "root", "lease list --long").await;
        field(&all, "lease").concat().replace('0', "")
    };
    assert_eq!(ids().await, "1267");
    as_root(&cluster, "lease revoke --of-user a --all").await;
    assert_eq!(ids().await, "6");

    cluster.members[2].kill();
    let refusal = run_as(&cluster, "root", "lease revoke --of-user a").await;
    assert_prints(&refusal, false, &["revoked no lease"]);
}

#[tokio::test]
async fn revocation_keeps_a_lease_of_a_closed_connection_until_its_first_renewal_is_overdue() {
    let cluster = teams::start(&[]).await;
    grant_and_close(&cluster, 1).await;
    until_no_lease_is_new(&cluster).await;
    let output = run_as(&cluster, "root", "lease revoke --of-user a").await;
    assert_prints(&output, true, &["Revoked 0 of the 1", "too new: 1."]);

    stdout(run_as(&cluster, "a", "lease grant 16").await);
    let revoke = async || as_root(&cluster, "lease revoke --of-user a").await;
    until("the overdue lease is revoked", async || revoke().await.contains("Revoked 1 of the 2"))
        .await;
    renew(&login(&cluster.members[0], "a").await).await;
}

#[tokio::test]
async fn revocation_after_a_restart_keeps_and_counts_leases_with_forgotten_uses() {
    let mut cluster = three_members().await;
    grant_and_close(&cluster, 1).await;
    let a = login(&cluster.members[1], "a").await;
    renew(&a).await;
    grant(&a, 2).await;
    cluster.members[1].kill();
    cluster.members[1].start();
    let is_complete = async || run_as(&cluster, "root", "lease list --long").await.status.success();
    until("all members respond", is_complete).await;
    until_no_lease_is_new(&cluster).await;
    let output = run_as(&cluster, "root", REVOKE_EARLY).await;
    assert_prints(&output, true, &["Revoked 0 of the 1", "last use is unknown: 1."]);

    grant_and_close(&cluster, 3).await;
    until_no_lease_is_new(&cluster).await;
    assert!(as_root(&cluster, REVOKE_EARLY).await.contains("Revoked 1 of the 2"));
    let output = run_as(&cluster, "root", "lease revoke --of-user a --all").await;
    assert_prints(&output, true, &["Revoked 1 of the 1", "no known user: 1."]);
}

#[tokio::test]
async fn revocation_with_a_full_table_keeps_leases_with_dropped_uses() {
    // This is the capacity of the table of last uses with that memory. Grants get half of it.
    const ENTRIES: i64 = 2520;
    let cluster = teams::start(&["--memory-limit=64MiB"]).await;
    let a = login(&cluster.members[0], "a").await;
    grant_and_close(&cluster, 1).await;
    for id in 2..=ENTRIES + 1 {
        grant(&a, id).await;
    }
    until_no_lease_is_new(&cluster).await;
    let table = as_root(&cluster, "lease list --of-user a").await;
    let counts: Vec<_> = table.lines().last().unwrap().split_whitespace().collect();
    assert_eq!(counts, ["a", "2521", "0", "1261"]);
    assert!(as_root(&cluster, "lease revoke --of-user a").await.contains("too new: 1."));

    // The last renewal is dropped, so lease 1 no longer counts as never renewed either.
    let (requests, sent) = unbounded_channel();
    for id in ENTRIES / 2 + 1..=ENTRIES + 1 {
        requests.send(LeaseKeepAliveRequest { id }.encode_to_vec().into()).unwrap();
    }
    drop(requests);
    let mut renewals = a.stream("/etcdserverpb.Lease/LeaseKeepAlive", sent).await.unwrap();
    while renewals.message().await.unwrap().is_some() {}
    let output = run_as(&cluster, "root", REVOKE_EARLY).await;
    assert_prints(&output, true, &["Revoked 0 of the 2521", "last use is unknown: 2."]);
    assert!(as_root(&cluster, "lease revoke --of-user a --all").await.contains("Revoked 2521"));
}
