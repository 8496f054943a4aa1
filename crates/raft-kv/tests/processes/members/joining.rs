//! Members connect to each other: one connection for each pair, which stays.

use splitmix64::sized;

use crate::support::cluster::{Cluster, Kind, Member, wait_until_member_serves};
use crate::support::{block_on, count_from_env, print_note};

/// Counts how often each member logged this text.
fn count(cluster: &Cluster, words: &str) -> usize {
    let said = |member: &Member| member.log().matches(words).count();
    cluster.members.iter().map(said).sum()
}

#[test]
fn members_that_start_at_once_settle_on_one_connection_a_pair() {
    block_on(async {
        let rounds = count_from_env("RAFT_KV_STARTS", sized(2, 5));
        let mut most = 0;
        for _ in 0..rounds {
            let mut cluster = Cluster::start(Kind::RaftKv, 3, &[]).await;
            // Whoever had two took one of them out of use by now, or never will.
            let before = count(&cluster, "connected to a peer");
            cluster.leader().await;
            cluster.members[0].kill();
            cluster.members[0].start();
            wait_until_member_serves(&mut cluster.members[0]).await;
            let after = count(&cluster, "connected to a peer");
            // Three pairs have two ends each; of a restarted member there are two pairs. Each may have
            // been made twice.
            assert!(before <= 12 && after - before <= 8, "{before}, then {after} connections");
            most = most.max(before).max(after - before);
        }
        print_note(format!(
            "joining: in {rounds} rounds at most {most} ends of connections were made at once"
        ));
    });
}

#[test]
fn a_member_says_by_name_whom_it_misses() {
    block_on(async {
        let mut cluster = Cluster::new(Kind::RaftKv, 3, &["--wait-for-founders=false"]);
        cluster.members[0].start();
        cluster.members[1].start();
        wait_until_member_serves(&mut cluster.members[0]).await;
        wait_until_member_serves(&mut cluster.members[1]).await;
        for member in &cluster.members[..2] {
            member.says("cannot reach peer m3 (", 0).await;
        }
    });
}
