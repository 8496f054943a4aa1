//! Restores from an archive that nothing has disturbed but dying leaders.

use crate::bucket::Faults;
use crate::member::*;
use archive::{Leader, Point};
use std::time::Duration;
use store::Revision;

#[tokio::test(start_paused = true)]
async fn every_second_and_random_revisions_are_restorable_after_leaders_die_in_uploads() {
    let mut node = Node::new().await;
    node.upload(SCHEDULE, node.drain()).await;
    let (first_second, takes) = (node.unix_time().as_secs() + 1, Duration::from_millis(300));
    node.bucket.set(Faults { put_takes: takes, data_takes: takes, ..Faults::default() });
    for _ in 0..12 {
        node.upload(SCHEDULE, node.run(1 + below(35), 3)).await;
        node = node.restart().await;
    }
    node.upload(SCHEDULE, node.drain()).await;
    assert_eq!(node.archive().await.unwrap().histories().await.unwrap().len(), 1);
    let catalog = node.history().catalog().await.unwrap();
    assert_eq!((catalog.ranges.len(), catalog.gaps.len()), (1, 0), "{catalog:?}");
    assert_eq!(node.verify().await.unwrap(), [""; 0]);
    assert_eq!(node.restore(Point::Latest).await.unwrap(), node.revision());
    for _ in 0..20 {
        let revision = Revision(1 + below(node.revision().0 as u64) as i64);
        assert_eq!(node.restore(Point::Revision(revision)).await.unwrap(), revision);
    }
    let (seconds, times) = (node.seconds.borrow().clone(), node.state().cluster.times.clone());
    for (second, revision) in seconds.range(first_second..) {
        assert_eq!(node.restore(Point::Time(*second)).await.unwrap(), *revision, "{second}");
        assert_eq!(times.at(*second).unwrap().revision, *revision);
    }
    let future = Point::Revision(Revision(node.revision().0 + 1));
    assert!(node.restore(future).await.unwrap_err().to_string().contains("after the newest"));
    assert!(
        node.restore(Point::Time(5)).await.unwrap_err().to_string().contains("before the oldest")
    );
}

#[tokio::test(start_paused = true)]
async fn idle_cluster_neither_logs_nor_uploads() {
    let node = Node::new().await;
    let scenario = async {
        node.run(20, 1).await;
        node.run(40, 0).await;
        let before = (node.state().status.last, node.bucket.bytes().await);
        node.run(100, 0).await;
        assert_eq!((node.state().status.last, node.bucket.bytes().await), before);
    };
    node.upload(SCHEDULE, scenario).await;
}

#[tokio::test(start_paused = true)]
async fn bases_share_the_files_that_have_not_changed() {
    let node = Node::new().await;
    node.upload(SCHEDULE, node.run(150, 4)).await;
    assert!(node.bucket.paths("base").await.len() > 1);
    let paths = node.bucket.paths("data").await;
    let digest =
        |path: &object_store::path::Path| path.as_ref().rsplit('-').next().unwrap().to_owned();
    assert_eq!(std::collections::BTreeSet::from_iter(paths.iter().map(digest)).len(), paths.len());
}

#[tokio::test(start_paused = true)]
async fn restored_clusters_and_copies_never_write_into_their_source() {
    let node = Node::new().await;
    node.upload(SCHEDULE, node.run(30, 2)).await;
    let copy = node.disk.copy();
    node.upload(SCHEDULE, async { (node.run(30, 2).await, node.drain().await) }).await;
    let source = node.history().catalog().await.unwrap();
    let load =
        async || node.history().load(Point::Latest, &mut |_, _, _| {}).await.unwrap().dataset;
    let others = [
        Node::restored(load().await, &node.bucket).await,
        Node::restored(load().await, &node.bucket).await,
        Node::start(copy, node.bucket.clone()).await,
    ];
    for other in &others {
        // Its log passes the end of the source's before it uploads.
        other.run(40, 4).await;
        other.upload(SCHEDULE, other.drain()).await;
        assert_eq!(other.restore(Point::Latest).await.unwrap(), other.revision());
    }
    assert_eq!(node.archive().await.unwrap().histories().await.unwrap().len(), 4);
    node.upload(SCHEDULE, node.drain()).await;
    assert_eq!(node.history().catalog().await.unwrap().bytes, source.bytes);
}
