//! The rights, the memory and the reports of a member that relays.

use std::path::Path;

use bytes::Bytes;
use prost::Message as _;
use proto::etcdserverpb as pb;
use raft_kv_client::{Code, Put, Watch};
use tokio::sync::mpsc::unbounded_channel;

use super::{browses, check_rights, create_watch};
use crate::support::cluster::{Cluster, Kind};
use crate::support::command::{assert_prints, client, run, stdout};
use crate::support::http1::Http;
use crate::support::kv::Connection;
use crate::support::reports::{records_until, sum};
use crate::support::site::{PASSWORD, RELAY, Site, put};
use crate::support::store::{self, until};
use crate::support::{block_on, run_alone};

#[test]
#[ignore = "needs Go"]
fn relay_to_etcd_gives_clients_their_own_rights() {
    block_on(check_rights(Kind::Etcd, None));
}

#[test]
fn relay_to_raft_kv_gives_clients_their_own_rights() {
    block_on(check_rights(Kind::RaftKv, None));
}

#[test]
fn call_without_a_user_lacks_the_rights_of_the_relays_certificate() {
    block_on(async {
        let source = Site::source(Kind::RaftKv, 1, None).await;
        let mut own = source.follower(1, RELAY);
        // Clients still need a certificate, but it names no user.
        own.cluster.members[0].flags.retain(|flag| flag != "--client-cert-auth");
        own.start();
        until("it relays", async || own.bob().put("key-a", "1").await.is_ok()).await;
        let error = store::put(&own.connections("alice")[0], "closed", 1).await.unwrap_err();
        assert_eq!(error.message(), "etcdserver: user name is empty");
    });
}

#[test]
fn relayed_watch_that_requires_a_leader_ends_when_the_relay_has_none() {
    block_on(async {
        let source = Cluster::start(Kind::RaftKv, 1, &[]).await;
        let follow = format!("--follow=http://{}", source.members[0].endpoint());
        let mut own = Cluster::start(Kind::RaftKv, 2, &[&follow, RELAY[0]]).await;
        let connection = crate::support::cluster::connect(&own.members[0]).requiring_leader();
        let watch = store::Watch::open(&connection).await.unwrap();
        own.members[1].kill();
        let end = tokio::time::timeout(crate::support::cluster::START_LIMIT, watch.end()).await;
        assert_eq!(end.unwrap().message(), "etcdserver: no leader");
    });
}

#[test]
fn relay_that_stops_responds_to_the_renewals_that_it_has_received() {
    run_alone(async {
        let source = Cluster::start(Kind::RaftKv, 1, &[]).await;
        let own = relay_to(&source, &[]).await;
        let connection = crate::support::cluster::connect(&own.members[0]);
        store::grant(&connection, 1).await;
        let (requests, sent) = unbounded_channel();
        let renew = || requests.send(pb::LeaseKeepAliveRequest { id: 1 }.encode_to_vec().into());
        renew().unwrap();
        let mut renewals =
            connection.stream("/etcdserverpb.Lease/LeaseKeepAlive", sent).await.unwrap();
        renewals.message().await.unwrap().unwrap();
        let watch = store::Watch::open(&connection).await.unwrap();

        source.members[0].pause();
        renew().unwrap();
        // The relay serves this call itself, after it has read the renewal.
        connection.typed::<()>("/etcdserverpb.Cluster/MemberList", &()).await.unwrap();
        own.members[0].ask_to_stop();
        watch.end().await;
        source.members[0].resume();
        let response = renewals.message().await.unwrap().unwrap();
        assert!(pb::LeaseKeepAliveResponse::decode(response).unwrap().ttl > 0);
    });
}

#[test]
fn outdated_copy_neither_gives_rights_nor_passes_as_a_backup() {
    block_on(async {
        let (mut source, archive) =
            (Site::source(Kind::RaftKv, 1, None).await, tempfile::tempdir().unwrap());
        let backup = format!("--backup-url=file://{}", archive.path().display());
        source.client("root").user_grant_role("bob", "root").await.unwrap();
        let own =
            source.start_follower(1, &[RELAY[0], &backup, "--quota-backend-bytes=100000"]).await;
        own.succeeds("backup status").await;
        let root = own.client("root");
        until("the copy has no space", async || {
            root.put("large", vec![0; 200_000]).await.unwrap();
            !own.run("follow status").await.status.success()
        })
        .await;
        let lease = root.grant_lease(3600).await.unwrap().id;
        root.put_with(Put::new("closed", "1").lease(lease)).await.unwrap();
        let alice = own.client("alice");
        assert_eq!(alice.revoke_lease(lease).await.unwrap_err().code(), Code::PermissionDenied);
        let attached = alice.put_with(Put::new("key-a", "1").lease(lease)).await;
        assert_eq!(attached.unwrap_err().code(), Code::PermissionDenied);
        let allowed = alice.grant_lease(3600).await.unwrap().id;
        alice.put_with(Put::new("key-a", "1").lease(allowed)).await.unwrap();
        alice.renew_lease(allowed).await.unwrap();
        assert_eq!(alice.leases().await.unwrap_err().code(), Code::PermissionDenied);
        root.revoke_lease(lease).await.unwrap();
        assert_eq!(alice.leases().await.unwrap().leases.len(), 1);

        let bob = own.bob();
        assert!(browses(&own, "alice").await && bob.hash_kv(0).await.is_ok());
        source.client("root").user_revoke_role("alice", "team").await.unwrap();
        source.client("root").user_revoke_role("bob", "root").await.unwrap();
        until("the source's rights apply", async || {
            !browses(&own, "alice").await && bob.hash_kv(0).await.is_err()
        })
        .await;
        let alarm = pb::AlarmMember { member_id: 7, alarm: pb::AlarmType::Corrupt.into() };
        assert_eq!(bob.disarm(alarm).await.unwrap_err().code(), Code::PermissionDenied);
        bob.alarms().await.unwrap();

        assert_prints(&own.run("backup status").await, false, &["not current"]);
        let saved = own.run(&format!("snapshot save {}", own.path("stale.db"))).await;
        assert_prints(&saved, false, &["would lack relayed writes"]);
        assert!(own.is_ready().await);
        source.kill();
        until("it is not ready", async || !own.is_ready().await).await;
    });
}

#[test]
fn operator_with_a_password_promotes_without_the_source() {
    for flags in [RELAY, &[]] {
        block_on(async {
            let mut source = Site::source(Kind::RaftKv, 1, None).await;
            put(&source.bob(), "key-a", "1").await;
            let own = source.start_follower(1, flags).await;
            source.kill();
            let promote = format!("follow promote --source-lost --yes --user=root:{PASSWORD}");
            // A call that arrives before the source counts as lost waits for it.
            let promote = format!("{promote} --command-timeout=2s");
            until("it is promoted", async || {
                own.run(&promote).await.status.success()
                    || own.status().await["state"] == "promoted"
            })
            .await;
            put(&own.bob(), "key-a", "2").await;
        });
    }
}

#[test]
fn tokens_outlast_changes_of_other_users_and_the_audit_log_names_their_users() {
    block_on(async {
        let source = Site::source(Kind::RaftKv, 1, None).await;
        let log = source.path("audit");
        let own = source.start_follower(1, &[RELAY[0], &format!("--audit-log={log}")]).await;
        let (connection, root) = (&own.connections("alice")[0], source.client("root"));
        let bob = connection.with_token(&connection.login("bob", PASSWORD).await.unwrap());
        root.user_add("carol", Some(PASSWORD)).await.unwrap();
        own.succeeds("follow verify").await;
        store::put(&bob, "key-a", 1).await.unwrap();
        for user in [own.client("alice"), own.bob()] {
            assert!(user.watch(Watch::key("closed")).await.is_err());
        }
        put(&own.client("root"), "last", "1").await;
        let records = records_until(Path::new(&log), "\"last\"").await;
        let users_of = |text: &str| -> Vec<_> {
            let found = records.iter().filter(|it| it.to_string().contains(text));
            found.map(|it| it["user"].clone()).collect()
        };
        assert_eq!(users_of("key-a"), ["bob"]);
        assert_eq!(users_of("closed"), ["alice", "bob"]);

        let (requests, sent) = unbounded_channel();
        (0..50).for_each(|_| requests.send(create_watch("key-b", "").into()).unwrap());
        let mut responses = bob.stream("/etcdserverpb.Watch/Watch", sent).await.unwrap();
        for _ in 0..50 {
            let response = responses.message().await.unwrap().unwrap();
            assert!(pb::WatchResponse::decode(response).unwrap().created);
        }
    });
}

#[test]
fn alarm_of_the_source_fails_the_probes_of_a_relay() {
    block_on(async {
        let mut source = Cluster::start(Kind::RaftKv, 1, &["--quota-backend-bytes=100000"]).await;
        let own = relay_to(&source, &[]).await;
        until("it is healthy", async || client(&own, "endpoint health").await.status.success())
            .await;
        let connection = crate::support::cluster::connect(&own.members[0]);
        store::put(&connection, "key", 80_000).await.unwrap();
        store::put(&connection, "key", 60_000).await.unwrap_err();
        until("it lists the alarm", async || !store::alarms(&connection).await.is_empty()).await;
        assert_prints(&client(&own, "endpoint health").await, false, &["NOSPACE"]);
        assert_prints(&client(&own, "alarm disarm").await, false, &["is the source's"]);
        assert_eq!(Http::new(&own.members[0].endpoint()).get("/health").0, 503);
        source.members[0].kill();
        stdout(client(&own, "follow promote --source-lost --yes").await);
        stdout(client(&own, "endpoint health").await);
    });
}

#[test]
fn flags_that_are_unsafe_or_incomplete_stop_the_start() {
    block_on(async {
        let source = Site::new(Kind::RaftKv, 1);
        let plain = "--listen-client-http-urls=http://127.0.0.1:0";
        for (flags, removed, text) in [
            (&[RELAY[0], plain][..], "", "would let clients without a certificate"),
            (&["--follow-user=root"], "", "need each other"),
            (&[], "follow-key", "need each other"),
            (&["--follow=http://127.0.0.1:1"], "", "would not use the TLS flags"),
        ] {
            let mut own = source.follower(1, flags);
            let member = &mut own.cluster.members[0];
            member.remove_flag(removed);
            member.start();
            assert!(!member.ends().await.success() && member.log().contains(text), "{flags:?}");
        }
    });
}

#[test]
fn metrics_show_the_source_and_its_failure() {
    block_on(async {
        let mut source = Cluster::start(Kind::RaftKv, 1, &[]).await;
        let own = relay_to(&source, &[]).await;
        let metric = |name: &str| sum(&own.members[0], &[&format!("raftkv_follow_{name}")]);
        stdout(client(&own, "put key 1").await);
        until("it is verified", async || client(&own, "follow verify").await.status.success())
            .await;
        until("it has probed", async || metric("source_revision") == 2.0).await;
        assert_eq!(["verified_revision", "lag_seconds", "obstacles"].map(metric), [2.0, 0.0, 0.0]);
        source.members[0].kill();
        until("both rise", async || metric("obstacles") > 0.0 && metric("lag_seconds") > 0.0).await;
        until("the gates of a restart see it", async || {
            stdout(client(&own, "member status").await).contains("serves no clients")
        })
        .await;
    });
}

#[test]
fn metric_shows_a_detached_standby_until_it_follows_again() {
    block_on(async {
        let source = Cluster::start(Kind::RaftKv, 1, &[]).await;
        let follow = format!("--follow=http://{}", source.members[0].endpoint());
        let own = Cluster::start(Kind::RaftKv, 1, &[&follow]).await;
        until("it is verified", async || client(&own, "follow verify").await.status.success())
            .await;
        for (command, detached) in [("follow detach --yes", 1.0), ("follow restart --yes", 0.0)] {
            stdout(client(&own, command).await);
            assert_eq!(sum(&own.members[0], &["raftkv_follow_detached"]), detached, "{command}");
        }
    });
}

#[test]
fn streams_of_one_user_share_the_reads_of_its_rights() {
    block_on(async {
        let metrics = Cluster::new(Kind::RaftKv, 1, &[]);
        let mut source = Site::source(Kind::RaftKv, 1, None).await;
        source.kill();
        let url = format!("http://{}", metrics.members[0].endpoint());
        source.cluster.members[0].set_flag("listen-metrics-urls", &url);
        source.start();
        let (own, mut watches) = (source.start_follower(1, RELAY).await, Vec::new());
        for _ in 0..50 {
            watches.push(own.client("alice").watch(Watch::key("key-a")).await.unwrap());
        }
        let reads = || sum(&metrics.members[0], &["grpc_server_started_total", "RoleGet"]);
        let before = reads();
        while reads() == before {
            put(&own.bob(), "key-a", "1").await;
            for watch in &mut watches {
                watch.changes().await.unwrap();
            }
        }
        assert!(reads() < before + 10.0, "{}", reads() - before);
    });
}

#[test]
fn idle_watcher_of_a_certificates_user_ends_when_the_source_deletes_that_user() {
    block_on(async {
        let source = Site::source(Kind::RaftKv, 1, None).await;
        let own = source.start_follower(1, RELAY).await;
        let (requests, sent) = unbounded_channel();
        requests.send(create_watch("key-a", "").into()).unwrap();
        let alice = &own.connections("alice")[0];
        let mut responses = alice.stream("/etcdserverpb.Watch/Watch", sent).await.unwrap();
        let created = responses.message().await.unwrap().unwrap();
        assert!(!pb::WatchResponse::decode(created).unwrap().canceled);
        source.client("root").user_delete("alice").await.unwrap();
        let limit = crate::support::cluster::START_LIMIT;
        tokio::time::timeout(limit, responses.message()).await.unwrap().unwrap_err();
    });
}

async fn relay_to(source: &Cluster, flags: &[&str]) -> Cluster {
    let follow = format!("--follow=http://{}", source.members[0].endpoint());
    Cluster::start(Kind::RaftKv, 1, &[&[&*follow], RELAY, flags].concat()).await
}

#[test]
fn relay_and_its_source_are_healthy_endpoints_of_one_cluster() {
    block_on(async {
        let source = Cluster::start(Kind::RaftKv, 1, &[]).await;
        let own = relay_to(&source, &[]).await;
        let both = [source.endpoints(), own.endpoints()].concat().join(",");
        let words = format!("--endpoints={both} endpoint health");
        until("both pass", async || {
            crate::support::command::run(&[], &words).await.status.success()
        })
        .await;
    });
}

#[test]
fn member_list_has_the_sources_url_only_after_the_relay_has_given_it_back() {
    block_on(async {
        let source = Cluster::start(Kind::RaftKv, 1, &[]).await;
        let mut own = relay_to(&source, &[]).await;
        let [public, spare] = [&source, &own].map(|it| format!("http://{}", it.endpoints()[0]));
        let listed = async |own: &Cluster| {
            let connection = crate::support::cluster::connect(&own.members[0]);
            let list = connection.typed("/etcdserverpb.Cluster/MemberList", &()).await;
            list.map(|it: pb::MemberListResponse| it.members[0].client_urls.clone()).unwrap()
        };
        assert_eq!(listed(&own).await, [&*spare]);
        for (advertised, expected) in [(&public, &[&*public][..]), (&spare, &[&public, &spare])] {
            own.members[0].terminate();
            own.members[0].set_flag("advertise-client-urls", advertised);
            own.members[0].start();
            own.wait_until_serving().await;
            until("it lists the public URL", async || listed(&own).await == expected).await;
        }
    });
}

#[test]
fn streams_beyond_the_sources_limit_for_a_connection_block_no_call() {
    block_on(async {
        let source = Cluster::start(Kind::RaftKv, 1, &["--max-concurrent-streams=8"]).await;
        let own = relay_to(&source, &[]).await;
        let (connection, mut watches) =
            (crate::support::cluster::connect(&own.members[0]), Vec::new());
        for _ in 0..30 {
            watches.push(store::Watch::open(&connection).await.unwrap());
        }
        stdout(client(&own, "put key 1").await);
        for watch in &mut watches {
            assert_eq!(watch.next().await.events.len(), 1);
        }
    });
}

#[test]
fn watches_with_wide_windows_end_before_a_new_stream_is_refused() {
    block_on(async {
        let source = Cluster::start(Kind::RaftKv, 1, &[]).await;
        // The budget of watchers holds about 280 narrow windows, and wide ones take half of it.
        let own = relay_to(&source, &["--memory-limit=192MiB"]).await;
        let (connection, mut watches) =
            (crate::support::cluster::connect(&own.members[0]), Vec::new());
        for _ in 0..220 {
            watches.push(store::Watch::open(&connection).await.unwrap());
        }
        store::put(&connection, "key", 1).await.unwrap();
        assert_eq!(watches[219].next().await.events.len(), 1);
    });
}

#[test]
fn unread_responses_stay_within_the_memory_limit() {
    run_alone(async {
        let source = Cluster::start(Kind::RaftKv, 1, &[]).await;
        let own = relay_to(&source, &["--memory-limit=192MiB"]).await;
        let (member, mut calls) = (&own.members[0], tokio::task::JoinSet::new());
        let other = crate::support::cluster::connect(member);
        store::put(&other, "key", 400_000).await.unwrap();
        let range = Bytes::from(store::all_keys().encode_to_vec());
        let kinds = [("KV/Range", range), ("Watch/Watch", create_watch("key", "").into())];
        let unread = Connection::new(&member.endpoint(), std::time::Duration::from_secs(5));
        for (method, request) in kinds.iter().cycle().take(3000).cloned() {
            let (connection, (requests, sent)) = (unread.clone(), unbounded_channel());
            requests.send(request).unwrap();
            calls.spawn(async move {
                connection.stream(&format!("/etcdserverpb.{method}"), sent).await
            });
        }
        // Each call has begun its response, was refused, or has timed out.
        let _calls = calls.join_all().await;
        store::put(&other, "other", 1).await.unwrap();
        assert!(member.peak_memory() < 192 << 20, "{} MiB", member.peak_memory() >> 20);
    });
}

#[test]
fn operators_see_the_relays_own_leader_operations_and_disk() {
    block_on(async {
        let source = Site::source(Kind::RaftKv, 1, None).await;
        let mut own = source.follower(2, RELAY);
        let log = source.path("audit");
        own.cluster.members[0].set_flag("audit-log", &log);
        own.start();
        own.until_state("following").await;
        for name in ["m2", "m1"] {
            own.succeeds(&format!("move-leader {name}")).await;
        }

        let first = &own.cluster.members[0];
        let words = format!("--endpoints={} {}", first.endpoint(), own.root_flags());
        run(&[], &format!("{words} follow promote --dry-run")).await;
        let records = records_until(Path::new(&log), "PROMOTE").await;
        assert!(records.iter().any(|it| it["operation"] == "PROMOTE" && it["dry_run"] == "true"));

        let (connection, key) = (&own.connections("root")[0], "health".into());
        let probe = pb::RangeRequest { key, ..Default::default() };
        until("the probe of etcdctl passes", async || {
            connection.range(probe.clone()).await.is_ok()
        })
        .await;
        crate::support::files::freeze(first);
        until("the probe of etcdctl fails", async || {
            connection
                .range(probe.clone())
                .await
                .is_err_and(|it| it.message().contains("unhealthy"))
        })
        .await;
    });
}
