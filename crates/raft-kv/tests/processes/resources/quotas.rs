//! Quotas of prefixes and rates of users, through the commands that set them.

use proto::etcdserverpb as pb;
use tokio::task::JoinSet;
use tonic::Code;

use crate::support::archive::{Archive, until_archived};
use crate::support::cluster::{Member, connect};
use crate::support::command::assert_prints;
use crate::support::kv::get_request;
use crate::support::store::{alarms, all_keys, grant, put, renew, until};
use crate::support::teams::{self, PASSWORD, as_root, login, metric, run_as};
use crate::support::{block_on, run_alone};

#[test]
fn quota_refuses_growth_of_its_prefix_only_and_survives_a_restore() {
    block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let archive = Archive::in_directory(folder.path());
        let mut cluster = archive.start_cluster(3).await;
        teams::add(&cluster).await;
        let team = login(&cluster.members[1], "a").await;
        put(&team, "/a/1", 996).await.unwrap();
        assert_prints(
            &run_as(&cluster, "a", "quota set /a/ --keys=9").await,
            false,
            &["permission denied"],
        );
        assert_prints(&run_as(&cluster, "root", "quota remove /a/").await, false, &["no quota"]);
        as_root(&cluster, "quota set /a/ --keys=9").await;
        let replaced = run_as(&cluster, "root", "quota set /a/ --bytes=4kB").await;
        assert_prints(&replaced, true, &["limit of 9 keys was removed"]);
        as_root(&cluster, "quota set /a/ --keys=2 --bytes=4kB").await;
        as_root(&cluster, "user limit b --requests=500").await;
        put(&team, "/a/2", 996).await.unwrap();
        for (key, bytes, limit) in [("/a/3", 1, "2 keys"), ("/a/2", 3397, "4000 bytes")] {
            let refusal = put(&team, key, bytes).await.unwrap_err();
            assert_eq!(refusal.code(), Code::ResourceExhausted);
            assert!(refusal.message().contains(&format!("\"/a/\" may hold {limit}")), "{refusal}");
        }
        let lock = proto::v3lockpb::LockRequest { name: "/a/lock".into(), lease: 0 };
        let refusal = team.typed::<()>("/v3lockpb.Lock/Lock", &lock).await.unwrap_err();
        assert_eq!(refusal.code(), Code::ResourceExhausted);
        put(&team, "/a/2", 2996).await.unwrap();
        put(&team, "/b/1", 9000).await.unwrap();
        assert_eq!(alarms(&team).await, []);
        assert_eq!(
            metric(&cluster.members[1], "raftkv_prefix_quota_usage_ratio{prefix=\"/a/\"}"),
            Some(1.0)
        );
        assert_eq!(metric(&cluster.members[1], "raftkv_prefix_quota_refusals_total"), Some(3.0));
        let lists = async |cluster: &_| {
            as_root(cluster, "quota list -w json").await
                + &as_root(cluster, "user limit -w json").await
        };
        let before = lists(&cluster).await;
        assert!(before.contains("\"bytes\":4000") && before.contains(":500"), "{before}");

        until_archived(&cluster, 5, &format!("--user=root:{PASSWORD}")).await;
        cluster.members.iter_mut().for_each(Member::kill);
        for member in &cluster.members {
            assert_prints(&archive.restore(member, "").await, true, &[]);
        }
        cluster.members.iter_mut().for_each(Member::start);
        for member in &cluster.members {
            until("a logs in", async || connect(member).login("a", PASSWORD).await.is_ok()).await;
        }
        assert_eq!(lists(&cluster).await, before);
        assert_prints(&run_as(&cluster, "a", "put /a/3 v").await, false, &["quota exceeded"]);
        as_root(&cluster, "quota remove /a/").await;
        assert_prints(&run_as(&cluster, "a", "put /a/3 v").await, true, &["OK"]);
    });
}

#[test]
fn requests_beyond_a_rate_wait_and_renewals_and_other_users_do_not() {
    block_on(async {
        let cluster = teams::start(&[]).await;
        let member = &cluster.members[0];
        let (limited, other) = (login(member, "a").await, login(member, "b").await);
        grant(&limited, 1).await;
        assert_prints(
            &run_as(&cluster, "a", "user limit b --requests=1").await,
            false,
            &["denied"],
        );
        as_root(&cluster, "user limit a --write-bytes=1").await;
        // This spends the bytes of a day.
        put(&limited, "key", 86_400).await.unwrap();
        let writer = limited.clone();
        let waiting = tokio::spawn(async move { put(&writer, "key", 1).await });
        renew(&limited).await;
        put(&other, "other", 100_000).await.unwrap();
        assert_eq!(limited.range(all_keys()).await.unwrap().kvs[0].value.len(), 86_400);
        assert!(!waiting.is_finished());
        as_root(&cluster, "user limit a --write-bytes=0 --requests=5").await;
        waiting.await.unwrap().unwrap();

        let began = std::time::Instant::now();
        for _ in 0..12 {
            limited.range(all_keys()).await.unwrap();
        }
        // A slow machine only makes this longer. Six pass at once.
        assert!(began.elapsed().as_millis() >= 1000, "{:?}", began.elapsed());
        assert!(metric(member, "raftkv_rate_delayed_requests_total") >= Some(1.0));
    });
}

#[test]
fn put_beyond_its_prefix_quota_and_the_free_space_raises_no_alarm() {
    block_on(async {
        let cluster = teams::start(&["--quota-backend-bytes=500000"]).await;
        as_root(&cluster, "quota set a/ --bytes 100KiB").await;
        let team = login(&cluster.members[0], "a").await;
        put(&team, "b/large", 440_000).await.unwrap();
        for (key, raised) in [("a/key", 0), ("b/key", 1)] {
            assert_eq!(put(&team, key, 600_000).await.unwrap_err().code(), Code::ResourceExhausted);
            assert_eq!(alarms(&team).await.len(), raised);
        }
    });
}

#[test]
fn rate_serves_connections_in_turn_and_is_named_by_top_and_the_log() {
    block_on(async {
        let cluster = teams::start(&["--warning-unary-request-duration=50ms"]).await;
        let member = &cluster.members[0];
        let (flooding, healthy) = (login(member, "a").await, login(member, "a").await);
        for rates in ["--requests=5", "--requests=0 --write-bytes=500"] {
            as_root(&cluster, &format!("user limit a {rates}")).await;
            let mut backlog = JoinSet::new();
            for connection in vec![flooding.clone(); 100] {
                backlog.spawn(async move { put(&connection, "flood", 100).await });
            }
            let top = async || as_root(&cluster, "top --interval=100ms").await;
            until("top names the rate", async || top().await.contains("The rate of a delays"))
                .await;
            put(&healthy, "healthy", 100).await.unwrap();
            while backlog.try_join_next().is_some() {}
            assert!(!backlog.is_empty(), "the put waited for the whole backlog with {rates}");
            let other = as_root(&cluster, "top --interval=100ms --of-user=b").await;
            assert!(!other.contains("The rate"), "{other}");
        }
        member.says("see `raft-kv user limit` cause=\"rate\" method=\"Put\"", 0).await;
        let top = async || as_root(&cluster, "top --interval=100ms").await;
        until("the delays have ended", async || !top().await.contains("The rate")).await;
    });
}

#[test]
fn kept_value_counts_as_written_and_a_lower_rate_keeps_the_debt() {
    block_on(async {
        let cluster = teams::start(&[]).await;
        let limited = login(&cluster.members[0], "a").await;
        put(&limited, "key", 1_000_000).await.unwrap();
        as_root(&cluster, "user limit a --write-bytes=1000").await;
        let again = pb::PutRequest { key: "key".into(), ignore_value: true, ..Default::default() };
        limited.put(again.clone()).await.unwrap();
        let waiting = tokio::spawn(async move { limited.put(again).await });
        as_root(&cluster, "user limit a --write-bytes=999").await;
        assert!(
            as_root(&cluster, "get key --keys-only -w fields").await.contains("\"Version\" : 2")
        );
        assert!(!waiting.is_finished());
        as_root(&cluster, "user limit a --write-bytes=0").await;
        waiting.await.unwrap().unwrap();

        // A denied put leaves no debt, which would outlast the second command.
        as_root(&cluster, "user revoke-role b team").await;
        as_root(&cluster, "user limit b --write-bytes=1000").await;
        for _ in 0..2 {
            let output = run_as(&cluster, "b", "put key --ignore-value").await;
            assert_prints(&output, false, &["permission denied"]);
        }
    });
}

#[test]
fn metrics_show_only_the_fullest_quotas() {
    block_on(async {
        let cluster = teams::start(&[]).await;
        put(&login(&cluster.members[0], "a").await, "/a/24/key", 1).await.unwrap();
        for number in 0..25 {
            as_root(&cluster, &format!("quota set /a/{number}/ --keys=2")).await;
        }
        let page =
            crate::support::http1::Http::new(&cluster.members[0].endpoint()).get("/metrics").1;
        assert_eq!(page.matches("\nraftkv_prefix_quota_usage_ratio{").count(), 20);
        assert!(page.contains("{prefix=\"/a/24/\"} 0.5") && page.contains("prefix_quotas 25"));
    });
}

#[test]
#[ignore = "slow; `.ci/nightly full` runs it"]
fn rate_that_is_not_reached_keeps_the_backpressure_of_a_connection() {
    run_alone(async {
        let cluster = teams::start(&["--memory-limit=256MiB"]).await;
        as_root(&cluster, "user limit a --requests=1000000").await;
        let (limited, mut burst) = (login(&cluster.members[0], "a").await, JoinSet::new());
        for _ in 0..400 {
            // The put is logged, and then fails because its lease does not exist.
            let (connection, value) = (limited.clone(), bytes::Bytes::from_static(&[0; 200_000]));
            let put = pb::PutRequest { key: "k".into(), value, lease: 2, ..Default::default() };
            burst.spawn(async move { connection.put(put).await.unwrap_err().code() });
        }
        assert_eq!(burst.join_all().await, [Code::NotFound; 400]);
    });
}

#[test]
fn history_or_leases_of_one_team_stop_only_that_team() {
    block_on(async {
        let flags = ["--quota-backend-bytes=500000", "--auto-compaction-retention=0"];
        let cluster = teams::start(&flags).await;
        let member = &cluster.members[0];
        as_root(&cluster, "quota set a/ --bytes 100KiB").await;
        as_root(&cluster, "user limit a --write-bytes 100KiB --requests 500").await;
        let (team, other) = (login(member, "a").await, login(member, "b").await);
        let refusal = loop {
            if let Err(status) = put(&team, "a/key", 5000).await {
                break status;
            }
        };
        assert!(refusal.message().contains("history below the prefix \"a/\""), "{refusal}");
        put(&other, "b/key", 5000).await.unwrap();
        assert_prints(&run_as(&cluster, "root", "status").await, false, &["a team is refused"]);
        as_root(&cluster, &format!("user add c:{PASSWORD}")).await;
        assert_prints(&run_as(&cluster, "c", "put a/key v").await, false, &["permission denied"]);
        let revision = other.range(all_keys()).await.unwrap().header.unwrap().revision;
        as_root(&cluster, &format!("compaction {revision}")).await;
        until("the team writes again", async || put(&team, "a/key", 1).await.is_ok()).await;

        as_root(&cluster, "user limit a --requests 250").await;
        let request = pb::LeaseGrantRequest { ttl: 600, id: 0 };
        // Both users share a connection, as behind a proxy.
        let proxied = team.with_token(&other.login("b", PASSWORD).await.unwrap());
        let refusal = loop {
            let granting = team.typed::<()>("/etcdserverpb.Lease/LeaseGrant", &request);
            let (granted, read) = tokio::join!(granting, proxied.range(get_request("none")));
            read.unwrap();
            if let Err(status) = granted {
                break status;
            }
        };
        assert!(refusal.message().contains("the leases of this user"), "{refusal}");
        member.says("users=\"a\"", 0).await;
        grant(&other, 1).await;
        assert_eq!(alarms(&other).await, []);
    });
}
