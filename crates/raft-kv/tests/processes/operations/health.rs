//! Probes, commands, metrics and the log report the same health, and leadership follows priorities.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::OpenOptionsExt as _;

use raft_kv_client::Client;
use rustix::fs::OFlags;
use serde_json::Value;
use splitmix64::sized;

use crate::support::cluster::{Cluster, Kind, Member, connect};
use crate::support::command::{Run as _, assert_prints, raft_kv};
use crate::support::files;
use crate::support::http1::Http;
use crate::support::kv::{get_request, status};
use crate::support::members::{run, succeeds, votes, with_key};
use crate::support::reports::sum;
use crate::support::running::Running;
use crate::support::store::until;
use crate::support::writers::Writers;
use crate::support::{block_on, run_alone};

fn thaw(member: &Member) {
    let lock = member.files_dir().join("LOCK");
    let mut options = OpenOptions::new();
    let _reader =
        options.read(true).custom_flags(OFlags::NONBLOCK.bits() as i32).open(&lock).unwrap();
    fs::remove_file(lock).unwrap();
}

fn page(member: &Member, path: &str) -> (u16, String) {
    Http::new(&member.endpoint()).get(path)
}

async fn tolerates(member: &Member, failures: f64) {
    let is_so = async || sum(member, &["raftkv_tolerated_failures"]) == failures;
    until(&format!("{} reports {failures} tolerated failures", member.name), is_so).await;
}

/// Returns a cluster of three that m1 leads.
async fn led_by_first() -> Cluster {
    let mut cluster = Cluster::new(Kind::RaftKv, 3, &[]);
    cluster.members[0].flags.push("--leader-priority=101".to_owned());
    cluster.members.iter_mut().for_each(Member::start);
    cluster.wait_until_serving().await;
    until("m1 leads", async || cluster.leader().await == 0).await;
    cluster
}

/// Stalls a disk, and requests probes until that shows, because any write cancels a pending probe.
async fn freeze(member: &Member) {
    files::freeze(member);
    until("the stall shows", async || {
        Http::new(&member.endpoint()).post("/v3/raftkv/members/status", "{}");
        sum(member, &["raftkv_member_ailment", "disk_stalled"]) == 1.0
    })
    .await;
}

#[test]
fn stalled_disks_of_an_idle_cluster_show_in_every_signal() {
    block_on(async {
        const CAUSE: &str = "its disk completes no writes";
        let cluster = led_by_first().await;
        let [leader, second, third] = &cluster.members[..] else { unreachable!() };
        tolerates(leader, 1.0).await;
        // Only an entry shows a stall that has just begun, so the command must write one.
        let last_index = async || status(&leader.endpoint()).await.unwrap().raft_index;
        let before = last_index().await;
        succeeds(&cluster, "member status");
        assert!(last_index().await > before);
        freeze(third).await;
        third.says(&format!("this member is unhealthy: {CAUSE}"), 0).await;
        leader.says(&format!("m3: {CAUSE}"), 0).await;
        for path in ["/readyz", "/health"] {
            let (status, text) = page(third, path);
            assert!(status == 503 && text.contains(CAUSE), "{path}: {status} {text}");
        }
        for path in ["/livez", "/health?serializable=true"] {
            assert_eq!(page(third, path).0, 200, "{path}");
        }
        assert_eq!(sum(third, &["raftkv_member_ailment", "disk_stalled"]), 1.0);
        tolerates(leader, 0.0).await;
        assert!(run(&cluster, "endpoint health").unwrap_err().contains(CAUSE));
        assert!(succeeds(&cluster, "member status").contains(&format!("m3, voter, {CAUSE}")));
        let json: Value =
            serde_json::from_str(&succeeds(&cluster, "member status -w json")).unwrap();
        let row = json.as_array().unwrap().iter().find(|row| row["name"] == "m3").unwrap();
        assert_eq!(
            (&row["ailment"], &row["toleratedFailures"]),
            (&"disk_stalled".into(), &0.into())
        );
        // A time of 0 would tell a program that it may stop the next member.
        let rows = Client::new(leader.endpoint()).unwrap().member_status().await.unwrap().members;
        let lag = rows.iter().find(|row| row.name == "m3").unwrap().lag;
        assert_ne!(lag.and_then(|it| it.milliseconds), Some(0));
        assert!(run(&cluster, "member can-stop m2").unwrap_err().contains(&format!("m3: {CAUSE}")));
        succeeds(&cluster, "member can-stop m3");
        let mut wait = Running::start(&[third.endpoint()], "member wait m3");
        wait.prints(&format!("m3 (voter): {CAUSE}")).await;

        freeze(second).await;
        tolerates(leader, -1.0).await;
        assert!(page(leader, "/health").1.contains("no quorum"));
        // etcdctl's `endpoint health` relies on this call.
        let probe = Http::new(&leader.endpoint()).post("/v3/kv/range", r#"{"key":"aGVhbHRo"}"#);
        assert_eq!(probe.0, 503, "{probe:?}");
        assert!(wait.child.try_wait().unwrap().is_none());

        [second, third].into_iter().for_each(thaw);
        wait.prints("m3 (voter): up to date").await;
        assert!(wait.child.wait().unwrap().success());
        third.says("this member is healthy again", 0).await;
        tolerates(leader, 1.0).await;
    });
}

#[test]
fn can_stop_sees_a_pause_at_once_and_refuses_what_it_cannot_know() {
    block_on(async {
        let mut cluster = led_by_first().await;
        let said = succeeds(&cluster, "member can-stop m1");
        assert_eq!(said, "m1 can be stopped; the others keep a quorum\n");
        let at_peer = format!("--endpoints={} member can-stop m1", cluster.members[1].peer_url());
        assert_prints(&raft_kv(&at_peer).run(), true, &[&said]);
        assert_prints(&raft_kv(&format!("--user=root:secret {at_peer}")).run(), true, &[&said]);
        cluster.members[2].pause();
        let why = run(&cluster, "member can-stop m1 --dial-timeout=1s").unwrap_err();
        assert!(why.contains("m1 cannot be stopped") && why.contains("m3: it "), "{why}");
        cluster.members[2].kill();
        assert!(run(&cluster, "member can-stop m9").unwrap_err().contains("no member has the ID"));
        let alone = with_key(1).await;
        assert!(run(&alone, "member can-stop m1").unwrap_err().contains("cannot be stopped"));
    });
}

#[test]
fn last_survivor_passes_no_gate_and_gets_no_write_while_another_endpoint_serves() {
    block_on(async {
        let (mut cluster, other) = (with_key(3).await, with_key(1).await);
        votes(&mut cluster, 0).await;
        cluster.members[1..].iter_mut().for_each(Member::kill);
        let survivor = cluster.members[0].endpoint();
        let mut wait = Running::start(std::slice::from_ref(&survivor), "member wait m1");
        wait.prints("m1 (voter): it has no leader").await;
        assert!(wait.child.try_wait().unwrap().is_none());
        let mut status = Running::start(std::slice::from_ref(&survivor), "member status");
        status.prints("Summary: m1 sees no working quorum").await;
        // Releases before this one wait for a time of 0.
        let rows = Client::new(&survivor).unwrap().member_status().await.unwrap().members;
        assert!(rows.iter().all(|row| row.lag.is_none_or(|lag| lag.milliseconds.is_none())));
        let client = Client::new([survivor, other.members[0].endpoint()]).unwrap();
        client.put("key", "value").await.unwrap();
    });
}

#[test]
fn login_at_a_member_without_a_leader_does_not_attract_the_write() {
    block_on(async {
        let (mut cluster, other) = (with_key(3).await, with_key(1).await);
        for words in ["user add root:secret", "user grant-role root root", "auth enable"] {
            [&cluster, &other].into_iter().for_each(|it| _ = succeeds(it, words));
        }
        cluster.members[1..].iter_mut().for_each(Member::kill);
        tolerates(&cluster.members[0], -1.0).await;
        let endpoints = [cluster.members[0].endpoint(), other.members[0].endpoint()];
        Running::start(&endpoints, "put key value --user=root:secret").prints("OK").await;
    });
}

#[test]
fn leadership_returns_to_the_highest_priority_without_a_failed_write() {
    run_alone(async {
        let mut cluster = Cluster::new(Kind::RaftKv, 3, &[]);
        for (member, priority) in cluster.members.iter_mut().zip([0, 100, 200]) {
            member.flags.push(format!("--leader-priority={priority}"));
            member.start();
        }
        cluster.wait_until_serving().await;
        let pause = sized(Some(std::time::Duration::from_millis(100)), None);
        let writers = Writers::with_pause(cluster.endpoints(), pause);
        until("m3 leads", async || cluster.leader().await == 2).await;
        assert!(cluster.members[2].terminate().success());
        until("m2 leads", async || cluster.leader().await == 1).await;
        cluster.members[2].start();
        until("m3 leads again", async || cluster.leader().await == 2).await;
        writers.progress().await;
        writers.assert_no_errors();
    });
}

#[test]
fn member_that_only_suspects_its_leader_skips_no_barrier_and_counts_no_change() {
    run_alone(async {
        let cluster = led_by_first().await;
        for words in ["user add root:secret", "auth enable"] {
            succeeds(&cluster, words);
        }
        let [leader, second, third] = &cluster.members[..] else { unreachable!() };
        let (connection, changes) = (connect(third), "etcd_server_leader_changes_seen_total");
        let term = async || {
            let token = connection.login("root", "secret").await.unwrap();
            let read = connection.with_token(&token).range(get_request("key")).await;
            read.unwrap().header.unwrap().raft_term
        };
        let (began, first_term) = (std::time::Instant::now(), term().await);
        let (counted, logged) = (sum(third, &[changes]), third.log().len());
        [leader, second].into_iter().for_each(Member::pause);
        third.says("lost the leader", logged).await;
        // Without a quorum a known password works, but only after an election timeout.
        connection.login("root", "secret").await.unwrap();
        assert!(began.elapsed().as_millis() >= 950, "{:?}", began.elapsed());
        [leader, second].into_iter().for_each(Member::resume);
        third.says("following a leader", logged).await;
        assert!(sum(third, &[changes]) - counted <= (term().await - first_term) as f64);
    });
}
