//! Rules that compare restores and the status with the cluster's real past.

use super::cluster::Cluster;
use crate::member::*;
use archive::{Archive, Health, History, Loaded, Point, UploadStatus};
use store::Revision;

#[derive(Default)]
pub struct Rules {
    pub has_lost_objects: bool,
    /// Whether the leader has had less than the detection time since then.
    pub has_recent_loss: bool,
    /// A history's revision, and a second in which it was the newest and could be restored.
    archived: Vec<(String, Revision, u64)>,
}

impl Rules {
    pub async fn check(&mut self, cluster: &Cluster) {
        for name in cluster.histories.iter().filter(|name| !name.is_empty()) {
            self.check_times(cluster, &history(cluster, name)).await;
            check_revisions(cluster, &history(cluster, name)).await;
        }
        check_recorded_times(cluster);
        self.check_status(cluster).await;
        self.check_retention(cluster).await;
    }

    /// A healthy status implies that the newest state can be restored.
    pub async fn check_status(&mut self, cluster: &Cluster) {
        let Some(status) = healthy_status(cluster).filter(|_| !self.has_recent_loss) else {
            return;
        };
        let loaded = load(&history(cluster, &status.history), Point::Latest).await;
        let found =
            state(&loaded.unwrap_or_else(|error| panic!("healthy, but {error}: {status:?}")));
        assert!(found.0 >= status.revision, "restored {found:?}: {status:?}");
        assert!(cluster.states.values().any(|it| *it == found), "the newest state is foreign");
        if cluster.states.values().next_back() == Some(&found) {
            self.archived.push((status.history, found.0, true_time().as_secs()));
        }
    }

    /// After the faults have ended, the backup becomes healthy, and every second can be restored.
    pub async fn check_recovery(&mut self, cluster: &mut Cluster) {
        cluster.run(150, 30).await;
        let began = true_time().as_secs();
        cluster.run(100, 30).await;
        cluster.run(80, 0).await;
        let status = cluster.machines[cluster.leader().unwrap()].node.status.borrow().clone();
        assert!(healthy_status(cluster).is_some(), "{status:?}");
        for (second, index) in cluster.seconds.range(began..) {
            let loaded = load(&history(cluster, &status.history), Point::Time(*second)).await;
            assert_eq!(state(&loaded.unwrap()), cluster.states[index], "at {second}");
        }
        self.check(cluster).await;
    }

    /// A restore to a time has the cluster's state then, fails, or warns that the archive ends before.
    async fn check_times(&self, cluster: &Cluster, history: &History) {
        let now = true_time().as_secs();
        let ranges = history.catalog(&mut |_, _, _| {}).await.unwrap().ranges;
        for (&second, index) in &cluster.seconds {
            // Only a later record shows that a clock was ahead.
            let is_recorded =
                ranges.iter().any(|it| (it.first.index..it.last.index).contains(index));
            if !is_recorded && cluster.skewed.range(second - 11..=second).next().is_some() {
                continue;
            }
            if second + 20 < now && below(8) != 0 || is_beside_wrong_clock(cluster, second) {
                continue;
            }
            let Ok(loaded) = load(history, Point::Time(second)).await else { continue };
            if !loaded.is_open {
                let (found, right) = (state(&loaded), cluster.states_at(second));
                assert!(right.contains(&&found), "at {second}: {found:?} instead of {right:?}");
            }
        }
    }

    /// A state stays restorable for the retention, whatever a member's clock says.
    async fn check_retention(&self, cluster: &Cluster) {
        let retention = cluster.schedule.retention.map_or(u64::MAX, |it| it.as_secs());
        for (name, revision, second) in self.archived.iter().filter(|_| !self.has_lost_objects) {
            if true_time().as_secs() - second < retention {
                let loaded = load(&history(cluster, name), Point::Revision(*revision)).await;
                loaded.unwrap_or_else(|error| panic!("the state of {second} is gone: {error}"));
            }
        }
    }
}

/// A restore to a revision has the cluster's last state with it, fails, or warns.
async fn check_revisions(cluster: &Cluster, history: &History) {
    for range in history.catalog(&mut |_, _, _| {}).await.unwrap().ranges {
        let (first, last) = (range.first.revision.0, range.last.revision.0);
        let inside = (0..4).map(|_| first + below(1 + (last - first) as u64) as i64);
        for revision in inside.chain([first, last]).map(Revision) {
            let Ok(loaded) = load(history, Point::Revision(revision)).await else { continue };
            let expected: Vec<_> = cluster.states.values().filter(|it| it.0 == revision).collect();
            assert!(expected.contains(&&state(&loaded)), "revision {revision} is foreign");
            if revision.0 < last && loaded.warnings.is_empty() {
                assert_eq!(expected.last(), Some(&&state(&loaded)));
            }
        }
    }
}

/// The cluster itself names the right revision for a time, or several candidates.
fn check_recorded_times(cluster: &Cluster) {
    let Some(leader) = cluster.leader().filter(|_| cluster.skewed.is_empty()) else { return };
    let (state, now) = (cluster.machines[leader].node.state(), true_time().as_secs());
    let last = state.cluster.times.iter().next_back().unwrap_or_default();
    for (second, _) in cluster.seconds.range(..=last.second) {
        if let [only] = state.cluster.times.at(*second, now)[..] {
            let right = cluster.states_at(*second);
            assert!(
                right.iter().any(|it| it.0 == only.revision),
                "at {second}: {only:?}, {right:?}"
            );
        }
    }
}

/// Returns whether the record before or after a second is that of a wrong clock. If the times
/// still ascend, nothing shows that.
fn is_beside_wrong_clock(cluster: &Cluster, second: u64) -> bool {
    let state = &cluster.states[&cluster.seconds[&second]];
    let mut same = cluster.seconds.iter().filter(|(_, index)| cluster.states[index] == *state);
    same.any(|(second, _)| cluster.skewed.range(second - 1..=second + 1).next().is_some())
}

fn healthy_status(cluster: &Cluster) -> Option<UploadStatus> {
    let status = cluster.machines[cluster.leader()?].node.status.borrow().clone();
    (status.health(cluster.schedule.interval) == Health::Running).then_some(status)
}

/// Returns a history in the store itself, whose requests neither fail nor take time.
fn history(cluster: &Cluster, name: &str) -> History {
    Archive::in_store(cluster.bucket.objects.clone()).history(name)
}

fn state(Loaded { dataset, .. }: &Loaded) -> (Revision, Fingerprint) {
    (dataset.store.revision(), fingerprint(&dataset.store.view(), &dataset.auth))
}
