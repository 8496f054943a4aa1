//! Retention.

use crate::bucket::Faults;
use crate::member::*;
use archive::{Member as _, Point, Schedule};
use std::time::Duration;

const RETENTION: u64 = 8;
const SHORT: Schedule = Schedule { retention: Some(Duration::from_secs(RETENTION)), ..SCHEDULE };

#[tokio::test(start_paused = true)]
async fn retained_time_stays_restorable_while_the_archive_stays_bounded() {
    let node = Node::new().await;
    let scenario = async {
        node.run(150, 2).await;
        for _ in 0..10 {
            node.run(25, 2).await;
            let oldest = node.unix_time().as_secs() - RETENTION + 1;
            let expected = node.seconds.borrow()[&oldest];
            assert_eq!(node.restore(Point::Time(oldest)).await.unwrap(), expected);
            assert!(node.restore(Point::Time(oldest - RETENTION)).await.is_err());
            assert!(node.bucket.paths("log").await.len() < 3 * RETENTION as usize);
        }
    };
    node.upload(SHORT, scenario).await;
    assert_eq!(node.verify().await.unwrap(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn newest_state_outlives_the_retention() {
    let node = Node::new().await;
    node.upload(SHORT, async { (node.run(100, 3).await, node.run(600, 0).await) }).await;
    assert_eq!(node.bucket.paths("base").await.len(), 1);
    assert_eq!(node.restore(Point::Latest).await.unwrap(), node.revision());
    // Every object that is left is needed.
    for path in node.bucket.paths("data").await {
        let content = node.bucket.read(&path).await;
        node.bucket.remove(&path).await;
        assert!(node.verify().await.is_err(), "{path}");
        node.bucket.write(&path, content).await;
    }
}

#[tokio::test(start_paused = true)]
async fn minimum_number_of_bases_outlives_the_retention() {
    let (node, schedule) = (Node::new().await, Schedule { bases_min: 3, ..SHORT });
    node.upload(schedule, async { (node.run(150, 1).await, node.run(600, 0).await) }).await;
    assert_eq!(node.bucket.paths("base").await.len(), 3);
    assert_eq!(node.verify().await.unwrap(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn wrong_date_that_the_store_shares_does_not_expire_recent_states() {
    const DAY: u64 = 86_400;
    let (node, retention) = (Node::new().await, Some(Duration::from_secs(7 * DAY)));
    for skew in [0, DAY, 30 * DAY, 30 * DAY] {
        node.skew.set(skew as i64);
        node.bucket.set(Faults { skew, ..Faults::default() });
        node.upload(Schedule { retention, ..SCHEDULE }, node.run(40, 1)).await;
    }
    assert!(node.bucket.paths("base").await.len() >= 3);
    node.restore(Point::Revision(store::Revision(2))).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn states_expire_although_no_leader_lasts_for_the_retention() {
    let node = Node::new().await;
    for _ in 0..10 {
        node.upload(SHORT, node.run(35, 1)).await;
    }
    assert!(node.catalog().await.ranges[0].first.second > true_time().as_secs() - 2 * RETENTION);
}
