//! An archive that is away, full, slow or corrupt.

use crate::bucket::Faults;
use crate::member::*;
use archive::{Cause, Member as _, Point, Schedule, Task};
use std::collections::BTreeSet;
use std::time::Duration;
use store::Revision;
use wal::Disk;

fn away() -> Faults {
    Faults { is_away: true, ..Faults::default() }
}

fn segments(node: &Node) -> usize {
    node.disk.names().unwrap().iter().filter(|name| name.ends_with(".wal")).count()
}

async fn filled() -> Node {
    let node = Node::new().await;
    let scenario = async { (node.drain().await, node.run(120, 4).await, node.drain().await) };
    node.upload(SCHEDULE, scenario).await;
    node
}

#[tokio::test(start_paused = true)]
async fn outage_of_several_checkpoints_leaves_no_gap() {
    let node = Node::new().await;
    let scenario = async {
        node.drain().await;
        node.bucket.set(away());
        // Without the archive, a member keeps the log of two checkpoints.
        let mut checkpoints = BTreeSet::new();
        while checkpoints.len() < 8 {
            node.run(1, 1).await;
            checkpoints.insert(node.files().newest_checkpoint().unwrap());
        }
        assert!(node.failure().contains("connection refused"));
        node.bucket.set(Faults::default());
        node.drain().await;
    };
    node.upload(SCHEDULE, scenario).await;
    assert_eq!(node.verify().await.unwrap(), [""; 0]);
    let seconds = node.seconds.borrow().clone();
    for (second, revision) in seconds {
        assert_eq!(node.restore(Point::Time(second)).await.unwrap(), revision);
    }
}

#[tokio::test(start_paused = true)]
async fn long_outage_bounds_the_log_and_records_a_gap() {
    let node = Node::new().await;
    let scenario = async {
        node.run(20, 2).await;
        node.drain().await;
        let before = node.revision();
        node.bucket.set(away());
        node.run(100, 12).await;
        let (bound, inside) = (segments(&node), (node.revision(), node.unix_time().as_secs()));
        node.run(100, 12).await;
        assert!(segments(&node) <= bound + bound / 4, "{} after {bound}", segments(&node));
        node.bucket.set(Faults::default());
        node.drain().await;
        (before, inside)
    };
    let (before, (revision, second)) = node.upload(SCHEDULE, scenario).await;
    let gap = node.catalog().await.gaps[0];
    assert!(gap.cause == Cause::NotUploaded && gap.after.revision == before, "{gap:?}");
    assert_eq!(node.status.borrow().gaps, [gap]);
    assert_eq!(node.verify().await.unwrap(), [gap.to_string()]);
    for point in [Point::Revision(revision), Point::Time(second)] {
        assert!(node.restore(point).await.unwrap_err().to_string().contains("has a gap"));
    }
    assert_eq!(node.restore(Point::Revision(before)).await.unwrap(), before);
    assert_eq!(node.restore(Point::Latest).await.unwrap(), node.revision());
    let node = node.restart().await;
    node.upload(SCHEDULE, node.drain()).await;
    assert_eq!(node.status.borrow().gaps, [gap]);
}

#[tokio::test(start_paused = true)]
async fn full_archive_recovers_when_its_old_states_expire() {
    let node = filled().await;
    let capacity = Some(node.bucket.bytes().await);
    node.bucket.set(Faults { capacity, ..Faults::default() });
    let scenario = async {
        node.run(20, 1).await;
        assert!(node.failure().contains("no space left"));
        node.drain().await;
    };
    node.upload(Schedule { retention: Some(Duration::from_secs(30)), ..SCHEDULE }, scenario).await;
    assert_eq!(node.restore(Point::Latest).await.unwrap(), node.revision());
}

#[tokio::test(start_paused = true)]
async fn slow_base_does_not_delay_entries() {
    let node = Node::new().await;
    let scenario = async {
        node.drain().await;
        node.bucket.set(Faults { data_takes: Duration::from_secs(15), ..Faults::default() });
        for _ in 0..15 {
            let written = node.revision();
            node.run(12, 4).await;
            assert!(node.status.borrow().revision >= written);
        }
        assert_eq!(node.bucket.paths("base").await.len(), 1);
        node.run(4000, 0).await;
    };
    node.upload(SCHEDULE, scenario).await;
    assert_eq!(node.bucket.paths("base").await.len(), 2);
    assert_eq!(node.verify().await.unwrap(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn failing_bases_are_reported_and_do_not_stop_entries() {
    let node = Node::new().await;
    let scenario = async {
        node.drain().await;
        node.bucket.set(Faults { data_takes: Duration::from_secs(9999), ..Faults::default() });
        node.run(100, 4).await;
        node.run(300, 0).await;
        let status = node.status.borrow().clone();
        assert!(status.errors[&Task::Bases].contains("no response"));
        assert_eq!((status.revision, status.errors.len()), (node.revision(), 1));
    };
    node.upload(SCHEDULE, scenario).await;
}

#[tokio::test(start_paused = true)]
async fn emptied_archive_gets_a_new_history() {
    let node = filled().await;
    let scenario = async {
        node.drain().await;
        for folder in ["base", "data", "log"] {
            for path in node.bucket.paths(folder).await {
                node.bucket.remove(&path).await;
            }
        }
        node.run(20, 1).await;
        node.drain().await;
    };
    node.upload(SCHEDULE, scenario).await;
    assert_eq!(node.restore(Point::Latest).await.unwrap(), node.revision());
    let node = node.restart().await;
    node.upload(SCHEDULE, node.drain()).await;
    assert!(node.status.borrow().lacks_beginning);
}

#[tokio::test(start_paused = true)]
async fn archive_that_loses_its_end_is_completed_with_or_without_writes() {
    let node = Node::new().await;
    let scenario = async {
        node.drain().await;
        for (ticks, writes) in [(12, 1), (320, 0)] {
            node.run(12, 1).await;
            node.drain().await;
            node.bucket.remove(node.bucket.paths("log").await.last().unwrap()).await;
            node.run(ticks, writes).await;
            node.drain().await;
            assert_eq!(node.verify().await.unwrap(), [""; 0]);
            assert_eq!(node.bucket.paths("gap").await, []);
            let newest = node.catalog().await.ranges[0].last;
            assert_eq!(newest.index, node.state().status.applied);
        }
    };
    node.upload(SCHEDULE, scenario).await;
}

#[tokio::test(start_paused = true)]
async fn lost_object_fails_verify_and_never_yields_a_wrong_state() {
    let node = filled().await;
    let (log, mut objects) = (node.bucket.paths("log").await, node.bucket.paths("data").await);
    // The loss of the newest segment looks like a backup that has not come as far.
    objects.extend_from_slice(&log[..log.len() - 1]);
    let mut failures = 0;
    for _ in 0..12 {
        let path = &objects[below(objects.len() as u64) as usize];
        let content = node.bucket.read(path).await;
        let mut changed = content.clone();
        match below(3) {
            0 => changed[below(content.len() as u64) as usize] ^= 1 << below(8),
            1 => changed.truncate(below(content.len() as u64) as usize),
            _ => changed = node.bucket.read(&log[log.len() - 1]).await,
        }
        node.bucket.write(path, changed).await;
        let error = node.verify().await.map(drop).map_err(|error| error.to_string());
        // A file that was uploaded for a replaced checkpoint is in no base.
        assert!(error.is_err() || path.as_ref().contains("/data/"), "{path}");
        assert!(error.as_ref().err().is_none_or(|text| text.contains(path.as_ref())), "{error:?}");
        node.bucket.remove(path).await;
        assert_eq!(node.verify().await.is_err(), error.is_err(), "{path}");
        assert!(
            node.restore(Point::Latest).await.ok().is_none_or(|found| found == node.revision())
        );
        failures += u32::from(error.is_err());
        node.bucket.write(path, content).await;
    }
    assert!(failures > 0);
}

#[tokio::test(start_paused = true)]
async fn restore_falls_back_to_an_older_base_and_the_leader_replaces_a_lost_one() {
    let node = filled().await;
    let bases = node.bucket.paths("base").await;
    node.bucket.write(bases.last().unwrap(), b"overwritten".to_vec()).await;
    let loaded = load(&node.history(), Point::Latest).await.unwrap();
    assert_eq!((loaded.dataset.store.revision(), loaded.warnings.len()), (node.revision(), 1));
    for path in node.bucket.paths("data").await {
        node.bucket.write(&path, b"truncated".to_vec()).await;
    }
    node.upload(SCHEDULE, async { (node.run(30, 0).await, node.drain().await) }).await;
    let loaded = load(&node.history(), Point::Latest).await.unwrap();
    assert_eq!((loaded.dataset.store.revision(), loaded.warnings.len()), (node.revision(), 0));
    assert_eq!(node.restore(Point::Revision(Revision(2))).await.unwrap(), Revision(2));
}

#[tokio::test(start_paused = true)]
async fn old_corrupt_segment_becomes_a_gap_and_spares_other_states() {
    let node = filled().await;
    let path = &node.bucket.paths("log").await[2];
    node.bucket.write(path, b"overwritten".to_vec()).await;
    node.upload(SCHEDULE, node.run(30, 0)).await;
    let gap = node.status.borrow().gaps[0];
    assert_eq!((gap.cause, node.catalog().await.gaps), (Cause::ObjectLost, vec![gap]));
    for revision in [gap.after.revision, gap.before.unwrap().revision, node.revision()] {
        assert_eq!(node.restore(Point::Revision(revision)).await.unwrap(), revision);
    }
    let error = node.verify().await.unwrap_err().to_string();
    assert!(error.contains(&format!(" and {}: {path}", gap.before.unwrap().revision)), "{error}");
}

#[tokio::test(start_paused = true)]
async fn listed_object_that_cannot_be_read_is_replaced_or_fails_the_status_until_a_full_base() {
    for (folder, is_missing) in [("log", true), ("base", false)] {
        let node = Node::new().await;
        node.upload(SCHEDULE, node.run(40, 1)).await;
        let paths = node.bucket.paths(folder).await;
        *node.bucket.unreadable.lock().unwrap() =
            Some((paths[paths.len() / 2].clone(), is_missing));
        let scenario = async {
            node.run(30, 1).await;
            assert!(
                node.restore(Point::Latest).await.is_ok()
                    || node.failure().contains(&format!("/{folder}/"))
            );
            node.base_request.set(Some(node.raft().applied));
            node.drain().await;
        };
        node.upload(SCHEDULE, scenario).await;
        assert_eq!(node.restore(Point::Latest).await.unwrap(), node.revision());
    }
}

#[tokio::test(start_paused = true)]
async fn corrupt_file_of_the_oldest_base_is_reported() {
    let node = Node::new().await;
    node.run(50, 4).await;
    node.upload(SCHEDULE, node.drain()).await;
    let files = node.bucket.paths("data").await;
    node.upload(SCHEDULE, async { (node.run(300, 4).await, node.drain().await) }).await;
    for path in files {
        node.bucket.write(&path, b"overwritten".to_vec()).await;
    }
    node.upload(SCHEDULE, node.run(30, 0)).await;
    assert!(node.status.borrow().lacks_beginning);
}

#[tokio::test(start_paused = true)]
async fn oldest_base_that_is_removed_before_it_expires_is_reported() {
    let node = filled().await;
    let scenario = async {
        node.drain().await;
        node.bucket.remove(&node.bucket.paths("base").await[0]).await;
        node.run(310, 0).await;
    };
    node.upload(SCHEDULE, scenario).await;
    assert!(node.status.borrow().lacks_beginning && node.catalog().await.lacks_beginning());
    assert!(!node.history().replaces_another().await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn backup_begins_after_more_terms_than_a_checkpoint_has_marks() {
    let mut node = Node::new().await;
    node.run(5, 4).await;
    node.handle(replica::Input::CheckpointWanted);
    let checkpoint = node.files().newest_checkpoint().unwrap();
    for _ in 0..raft::LINEAGE_MARKS_MAX + 10 {
        node = node.restart_without_checkpoints().await;
    }
    assert!(checkpoint.is_some() && node.files().newest_checkpoint().unwrap() == checkpoint);
    node.upload(SCHEDULE, async { (node.run(5, 4).await, node.drain().await) }).await;
    assert_eq!(node.restore(Point::Latest).await.unwrap(), node.revision());
}

#[tokio::test(start_paused = true)]
async fn idle_archive_is_verified_at_each_interval_and_downloaded_rarely() {
    let node = filled().await;
    let [verify_interval, reread_interval] = [10, 100].map(Duration::from_secs);
    let reads_of_data = || {
        let reads = std::mem::take(&mut *node.bucket.reads.lock().unwrap());
        reads.iter().filter(|path| path.as_ref().contains("/data/")).count()
    };
    let scenario = async {
        node.run(250, 0).await;
        assert!(reads_of_data() > 0);
        node.run(600, 0).await;
        assert_eq!(reads_of_data(), 0);
        assert!(node.status.borrow().verified_second.unwrap() + 12 >= true_time().as_secs());
        node.run(300, 0).await;
        assert!(reads_of_data() > 0);
    };
    node.upload(Schedule { verify_interval, reread_interval, ..SCHEDULE }, scenario).await;
}
