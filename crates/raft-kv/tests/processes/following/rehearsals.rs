//! Operators test a standby, and production does not notice.

use proto::follow::{StandbyReport, StatusResponse};
use raft_kv_client::{Get, Watch};

use super::{FAIL_OVER, pair, pair_with, restore, restore_with};
use crate::support::archive::{Archive, until_archived};
use crate::support::block_on;
use crate::support::cluster::START_LIMIT;
use crate::support::command::{assert_prints, stdout};
use crate::support::http1::Http;
use crate::support::ports::free_port;
use crate::support::site::{Site, put};
use crate::support::store::until;

const METRICS: &str = "--listen-metrics-urls=http://";

/// Returns a primary and its standby after a switchover and back, so that the first watches the second.
async fn drilled_pair() -> (Site, Site) {
    let metrics = format!("{METRICS}127.0.0.1:{}", free_port());
    let (first, second) = pair_with(1, 1, &[&metrics]).await;
    second.succeeds("follow promote --yes").await;
    first.succeeds("follow promote --yes").await;
    second.until_state("following").await;
    (first, second)
}

/// Waits until production has looked at the other cluster repeatedly, and checks that both accept writes.
async fn assert_both_serve(production: &Site, other: &Site) {
    let flags = &other.cluster.members[0].flags;
    let endpoint = flags.iter().find_map(|it| it.strip_prefix(METRICS)).unwrap();
    let looks = || {
        let page = Http::new(endpoint).get("/metrics").1;
        let texts = ["grpc_server_started_total", "\"Status\"", "raftkv.follow.v1.Follow"];
        let line = page.lines().find(|line| texts.iter().all(|it| line.contains(it)));
        line.map_or(0, |line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap())
    };
    let before = looks();
    until("production has looked", async || looks() >= before + 3).await;
    for site in [production, other] {
        put(&site.bob(), "key-z", "serves").await;
    }
}

#[test]
fn detached_copy_accepts_writes_beside_its_source_until_one_command_attaches_it() {
    block_on(async {
        let (production, copy) = drilled_pair().await;
        until("it is listed", async || production.status().await["standby_urls"][0].is_string())
            .await;
        assert_prints(&production.run("follow withdraw --yes").await, false, &["is its standby"]);
        assert_prints(&copy.run(FAIL_OVER).await, false, &["follow detach"]);
        assert_prints(&copy.run("follow detach --yes").await, false, &["follow relay off"]);
        copy.succeeds("follow relay off").await;
        assert_prints(&copy.run("follow detach").await, false, &["--yes"]);
        let [before, of_copy] = [production.status().await, copy.status().await];
        assert_eq!(before["history"], of_copy["history"]);
        copy.succeeds("follow detach --yes").await;
        let [after, of_copy] = [production.status().await, copy.status().await];
        for field in ["state", "revision", "generation", "history"] {
            assert_eq!(after[field], before[field], "{field}");
        }
        assert!(of_copy["state"] == "detached" && of_copy["generation"] == before["generation"]);
        assert_ne!(of_copy["history"], before["history"]);
        assert!(after["standby_urls"][0].is_string(), "{after}");

        copy.succeeds("del key-a").await;
        assert_both_serve(&production, &copy).await;
        assert_prints(&copy.run("follow promote --yes").await, false, &["follow restart"]);
        let mut watch = copy.bob().watch(Watch::key("key-a")).await.unwrap();
        copy.succeeds("follow restart --yes").await;
        let ended = tokio::time::timeout(START_LIMIT, watch.changes()).await.unwrap();
        assert!(ended.unwrap_err().is_compacted());
        copy.succeeds("follow verify").await;
        assert_eq!(copy.bob().get_text("key-a").await.unwrap().unwrap(), "first");
    });
}

#[test]
fn detached_copy_takes_the_place_of_a_lost_source_only_by_a_promotion() {
    block_on(async {
        let (mut production, copy) = pair(1, 1).await;
        copy.succeeds("follow detach --yes").await;
        assert_prints(&copy.run(FAIL_OVER).await, false, &["the source responds"]);
        production.kill();
        let named = format!(
            "This fences cluster {}",
            copy.status().await["source_cluster_id"].as_str().unwrap()
        );
        assert_prints(&copy.run("follow promote --source-lost --dry-run").await, true, &[&named]);
        copy.succeeds(FAIL_OVER).await;
        production.start();
        production.until_state("fenced").await;
    });
}

#[test]
fn failover_to_a_detached_copy_names_its_own_writes_and_commands_that_undo_them() {
    const DRY_RUN: &str = "follow promote --source-lost --dry-run";
    block_on(async {
        let (mut production, copy) = pair(1, 1).await;
        production.succeeds("put key-b second").await;
        copy.succeeds("follow verify").await;
        copy.succeeds("follow detach --yes").await;
        production.kill();
        assert!(!copy.succeeds(DRY_RUN).await.contains("own writes"));
        for write in ["del key-a", "put key-b test", "put key-c test"] {
            copy.succeeds(write).await;
        }
        let question = copy.succeeds(DRY_RUN).await;
        assert!(question.contains("Revisions 4 to 6 are its own writes"), "{question}");
        // The tests have no shell, which would pass the empty prefix.
        let commands = question.lines().filter_map(|it| it.strip_prefix("  raft-kv "));
        let commands = commands.map(|it| it.split('#').next().unwrap().replace("''", "key"));
        let [list, undelete] = <[String; 2]>::try_from(Vec::from_iter(commands)).unwrap();
        for key in copy.succeeds(&list).await.split_whitespace() {
            copy.succeeds(&format!("del {key}")).await;
        }
        copy.succeeds(&format!("{undelete} --yes")).await;
        copy.succeeds(FAIL_OVER).await;
        assert_eq!(copy.succeeds("get key --prefix").await, "key-a\nfirst\nkey-b\nsecond\n");
    });
}

#[test]
fn restore_of_a_detached_copy_fences_the_old_primary_that_an_operator_names() {
    block_on(async {
        let (mut production, mut copy) = pair(1, 1).await;
        copy.succeeds("follow detach --yes").await;
        let file = copy.path("copy.db");
        stdout(copy.run(&format!("snapshot save {file}")).await);
        production.kill();
        let url = format!("https://{}", production.cluster.endpoints()[0]);
        restore_with(&mut copy, &file, &[&format!("--partner={url}")]);
        copy.start();
        // With a listed standby, `setup` would take the copy for the primary of the pair.
        until("the copy responds", async || copy.status().await["state"] == "primary").await;
        assert_eq!(copy.status().await["standby_urls"], serde_json::json!([]));
        copy.succeeds(&format!("{FAIL_OVER} --force --old-primary={url}")).await;
        production.start();
        production.until_state("fenced").await;
    });
}

#[test]
fn restore_of_a_detached_copy_leaves_production_alone_if_another_url_is_named() {
    block_on(async {
        let (production, mut copy) = drilled_pair().await;
        copy.succeeds("follow relay off").await;
        copy.succeeds("follow detach --yes").await;
        let file = copy.path("copy.db");
        stdout(copy.run(&format!("snapshot save {file}")).await);
        restore(&mut copy, &file);
        copy.start();
        let unused = format!("https://127.0.0.1:{}", free_port());
        copy.succeeds(&format!("{FAIL_OVER} --force --old-primary={unused}")).await;
        assert_both_serve(&production, &copy).await;
    });
}

#[test]
fn promoted_detached_copy_fences_the_primary_that_its_source_had_replaced() {
    block_on(async {
        let (mut first, mut second) = pair(1, 1).await;
        first.kill();
        second.succeeds(FAIL_OVER).await;
        let copy = second.start_follower(1, &[]).await;
        until("the claim is copied", async || copy.status().await["watched_urls"][0].is_string())
            .await;
        copy.succeeds("follow detach --yes").await;
        second.kill();
        copy.succeeds(FAIL_OVER).await;
        first.start();
        first.until_state("fenced").await;
    });
}

#[test]
fn restore_from_the_archive_of_a_detached_copy_warns_of_its_test_data() {
    block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let archive = Archive::in_directory(folder.path());
        let (_production, copy) =
            pair_with(1, 1, &[&format!("--backup-url={}", archive.url)]).await;
        copy.succeeds("follow verify").await;
        copy.succeeds("follow detach --yes").await;
        let revision = put(&copy.bob(), "key-a", "test").await;
        until_archived(&copy.cluster, revision, &copy.root_flags()).await;
        let advice = format!("--to-revision {}", revision - 1);
        let of_test = format!("--to-revision {revision}");
        for (n, (state, warns)) in
            [("", true), (&of_test, true), (&advice, false)].iter().enumerate()
        {
            let directory = copy.path(&format!("restored-{n}"));
            let output = archive.command(&format!("restore --data-dir {directory} {state}")).await;
            let text = String::from_utf8_lossy(&output.stderr);
            assert!(output.status.success() && text.contains(&advice) == *warns, "{text}");
        }
    });
}

#[test]
fn production_yields_to_a_rehearsed_failover_only_while_its_claim_stands() {
    block_on(async {
        let (mut production, second) = drilled_pair().await;
        production.kill();
        second.succeeds(FAIL_OVER).await;
        assert!(second.succeeds("follow stop").await.contains("Its claim stands"));
        second.succeeds("follow fence --yes").await;
        production.start();
        production.until_obstacle("If that was a rehearsal").await;
        put(&production.bob(), "key-a", "production").await;

        second.succeeds("follow withdraw --yes").await;
        assert_eq!(second.status().await["state"], "fenced");
        // Without a successor, the state behind the fence is current.
        stdout(second.run(&format!("snapshot save {}", second.path("fenced.db"))).await);
        second.succeeds("follow unfence --yes").await;
        assert_both_serve(&production, &second).await;
        production.succeeds("follow status").await;
    });
}

#[test]
fn stop_withdraws_nothing_and_a_withdrawal_never_unfences() {
    block_on(async {
        let (mut first, second) = drilled_pair().await;
        first.kill();
        second.succeeds(FAIL_OVER).await;
        second.succeeds("follow stop").await;
        first.start();
        first.until_state("fenced").await;
        second.succeeds("follow withdraw --yes").await;
        assert_prints(&first.run("put key-a 2").await, false, &["fenced"]);
        assert!(first.status().await["next_step"].as_str().unwrap().contains("follow unfence"));
        for command in ["follow restart --yes", "follow start"] {
            assert_prints(&first.run(command).await, false, &["has withdrawn", "follow unfence"]);
        }
        assert!(!first.succeeds("follow unfence --yes").await.contains("are lost"));
        assert_both_serve(&first, &second).await;
    });
}

#[test]
fn failover_fences_a_restore_of_the_old_primary_with_another_cluster_id() {
    block_on(async {
        let (mut first, second) = pair(1, 1).await;
        let file = first.path("old.db");
        stdout(first.run(&format!("snapshot save {file}")).await);
        first.cluster.members[0].set_flag("initial-cluster-token", "restored");
        restore(&mut first, &file);
        second.succeeds(FAIL_OVER).await;
        first.start();
        first.until_state("fenced").await;
    });
}

#[test]
fn relay_serves_serializable_reads_from_its_copy_once_the_source_is_lost() {
    block_on(async {
        let (mut production, standby) = drilled_pair().await;
        let revision = put(&standby.bob(), "key-a", "relayed").await;
        until("the put is copied", async || standby.status().await["revision"] == revision).await;
        production.kill();
        for user in [standby.client("alice"), standby.bob()] {
            let read = async |key| user.get(Get::key(key).serializable()).await;
            until("the copy serves", async || read("key-a").await.is_ok()).await;
            assert_eq!(read("key-a").await.unwrap().kvs[0].value, "relayed");
            assert_eq!(
                read("closed").await.unwrap_err().code(),
                raft_kv_client::Code::PermissionDenied
            );
        }
        assert!(!standby.run("get key-a --command-timeout=1s").await.status.success());
    });
}

/// Returns a killed primary, the killed standby that it lists, and the URL of that standby.
async fn killed_pair() -> (Site, Site, String) {
    let (mut primary, mut standby) = pair(1, 1).await;
    let url = format!("https://{}", standby.cluster.endpoints()[0]);
    until("it is listed", async || primary.status().await["standby_urls"][0] == url).await;
    standby.kill();
    primary.kill();
    (primary, standby, url)
}

#[test]
fn primary_that_is_restored_from_its_archive_still_lists_its_standby() {
    block_on(async {
        let (mut primary, _standby, _) = killed_pair().await;
        let folder = tempfile::tempdir().unwrap();
        let archive = Archive::in_directory(folder.path());
        primary.cluster.members[0].set_flag("backup-url", &archive.url);
        primary.start();
        let revision = put(&primary.bob(), "key-a", "archived").await;
        until_archived(&primary.cluster, revision, &primary.root_flags()).await;
        primary.kill();
        let member = &primary.cluster.members[0];
        std::fs::remove_dir_all(member.data_dir()).unwrap();
        assert_prints(&archive.restore(member, "").await, true, &["Restored"]);
        primary.start();
        assert_prints(&primary.run("status").await, false, &["no recent report"]);
    });
}

#[test]
fn detachment_report_of_an_older_release_leaves_the_standby_silent() {
    block_on(async {
        let (mut primary, _standby, _) = killed_pair().await;
        primary.start();
        put(&primary.bob(), "key-a", "serves").await;
        let root = &primary.connections("root")[0];
        let status: StatusResponse =
            root.typed("/raftkv.follow.v1.Follow/Status", &()).await.unwrap();
        let mut report = StandbyReport::default();
        (report.cluster_id, report.has_left) = (status.standbys[0].cluster_id, true);
        root.typed::<()>("/raftkv.follow.v1.Standbys/Report", &report).await.unwrap();
        assert_prints(&primary.run("status").await, false, &["no recent report"]);
    });
}

#[test]
fn primary_lists_its_standby_after_a_restart_until_an_operator_forgets_it() {
    block_on(async {
        let (mut primary, _standby, url) = killed_pair().await;
        primary.start();
        assert_prints(&primary.run("status").await, false, &["no recent report"]);
        assert_prints(
            &primary.run("follow stop https://other:1").await,
            false,
            &["does not watch"],
        );
        assert!(primary.succeeds(&format!("follow stop {url}")).await.contains("no longer lists"));
        assert!(!primary.succeeds("status").await.contains("the standby"));
    });
}
