//! Clusters of real replicas with their uploaders, under faults that a seed chooses.
//!
//! `RAFT_KV_SEED` is the first seed, and `RAFT_KV_RUNS` the number of seeds of each test.

mod cluster;
mod rules;

use crate::bucket::Faults;
use crate::member::*;
use archive::Schedule;
use cluster::Cluster;
use rules::Rules;
use splitmix64::{count_from_env, sized, test_seeds};
use std::sync::Arc;
use std::time::Duration;

/// The ticks in which a leader finds any fault of a working store.
const DETECTION_TICKS: u64 = 350;
const RETENTION: Duration = Duration::from_secs(120);
const DAY: i64 = 86_400;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Pause,
    Isolation,
    Kill,
    Transfer,
    Clone,
    WrongClock,
    BadStore,
    LostObjects,
}

use Fault::*;

#[test]
fn paused_and_deposed_leaders() {
    simulate(&[Pause, Pause, Isolation, Kill, Transfer]);
}

#[test]
fn clones() {
    simulate(&[Clone, Kill]);
}

#[test]
fn wrong_clocks() {
    simulate(&[WrongClock, Transfer]);
}

#[test]
fn faulty_store() {
    simulate(&[BadStore, LostObjects, LostObjects, Kill]);
}

#[test]
fn all_faults() {
    simulate(&[Pause, Isolation, Kill, Transfer, Clone, WrongClock, BadStore, LostObjects]);
}

#[test]
fn seed_determines_the_archive() {
    let [one, other] = [(); 2].map(|()| run(7, &[Pause, BadStore, LostObjects]));
    assert_eq!(one, other);
}

fn simulate(faults: &[Fault]) {
    for seed in test_seeds(count_from_env("RAFT_KV_RUNS", sized(1, 4))) {
        println!("RAFT_KV_SEED={seed} RAFT_KV_RUNS=1");
        run(seed, faults);
    }
}

/// Returns the names of the segments at the end.
fn run(seed: u64, faults: &[Fault]) -> Vec<object_store::path::Path> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.unwrap().block_on(async {
        begin_run(seed);
        let schedule = Schedule {
            retention: pick(&[None, Some(RETENTION), Some(RETENTION)]),
            verify_interval: Duration::from_secs(25),
            reread_interval: Duration::from_secs(25),
            merged_seconds: pick(&[4, 20]),
            interval: pick(&[3, 10, 10, 50]) * TICK,
            ..SCHEDULE
        };
        let disks = (0..pick(&[1, 3, 3])).map(|_| Default::default()).collect();
        let (cluster, rules) =
            (&mut Cluster::new(disks, Arc::default(), schedule), &mut Rules::default());
        for _ in 0..6 {
            cluster.run(below(200), pick(&[0, 3, 30])).await;
            let fault = pick(faults);
            println!("{:?} {fault:?}", true_time());
            inject(fault, cluster, rules).await;
            cluster.run(below(80), pick(&[0, 0, 30])).await;
            rules.check(cluster).await;
        }
        settle(cluster, rules).await;
        rules.check_recovery(cluster).await;
        cluster.bucket.paths("log").await
    })
}

fn pick<T: Copy>(choices: &[T]) -> T {
    choices[below(choices.len() as u64) as usize]
}

async fn inject(fault: Fault, cluster: &mut Cluster, rules: &mut Rules) {
    let leader = cluster.elect().await;
    match fault {
        Pause | Isolation | Kill => {
            cluster.run(below(3), 100).await;
            cluster.isolate(leader);
            cluster.machines[leader].is_paused = !matches!(fault, Isolation);
            cluster.run(below(40), 50).await;
            cluster.run(below(40), 0).await;
            if matches!(fault, Kill) {
                cluster.restart(leader);
            }
            cluster.machines[leader].is_paused = false;
            cluster.run(below(5), 0).await;
            cluster.connect(leader);
        }
        Transfer => cluster.transfer().await,
        Clone => {
            settle(cluster, rules).await;
            let disks = cluster.machines.iter().map(|it| it.node.disk.copy()).collect();
            let mut clone = Cluster::new(disks, cluster.bucket.clone(), cluster.schedule);
            let ticks = 20 + below(100);
            tokio::join!(biased; cluster.run(ticks, pick(&[0, 0, 3])), clone.run(ticks, 50));
            if below(2) == 0 {
                cluster.transfer().await;
            }
            cluster.run(below(20), 30).await;
            cluster.run(DETECTION_TICKS, 0).await;
        }
        WrongClock => {
            cluster.transfer().await;
            let leader = cluster.elect().await;
            cluster.machines[leader].node.skew.set(pick(&[-30 * DAY, -10, -3, 3, 10, 30 * DAY]));
            cluster.run(10 + below(50), 30).await;
            cluster.transfer().await;
            cluster.machines[leader].node.skew.set(0);
        }
        // It lasts into the following faults.
        BadStore => {
            let [put_takes, data_takes, get_takes] =
                [(); 3].map(|()| Duration::from_millis(pick(&[0, 300, 3000])));
            let failing_percent = pick(&[0, 5, 30, 100]);
            cluster.bucket.set(Faults {
                failing_percent,
                put_takes,
                data_takes,
                get_takes,
                ..Faults::default()
            });
        }
        LostObjects => {
            (rules.has_lost_objects, rules.has_recent_loss) = (true, true);
            lose_objects(cluster).await;
            if below(2) == 0 {
                settle(cluster, rules).await;
            }
        }
    }
}

/// Removes or corrupts one of the newest objects of a kind, or all objects.
async fn lose_objects(Cluster { bucket, .. }: &Cluster) {
    let folders = ["base", "data", "log"];
    let newest = bucket.paths(pick(&folders)).await.into_iter().rev();
    let mut paths: Vec<_> = newest.skip(pick(&[0, 0, 1, 2, 5])).take(1).collect();
    let (hits_all, removes) = (below(6) == 0, below(2) == 0);
    if hits_all {
        paths.clear();
        for folder in folders {
            paths.extend(bucket.paths(folder).await);
        }
    }
    println!("removes={removes} all={hits_all} {:?}", paths.first());
    for path in &paths {
        let mut content = bucket.read(path).await;
        let at = below(content.len() as u64) as usize;
        content[at] ^= 1;
        if removes { bucket.remove(path).await } else { bucket.write(path, content).await }
    }
}

/// Lets the store work, and the leader find its faults.
async fn settle(cluster: &mut Cluster, rules: &mut Rules) {
    cluster.bucket.set(Faults::default());
    cluster.elect().await;
    cluster.run(DETECTION_TICKS, 0).await;
    rules.has_recent_loss = false;
    rules.check_status(cluster).await;
}
