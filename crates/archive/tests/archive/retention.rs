//! Retention.

use crate::member::*;
use archive::{Leader, Point, Schedule};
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
