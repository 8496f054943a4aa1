//! Commands change the source and the relaying of a running cluster.

use tonic::Code;

use super::{give_credentials, restore};
use crate::support::archive::{Archive, until_archived};
use crate::support::block_on;
use crate::support::cluster::Kind;
use crate::support::command::{assert_prints, run, stdout};
use crate::support::site::{PASSWORD, Site, put};
use crate::support::store::until;

#[test]
fn running_cluster_starts_relays_and_stops_without_a_restart() {
    block_on(async {
        let source = Site::source(Kind::RaftKv, 1, None).await;
        put(&source.bob(), "key-a", "1").await;
        let mut standby = source.follower(1, &[]);
        standby.cluster.members[0].flags.retain(|flag| !flag.starts_with("--follow"));
        give_credentials(&mut standby);
        standby.start();
        standby.succeeds("get key-a").await;
        assert_prints(&standby.run("follow start").await, false, &["follow start URLS"]);
        let url = format!("https://{}", source.cluster.endpoints()[0]);
        let plain = format!("follow start {}", url.replace("https", "http"));
        assert_prints(&standby.run(&plain).await, false, &["write https"]);
        standby.succeeds(&format!("follow start {url}")).await;
        standby.succeeds("follow verify").await;

        stdout(standby.run("follow relay on").await);
        put(&standby.bob(), "key-a", "relayed").await;
        assert_prints(&standby.run("follow stop").await, false, &["follow relay off"]);
        stdout(standby.run("follow relay off").await);
        assert_prints(&standby.run("put key-a 3").await, false, &["accepts no writes"]);

        stdout(standby.run("follow stop").await);
        let revision = put(&source.bob(), "key-a", "later").await;
        standby.kill();
        standby.start();
        standby.until_obstacle("stopped following").await;
        assert_ne!(standby.status().await["revision"], revision);
        assert_prints(&standby.run("follow promote --yes").await, false, &["is stopped"]);
        standby.succeeds("follow start").await;
        standby.succeeds("follow verify").await;
        standby.assert_same(&source, 0).await;
    });
}

#[test]
fn broken_standby_ends_watches_and_copies_again_into_a_new_history_of_its_backup() {
    block_on(async {
        let mut source = Site::source(Kind::RaftKv, 1, None).await;
        let (file, directory) = (source.path("earlier.db"), source.path("archive"));
        let (root, long) = (source.client("root"), "v".repeat(20_000));
        put(&root, "key-a", &long).await;
        stdout(source.run(&format!("snapshot save {file}")).await);
        for number in 0..40 {
            put(&root, &format!("key-lost-{number}"), &long).await;
        }
        std::fs::create_dir(&directory).unwrap();
        let backup = format!("--backup-url=file://{directory}");
        let mut standby = source.start_follower(2, &[&backup]).await;
        standby.succeeds("backup status").await;
        let connection = &standby.connections("root")[0];
        let watch =
            crate::support::store::Watch::open(&connection.requiring_leader()).await.unwrap();

        restore(&mut source, &file);
        source.start();
        standby.until_state("broken").await;
        assert_eq!(watch.end().await.code(), Code::Unavailable);
        assert_prints(
            &standby.run("follow promote --source-lost --yes").await,
            false,
            &["--force"],
        );
        assert_prints(&standby.run("follow restart --dry-run").await, true, &["the 41 keys"]);
        standby.succeeds("follow restart --yes").await;
        standby.succeeds("follow verify").await;
        let revision = put(&root, "key-b", &long).await;
        let archive = Archive::in_directory(directory.as_ref());
        until("the new history has the write", async || {
            let status = standby.run("backup status -w json").await;
            let json: serde_json::Value =
                serde_json::from_slice(&status.stdout).unwrap_or_default();
            status.status.success() && json["archivedRevision"] == revision
        })
        .await;
        assert_eq!(archive.histories().await.len(), 2);
        stdout(archive.command("verify").await);

        standby.succeeds("defrag").await;
        standby.kill();
        standby.start();
        standby.succeeds("follow verify").await;
        standby.assert_same(&source, 0).await;
    });
}

#[test]
fn full_standby_recovers_with_the_command_that_its_status_names() {
    block_on(async {
        let source = Site::source(Kind::RaftKv, 1, None).await;
        let standby = source.start_follower(1, &["--quota-backend-bytes=500000"]).await;
        let (root, value) = (source.client("root"), "v".repeat(50_000));
        for number in 0..14 {
            put(&root, &format!("key-{number}"), &value).await;
        }
        standby.until_obstacle("follow restart").await;
        stdout(source.run("del --prefix key-").await);
        root.compact(put(&root, "key-a", "1").await, true).await.unwrap();
        standby.succeeds("follow restart --yes").await;
        standby.succeeds("follow verify").await;
        standby.succeeds("follow status").await;
    });
}

#[test]
fn backup_names_no_revision_of_a_first_copy_and_is_verified_after_a_restart() {
    block_on(async {
        let source = Site::source(Kind::RaftKv, 1, None).await;
        let (root, value) = (source.client("root"), "v".repeat(50_000));
        for number in 0..100 {
            put(&root, &format!("key-{number}"), &value).await;
        }
        let directory = source.path("archive");
        std::fs::create_dir(&directory).unwrap();
        let archive = Archive::in_directory(directory.as_ref());
        let backup = format!("--backup-url=file://{directory}");
        let mut standby = source.follower(1, &["--quota-backend-bytes=500000", &backup]);
        standby.cluster.members[0].flags.retain(|flag| !flag.starts_with("--follow="));
        standby.start();
        until_archived(&standby.cluster, 1, &standby.root_flags()).await;
        standby.succeeds(&format!("follow start https://{}", source.cluster.endpoints()[0])).await;
        until("the archive ends in the first copy", async || {
            let output = archive.command("verify").await;
            !output.status.success()
                && String::from_utf8_lossy(&output.stdout).contains("first copy")
        })
        .await;
        let ranges = &archive.histories().await[0]["ranges"];
        assert!(ranges[0]["last"]["revision"] == 1 && ranges[1].is_null(), "{ranges}");
        stdout(source.run("del --prefix key-").await);
        root.compact(put(&root, "key-a", "1").await, true).await.unwrap();
        standby.succeeds("follow restart --yes").await;
        until("both histories pass", async || archive.command("verify").await.status.success())
            .await;
        assert_eq!(archive.histories().await.len(), 2);
    });
}

#[test]
fn health_compares_the_clusters_for_a_user_who_may_not_read_its_key() {
    block_on(async {
        let source = Site::source(Kind::RaftKv, 1, None).await;
        let standby = source.start_follower(1, &[]).await;
        let both = [source.cluster.endpoints(), standby.cluster.endpoints()].concat().join(",");
        let flags = format!("--endpoints={both} {} --user=bob:{PASSWORD}", source.root_flags());
        let words = format!("{flags} endpoint health");
        until("the clusters differ", async || {
            String::from_utf8_lossy(&run(&[], &words).await.stderr).contains("different clusters")
        })
        .await;
        standby.succeeds("follow relay on").await;
        until("the relay counts as its source", async || run(&[], &words).await.status.success())
            .await;
        let listed = run(&[], &format!("{flags} member list")).await;
        assert!(listed.status.success(), "{listed:?}");
    });
}
