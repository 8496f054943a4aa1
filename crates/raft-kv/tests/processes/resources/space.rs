//! The quota, alarms and automatic compaction of real members, and the same requests to etcd.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;

use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{self as pb, AlarmType};
use tonic::Code;

use crate::support::cluster::{Cluster, Kind, Member, START_LIMIT, wait_until_member_serves};
use crate::support::command::{BINARY, Run as _, isolated};
use crate::support::kv::{Connection, get_request, put_request, status};
use crate::support::store::{alarms, all_keys, delete_and_compact, fill, load, put, until};
use crate::support::{block_on, peer};

const QUOTA: &str = "--quota-backend-bytes=4194304";

/// Returns the status code and the body of an HTTP page.
fn page(member: &Member, path: &str) -> String {
    let mut socket = TcpStream::connect(member.endpoint()).unwrap();
    write!(socket, "GET {path} HTTP/1.0\r\nhost: x\r\n\r\n").unwrap();
    let mut text = String::new();
    socket.read_to_string(&mut text).unwrap();
    format!("{} {}", &text[9..12], text.split_once("\r\n\r\n").unwrap().1.trim())
}

fn output(mut program: Command, member: &Member, words: &str) -> String {
    let done = program.words(words).endpoints(&[member.endpoint()]).run();
    // etcdctl's protobuf library varies the number of spaces on purpose.
    String::from_utf8(done.stdout).unwrap().replace("  ", " ")
}

fn cli(member: &Member, words: &str) -> String {
    output(isolated(BINARY), member, words)
}

async fn change(connection: &Connection, action: AlarmAction, alarm: AlarmType) -> String {
    let request = pb::AlarmRequest { action: action.into(), member_id: 123, alarm: alarm.into() };
    let response = connection.typed("/etcdserverpb.Maintenance/Alarm", &request).await;
    format!("{action:?}: {:?}", response.map(|it: pb::AlarmResponse| it.alarms).unwrap())
}

/// Returns the result of each kind of request, and of the health checks.
async fn behaviour(member: &Member, connection: &Connection) -> Vec<String> {
    use pb::request_op::Request::{RequestDeleteRange, RequestPut};
    let delete = pb::DeleteRangeRequest { key: "none".into(), ..Default::default() };
    let small = put_request("small", "");
    let txn = |request| pb::TxnRequest {
        failure: vec![pb::RequestOp { request: Some(request) }],
        ..Default::default()
    };
    let (grant, revoke) =
        (pb::LeaseGrantRequest { ttl: 9, id: 0 }, pb::LeaseRevokeRequest { id: 7 });
    let compact = pb::CompactionRequest { revision: 1 << 40, physical: false };
    let results = [
        connection.put(small.clone()).await.map(drop),
        connection.txn(txn(RequestPut(small))).await.map(drop),
        connection.txn(txn(RequestDeleteRange(delete.clone()))).await.map(drop),
        connection.delete(delete).await.map(drop),
        connection.range(get_request("none")).await.map(drop),
        connection.typed::<()>("/etcdserverpb.Lease/LeaseGrant", &grant).await,
        connection.typed::<()>("/etcdserverpb.Lease/LeaseRevoke", &revoke).await,
        connection.typed::<()>("/etcdserverpb.KV/Compact", &compact).await,
    ];
    let results =
        results.map(|it| format!("{:?}", it.map_err(|it| (it.code(), it.message().to_owned()))));
    let paths = ["/health", "/health?serializable=true", "/health?exclude=NOSPACE", "/livez"];
    let is_ready = page(member, "/readyz/data_corruption").lines().next().unwrap().to_owned();
    let status = status(&member.endpoint()).await.unwrap();
    let own = status.header.unwrap().member_id.to_string();
    let errors = status.errors.into_iter().map(|it| it.replace(&own, "OWN").replace("  ", " "));
    results
        .into_iter()
        .chain(paths.map(|path| page(member, path)))
        .chain([is_ready])
        .chain(errors)
        .collect()
}

async fn responses_under_alarms(kind: Kind) -> Vec<String> {
    let cluster = Cluster::start(kind, 1, &[QUOTA]).await;
    let member = &cluster.members[0];
    let connection = Connection::new(&member.endpoint(), START_LIMIT);
    let mut seen = Vec::new();
    for alarm in [AlarmType::None, AlarmType::Nospace, AlarmType::Corrupt] {
        for action in [AlarmAction::Activate, AlarmAction::Activate, AlarmAction::Get] {
            seen.push(change(&connection, action, alarm).await);
        }
        seen.extend(behaviour(member, &connection).await);
        for words in ["alarm list", "alarm list -w json", "alarm list -w fields --hex"] {
            let mut etcdctl = isolated(peer::program());
            etcdctl.arg("etcdctl");
            assert_eq!(cli(member, words), output(etcdctl, member, words), "{words}");
        }
        for _ in 0..2 {
            seen.push(change(&connection, AlarmAction::Deactivate, alarm).await);
        }
    }
    fill(&member.endpoint(), 64 << 10, 1).await;
    seen.extend(behaviour(member, &connection).await);
    seen
}

#[test]
#[ignore = "needs Go, to build etcd"]
fn responses_under_alarms_are_etcds() {
    block_on(async {
        let ours = responses_under_alarms(Kind::RaftKv).await;
        assert_eq!(ours.join("\n"), responses_under_alarms(Kind::Etcd).await.join("\n"));
    });
}

#[test]
fn quota_alarm_survives_a_restart_and_clears_itself() {
    block_on(async {
        let flags = [QUOTA, "--auto-compaction-retention=0"];
        let mut cluster = Cluster::start(Kind::RaftKv, 1, &flags).await;
        let member = &mut cluster.members[0];
        let connection = Connection::new(&member.endpoint(), START_LIMIT);
        let empty = status(&member.endpoint()).await.unwrap();
        assert_eq!((empty.db_size > 0, empty.db_size_quota), (true, 4 << 20));
        for _ in 0..55 {
            put(&connection, "history", 64 << 10).await.unwrap();
        }
        member.says("remove --auto-compaction-retention=0", 0).await;
        assert!(member.log().contains("history=\"3."), "{}", member.log());
        assert_eq!(fill(&member.endpoint(), 64 << 10, 1).await, 8);
        member.kill();
        member.start();
        wait_until_member_serves(member).await;
        let connection = Connection::new(&member.endpoint(), START_LIMIT);
        assert_eq!(put(&connection, "small", 1).await.unwrap_err().code(), Code::ResourceExhausted);
        assert_eq!(cli(member, "alarm list"), format!("memberID:{} alarm:NOSPACE\n", empty.leader));
        assert_eq!(page(member, "/health"), r#"503 {"health":"false","reason":"ALARM NOSPACE"}"#);
        for path in ["/health?exclude=NOSPACE", "/livez", "/readyz"] {
            assert!(page(member, path).starts_with("200"), "{path}");
        }
        delete_and_compact(&connection, "history", "").await;
        until("the alarm clears", async || alarms(&connection).await.is_empty()).await;
        put(&connection, "small", 1).await.unwrap();
        change(&connection, AlarmAction::Activate, AlarmType::Corrupt).await;
        assert_eq!(put(&connection, "small", 1).await.unwrap_err().code(), Code::DataLoss);
        assert!(
            page(member, "/livez").starts_with("200") && page(member, "/readyz").starts_with("503")
        );
        assert_eq!(cli(member, "alarm disarm"), "memberID:123 alarm:CORRUPT\n");
        assert_eq!(cli(member, "alarm list"), "");
    });
}

#[test]
fn both_modes_of_automatic_compaction_discard_old_revisions() {
    // By revision it compacts early only because the store has reached half of its quota.
    for (mode, retention) in [("periodic", "300ms"), ("revision", "3")] {
        block_on(async {
            let mode = format!("--auto-compaction-mode={mode}");
            let retention = format!("--auto-compaction-retention={retention}");
            let cluster = Cluster::start(Kind::RaftKv, 1, &[&mode, &retention, QUOTA]).await;
            let connection = Connection::new(&cluster.members[0].endpoint(), START_LIMIT);
            for _ in 0..10 {
                put(&connection, "key", 256 << 10).await.unwrap();
            }
            let request = pb::RangeRequest { key: "key".into(), revision: 2, ..Default::default() };
            let read = async || connection.range(request.clone()).await.map_err(|it| it.code());
            until("it compacts", async || read().await == Err(Code::OutOfRange)).await;
        });
    }
}

#[test]
fn lists_above_the_response_budget_are_served_and_a_store_above_the_limit_is_refused() {
    block_on(async {
        let flags = ["--memory-limit=128MiB", "--quota-backend-bytes=41943040"];
        let mut cluster = Cluster::start(Kind::RaftKv, 1, &flags).await;
        let member = &mut cluster.members[0];
        let connection = Connection::new(&member.endpoint(), START_LIMIT);
        let keys = fill(&member.endpoint(), 30_000, 4).await;
        let all =
            pb::RangeRequest { key: "key".into(), range_end: "kez".into(), ..Default::default() };
        let descend = pb::range_request::SortOrder::Descend.into();
        for (request, expected) in [
            (all.clone(), keys),
            (pb::RangeRequest { limit: 900, ..all.clone() }, 900),
            (pb::RangeRequest { revision: 1201, ..all.clone() }, 1200),
            (pb::RangeRequest { sort_order: descend, ..all }, keys),
        ] {
            let found = connection.range(request).await.unwrap().kvs;
            assert_eq!(found.iter().filter(|kv| kv.value.len() == 30_000).count(), expected);
        }
        member.kill();
        member.flags.push("--memory-limit=512MiB".to_owned());
        member.flags.push("--quota-backend-bytes=200000000".to_owned());
        member.start();
        wait_until_member_serves(member).await;
        until("the alarm clears", async || alarms(&connection).await.is_empty()).await;
        load(&connection, 64_000, 500, 0).await;
        assert!(cli(member, "defrag").starts_with("Finished"));
        member.kill();
        member.flags.push("--memory-limit=64MiB".to_owned());
        member.start();
        assert_eq!(member.ends().await.code(), Some(1));
        assert!(member.log().contains("does not fit into the memory limit of 64.0 MiB"));
    });
}

#[test]
fn member_that_catches_up_from_the_log_exits_at_its_memory_limit() {
    block_on(async {
        let mut cluster = Cluster::start(Kind::RaftKv, 3, &[]).await;
        let connection = Connection::new(&cluster.members[0].endpoint(), START_LIMIT);
        let small = &mut cluster.members[2];
        small.kill();
        until("the others have a leader", async || put(&connection, "a", 1).await.is_ok()).await;
        load(&connection, 90_000, 500, 0).await;
        small.flags.push("--memory-limit=64MiB".to_owned());
        small.start();
        assert_eq!(small.ends().await.code(), Some(1));
        assert!(small.log().contains("cannot apply the log: a store whose"));
    });
}

#[test]
fn hash_at_revision_of_last_ten_compactions_equals_hash_from_before() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 3, &[]).await;
        let members: Vec<_> =
            cluster.endpoints().iter().map(|it| Connection::new(it, START_LIMIT)).collect();
        let seen = |it: pb::HashKvResponse| (it.hash, it.compact_revision, it.hash_revision);
        let mut before = Vec::new();
        for _ in 0..11 {
            for value_bytes in 1..3 {
                put(&members[0], "key", value_bytes).await.unwrap();
            }
            let hash = seen(members[0].hash_kv(0).await.unwrap());
            let compact = pb::CompactionRequest { revision: hash.2, physical: true };
            members[0].typed::<()>("/etcdserverpb.KV/Compact", &compact).await.unwrap();
            assert_eq!(seen(members[0].hash_kv(hash.2).await.unwrap()), hash);
            before.push(hash);
        }
        for member in &members {
            // After a linearizable read, the member has applied all compactions.
            member.range(all_keys()).await.unwrap();
            assert_eq!(member.hash_kv(before[0].2).await.unwrap_err().code(), Code::OutOfRange);
            for &hash in &before[1..] {
                assert_eq!(seen(member.hash_kv(hash.2).await.unwrap()), hash);
            }
            assert_eq!(member.hash_kv(0).await.unwrap().compact_revision, before[10].2);
        }
    });
}

#[test]
fn disarmed_alarm_of_store_above_quota_returns_only_with_next_put() {
    block_on(async {
        let mut cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        let member = &mut cluster.members[0];
        put(&Connection::new(&member.endpoint(), START_LIMIT), "key", 200_000).await.unwrap();
        member.kill();
        member.flags.push("--quota-backend-bytes=100000".to_owned());
        member.start();
        wait_until_member_serves(member).await;
        let connection = Connection::new(&member.endpoint(), START_LIMIT);
        until("the alarm is raised", async || alarms(&connection).await.len() == 1).await;
        until("a disarming lasts for several ticks", async || {
            cli(member, "alarm disarm");
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
            alarms(&connection).await.is_empty()
        })
        .await;
        assert_eq!(put(&connection, "key", 1).await.unwrap_err().code(), Code::ResourceExhausted);
        assert_eq!(alarms(&connection).await.len(), 1);
    });
}
