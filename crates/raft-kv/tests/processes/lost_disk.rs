//! A member whose disk was lost, or replaced by an older copy, has forgotten its promises: it votes
//! for nobody and acknowledges nothing, in whatever order the members start. Uses real processes;
//! the rules are in `docs/internals/raft.md`, "Admissions".

use std::path::Path;

use proto::etcdserverpb as pb;

use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind, START_LIMIT, wait_until_member_serves};
use crate::support::kv::Connection;

/// The members by their roles: one loses its disk, one lags with an intact disk, one has
/// everything.
const LOST: usize = 0;
const LAGGING: usize = 1;
const WHOLE: usize = 2;

async fn put(cluster: &Cluster, at: usize, value: &str) {
    let connection = Connection::new(&cluster.endpoints()[at], START_LIMIT);
    let (key, value) = ("key".into(), value.to_owned().into());
    connection.put(pb::PutRequest { key, value, ..Default::default() }).await.unwrap();
}

async fn get(cluster: &Cluster, at: usize) -> String {
    let connection = Connection::new(&cluster.endpoints()[at], START_LIMIT);
    let request = pb::RangeRequest { key: "key".into(), ..Default::default() };
    let answer = connection.range(request).await.unwrap();
    String::from_utf8(answer.kvs[0].value.to_vec()).unwrap()
}

/// Creates three members of which one lags behind an acknowledged write; `lose` changes the disk of
/// another one when all have stopped. The two that then start together may not elect a leader; the
/// third has the write.
async fn outlives(cluster: &mut Cluster, lose: impl FnOnce(&Path)) {
    put(cluster, WHOLE, "first").await;
    cluster.members[LAGGING].kill();
    put(cluster, WHOLE, "kept").await;
    assert_eq!(get(cluster, LOST).await, "kept");
    cluster.members[WHOLE].kill();
    cluster.members[LOST].kill();
    lose(&cluster.members[LOST].data_dir());
    let before = [LOST, LAGGING].map(|at| cluster.members[at].log().len());
    cluster.members[LAGGING].start();
    cluster.members[LOST].start();
    // The whole one says who is kept out and why, the other that it is; both wait.
    cluster.members[LAGGING].says("already been bootstrapped with another log", before[1]).await;
    cluster.members[LAGGING].says("waiting for a leader", before[1]).await;
    for (at, before) in [LOST, LAGGING].into_iter().zip(before) {
        assert!(cluster.members[at].is_running());
        assert!(!cluster.members[at].log()[before..].contains("this member became the leader"));
    }
    cluster.members[WHOLE].start();
    for at in [WHOLE, LAGGING] {
        wait_until_member_serves(&mut cluster.members[at]).await;
        assert_eq!(get(cluster, at).await, "kept");
    }
    put(cluster, LAGGING, "more").await;
    assert_eq!(get(cluster, WHOLE).await, "more");
    assert!(!cluster.members[LOST].log()[before[0]..].contains("ready to serve client requests"));
}

#[test]
fn a_disk_that_was_lost_elects_nobody() {
    block_on(async {
        let mut cluster = Cluster::start(Kind::RaftKv, 3, &[]).await;
        outlives(&mut cluster, |data| std::fs::remove_dir_all(data).unwrap()).await;
    });
}

#[test]
fn an_older_copy_of_a_disk_elects_nobody() {
    block_on(async {
        let mut cluster = Cluster::start(Kind::RaftKv, 3, &[]).await;
        // A copy of a member that stopped, as backups are made; then it starts and stops again.
        cluster.members[LOST].terminate();
        let data = cluster.members[LOST].data_dir();
        let copy = data.with_extension("copy");
        copy_files(&data, &copy);
        cluster.members[LOST].start();
        wait_until_member_serves(&mut cluster.members[LOST]).await;
        let restored = copy.clone();
        outlives(&mut cluster, move |data| {
            std::fs::remove_dir_all(data).unwrap();
            copy_files(&restored, data);
        })
        .await;
    });
}

fn copy_files(from: &Path, to: &Path) {
    std::fs::create_dir(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        std::fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
    }
}
