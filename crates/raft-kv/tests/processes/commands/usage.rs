//! Units and times in arguments, and the advice that commands give after a mistake.

use std::time::{Duration, UNIX_EPOCH};

use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind};
use crate::support::command::{assert_prints, client, put, stdout};

#[test]
fn compaction_takes_a_time_and_ttls_take_units() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        let second = || UNIX_EPOCH.elapsed().unwrap().as_secs();
        let old = put(&cluster, "key old").await;
        // Waits for a second for which the cluster has recorded the first put.
        let (mut time, deadline) = (second(), second() + 60);
        while client(&cluster, &format!("get key --at=@{time}")).await.stdout != b"key\nold\n" {
            assert!(time < deadline, "the time of the put was not recorded");
            tokio::time::sleep(Duration::from_millis(100)).await;
            time = second();
        }
        let new = put(&cluster, "key new").await;
        assert_prints(&client(&cluster, "compaction 1h").await, false, &["not a time"]);
        for (point, revision) in [(format!("@{time}"), old), ("now".to_owned(), new)] {
            let printed = stdout(client(&cluster, &format!("compaction {point}")).await);
            assert_eq!(printed, format!("compacted revision {revision}\n"));
        }
        assert_prints(&client(&cluster, "lease grant 1d").await, true, &["TTL(86400s)"]);
        assert_prints(&client(&cluster, "lock --ttl=1m job echo held").await, true, &["held"]);
    });
}
