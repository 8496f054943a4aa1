//! Two Raft-KV clusters exchange their roles, and agree on one primary after a failover.

use raft_kv_client::Put;

use super::{FAIL_OVER, give_credentials, pair, restore};
use crate::support::block_on;
use crate::support::cluster::Kind;
use crate::support::command::{assert_prints, stdout};
use crate::support::site::{Site, put};
use crate::support::store::until;

#[test]
fn switchover_is_one_command_in_both_directions_with_a_minority_down() {
    block_on(async {
        let (mut first, second) = pair(3, 1).await;
        let lease = first.bob().grant_lease(3600).await.unwrap().id;
        first.bob().put_with(Put::new("key-leased", "1").lease(lease)).await.unwrap();
        first.cluster.members[0].kill();
        let result = second.succeeds("follow promote --yes").await;
        assert!(result.contains("now follows this cluster, and relays its clients"), "{result}");

        first.bob().renew_lease(lease).await.unwrap();
        let revision = put(&first.client("alice"), "key-a", "relayed").await;
        assert_eq!(second.bob().get_text("key-a").await.unwrap().unwrap(), "relayed");
        assert_eq!(second.status().await["state"], "promoted");

        first.succeeds("follow promote --yes").await;
        assert_eq!(put(&second.client("alice"), "key-a", "back").await, revision + 1);
        assert_eq!(first.status().await["revision"], revision + 1);
        second.succeeds("follow verify").await;
    });
}

#[test]
fn primary_that_returns_after_a_switchover_and_a_failover_steps_down() {
    block_on(async {
        let (first, mut second) = pair(1, 1).await;
        second.succeeds("follow promote --yes").await;
        first.until_state("following").await;
        second.kill();
        first.succeeds(FAIL_OVER).await;
        put(&first.bob(), "key-a", "newer").await;
        second.start();
        second.until_obstacle("has taken this one's place at revision 2").await;
        assert_prints(&second.run("get key-a --command-timeout=1s").await, false, &["fenced"]);
        assert_prints(&second.run("follow unfence --yes").await, false, &["the source responds"]);
        put(&first.bob(), "key-a", "newest").await;

        assert_prints(&second.run("follow status").await, false, &["`raft-kv follow start`"]);
        stdout(second.run("follow start").await);
        second.succeeds("follow verify").await;
        second.assert_same(&first, 0).await;
    });
}

#[test]
fn primary_that_returns_with_writes_of_its_own_keeps_and_names_them() {
    block_on(async {
        let (mut first, mut second) = pair(1, 1).await;
        second.kill();
        put(&first.bob(), "key-b", "only-here").await;
        put(&first.bob(), "key-c", "only-here").await;
        first.kill();
        second.start();
        second.succeeds(FAIL_OVER).await;
        first.start();
        first.until_obstacle("Revisions 3 to 4 exist only here").await;
        second.until_obstacle("the old source has writes that this cluster lacks").await;
        assert_prints(&first.run("put key-b 2").await, false, &["fenced"]);
        assert_prints(&first.run("follow start").await, false, &["follow restart"]);
        let stale = first.run(&format!("snapshot save {}", first.path("own.db"))).await;
        assert_prints(&stale, false, &["--allow-stale"]);
        stdout(first.run(&format!("snapshot save --allow-stale {}", first.path("own.db"))).await);

        assert_prints(&first.run("follow restart").await, false, &["--yes"]);
        assert_prints(&first.run("follow restart --yes").await, true, &["3 keys of revision 4"]);
        first.succeeds("follow verify").await;
        first.assert_same(&second, 0).await;
        second.succeeds("follow status").await;
    });
}

#[test]
fn lost_primary_is_fenced_after_its_successor_has_dropped_the_flag() {
    block_on(async {
        let (mut first, mut second) = pair(1, 1).await;
        first.kill();
        second.succeeds(FAIL_OVER).await;
        let is_listed = async || second.succeeds("follow status").await.contains("watches");
        until("the rival is listed", is_listed).await;
        second.kill();
        second.cluster.members[0].remove_flag("follow");
        first.start();
        first.succeeds("put key-a own").await;
        second.start();
        first.until_state("fenced").await;
        second.until_obstacle("the old source").await;
    });
}

#[test]
fn lost_primary_stays_watched_after_the_flag_has_changed_to_a_standby() {
    block_on(async {
        let (mut first, mut second) = pair(1, 1).await;
        first.kill();
        second.succeeds(FAIL_OVER).await;
        let watches = async |site: &Site, count| {
            site.status().await["watched_urls"].as_array().unwrap().len() == count
        };
        until("the rival is listed", async || watches(&second, 1).await).await;
        let third = second.start_follower(1, &[]).await;
        second.kill();
        second.point_at(&third);
        second.start();
        until("both URLs are listed", async || watches(&second, 2).await).await;
        first.start();
        first.until_state("fenced").await;

        // The standby's response must not hide a server that cannot be fenced.
        first.kill();
        std::fs::remove_dir_all(first.cluster.members[0].data_dir()).unwrap();
        first.cluster.members[0].set_flag("initial-cluster-token", "unrelated");
        first.start();
        second.until_obstacle("may accept writes, and cannot be fenced").await;

        let stop = format!("follow stop https://{}", third.cluster.members[0].endpoint());
        assert_prints(&second.run(&stop).await, false, &["first remove it there"]);
        second.kill();
        second.cluster.members[0].remove_flag("follow");
        second.start();
        let rest =
            format!("still watches https://{}, and fences", first.cluster.members[0].endpoint());
        assert!(second.succeeds(&stop).await.contains(&rest));
    });
}

#[test]
fn one_url_of_a_command_can_be_dropped_after_a_failover() {
    block_on(async {
        let (mut first, second) = pair(1, 1).await;
        let (url, unused) = (first.cluster.members[0].endpoint(), "https://127.0.0.1:1");
        second.succeeds(&format!("follow start https://{url},{unused}")).await;
        first.kill();
        second.succeeds(FAIL_OVER).await;
        let result = second.succeeds(&format!("follow stop {unused}")).await;
        assert!(result.contains(&format!("still watches https://{url}, and fences")), "{result}");
        first.start();
        first.until_state("fenced").await;
    });
}

#[test]
fn dropping_a_url_after_a_switchover_stores_none_of_the_flag() {
    block_on(async {
        let (first, mut second) = pair(1, 1).await;
        let url = format!("https://{}", first.cluster.members[0].endpoint());
        second.succeeds(&format!("follow start {url},https://127.0.0.1:1")).await;
        second.succeeds("follow promote --yes").await;
        second.kill();
        second.cluster.members[0].set_flag("follow", "https://127.0.0.1:2");
        second.start();
        second.succeeds("follow stop https://127.0.0.1:1").await;
        second.kill();
        second.cluster.members[0].remove_flag("follow");
        second.start();
        second.succeeds("put key-a later").await;
        assert_eq!(second.status().await["source_urls"], serde_json::json!([url]));
    });
}

#[test]
fn source_that_has_moved_is_fenced_after_its_second_loss() {
    block_on(async {
        let (mut first, mut second) = pair(1, 1).await;
        first.kill();
        second.succeeds(FAIL_OVER).await;
        first.start();
        first.until_state("fenced").await;
        second.kill();
        first.kill();
        let (spare, member) = (first.follower(1, &[]), &mut first.cluster.members[0]);
        member.client_port = spare.cluster.members[0].client_port;
        for flag in ["listen-client-urls", "advertise-client-urls"] {
            member.set_flag(flag, &format!("https://{}", member.endpoint()));
        }
        first.start();
        first.succeeds(FAIL_OVER).await;
        second.start();
        second.until_state("fenced").await;

        // Only the second cluster can now find the other.
        first.succeeds("follow stop").await;
        first.kill();
        second.succeeds(FAIL_OVER).await;
        first.start();
        first.until_state("fenced").await;
    });
}

#[test]
fn fenced_primary_that_takes_over_from_its_lost_successor_is_the_newer_one() {
    block_on(async {
        let mut first = Site::source(Kind::RaftKv, 1, None).await;
        first.succeeds("put key-a first").await;
        let mut second = first.start_follower(1, &[]).await;
        assert!(second.succeeds("follow promote --yes").await.contains("cannot follow this"));
        let revision = put(&second.bob(), "key-a", "lost").await;
        second.kill();
        first.kill();
        give_credentials(&mut first);
        first.start();
        first.succeeds("follow unfence --yes").await;
        assert!(put(&first.bob(), "key-a", "newer").await > revision + 1_000_000);
        second.start();
        second.until_obstacle("Revisions 3 to 3 exist only here").await;
        put(&first.bob(), "key-a", "newest").await;
    });
}

#[test]
fn restored_successor_keeps_its_generation() {
    block_on(async {
        let (mut first, mut second) = pair(1, 1).await;
        second.succeeds("follow promote --yes").await;
        first.until_state("following").await;
        second.kill();
        first.succeeds(FAIL_OVER).await;
        let file = first.path("later.db");
        stdout(first.run(&format!("snapshot save {file}")).await);
        restore(&mut first, &file);
        first.start();
        second.start();
        second.until_state("fenced").await;
        put(&first.bob(), "key-a", "restored").await;
    });
}

#[test]
fn restored_primary_with_other_writes_up_to_the_promoted_revision_keeps_them() {
    block_on(async {
        let (mut first, mut second) = pair(1, 1).await;
        let file = first.path("earlier.db");
        stdout(first.run(&format!("snapshot save {file}")).await);
        let promoted = put(&first.bob(), "key-b", "copied").await;
        second.succeeds("get key-b").await;
        restore(&mut first, &file);
        second.succeeds(FAIL_OVER).await;
        second.succeeds("del key-b").await;
        let last = put(&second.bob(), "key-c", "new").await;
        second.succeeds(&format!("compaction {last}")).await;
        second.kill();
        first.start();
        first.succeeds("get key-a").await;
        assert_eq!(put(&first.bob(), "key-c", "only-here").await, promoted);
        second.start();
        first.until_state("fenced").await;
        assert_prints(&first.run("follow start").await, false, &["cannot show that it has all"]);
    });
}

#[test]
fn source_is_not_lost_while_another_member_reaches_it() {
    block_on(async {
        let source = Site::source(Kind::RaftKv, 1, None).await;
        let mut standby = source.start_follower(2, &[]).await;
        standby.cluster.members[0].terminate();
        standby.cluster.members[0].flags.retain(|flag| !flag.starts_with("--follow"));
        standby.start();
        let at_first = format!("--endpoints={} {FAIL_OVER}", standby.cluster.endpoints()[0]);
        until("the first member has a copy", async || standby.status().await["revision"] == 1)
            .await;
        let words = format!("{} {at_first} --force", standby.root_flags());
        let output = crate::support::command::run(&[], &words).await;
        assert_prints(&output, false, &["the source responds to member m2"]);
    });
}

#[test]
fn old_primary_that_cannot_be_fenced_is_an_obstacle() {
    block_on(async {
        let (mut first, second) = pair(1, 1).await;
        first.kill();
        second.succeeds(FAIL_OVER).await;
        first.cluster.members[0].set_flag("client-cert-allowed-hostname", "another");
        first.start();
        second.until_obstacle("may accept writes, and cannot be fenced").await;
        stdout(second.run("follow stop").await);
        second.succeeds("follow status").await;
    });
}

#[test]
fn second_standby_is_sent_to_the_new_primary_and_cannot_fail_over_beside_it() {
    block_on(async {
        let (first, second) = pair(1, 1).await;
        let third = first.start_follower(1, &[]).await;
        second.succeeds("follow promote --yes").await;
        third.until_obstacle("it follows another cluster itself").await;
        first.succeeds("follow status").await;
        let start = format!("follow start https://{}", second.cluster.endpoints()[0]);
        assert_prints(&third.run(FAIL_OVER).await, false, &[&start]);
        // A stopped standby no longer shows that its primary responds.
        let as_root = format!("--user=root:{}", crate::support::site::PASSWORD);
        first.succeeds(&format!("follow relay off {as_root}")).await;
        first.succeeds("follow stop").await;
        assert_prints(&third.run(FAIL_OVER).await, false, &[&start]);
        first.succeeds("follow start").await;
        first.succeeds("follow relay on").await;
        third.succeeds(&start).await;

        // With a password, an operator still reaches a relay whose source is fenced.
        stdout(second.run("follow fence").await);
        first.until_obstacle("the source is fenced").await;
        first.succeeds(&format!("follow promote --yes {as_root}")).await;
    });
}

#[test]
fn cluster_that_is_restored_from_its_lost_successor_can_outrank_it() {
    block_on(async {
        let (mut first, mut second) = pair(1, 1).await;
        first.kill();
        second.succeeds(FAIL_OVER).await;
        let file = second.path("successor.db");
        stdout(second.run(&format!("snapshot save {file}")).await);
        second.kill();
        restore(&mut first, &file);
        first.start();
        first.succeeds(&format!("{FAIL_OVER} --force")).await;
        second.start();
        second.until_state("fenced").await;
        put(&first.bob(), "key-a", "newest").await;
    });
}

#[test]
fn forced_promotion_of_a_broken_standby_passes_the_raised_revision_of_its_source() {
    block_on(async {
        let (mut first, second) = pair(1, 1).await;
        let file = first.path("earlier.db");
        stdout(first.run(&format!("snapshot save {file}")).await);
        let lost = put(&first.bob(), "key-a", "better").await;
        until("the put is copied", async || second.status().await["revision"] == lost).await;
        restore(&mut first, &file);
        first.start();
        second.until_state("broken").await;
        for _ in 0..2 {
            first.succeeds(&format!("{FAIL_OVER} --force")).await;
        }
        let seen = put(&first.bob(), "key-a", "restored").await;
        second.succeeds(&format!("{FAIL_OVER} --force")).await;
        first.until_state("fenced").await;
        assert!(put(&second.bob(), "key-a", "newest").await > seen);
    });
}

#[test]
fn restored_successor_fences_the_old_primary_that_an_operator_names() {
    block_on(async {
        let (mut first, mut second) = pair(1, 1).await;
        first.kill();
        let url = format!("https://{}", first.cluster.endpoints()[0]);
        let outrank = format!("{FAIL_OVER} --force --old-primary={url}");
        assert_prints(&second.run(&outrank).await, false, &["only for a restored cluster"]);
        second.succeeds(FAIL_OVER).await;
        let file = second.path("successor.db");
        stdout(second.run(&format!("snapshot save {file}")).await);
        restore(&mut second, &file);
        second.start();
        let own =
            format!("{FAIL_OVER} --force --old-primary=https://{}", second.cluster.endpoints()[0]);
        second.succeeds("follow status").await;
        assert_prints(&second.run(&own).await, false, &["this cluster's id"]);
        assert_prints(&second.run(&outrank.replace("https", "htps")).await, false, &["cannot use"]);
        first.start();
        first.succeeds("follow status").await;
        assert_prints(&second.run(&outrank).await, false, &["stop it first"]);
        // Its generation is now higher than the restored cluster's will be.
        for _ in 0..3 {
            first.succeeds(&format!("{FAIL_OVER} --force")).await;
        }
        first.kill();
        second.succeeds(&outrank).await;
        assert!(second.succeeds(&outrank).await.contains("only the URLs change"));
        first.start();
        first.until_obstacle("may lack any of this one's revisions").await;
        first.until_state("fenced").await;
        put(&second.bob(), "key-a", "newest").await;
        first.succeeds("follow restart --yes").await;
        first.until_state("following").await;
        first.succeeds("follow promote --yes").await;
        second.until_state("following").await;
    });
}

#[test]
fn failover_of_a_second_standby_beside_another_primary_leaves_one() {
    block_on(async {
        let (mut first, second) = pair(1, 1).await;
        let third = first.start_follower(1, &[]).await;
        second.succeeds("follow promote --yes").await;
        first.until_state("following").await;
        stdout(second.run("follow fence").await);
        first.until_obstacle("the source is fenced").await;
        assert_prints(&third.run(FAIL_OVER).await, false, &["is fenced"]);
        second.succeeds("follow unfence --yes").await;
        first.kill();
        third.succeeds(FAIL_OVER).await;
        first.start();
        second.until_state("fenced").await;
        third.until_obstacle("is fenced, and may have writes").await;
        put(&third.bob(), "key-a", "newest").await;
        second.succeeds("follow restart --yes").await;
        second.succeeds("follow verify").await;
    });
}

#[test]
fn failovers_of_two_standbys_leave_one_primary_once_the_old_one_returns() {
    block_on(async {
        let (mut first, mut second) = pair(1, 1).await;
        let third = first.start_follower(1, &[]).await;
        second.kill();
        let revision = put(&first.bob(), "key-a", "later").await;
        until("the put is copied", async || third.status().await["revision"] == revision).await;
        first.kill();
        second.start();
        second.succeeds(FAIL_OVER).await;
        third.succeeds(FAIL_OVER).await;
        // It knows the old primary only as a rival.
        let fourth = third.start_follower(1, &[]).await;
        fourth.succeeds("follow promote --yes").await;
        first.start();
        second.until_state("fenced").await;
        put(&fourth.bob(), "key-a", "newest").await;
    });
}

#[test]
fn failover_beside_a_fenced_source_outranks_that_sources_successor() {
    block_on(async {
        let (mut first, mut second) = pair(1, 1).await;
        let mut third = first.start_follower(1, &[]).await;
        third.kill();
        let revision = put(&first.bob(), "key-a", "later").await;
        until("the put is copied", async || second.status().await["revision"] == revision).await;
        first.kill();
        second.succeeds(FAIL_OVER).await;
        first.start();
        first.until_obstacle("has taken this one's place").await;
        let lost = second.status().await["generation"].as_i64().unwrap();
        second.kill();
        third.start();
        third.succeeds(&format!("{FAIL_OVER} --force")).await;
        assert!(third.status().await["generation"].as_i64().unwrap() > lost);
    });
}

#[test]
fn restored_cluster_that_returns_steps_down_before_a_later_restore_at_the_named_url() {
    block_on(async {
        let (mut first, mut second) = pair(1, 1).await;
        let file = first.path("backup.db");
        let replace = async |own: &mut Site, lost: &mut Site| {
            stdout(lost.run(&format!("snapshot save {file}")).await);
            lost.kill();
            restore(own, &file);
            own.start();
            let url = format!("https://{}", lost.cluster.endpoints()[0]);
            own.succeeds(&format!("{FAIL_OVER} --force --old-primary={url}")).await;
        };
        replace(&mut second, &mut first).await;
        replace(&mut first, &mut second).await;
        second.start();
        second.until_state("fenced").await;
        put(&first.bob(), "key-a", "newest").await;
    });
}

#[test]
fn lost_primary_that_returns_after_a_further_switchover_is_fenced() {
    block_on(async {
        let (mut first, mut second) = pair(1, 1).await;
        second.kill();
        put(&first.bob(), "key-b", "only-here").await;
        first.kill();
        second.start();
        second.succeeds(FAIL_OVER).await;
        let third = second.start_follower(1, &[]).await;
        third.succeeds("follow promote --yes").await;
        second.kill();
        let lost = format!("https://{}", first.cluster.endpoints()[0]);
        assert_prints(&third.run("follow stop https://other:1").await, false, &["does not watch"]);
        assert_prints(&third.run("follow stop").await, true, &[&format!("still watches {lost}")]);
        first.start();
        first.until_obstacle("Revisions 3 to 3 exist only here").await;
        first.succeeds("follow restart --yes").await;
        first.succeeds("follow verify").await;
        first.assert_same(&third, 0).await;
        assert!(!third.succeeds(&format!("follow stop {lost}")).await.contains("still watches"));
    });
}

#[test]
fn unrelated_cluster_that_the_old_primary_follows_is_only_an_obstacle() {
    block_on(async {
        let (mut first, second) = pair(1, 1).await;
        let mut unrelated = first.start_follower(1, &[]).await;
        let file = first.path("other.db");
        stdout(first.run(&format!("snapshot save {file}")).await);
        restore(&mut unrelated, &file);
        unrelated.start();
        first.kill();
        second.succeeds(FAIL_OVER).await;
        first.start();
        first.until_state("fenced").await;
        let urls = format!("https://{}", unrelated.cluster.endpoints()[0]);
        first.succeeds(&format!("follow restart --yes {urls}")).await;
        second.until_obstacle("which may accept writes too").await;
        put(&unrelated.bob(), "key-a", "unrelated").await;
        stdout(second.run("follow stop").await);
        second.succeeds("follow status").await;
    });
}
