//! Ages a cluster by counting events, compares it with a restore of its data, and only then uses the
//! other features. `RAFT_KV_AGE_PERCENT` scales the counts.

mod costs;
mod years;

use serde_json::Value;

use self::costs::{assert_light, data_files};
use self::years::Years;
use crate::support::archive::{Archive, assert_restorable};
use crate::support::cluster::{Cluster, Kind, Member, connect};
use crate::support::command::{assert_prints, put};
use crate::support::members::{succeeds, votes};
use crate::support::store::until;
use crate::support::{count_from_env, run_alone, seed};

#[test]
#[ignore = "takes about an hour, and needs libfaketime"]
fn five_year_old_cluster_is_as_light_as_a_new_one_and_all_features_work() {
    run_alone(async {
        let percent = count_from_env("RAFT_KV_AGE_PERCENT", 100) as usize;
        let mut years = Years::begin().await;
        years.take_checkpoints(200 * percent).await;
        years.replace_members(2 * percent).await;
        years.restart_leaders(20 * percent).await;
        years.move_leadership(30 * percent).await;
        let mut cluster = years.cluster;
        assert_light(&mut cluster).await;

        back_up(&mut cluster).await;
        follow(&cluster).await;
        cluster.add().start();
        votes(&mut cluster, 3).await;
        assert_equal_data(&cluster.members[0], &cluster.members[3]).await;
        for member in &mut cluster.members {
            let logged = member.log().len();
            assert!(member.terminate().success());
            assert!(!member.log()[logged..].contains("corrupt"), "{}", &member.log()[logged..]);
        }
    });
}

/// Turns the backup on, and restores from it.
async fn back_up(cluster: &mut Cluster) {
    let archive = Archive::in_directory(&cluster.folder().join("archive"));
    cluster.members.iter_mut().for_each(|member| assert!(member.terminate().success()));
    for member in &mut cluster.members {
        // The commands that read the archive have the true time.
        member.wrapper.clear();
        member.set_flag("auto-compaction-retention", "0");
        member.set_flag("backup-url", &archive.url);
        member.start();
    }
    cluster.wait_until_serving().await;
    let mut random = splitmix64::SplitMix64::new(seed("ageing"));
    assert_restorable((&archive, cluster), 0, &mut random).await;
    let history = std::fs::read_dir(cluster.folder().join("archive")).unwrap().next().unwrap();
    let folders = std::fs::read_dir(history.unwrap().path()).unwrap();
    let objects: usize = folders.map(|it| it.unwrap().path().read_dir().unwrap().count()).sum();
    let files = data_files(&cluster.members[0]).len();
    println!("the archive has {objects} objects, and a member {files} data files");
    assert!(objects <= 2 * files + 32);
}

async fn follow(cluster: &Cluster) {
    let source = format!("--follow=http://{}", cluster.members[0].endpoint());
    let mut standby = Cluster::new(Kind::RaftKv, 1, &[&source]);
    standby.members[0].start();
    let revision = put(cluster, "followed value").await;
    let command = async |words| crate::support::command::client(&standby, words).await;
    until("the standby is current", async || {
        let status = command("follow status -w json").await.stdout;
        serde_json::from_slice::<Value>(&status).is_ok_and(|it| it["revision"] == revision)
    })
    .await;
    assert_prints(&command("follow verify").await, true, &[]);
    assert_eq!(succeeds(&standby, "get followed --print-value-only"), "value\n");
}

async fn assert_equal_data(one: &Member, other: &Member) {
    let own = connect(one).hash_kv(0).await.unwrap();
    assert_eq!(connect(other).hash_kv(own.header.unwrap().revision).await.unwrap().hash, own.hash);
}
