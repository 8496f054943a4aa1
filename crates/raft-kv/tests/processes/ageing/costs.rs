//! Compares the costs of an aged member with those of a restore of its snapshot.

use std::fs;

use crate::support::cluster::{Cluster, Kind, Member, wait_until_member_serves};
use crate::support::command::{run, stdout};
use crate::support::members::succeeds;
use crate::support::wall_clock::WallClock;

/// The fixed allowances of docs/reference/limits.md, by the name of their cost.
const ALLOWANCES: [(&str, u64); 3] = [
    ("bytes of memory", 16 << 20),
    ("bytes of data files", 8 << 20),
    ("ms of CPU for a start", 500),
];

/// Returns the length of each data file.
pub fn data_files(member: &Member) -> Vec<u64> {
    let entries = fs::read_dir(member.files_dir()).unwrap().map(Result::unwrap);
    let files = entries.filter(|it| it.file_name().to_string_lossy().ends_with(".data"));
    files.filter_map(|it| Some(it.metadata().ok()?.len())).collect()
}

/// Returns the resident memory that no file backs, in bytes.
pub fn memory(member: &Member) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", member.process_id())).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    line.split_whitespace().next().unwrap().parse::<u64>().unwrap() << 10
}

fn cpu_milliseconds(member: &Member) -> u64 {
    let stat = fs::read_to_string(format!("/proc/{}/stat", member.process_id())).unwrap();
    let ticks = stat.rsplit_once(") ").unwrap().1.split(' ').skip(11).take(2);
    10 * ticks.map(|it| it.parse::<u64>().unwrap()).sum::<u64>()
}

/// Returns the costs of [`ALLOWANCES`]. The memory is the higher one of before and after a restart.
async fn costs(member: &mut Member) -> [u64; 3] {
    let running = memory(member);
    assert!(member.terminate().success());
    member.start();
    wait_until_member_serves(member).await;
    WallClock::remove_shared_files(member.process_id());
    [running.max(memory(member)), data_files(member).iter().sum(), cpu_milliseconds(member)]
}

pub async fn assert_light(cluster: &mut Cluster) {
    let snapshot = cluster.folder().join("snapshot").display().to_string();
    let endpoint = cluster.members[0].endpoint();
    stdout(run(&[], &format!("--endpoints={endpoint} snapshot save {snapshot}")).await);
    let mut fresh = Cluster::new(Kind::RaftKv, 3, &[]);
    for member in &mut fresh.members {
        let flags = member.restore_flags().join(" ");
        stdout(run(&[], &format!("snapshot restore {snapshot} {flags}")).await);
        member.start();
    }
    fresh.wait_until_serving().await;
    let keys = |cluster| succeeds(cluster, "get lasting --prefix --keys-only");
    assert_eq!(keys(&fresh), keys(cluster));
    let (aged, fresh) = (costs(&mut cluster.members[0]).await, costs(&mut fresh.members[0]).await);
    println!("aged {aged:?}, restored {fresh:?}: {:?}", ALLOWANCES.map(|it| it.0));
    for (nth, (name, allowance)) in ALLOWANCES.into_iter().enumerate() {
        assert!(aged[nth] <= 2 * fresh[nth] + allowance, "too many {name}");
    }
}
