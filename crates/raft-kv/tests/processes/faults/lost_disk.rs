//! Members whose directories were wiped or restored from copies never split a cluster. The rules
//! are in `docs/internals/raft.md`, "Admissions" and "Two timelines".

use std::path::Path;

use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind, Member, connect, wait_until_member_serves};
use crate::support::command::{Run as _, raft_kv};
use crate::support::kv::{get_request, put_request};

/// The members by their roles: one loses its disk, one lags with an intact disk, one has
/// everything.
const LOST: usize = 0;
const LAGGING: usize = 1;
const WHOLE: usize = 2;

async fn put(cluster: &Cluster, at: usize, value: &str) {
    connect(&cluster.members[at]).put(put_request("key", value.to_owned())).await.unwrap();
}

async fn get(cluster: &Cluster, at: usize) -> String {
    let response = connect(&cluster.members[at]).range(get_request("key")).await.unwrap();
    String::from_utf8(response.kvs[0].value.to_vec()).unwrap()
}

async fn get_absent(cluster: &Cluster, at: usize) {
    assert_eq!(connect(&cluster.members[at]).range(get_request("key")).await.unwrap().kvs, []);
}

/// Waits until a member has exited with an error, and returns the `--join` flag that it advises.
async fn is_excluded(member: &mut Member, words: &str) -> String {
    assert_eq!(member.ends().await.code(), Some(1));
    let log = member.log();
    let line = log.lines().rfind(|line| line.contains("--join=")).unwrap_or_default();
    assert!(line.contains(words), "{log}");
    let flag = line.split(' ').find(|word| word.starts_with("--join=http"));
    flag.unwrap_or_else(|| panic!("{line}")).trim_end_matches('.').to_owned()
}

async fn start_serving(cluster: &mut Cluster, members: &[usize]) {
    members.iter().for_each(|at| cluster.members[*at].start());
    for at in members {
        wait_until_member_serves(&mut cluster.members[*at]).await;
    }
}

fn wipe(member: &mut Member) {
    member.kill();
    std::fs::remove_dir_all(member.data_dir()).unwrap();
}

/// Copies the directory of a member that is stopped or paused.
fn back_up(member: &Member) {
    copy_files(&member.files_dir(), &member.data_dir().with_extension("copy"));
}

fn restore(member: &mut Member) {
    wipe(member);
    copy_files(&member.data_dir().with_extension("copy"), &member.files_dir());
}

/// Makes one member lag behind an acknowledged write; `lose` changes the disk of another one when
/// all have stopped. These two must not elect a leader, and the advised flag replaces the member.
async fn outlives(cluster: &mut Cluster, lose: impl FnOnce(&mut Member)) {
    put(cluster, WHOLE, "first").await;
    assert_eq!(get(cluster, LAGGING).await, "first");
    cluster.members[LAGGING].kill();
    put(cluster, WHOLE, "kept").await;
    assert_eq!(get(cluster, LOST).await, "kept");
    cluster.members[WHOLE].kill();
    lose(&mut cluster.members[LOST]);
    let before = cluster.members[LAGGING].log().len();
    cluster.members[LAGGING].start();
    cluster.members[LOST].start();
    let join = is_excluded(&mut cluster.members[LOST], "has already been bootstrapped").await;
    assert!(!cluster.members[LAGGING].log()[before..].contains("this member became the leader"));
    start_serving(cluster, &[WHOLE]).await;
    wait_until_member_serves(&mut cluster.members[LAGGING]).await;
    cluster.members[LOST].flags.push(join);
    start_serving(cluster, &[LOST]).await;
    for at in [WHOLE, LAGGING, LOST] {
        assert_eq!(get(cluster, at).await, "kept");
    }
}

#[test]
fn wiped_member_exits_and_rejoins_with_the_advised_flag() {
    block_on(async {
        let mut cluster = Cluster::start(Kind::RaftKv, 3, &[]).await;
        outlives(&mut cluster, wipe).await;
    });
}

#[test]
fn stale_copy_exits_and_rejoins_with_the_advised_flag() {
    block_on(async {
        let mut cluster = Cluster::start(Kind::RaftKv, 3, &[]).await;
        cluster.members[LOST].terminate();
        back_up(&cluster.members[LOST]);
        start_serving(&mut cluster, &[LOST]).await;
        outlives(&mut cluster, restore).await;
    });
}

#[test]
fn wiped_founders_create_nothing_while_another_founder_runs() {
    block_on(async {
        let mut cluster = Cluster::start(Kind::RaftKv, 3, &[]).await;
        put(&cluster, WHOLE, "kept").await;
        for member in &mut cluster.members[..WHOLE] {
            wipe(member);
            member.start();
            is_excluded(member, "has none of its data").await;
            assert!(!member.data_dir().exists());
        }
    });
}

#[test]
fn wiped_majority_exits_when_the_member_with_the_data_returns() {
    block_on(async {
        let mut cluster = Cluster::start(Kind::RaftKv, 3, &["--wait-for-founders=false"]).await;
        put(&cluster, WHOLE, "kept").await;
        cluster.members[WHOLE].kill();
        cluster.members[..WHOLE].iter_mut().for_each(wipe);
        start_serving(&mut cluster, &[0, 1]).await;
        get_absent(&cluster, 0).await;
        cluster.members[WHOLE].start();
        for member in &mut cluster.members[..WHOLE] {
            is_excluded(member, "was wiped or is a stale copy").await;
        }
        assert!(cluster.members[WHOLE].is_running());
        // Even with nobody to tell it again.
        cluster.members[WHOLE].kill();
        cluster.members[0].start();
        is_excluded(&mut cluster.members[0], "excluded at an earlier start").await;
    });
}

#[test]
fn member_stops_when_a_restored_majority_has_another_timeline() {
    block_on(async {
        let mut cluster = Cluster::start(Kind::RaftKv, 3, &[]).await;
        put(&cluster, WHOLE, "old").await;
        for member in &cluster.members[..WHOLE] {
            member.pause();
            back_up(member);
            member.resume();
        }
        // The second write carries the commit index of the first to the disk.
        put(&cluster, WHOLE, "before the restore").await;
        put(&cluster, WHOLE, "before the restore").await;
        cluster.members[WHOLE].terminate();
        cluster.members[..WHOLE].iter_mut().for_each(restore);
        start_serving(&mut cluster, &[0, 1]).await;
        put(&cluster, 0, "after the restore").await;
        cluster.members[..WHOLE].iter_mut().for_each(Member::kill);
        start_serving(&mut cluster, &[0, 1]).await;
        cluster.members[WHOLE].start();
        let join = is_excluded(&mut cluster.members[WHOLE], "another history").await;
        assert_eq!(get(&cluster, 1).await, "after the restore");
        let report = raft_kv("doctor").arg(cluster.members[WHOLE].data_dir()).run();
        assert!(String::from_utf8(report.stdout).unwrap().contains("will refuse to start"));
        // A --join that stayed in its flags must not discard the only copy of those writes.
        cluster.members[WHOLE].flags.push(join);
        cluster.members[WHOLE].start();
        is_excluded(&mut cluster.members[WHOLE], "excluded at an earlier start").await;
        cluster.members[..WHOLE].iter_mut().for_each(Member::kill);
        cluster.members[WHOLE].flags.pop();
        cluster.members[WHOLE].flags.push("--force-new-cluster".to_owned());
        start_serving(&mut cluster, &[WHOLE]).await;
        assert_eq!(get(&cluster, WHOLE).await, "before the restore");
    });
}

#[test]
fn member_that_was_excluded_while_empty_starts_once_its_files_are_back() {
    block_on(async {
        let mut cluster = Cluster::start(Kind::RaftKv, 3, &[]).await;
        put(&cluster, WHOLE, "first").await;
        put(&cluster, WHOLE, "kept").await;
        cluster.members.iter_mut().for_each(Member::kill);
        back_up(&cluster.members[LOST]);
        wipe(&mut cluster.members[LOST]);
        let before = cluster.members[LOST].log().len();
        cluster.members[LOST].start();
        cluster.members[LOST].says("starting with an empty log", before).await;
        cluster.members[WHOLE].start();
        is_excluded(&mut cluster.members[LOST], "has none of its data").await;
        let data = cluster.members[LOST].files_dir();
        // Until the exit, the disk thread may restore its reserve, which no start looks at.
        let names = std::fs::read_dir(&data).unwrap().map(|entry| entry.unwrap().file_name());
        let mut names: Vec<_> = names.filter(|name| name != "raft-kv.reserve").collect();
        names.sort();
        assert_eq!(names, ["LOCK", "snap"]);
        copy_files(&cluster.members[LOST].data_dir().with_extension("copy"), &data);
        start_serving(&mut cluster, &[LOST]).await;
        assert_eq!(get(&cluster, LOST).await, "kept");
    });
}

#[test]
fn sole_founder_that_is_wiped_after_its_replacement_and_has_writes_fails_status() {
    block_on(async {
        let mut cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        for number in 1..3 {
            cluster.add().start();
            cluster.members[number].says("this member became a voter", 0).await;
        }
        wipe(&mut cluster.members[0]);
        let (before, join) = (cluster.members[0].log().len(), cluster.endpoints()[1].clone());
        cluster.members[0].flags.push(format!("--join={join}"));
        cluster.members[0].start();
        cluster.members[0].says("this member became a voter", before).await;
        cluster.members[0].flags.pop();
        cluster.members.iter_mut().for_each(|member| _ = member.terminate());
        wipe(&mut cluster.members[0]);
        start_serving(&mut cluster, &[0]).await;
        put(&cluster, 0, "apart").await;
        cluster.members[1..].iter_mut().for_each(Member::start);
        let words = format!("--endpoints={} status", cluster.members[0].endpoint());
        let is_reported = async || {
            let status = crate::support::command::run(&[], &words).await;
            !status.status.success()
                && String::from_utf8_lossy(&status.stdout).contains("earlier cluster")
        };
        crate::support::store::until("status fails", is_reported).await;
    });
}

fn copy_files(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        std::fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
    }
}
