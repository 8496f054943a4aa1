//! Several members are corrupt at once, and every piece of the data is intact at one of them.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::net::TcpStream;
use std::path::{Path, PathBuf};

use proto::etcdserverpb as pb;

use crate::support::cluster::{
    Cluster, Kind, Member, START_LIMIT, connect, wait_until_member_serves,
};
use crate::support::command::{Run as _, raft_kv};
use crate::support::kv::{Connection, put_request};
use crate::support::{block_on, run_alone};

const SEGMENT: &str = "0000000000000001.wal";
const WAITING: &str = "waiting for a member that has the corrupt data";

/// Counts the keys with a linearizable read, so the member has applied all writes afterwards.
async fn count(member: &Member) -> i64 {
    let (key, range_end) = (vec![0].into(), vec![0].into());
    let request = pb::RangeRequest { key, range_end, count_only: true, ..Default::default() };
    Connection::new(&member.endpoint(), START_LIMIT).range(request).await.unwrap().count
}

/// Writes four keys, with the values `value 0` to `value 3`, and stops the cluster.
async fn write_and_stop(cluster: &mut Cluster) {
    for number in 0..4 {
        let put = put_request(format!("{number}"), format!("value {number}"));
        connect(&cluster.members[0]).put(put).await.unwrap();
    }
    for member in &cluster.members {
        assert_eq!(count(member).await, 4);
    }
    cluster.members.iter_mut().for_each(|member| assert!(member.terminate().success()));
}

fn flip(path: &Path, find: impl Fn(&[u8]) -> usize) {
    let mut bytes = std::fs::read(path).unwrap();
    let at = find(&bytes);
    bytes[at] ^= 1;
    std::fs::write(path, bytes).unwrap();
}

fn corrupt_entry(member: &Member, number: usize) {
    let text = format!("value {number}");
    let find = |bytes: &[u8]| bytes.windows(text.len()).position(|it| it == text.as_bytes());
    flip(&member.files_dir().join(SEGMENT), |bytes| find(bytes).unwrap());
}

fn paths(dir: &Path) -> impl Iterator<Item = PathBuf> {
    std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path())
}

fn contents(member: &Member) -> BTreeMap<PathBuf, Vec<u8>> {
    paths(&member.files_dir()).map(|path| (path.clone(), std::fs::read(path).unwrap())).collect()
}

fn get(address: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nconnection: close\r\n\r\n").unwrap();
    std::io::read_to_string(stream).unwrap()
}

/// Runs a command on the directories of these members. Returns its output, or else its error.
fn run(words: &str, members: &[Member]) -> Result<String, String> {
    let output = raft_kv(words).args(members.iter().map(Member::data_dir)).run();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    if output.status.success() { Ok(text) } else { Err(text) }
}

#[test]
fn members_with_different_corrupt_entries_wait_for_each_other_and_recover() {
    block_on(async {
        let cluster = &mut Cluster::start(Kind::RaftKv, 3, &[]).await;
        write_and_stop(cluster).await;
        cluster.members.iter().zip(0..).for_each(|(member, number)| corrupt_entry(member, number));
        let (before, logged) = (contents(&cluster.members[0]), cluster.members[0].log().len());
        let pages = format!("127.0.0.1:{}", cluster.members[1].client_port);
        let first = &mut cluster.members[0];
        // The second member is stopped, so its port is free.
        first.flags.push(format!("--listen-metrics-urls=http://{pages}"));
        first.start();
        first.says(WAITING, logged).await;
        assert!(get(&pages, "/livez").starts_with("HTTP/1.1 200"));
        assert!(get(&pages, "/readyz").starts_with("HTTP/1.1 503"));
        first.flags.pop();
        assert!(first.terminate().success() && contents(first) == before);
        cluster.members.iter_mut().for_each(Member::start);
        cluster.wait_until_serving().await;
        for member in &cluster.members {
            assert_eq!(count(member).await, 4);
            assert!(!member.log().contains("replacing this member's log"), "{}", member.log());
        }
    });
}

#[test]
fn sole_voter_restores_an_entry_from_its_learner() {
    block_on(async {
        let cluster = &mut Cluster::start(Kind::RaftKv, 1, &[]).await;
        let (endpoint, learner) = (cluster.members[0].endpoint(), cluster.add());
        let words =
            format!("member add {} --learner --peer-urls {}", learner.name, learner.peer_url());
        raft_kv(&words).endpoints(&[endpoint]).succeeds();
        learner.start();
        wait_until_member_serves(learner).await;
        write_and_stop(cluster).await;
        corrupt_entry(&cluster.members[0], 1);
        let said = run("doctor", &cluster.members[..1]).unwrap_err();
        assert!(said.contains("will wait for its learners"), "{said}");
        cluster.members[0].start();
        cluster.members[0].says(WAITING, 0).await;
        cluster.members[1].start();
        cluster.wait_until_serving().await;
        assert_eq!(count(&cluster.members[0]).await, 4);
    });
}

#[test]
fn sole_member_rebuilds_a_batch_head_as_doctor_predicts() {
    block_on(async {
        let cluster = &mut Cluster::start(Kind::RaftKv, 1, &[]).await;
        write_and_stop(cluster).await;
        flip(&cluster.members[0].files_dir().join(SEGMENT), |_| 4096 + 40);
        let said = run("doctor", &cluster.members).unwrap_err();
        assert!(said.contains("will rebuild the corrupt parts from its own files"), "{said}");
        cluster.members[0].start();
        cluster.wait_until_serving().await;
        assert_eq!(count(&cluster.members[0]).await, 4);
    });
}

#[test]
fn recover_discards_readable_entries_only_with_the_flag() {
    block_on(async {
        let cluster = &mut Cluster::start(Kind::RaftKv, 1, &[]).await;
        write_and_stop(cluster).await;
        corrupt_entry(&cluster.members[0], 1);
        let before = contents(&cluster.members[0]);
        let said = run("recover --new-cluster", &cluster.members).unwrap_err();
        assert!(said.contains("add --discard-readable-data. Nothing was changed"), "{said}");
        assert!(contents(&cluster.members[0]) == before);
        run("recover --new-cluster --discard-readable-data", &cluster.members).unwrap();
        cluster.members[0].start();
        cluster.wait_until_serving().await;
        assert_eq!(count(&cluster.members[0]).await, 1);
    });
}

#[test]
fn corrupt_data_files_at_all_members_are_restored_by_a_start_and_by_recover() {
    run_alone(async {
        let cluster = &mut Cluster::with_short_logs().await;
        let dirs: Vec<PathBuf> = cluster.members.iter().map(Member::files_dir).collect();
        let mut keys = 0;
        // Until the logs are cut, a start does not depend on a checkpoint.
        while dirs.iter().any(|dir| dir.join(SEGMENT).exists()) {
            let put = put_request(format!("{keys}"), vec![keys as u8; 256 << 10]);
            connect(&cluster.members[0]).put(put).await.unwrap();
            keys += 1;
        }
        let mut files: Vec<PathBuf> = paths(&dirs[0]).collect();
        files.retain(|path| path.extension().is_some_and(|it| it == "data"));
        // The oldest files are in every checkpoint.
        files.sort_by_key(|path| path.metadata().unwrap().modified().unwrap());
        let corrupt_all = |cluster: &mut Cluster| {
            cluster.members.iter_mut().for_each(Member::kill);
            for (dir, file) in dirs.iter().zip(&files) {
                // The keys come first. A start does not read the values.
                flip(&dir.join(file.file_name().unwrap()), |_| 20);
            }
        };
        corrupt_all(cluster);
        cluster.members.iter_mut().for_each(Member::start);
        cluster.wait_until_serving().await;
        for member in &cluster.members {
            assert_eq!(count(member).await, keys);
            assert!(member.log().contains("restored a corrupt or missing piece"));
        }

        corrupt_all(cluster);
        let said = run("recover --new-cluster", &cluster.members[..1]).unwrap_err();
        assert!(said.contains("--discard-readable-data"), "{said}");
        let said = run("recover --new-cluster", &cluster.members).unwrap();
        let is_chosen =
            |it: &&mut Member| said.contains(&format!("{} is now the", it.data_dir().display()));
        let chosen = cluster.members.iter_mut().find(is_chosen).unwrap();
        chosen.start();
        wait_until_member_serves(chosen).await;
        assert_eq!(count(chosen).await, keys);
    });
}
