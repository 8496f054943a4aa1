//! A member that is stopped or removed sends its clients elsewhere, and fails none of their writes.

use std::time::Duration;

use prost::Message as _;
use proto::etcdserverpb as pb;

use crate::support::cluster::{Cluster, Kind, Member, connect, wait_until_member_serves};
use crate::support::kv::status;
use crate::support::members::succeeds;
use crate::support::run_alone;
use crate::support::store::{Watch, grant, put};
use crate::support::writers::Writers;

#[test]
fn no_put_fails_in_a_rolling_restart() {
    run_alone(async {
        let mut cluster = Cluster::start(Kind::RaftKv, 3, &["--memory-limit=64MiB"]).await;
        let writers = Writers::start(cluster.endpoints());
        for number in [0, 1, 2, 0, 1, 2] {
            writers.progress().await;
            assert!(cluster.members[number].terminate().success());
            cluster.members[number].start();
            wait_until_member_serves(&mut cluster.members[number]).await;
        }
        writers.assert_no_errors();
    });
}

#[test]
fn no_put_fails_when_a_follower_and_then_the_leader_are_removed() {
    run_alone(async {
        let mut cluster = Cluster::start(Kind::RaftKv, 3, &[]).await;
        let writers = Writers::start(cluster.endpoints());
        let leader = cluster.leader().await;
        for number in [(leader + 1) % 3, leader] {
            writers.progress().await;
            let header = status(&cluster.members[number].endpoint()).await.unwrap().header;
            succeeds(&cluster, &format!("member remove {:x}", header.unwrap().member_id));
            assert!(cluster.members[number].ends().await.success());
        }
        writers.progress().await;
        writers.assert_no_errors();
    });
}

#[test]
fn member_without_a_quorum_stops_cleanly_with_puts_pending() {
    run_alone(async {
        let mut cluster = Cluster::start(Kind::RaftKv, 3, &[]).await;
        let connection = connect(&cluster.members[0]);
        cluster.members[1..].iter_mut().for_each(Member::kill);
        // The connection's thread logs this put as slow, and the next one when it drops it.
        put(&connection, "key", 1).await.unwrap_err();
        let pending = std::pin::pin!(put(&connection, "key", 1));
        tokio::time::timeout(Duration::from_millis(500), pending).await.unwrap_err();
        assert!(cluster.members[0].terminate().success());
    });
}

#[test]
fn member_that_stops_responds_to_the_renewals_that_it_has_received() {
    run_alone(async {
        let mut cluster = Cluster::start(Kind::RaftKv, 3, &["--election-timeout=3000"]).await;
        let leader = cluster.leader().await;
        let follower = (leader + 1) % 3;
        let connection = connect(&cluster.members[follower]);
        grant(&connection, 1).await;
        let (requests, sent) = tokio::sync::mpsc::unbounded_channel();
        let renew = || requests.send(pb::LeaseKeepAliveRequest { id: 1 }.encode_to_vec().into());
        renew().unwrap();
        let mut renewals =
            connection.stream("/etcdserverpb.Lease/LeaseKeepAlive", sent).await.unwrap();
        renewals.message().await.unwrap().unwrap();

        cluster.members[leader].pause();
        renew().unwrap();
        let watch = Watch::open(&connection).await.unwrap();
        cluster.members[follower].ask_to_stop();
        let stopped = watch.end().await;
        cluster.members[leader].resume();
        let response = renewals.message().await.unwrap().unwrap();
        assert!(pb::LeaseKeepAliveResponse::decode(response).unwrap().ttl > 0);
        assert_eq!(renewals.message().await.unwrap_err().message(), stopped.message());
        assert!(cluster.members[follower].ends().await.success());
    });
}
