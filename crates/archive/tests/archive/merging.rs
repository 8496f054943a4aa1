//! Merged segments, and the number of objects and requests.

use crate::bucket::Faults;
use crate::member::*;
use archive::{Point, Schedule, Task};
use proto::etcdserverpb::{CompactionRequest, PutRequest};
use replica::{Proposal, RequestKind};
use std::sync::atomic::Ordering;
use std::time::Duration;

const QUICK: Schedule = Schedule {
    merged_seconds: 10,
    segment_bytes_max: 1 << 20,
    base_bytes_min: 64 << 20,
    ..SCHEDULE
};

/// `RAFT_KV_MINUTES=10080` runs a whole week.
#[tokio::test(start_paused = true)]
async fn one_write_a_second_needs_few_objects_and_every_second_stays_restorable() {
    let (node, minutes) = (Node::new().await, splitmix64::count_from_env("RAFT_KV_MINUTES", 20));
    let scenario = async {
        node.drain().await;
        for second in 0..minutes * 60 {
            let put = PutRequest { key: (second % 10).to_string().into(), ..Default::default() };
            node.propose(Proposal::new(RequestKind::Put, &put));
            if second % 30 == 0 {
                let compaction = CompactionRequest { revision: node.revision().0, physical: false };
                node.propose(Proposal::new(RequestKind::Compact, &compaction));
            }
            node.run(10, 0).await;
        }
        node.drain().await;
    };
    node.upload(Schedule { merged_seconds: 300, ..QUICK }, scenario).await;
    let mut objects = 0;
    for folder in ["base", "data", "log"] {
        objects += node.bucket.paths(folder).await.len() as u64;
    }
    node.bucket.pages.store(0, Ordering::Relaxed);
    assert_eq!(node.restore(Point::Latest).await.unwrap(), node.revision());
    let pages = node.bucket.pages.load(Ordering::Relaxed);
    println!("{minutes} minutes: {objects} objects; the newest state takes {pages} list requests");
    assert!(objects <= 450 + minutes / 2 && pages <= 5);
    let seconds = Vec::from_iter(node.seconds.take());
    for _ in 0..30 {
        let (second, revision) = seconds[below(seconds.len() as u64) as usize];
        assert_eq!(node.restore(Point::Time(second)).await.unwrap(), revision);
    }
}

#[tokio::test(start_paused = true)]
async fn restore_continues_when_its_segments_are_merged_meanwhile() {
    let node = Node::new().await;
    node.upload(Schedule { merged_seconds: 1, ..QUICK }, async {
        (node.run(400, 1).await, node.drain().await)
    })
    .await;
    let before = node.bucket.paths("log").await.len();
    node.bucket.set(Faults { get_takes: Duration::from_secs(10), ..Faults::default() });
    let merge = async {
        node.run(1, 0).await;
        node.bucket.set(Faults::default());
        node.upload(QUICK, node.run(50, 0)).await;
        assert!(node.bucket.paths("log").await.len() < before / 2);
    };
    assert_eq!(tokio::join!(node.restore(Point::Latest), merge).0.unwrap(), node.revision());
}

#[tokio::test(start_paused = true)]
async fn refused_deletes_are_reported_and_stop_the_merging_until_they_work() {
    let node = Node::new().await;
    let scenario = async {
        node.bucket.set(Faults { refuses_deletes: true, ..Faults::default() });
        node.run(650, 1).await;
        node.drain().await;
        assert!(node.status.borrow().errors[&Task::Cleanup].contains("access denied"));
        assert!(node.status.borrow().is_removal_refused);
        assert!(node.bucket.paths("log").await.len() <= 69);
        node.bucket.set(Faults::default());
        node.run(310, 0).await;
        assert!(
            node.status.borrow().errors.is_empty() && node.bucket.paths("log").await.len() < 20
        );
    };
    node.upload(QUICK, scenario).await;
    assert_eq!(node.verify().await.unwrap(), [""; 0]);
}
