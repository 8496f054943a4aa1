//! A member replays its log, and catches up, under the memory limit with which it has run.

use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind, connect};
use crate::support::command::{client, stdout};
use crate::support::store::{all_keys, load};

#[test]
fn members_with_the_smallest_limit_catch_up_and_restart_without_an_alarm() {
    block_on(async {
        let mut cluster = Cluster::start(Kind::RaftKv, 3, &["--memory-limit=64MiB"]).await;
        let leader = cluster.leader().await;
        let (connection, away) = (connect(&cluster.members[leader]), (leader + 1) % 3);
        cluster.members[away].terminate();
        // The log has over three times the memory quota, and the store never half of it.
        for _ in 0..20 {
            load(&connection, 6000, 400, 0).await;
            stdout(client(&cluster, "compaction now --physical").await);
        }
        cluster.members[away].start();
        cluster.wait_until_serving().await;
        cluster.members.iter_mut().for_each(|member| member.kill());
        cluster.members.iter_mut().for_each(|member| member.start());
        cluster.wait_until_serving().await;
        for member in &cluster.members {
            let request = proto::etcdserverpb::RangeRequest { count_only: true, ..all_keys() };
            assert_eq!(connect(member).range(request).await.unwrap().count, 6000);
            assert!(!member.log().contains("alarm raised"), "{}", member.log());
        }
    });
}
