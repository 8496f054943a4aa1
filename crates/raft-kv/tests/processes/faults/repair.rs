//! Members whose files are damaged come back whole by themselves: a flipped bit, a sector of zeros or of
//! noise, anywhere in the directory of a member that is down. Uses real processes.
//!
//! | variable | what |
//! |---|---|
//! | `RAFT_KV_DAMAGES` | number of damaged places, 8 |
//! | `RAFT_KV_SEED` | repeats the choices of a run |

use std::fs::{OpenOptions, Permissions};
use std::os::unix::fs::{FileExt as _, PermissionsExt as _, chown};
use std::path::Path;
use std::process::Output;
use std::time::Instant;

use memchr::memmem;
use proto::etcdserverpb as pb;
use splitmix64::SplitMix64;

use crate::support::cluster::{
    Cluster, Kind, Member, START_LIMIT, short_log_mib, wait_until_member_serves,
};
use crate::support::command::{Run as _, raft_kv};
use crate::support::files::{SECTOR, damage};
use crate::support::kv::{Connection, get_request, put_request};
use crate::support::store::noise;
use crate::support::store::until;
use crate::support::{block_on, count_from_env, run_alone, seed};

const WAITING: &str = "waiting for a member that has the corrupt data";
/// Length of the values, in bytes.
const VALUE_BYTES: usize = 256 << 10;

/// Returns a number of puts that causes a checkpoint in [`Cluster::with_short_logs`].
fn checkpoint_puts() -> usize {
    5 * short_log_mib() as usize
}

async fn put(connection: &Connection, number: usize) -> i64 {
    let (key, value) = (format!("key/{}", number % 20), noise(VALUE_BYTES));
    connection.put(put_request(key, value)).await.unwrap().header.unwrap().revision
}

/// Returns a hash of everything that a member has at a revision.
async fn hash(endpoint: &str, revision: i64) -> u32 {
    let connection = Connection::new(endpoint, START_LIMIT);
    // A linearizable read first: then the member has applied the revision.
    connection.range(get_request("key")).await.unwrap();
    connection.hash_kv(revision).await.unwrap().hash
}

fn output_of(command: &str, dir: &Path) -> Output {
    raft_kv(command).arg(dir).run()
}

/// Returns what `raft-kv doctor` says, unless the files changed meanwhile so that it cannot tell.
fn diagnosis(dir: &Path) -> Option<String> {
    let output = output_of("doctor", dir);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.is_empty() || error.contains("changed while they were read"), "{error}");
    error.is_empty().then(|| String::from_utf8(output.stdout).unwrap())
}

/// A member that finds damage while it runs has in memory what is lost.
#[test]
fn sole_member_rewrites_deleted_files_at_a_clean_stop() {
    crate::support::block_on(async {
        let mut cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        let member = &mut cluster.members[0];
        let client = raft_kv_client::Client::new(member.endpoint()).unwrap();
        client.put("key", "v".repeat(300_000)).await.unwrap();
        // The first repair writes the checkpoint that the second round needs.
        for part in [".wal", ".data"] {
            let files = std::fs::read_dir(member.files_dir()).unwrap().map(Result::unwrap);
            let lost = files.filter(|file| file.file_name().to_string_lossy().contains(part));
            assert!(lost.map(|file| std::fs::remove_file(file.path()).unwrap()).count() > 0);
            member.terminate();
            member.start();
            crate::support::cluster::wait_until_member_serves(member).await;
            assert_eq!(client.get("key").await.unwrap().kvs[0].value.len(), 300_000, "{part}");
        }
    });
}

#[test]
fn running_members_find_damage_and_repair_it() {
    block_on(async {
        let cluster = &mut Cluster::start(Kind::RaftKv, 3, &["--corrupt-check-time=1s"]).await;
        let endpoints = cluster.endpoints();
        let connection = Connection::new(&endpoints[0], START_LIMIT);
        for number in 0..20 {
            put(&connection, number).await;
        }
        let dir = cluster.members[0].files_dir();
        let segment = dir.join("0000000000000001.wal");
        let segment = OpenOptions::new().write(true).open(segment).unwrap();
        // Or it might be repaired before the doctor looks. A write that was under way may still end.
        cluster.members[0].pause();
        segment.write_all_at(&[0xa5; SECTOR], 3 << 20).unwrap();
        let said = (0..10).find_map(|_| diagnosis(&dir)).unwrap();
        cluster.members[0].resume();
        assert!(said.starts_with("DAMAGED 0000000000000001.wal at offset 3145728"), "{said}");
        assert!(said.contains("from the other members"), "{said}");
        let is_sound = |said: String| said.starts_with("no corruption found");
        until("the log is repaired", async || diagnosis(&dir).is_some_and(is_sound)).await;
        assert!(cluster.members[0].log().contains("rewriting its data from memory"));
        cluster.members[0].kill();
        cluster.members[0].start();
        wait_until_member_serves(&mut cluster.members[0]).await;
        let revision = put(&connection, 1).await;
        assert_eq!(hash(&endpoints[0], revision).await, hash(&endpoints[1], revision).await);
    });
}

#[test]
fn a_damaged_member_says_what_no_majority_can_give_it_and_waits() {
    block_on(async {
        let cluster = &mut Cluster::start(Kind::RaftKv, 3, &[]).await;
        let (leader, endpoints) = (cluster.leader().await, cluster.endpoints());
        let (damaged, behind) = ((leader + 1) % 3, (leader + 2) % 3);
        cluster.members[behind].kill();
        let (connection, mut revision) = (Connection::new(&endpoints[leader], START_LIMIT), 0);
        let began = Instant::now();
        for number in 0..20 {
            revision = put(&connection, number).await;
        }
        let expected = hash(&endpoints[leader], revision).await;
        [leader, damaged].into_iter().for_each(|member| cluster.members[member].kill());
        let seconds = began.elapsed().as_secs() + 1;
        let segment = cluster.members[damaged].files_dir().join("0000000000000001.wal");
        let segment = OpenOptions::new().write(true).open(segment).unwrap();
        segment.write_all_at(&[0xa5; SECTOR], 3 << 20).unwrap();
        let dir = cluster.members[damaged].files_dir();
        let (foretold, inspected) = (diagnosis(&dir).unwrap(), output_of("inspect", &dir));
        let (_, lost) = foretold.trim_end().rsplit_once(", and loses ").expect(&foretold);
        let range = lost.strip_prefix("entries ").and_then(|range| range.split_once(" to "));
        let (first, last) = range.expect(lost);
        // Each put takes a little more than a quarter of a MiB, and 11 are in front of the damage.
        // Each second that began meanwhile may have added a time record.
        let entries = last.parse::<u64>().unwrap() - first.parse::<u64>().unwrap() + 1;
        assert!((20 - 11..=20 - 11 + seconds).contains(&entries), "{lost} in {seconds} s");
        assert!(inspected.stdout.ends_with(format!("and loses {lost}\n").as_bytes()));
        [damaged, behind].into_iter().for_each(|member| cluster.members[member].start());
        cluster.members[damaged].says(WAITING, 0).await;
        let place = format!("0000000000000001.wal at offset 3145728, index {first}");
        assert!(cluster.members[damaged].log().contains(&place));
        cluster.members[damaged].kill();
        let inspected = output_of("inspect", &dir);
        assert!(inspected.stdout.ends_with(format!("and loses {lost}\n").as_bytes()));
        assert!(!inspected.status.success() && !output_of("doctor", &dir).status.success());
        cluster.members[damaged].start();
        cluster.members[leader].start();
        cluster.wait_until_serving().await;
        assert_eq!(hash(&endpoints[damaged], revision).await, expected);
    });
}

/// Changes the first byte of this text wherever a process has it in its memory.
fn change_memory(process: u32, text: &[u8], first: u8) {
    let memory = OpenOptions::new().read(true).write(true).open(format!("/proc/{process}/mem"));
    let (memory, mut piece) = (memory.unwrap(), vec![0; 1 << 20]);
    let maps = std::fs::read_to_string(format!("/proc/{process}/maps")).unwrap();
    for map in maps.lines().filter(|map| map.contains(" rw-p ")) {
        let mut ends = map.split(['-', ' ']).map(|end| u64::from_str_radix(end, 16).unwrap());
        let (start, end) = (ends.next().unwrap(), ends.next().unwrap());
        for offset in (start..end).step_by(piece.len() - text.len()) {
            let len = memory.read_at(&mut piece, offset).unwrap_or(0);
            for at in memmem::find_iter(&piece[..len], text).map(|at| offset + at as u64) {
                memory.write_all_at(&[first], at).unwrap();
            }
        }
    }
}

/// Restarts a member on a directory of another user, with its flags in a file that only root can read.
async fn give_away_data_dir(member: &mut Member) {
    member.terminate();
    chown(member.data_dir(), Some(65_534), Some(65_534)).unwrap();
    let file = member.folder.join("config.yaml");
    let line = |flag: &String| format!("{}\n", flag[2..].replacen('=', ": ", 1));
    std::fs::write(&file, String::from_iter(member.flags.iter().map(line))).unwrap();
    std::fs::set_permissions(&file, Permissions::from_mode(0o600)).unwrap();
    member.flags = vec![format!("--config-file={}", file.display())];
    member.start();
    wait_until_member_serves(member).await;
}

/// No checksum finds a bit that flips, decides a transaction, and flips back.
#[test]
#[ignore = "slow, and needs root; `.ci/nightly full` runs it"]
fn a_member_whose_memory_changes_is_outvoted_and_serves_the_right_value_again() {
    run_alone(async {
        const VALUE: &str = "a value that all members had";
        /// Enough for a checkpoint.
        const PUTS: usize = 300;
        let cluster = &mut Cluster::start(Kind::RaftKv, 3, &[]).await;
        let (leader, endpoints) = (cluster.leader().await, cluster.endpoints());
        let (faulty, writer) = ((leader + 1) % 3, Connection::new(&endpoints[leader], START_LIMIT));
        // The repair restarts the member, which must then still be root.
        give_away_data_dir(&mut cluster.members[faulty]).await;
        let read = async || {
            let request = get_request("a");
            let found = Connection::new(&endpoints[faulty], START_LIMIT).range(request).await;
            found.unwrap().kvs.remove(0).value
        };
        let request = put_request("a", VALUE);
        writer.put(request).await.unwrap();
        assert_eq!(read().await, VALUE);
        change_memory(cluster.members[faulty].process_id(), VALUE.as_bytes(), b'?');
        let changed = read().await;
        assert_ne!(changed, VALUE);
        let is_unchanged = pb::Compare {
            key: "a".into(),
            target: pb::compare::CompareTarget::Value.into(),
            target_union: Some(pb::compare::TargetUnion::Value(VALUE.into())),
            ..Default::default()
        };
        let put_b = put_request("b", "");
        let success =
            vec![pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put_b)) }];
        let txn = pb::TxnRequest { compare: vec![is_unchanged], success, failure: Vec::new() };
        assert!(writer.txn(txn).await.unwrap().succeeded);
        // This read also waits until the member has applied the transaction.
        assert_eq!(read().await, changed);
        change_memory(cluster.members[faulty].process_id(), &changed, VALUE.as_bytes()[0]);

        let mut revision = 0;
        for number in 0..PUTS {
            revision = put(&writer, number).await;
        }
        let member = &mut cluster.members[faulty];
        member.says("this member's data differ from those of a majority", 0).await;
        member.says(".data, with keys from \"a\" to \"key/9\"", 0).await;
        member.says("restoring the missing data from the other members", 0).await;
        wait_until_member_serves(member).await;
        assert_eq!(read().await, VALUE);
        let expected = hash(&endpoints[leader], revision).await;
        assert_eq!(hash(&endpoints[faulty], revision).await, expected);
    });
}

#[test]
fn doctor_tells_the_only_member_that_nobody_can_help() {
    block_on(async {
        let member = &mut Cluster::start(Kind::RaftKv, 1, &[]).await.members[0];
        let connection = Connection::new(&member.endpoint(), START_LIMIT);
        put(&connection, 0).await;
        member.kill();
        // The log is intact, and only the diagnosis knows what this means.
        let outvoted = member.files_dir().join("OUTVOTED");
        std::fs::write(&outvoted, "").unwrap();
        let inspected = output_of("inspect", &member.data_dir());
        let said = String::from_utf8_lossy(&inspected.stdout);
        assert!(
            !inspected.status.success() && said.contains("DAMAGED why this member's data differed"),
            "{said}"
        );
        std::fs::remove_file(outvoted).unwrap();
        std::fs::remove_file(member.files_dir().join("0000000000000001.wal")).unwrap();
        let said = diagnosis(&member.data_dir()).unwrap();
        assert!(
            said.contains("\nthe member will refuse to start: there is no other member"),
            "{said}"
        );
        assert!(said.ends_with("and loses entries from 1 on\n"), "{said}");
        member.start();
        assert!(!member.ends().await.success());
    });
}

#[test]
fn damaged_members_come_back_whole() {
    run_alone(async {
        let (mut rng, damages) =
            (SplitMix64::new(seed("faults::repair")), count_from_env("RAFT_KV_DAMAGES", 3));
        let mut cluster = Cluster::with_short_logs().await;
        let endpoints = cluster.endpoints();
        let connection = Connection::new(&endpoints[0], START_LIMIT);
        for number in 0..checkpoint_puts() {
            put(&connection, number).await;
        }
        for member in &cluster.members {
            member.says("wrote a checkpoint", 0).await;
        }
        for number in 0..damages as usize {
            let victim = rng.below(3) as usize;
            cluster.members[victim].kill();
            let what = damage(&cluster.members[victim].files_dir(), &mut rng);
            let foretold = diagnosis(&cluster.members[victim].data_dir()).unwrap();
            println!("{what}: {foretold}");
            let logged = cluster.members[victim].log().len();
            cluster.members[victim].start();
            wait_until_member_serves(&mut cluster.members[victim]).await;
            let revision = put(&Connection::new(&endpoints[victim], START_LIMIT), number).await;
            let mut hashes = Vec::new();
            for endpoint in &endpoints {
                hashes.push(hash(endpoint, revision).await);
            }
            assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{what}: {hashes:?}");
            let log = cluster.members[victim].log().split_off(logged);
            let repairs = foretold.contains("missing data from the other members")
                || foretold.contains("rebuild the corrupt parts");
            assert_eq!(repairs, log.contains("directory is corrupt"), "{what}: {foretold}{log}");
        }
    });
}
