//! History never fills the store, unless the operator asks for that.

use std::time::Duration;

use proto::etcdserverpb as pb;
use raft_kv_client::Get;
use tonic::Code;

use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind, connect};
use crate::support::command::{assert_prints, client};
use crate::support::kv::{Connection, status};
use crate::support::site::{self, Site};
use crate::support::store::{alarms, put, until};
use crate::support::teams::{self, as_root, login, metric};

const QUOTA: &str = "--quota-backend-bytes=2000000";
const VALUE_BYTES: usize = 20_000;

/// Puts so many hundredths of the quota into one key.
async fn overwrite(connection: &Connection, key: &str, percent: usize) {
    for _ in 0..percent {
        put(connection, key, VALUE_BYTES).await.unwrap();
    }
}

async fn is_compacted(connection: &Connection, revision: i64) -> bool {
    let request = pb::RangeRequest { key: "key".into(), revision, ..Default::default() };
    connection.range(request).await.is_err_and(|it| it.code() == Code::OutOfRange)
}

#[test]
fn leader_fits_the_history_into_the_smallest_quota_and_reports_that() {
    block_on(async {
        let mut cluster = Cluster::new(Kind::RaftKv, 3, &["--auto-compaction-retention=1h"]);
        cluster.members[0].flags.push("--leader-priority=200".to_owned());
        cluster.members[2].flags.push(QUOTA.to_owned());
        cluster.members.iter_mut().for_each(|member| member.start());
        cluster.wait_until_serving().await;
        until("m1 leads", async || cluster.leader().await == 0).await;
        let connection = connect(&cluster.members[0]);
        overwrite(&connection, "app/key", 92).await;
        cluster.members[0].says("--auto-compaction-retention does not fit", 0).await;
        assert!(is_compacted(&connection, 2).await && !is_compacted(&connection, 20).await);
        let size = async || status(&cluster.members[0].endpoint()).await.unwrap().db_size;
        // If the puts were slow, little is old enough at first.
        assert!((1_570_000..1_860_000).contains(&size().await));
        let problem =
            ["retention of 1h0m0s does not fit; only", "\"app/key\" has 100 %", "raise --quota"];
        assert_prints(&client(&cluster, "status").await, false, &problem);
        assert!(metric(&cluster.members[2], "raftkv_store_quota_usage_ratio") < Some(0.1));
        assert!(!cluster.members[2].log().contains("of its quota"));

        // The problem outlasts a rolling restart, and ends with its remedy.
        for (index, quota, fits) in
            [(0, "0", false), (1, "0", false), (2, "2000000", false), (2, "0", true)]
        {
            cluster.members[index].terminate();
            cluster.members[index].set_flag("quota-backend-bytes", quota);
            cluster.members[index].start();
            cluster.wait_until_serving().await;
            let is_right = async || {
                let output = client(&cluster, "status").await;
                String::from_utf8_lossy(&output.stdout).contains("does not fit") != fits
            };
            until("status follows the quota", is_right).await;
        }
    });
}

#[test]
fn burst_of_puts_resumes_without_an_operator_unless_the_retention_is_0() {
    block_on(async {
        let keeping = [QUOTA, "--auto-compaction-retention=0"];
        let keeping = Cluster::start(Kind::RaftKv, 1, &keeping).await;
        let default = Cluster::start(Kind::RaftKv, 1, &[QUOTA]).await;
        let [kept, fitted] = [&keeping, &default].map(|it| connect(&it.members[0]));
        for connection in [&kept, &fitted] {
            // On a slow machine the default may compact before the store is full.
            for _ in 0..110 {
                let _ = put(connection, "key", VALUE_BYTES).await;
            }
        }
        until("it compacts", async || is_compacted(&fitted, 2).await).await;
        until("puts resume", async || put(&fitted, "key", VALUE_BYTES).await.is_ok()).await;
        assert_eq!((alarms(&kept).await.len(), is_compacted(&kept, 2).await), (1, false));
        until("it is healthy", async || client(&default, "status").await.status.success()).await;
        let printed = client(&default, "status").await;
        assert_prints(&printed, true, &["when the history fills", "% without the history"]);
        assert_prints(&client(&keeping, "status").await, false, &["the store uses 9"]);
        assert!(metric(&keeping.members[0], "raftkv_store_quota_usage_ratio") > Some(0.9));
    });
}

#[test]
fn team_that_was_refused_for_its_history_writes_again_without_an_operator() {
    block_on(async {
        let cluster = teams::start(&[QUOTA]).await;
        as_root(&cluster, "quota set a/ --bytes 100KiB").await;
        let team = login(&cluster.members[0], "a").await;
        overwrite(&team, "a/key", 70).await;
        while !is_compacted(&team, 2).await && put(&team, "a/key", VALUE_BYTES).await.is_ok() {
            // A member looks for crowding teams five times a second.
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        until("the team writes", async || put(&team, "a/key", VALUE_BYTES).await.is_ok()).await;
        assert_eq!(alarms(&team).await, []);
    });
}

async fn put_keys(site: &Site, keys: impl Iterator<Item = usize>) -> i64 {
    let (root, value, mut revision) = (site.client("root"), "v".repeat(VALUE_BYTES), 0);
    for key in keys {
        revision = site::put(&root, &format!("key-{key}"), &value).await;
    }
    revision
}

#[test]
fn standby_of_equal_size_catches_up_after_a_long_outage() {
    block_on(async {
        let mut source = Site::source(Kind::RaftKv, 1, None).await;
        source.kill();
        source.cluster.members[0].flags.push(QUOTA.to_owned());
        source.start();
        let copied = put_keys(&source, 0..44).await;
        let mut standby = source.start_follower(1, &[QUOTA]).await;
        standby.kill();
        // All keys are replaced, and the source compacts past the standby's revision.
        let root = source.client("root");
        put_keys(&source, 0..44).await;
        put_keys(&source, 0..3).await;
        let is_compacted =
            async |revision| root.get(Get::key("key").revision(revision)).await.is_err();
        until("the source compacts", async || is_compacted(copied + 1).await).await;
        put_keys(&source, 0..8).await;
        standby.start();
        standby.succeeds("follow verify").await;
        assert!(!standby.cluster.members[0].log().contains("alarm raised"));
        standby.assert_same(&source, 0).await;
    });
}

#[test]
fn smaller_standby_fits_the_history_of_its_source() {
    block_on(async {
        let source = Site::source(Kind::RaftKv, 1, None).await;
        let standby = source.start_follower(1, &[QUOTA]).await;
        put_keys(&source, std::iter::repeat_n(0, 92)).await;
        let (old, copy) = (|| Get::key("key-0").revision(3), standby.client("root"));
        until("the standby compacts", async || copy.get(old()).await.is_err()).await;
        put_keys(&source, std::iter::repeat_n(0, 30)).await;
        standby.succeeds("follow verify").await;
        source.client("root").get(old()).await.unwrap();
        standby.succeeds("follow promote --yes").await;
    });
}

#[test]
fn standby_warns_that_a_new_copy_would_not_fit_and_downloads_it_only_once() {
    block_on(async {
        let source = Site::source(Kind::RaftKv, 1, None).await;
        put_keys(&source, 0..60).await;
        let mut standby = source.start_follower(1, &[QUOTA]).await;
        let warning = "a new copy must fit beside the old one";
        assert!(String::from_utf8_lossy(&standby.run("status").await.stdout).contains(warning));
        standby.kill();
        source.client("root").compact(put_keys(&source, 0..60).await, true).await.unwrap();
        standby.start();
        standby.until_obstacle("database space exceeded").await;
        standby.cluster.members[0].says("is not copied again until NOSPACE has ended", 0).await;
        let copies =
            |site: &Site| site.cluster.members[0].log().matches("copying the source").count();
        let before = copies(&standby);
        for _ in 0..10 {
            assert!(!standby.run("status").await.status.success());
        }
        assert_eq!(copies(&standby), before);

        standby.kill();
        standby.cluster.members[0].set_flag("quota-backend-bytes", "4000000");
        standby.start();
        standby.succeeds("follow verify").await;
        assert!(!standby.succeeds("status").await.contains(warning));
    });
}
