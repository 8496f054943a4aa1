//! Restores from an archive that nothing has disturbed but dying leaders.

use crate::bucket::Faults;
use crate::member::*;
use archive::{Member as _, Point, Query};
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
    let catalog = node.catalog().await;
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
        assert_eq!(times.at(*second, *second)[0].revision, *revision);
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
    let source = node.catalog().await;
    let load = async || load(&node.history(), Point::Latest).await.unwrap().dataset;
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
    assert_eq!(node.catalog().await.bytes, source.bytes);
}

#[tokio::test(start_paused = true)]
async fn requested_base_shares_no_file() {
    let node = Node::new().await;
    let scenario = async {
        node.run(100, 4).await;
        node.drain().await;
        let before = node.bucket.paths("data").await;
        node.base_request.set(Some(node.raft().applied));
        node.run(20, 0).await;
        before
    };
    for path in node.upload(SCHEDULE, scenario).await {
        node.bucket.remove(&path).await;
    }
    assert_eq!(node.status.borrow().full_base.unwrap().revision, node.revision());
    assert_eq!(node.restore(Point::Latest).await.unwrap(), node.revision());
}

#[tokio::test(start_paused = true)]
async fn fork_that_no_leader_has_noticed_ends_the_history() {
    let node = Node::new().await;
    let scenario = async {
        node.run(20, 1).await;
        node.drain().await;
        let (copy, common) =
            (Node::start(node.disk.copy(), node.bucket.clone()).await, node.revision());
        (0..10).for_each(|_| copy.write());
        copy.upload(SCHEDULE, copy.run(1, 0)).await;
        node.run(12, 1).await;
        common
    };
    let common = node.upload(SCHEDULE, scenario).await;
    assert_eq!(node.bucket.paths("fork").await, []);
    assert_eq!(node.restore(Point::Revision(common)).await.unwrap(), common);
    let (next, now) = (Point::Revision(Revision(common.0 + 1)), true_time().as_secs());
    for point in [Point::Latest, next, Point::Time(now + 1)] {
        assert!(node.restore(point).await.unwrap_err().to_string().contains("two copies"));
    }
    node.history()
        .load(Query { point: next, now, is_after_fork: true }, &mut |_, _, _| {})
        .await
        .unwrap();
}

#[tokio::test(start_paused = true)]
async fn time_that_two_clocks_have_recorded_names_both_candidates_even_in_a_backlog() {
    let node = Node::new().await;
    node.upload(SCHEDULE, node.drain()).await;
    node.run(50, 1).await;
    let first = node.seconds.take();
    node.skew.set(-3);
    node.run(50, 1).await;
    let schedule = archive::Schedule { segment_bytes_max: 1 << 20, ..SCHEDULE };
    node.upload(schedule, async { (node.run(320, 0).await, node.drain().await) }).await;
    let (second, again) = node.seconds.take().pop_first().unwrap();
    assert_eq!(node.restore(Point::Time(second - 1)).await.unwrap(), first[&(second - 1)]);
    let error = node.restore(Point::Time(second)).await.unwrap_err().to_string();
    let names = |revision| error.contains(&format!("revision {revision} ("));
    assert!(error.contains("clock") && names(first[&second]) && names(again), "{error}");
}

#[tokio::test(start_paused = true)]
async fn idle_time_before_a_slow_clock_never_has_a_later_state() {
    let node = Node::new().await;
    let scenario = async {
        node.run(30, 1).await;
        node.run(50, 0).await;
        let idle = node.unix_time().as_secs() - 1;
        node.skew.set(-86_400);
        node.run(20, 1).await;
        node.skew.set(0);
        node.run(20, 1).await;
        node.drain().await;
        let error = node.restore(Point::Time(idle)).await.unwrap_err().to_string();
        assert!(error.contains("the clock of a leader was wrong"), "{error}");
    };
    node.upload(SCHEDULE, scenario).await;
}
