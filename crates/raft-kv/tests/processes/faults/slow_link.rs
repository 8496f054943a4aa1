//! Slow links between members: large values take seconds, but the leader stays and other requests
//! are served.
//!
//! The links are virtual, between network namespaces.

use std::time::{Duration, Instant};

use proto::etcdserverpb as pb;

use crate::support::cluster::{Cluster, Kind};
use crate::support::kv::{Connection, get_request, status};
use crate::support::network::Network;
use crate::support::{print_note, run_alone};

/// Bytes per second from each member to each other one.
const LINK_BYTES: u64 = 1_000_000;
/// Size of a value that takes longer to pass a link than an election timeout.
const VALUE_BYTES: usize = 1_400_000;
const DURATION: Duration = Duration::from_secs(20);

#[test]
#[ignore = "needs root, network namespaces, `ip` and `tc`"]
fn large_values_over_slow_links_cost_no_leader_and_no_put() {
    run_alone(async {
        let network = Network::enter(3).expect("this test needs network namespaces");
        network.limit(LINK_BYTES).expect("this test needs `tc`");
        let mut cluster = Cluster::at(Kind::under_test(), &network.hosts(), &[]);
        for (n, member) in cluster.members.iter_mut().enumerate() {
            member.wrapper = network.wrapper(n);
            member.start();
        }
        cluster.wait_until_serving().await;
        let leader = cluster.leader().await;
        let before = term(&cluster).await;

        let (mut done, mut failed, mut slowest) = (0, Vec::new(), Duration::ZERO);
        let start = Instant::now();
        let endpoints = cluster.endpoints();
        let connections: Vec<_> =
            endpoints.iter().map(|at| Connection::new(at, Duration::from_secs(30))).collect();
        let reads = tokio::spawn(slowest_read(endpoints[leader].clone()));
        for (n, connection) in connections.iter().cycle().enumerate() {
            if start.elapsed() > DURATION {
                break;
            }
            let value = vec![n as u8; VALUE_BYTES].into();
            let put = pb::PutRequest { key: "key".into(), value, ..Default::default() };
            let asked = Instant::now();
            match connection.put(put).await {
                Ok(_) => done += 1,
                Err(status) => failed.push(status.to_string()),
            }
            slowest = slowest.max(asked.elapsed());
        }
        let after = term(&cluster).await;
        let read = reads.await.unwrap();
        print_note(format!(
            "slow_link: {done} puts of {VALUE_BYTES} bytes, the slowest took {slowest:?}; {} failed; \
             the slowest read at the leader meanwhile took {read:?}; {} leader changes",
            failed.len(),
            after - before
        ));
        assert!(failed.is_empty(), "puts failed: {failed:#?}");
        assert_eq!(after, before, "the leader changed");
        // What was made first goes last: the processes, then the namespaces they are in.
    });
}

/// Sends linearizable reads to the leader while values are put; returns the longest time that one
/// took, which includes a heartbeat to some follower and its answer. (At a follower a read may wait
/// for a whole value.)
async fn slowest_read(endpoint: String) -> Duration {
    let connection = Connection::new(&endpoint, Duration::from_secs(30));
    let start = Instant::now();
    let mut slowest = Duration::ZERO;
    while start.elapsed() < DURATION {
        let asked = Instant::now();
        let range = get_request("other");
        connection.range(range).await.expect("reads are served beside large values");
        slowest = slowest.max(asked.elapsed());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    slowest
}

/// The latest term that any member reports.
async fn term(cluster: &Cluster) -> u64 {
    let mut latest = 0;
    for endpoint in cluster.endpoints() {
        latest = latest.max(status(&endpoint).await.map_or(0, |status| status.raft_term));
    }
    latest
}
