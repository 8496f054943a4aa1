//! Snapshots: saving, restoring, and moving data to and from a real etcd.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Output;

use proto::etcdserverpb as pb;
use raft_kv_client::{Client, Watch};

use crate::support::cluster::{Cluster, Kind, Member, connect, wait_until_member_serves};
use crate::support::command::{BINARY, Run as _, isolated, raft_kv, stdout};
use crate::support::store::{delete_and_compact, grant, load, put, puts, until};
use crate::support::{block_on, peer};

const BUMP: [&str; 2] = ["--bump-revision=1000", "--mark-compacted"];
const FAST_PASSWORDS: &str = "--bcrypt-cost=4";

/// Runs a program with the blank-separated `words`, followed by a path.
fn run(program: impl AsRef<Path>, words: &str, path: &Path) -> Output {
    isolated(program.as_ref()).words(words).arg(path).run()
}

#[track_caller]
fn assert_fails(output: &Output, text: &str) {
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains(text), "{text}: {output:?}");
}

/// Runs a client command as root, and returns its output.
fn as_root(member: &Member, words: &str) -> String {
    let flags = "--user=root:secret --command-timeout=60s";
    raft_kv(flags).endpoints(&[member.endpoint()]).words(words).succeeds()
}

fn save(member: &Member, flags: &str) -> PathBuf {
    save_with(member, flags, "")
}

fn save_with(member: &Member, flags: &str, save_flags: &str) -> PathBuf {
    let file = member.folder.join("snapshot");
    let words = format!("--endpoints={} {flags} snapshot save {save_flags}", member.endpoint());
    let printed = stdout(run(BINARY, &words, &file));
    assert!(printed.starts_with(&format!("Snapshot saved at {}\n", file.display())), "{printed}");
    file
}

/// Returns the words of `snapshot restore` for a member's data directory.
fn restore_words(member: &Member, more: &[&str]) -> String {
    format!("snapshot restore {} {}", member.restore_flags().join(" "), more.join(" "))
}

/// Replaces the data of a member of ours, and starts it.
fn start_restored(member: &mut Member, file: &Path, more: &[&str]) {
    if member.data_dir().exists() {
        fs::remove_dir_all(member.data_dir()).unwrap();
    }
    // As in etcd, the revision stays unless the test raises it.
    let more =
        if more.contains(&BUMP[0]) { more } else { &[more, &["--bump-revision=0"]].concat() };
    stdout(run(BINARY, &restore_words(member, more), file));
    member.start();
}

/// Writes history with every kind of record, and users.
async fn populate(member: &Member) {
    let connection = connect(member);
    for lease in [7, -7, 8] {
        grant(&connection, lease).await;
    }
    load(&connection, 300, 2500, 0).await;
    connection.txn(puts(0..20, 10, 7)).await.unwrap();
    connection.txn(puts(20..30, 0, 8)).await.unwrap();
    delete_and_compact(&connection, "key0000015", "key0000025").await;
    connection.txn(puts(10..18, 5, -7)).await.unwrap();
    put(&connection, "large", 1 << 20).await.unwrap();
    for words in [
        "lease revoke 8",
        "user add root:secret",
        "user grant-role root root",
        "user add by-certificate --no-password",
        "user add app:password",
        "role add reader",
        "role grant-permission reader read key --prefix",
        "role grant-permission reader readwrite large",
        "user grant-role app reader",
        "auth enable",
    ] {
        as_root(member, words);
    }
}

/// Returns everything that must survive a move, and checks that permissions are enforced.
async fn observe(member: &Member) -> impl PartialEq + use<> {
    let connection = connect(member);
    let app = connection.with_token(&connection.login("app", "password").await.unwrap());
    assert_eq!(put(&app, "key", 1).await.unwrap_err().message(), "etcdserver: permission denied");
    let root = connection.with_token(&connection.login("root", "secret").await.unwrap());
    let latest = root.hash_kv(0).await.unwrap();
    let mut history = Vec::new();
    for revision in latest.compact_revision..=latest.header.unwrap().revision {
        let (key, range_end) = ("\0".into(), "\0".into());
        let range = pb::RangeRequest { key, range_end, revision, ..Default::default() };
        history.push((revision, root.range(range).await.unwrap().kvs));
    }
    let mut leases = Vec::new();
    for id in [7, -7, 8] {
        let request = pb::LeaseTimeToLiveRequest { id, keys: true };
        let response = root.typed("/etcdserverpb.Lease/LeaseTimeToLive", &request).await;
        let pb::LeaseTimeToLiveResponse { granted_ttl, mut keys, .. } = response.unwrap();
        keys.sort();
        leases.push((granted_ttl, keys));
    }
    let users = ["user list", "user get app", "role get reader"].map(|it| as_root(member, it));
    println!("{:?} {}: {latest:?} {leases:?} {users:?}", member.kind, member.endpoint());
    (latest.hash, history, leases, users)
}

/// Moves data from an etcd to Raft-KV and back, then imports the database of that stopped etcd.
/// `etcd` is a program like that of `tests/peer`.
async fn move_there_and_back(etcd: &Path) {
    let mut theirs = Cluster::new(Kind::Etcd, 1, &[FAST_PASSWORDS]);
    let mut ours = Cluster::new(Kind::RaftKv, 1, &[FAST_PASSWORDS]);
    let (theirs, ours) = (&mut theirs.members[0], &mut ours.members[0]);
    let serves = async |member: &Member| {
        until("root logs in", async || connect(member).login("root", "secret").await.is_ok()).await;
    };
    theirs.program = Some(etcd.to_owned());
    theirs.start();
    wait_until_member_serves(theirs).await;
    populate(theirs).await;
    let from_etcd = save(theirs, "--user=root:secret");
    assert_same_reports(&from_etcd);
    start_restored(ours, &from_etcd, &[]);
    serves(ours).await;
    assert!(observe(ours).await == observe(theirs).await);
    let [before, after] = [&*theirs, &*ours].map(|member| {
        let read: serde_json::Value = as_root(member, "get none -w json").parse().unwrap();
        read["header"]["raft_term"].as_u64().unwrap()
    });
    assert!(after > before, "the term went from {before} to {after}");

    theirs.kill();
    for words in [
        "del key0000100 key0000200",
        "put new value",
        "user add new:password",
        "quota set key --keys=9999",
    ] {
        as_root(ours, words);
    }
    let from_us = ours.folder.join("snapshot");
    let flags = format!("--user=root:secret --endpoints={}", ours.endpoint());
    stdout(run(etcd, &format!("etcdctl {flags} snapshot save"), &from_us));
    assert_eq!(stdout(run(peer::program(), "bbolt check", &from_us)), "OK\n");
    stdout(run(etcd, "etcdutl snapshot status", &from_us));
    assert_same_reports(&from_us);
    fs::remove_dir_all(theirs.data_dir()).unwrap();
    stdout(run(etcd, &format!("etcdutl {}", restore_words(theirs, &[])), &from_us));
    theirs.start();
    serves(theirs).await;
    assert!(observe(theirs).await == observe(ours).await);
    connect(theirs).login("new", "password").await.unwrap();

    // The compaction makes bbolt rebalance and free the pages that Raft-KV wrote.
    let root = connect(theirs).with_token(&connect(theirs).login("root", "secret").await.unwrap());
    delete_and_compact(&root, "key0000012", "key0000290").await;
    put(&root, "last", 5000).await.unwrap();
    let expected = observe(theirs).await;
    let database = theirs.data_dir().join("member/snap/db");
    assert_fails(&run(BINARY, "snapshot status", &database), "stop the etcd");
    theirs.terminate();
    assert_eq!(stdout(run(peer::program(), "bbolt check", &database)), "OK\n");
    ours.kill();
    start_restored(ours, &database, &["--skip-hash-check"]);
    serves(ours).await;
    assert!(observe(ours).await == expected);
}

/// Checks that `snapshot status` and `hashkv` print the same as those of etcdutl 3.7.
fn assert_same_reports(file: &Path) {
    // etcdutl's `hashkv` writes to its file.
    let copy = file.with_extension("copy");
    fs::copy(file, &copy).unwrap();
    for command in ["snapshot status", "hashkv"] {
        for format in ["simple", "json", "fields", "table"] {
            let words = format!("{command} -w {format}");
            let expected = stdout(run(peer::program(), &format!("etcdutl {words}"), &copy));
            assert_eq!(stdout(run(BINARY, &words, file)), expected, "{words}");
        }
    }
}

#[test]
#[ignore = "needs Go, to build etcd"]
fn data_moves_from_etcd_and_back() {
    block_on(move_there_and_back(peer::program()));
}

#[test]
#[ignore = "needs Go, to build etcd"]
fn documented_hash_check_passes_after_a_bump_and_a_compaction_at_the_current_revision() {
    block_on(async {
        let mut theirs = Cluster::start(Kind::Etcd, 1, &[]).await;
        let theirs = &mut theirs.members[0];
        load(&connect(theirs), 20, 10, 0).await;
        let file = save(theirs, "");
        theirs.kill();
        fs::remove_dir_all(theirs.data_dir()).unwrap();
        stdout(run(peer::program(), &format!("etcdutl {}", restore_words(theirs, &BUMP)), &file));
        theirs.start();
        wait_until_member_serves(theirs).await;
        let follow = format!("--follow=http://{}", theirs.endpoint());
        for is_compacted in [false, true] {
            put(&connect(theirs), "key", 1).await.unwrap();
            if is_compacted {
                delete_and_compact(&connect(theirs), "key0000003", "key0000005").await;
            }
            let expected = connect(theirs).hash_kv(0).await.unwrap();
            let mut restored = Cluster::new(Kind::RaftKv, 1, &[]);
            start_restored(&mut restored.members[0], &save(theirs, ""), &[]);
            restored.wait_until_serving().await;
            for ours in [restored, Cluster::start(Kind::RaftKv, 1, &[&follow]).await] {
                let revision = expected.header.unwrap().revision;
                let own = connect(&ours.members[0]).hash_kv(revision).await.unwrap();
                assert_eq!(own.hash, expected.hash, "compacted: {is_compacted}");
            }
        }
    });
}

#[test]
#[ignore = "needs Go, and the output of tests/old-etcd/install in RAFT_KV_OLD_ETCD"]
fn data_moves_from_old_etcd_releases_and_back() {
    let programs = std::env::var("RAFT_KV_OLD_ETCD").expect("RAFT_KV_OLD_ETCD is set");
    assert!(!programs.is_empty());
    for program in programs.lines() {
        println!("{program}");
        block_on(move_there_and_back(Path::new(program)));
    }
}

#[test]
fn members_restored_from_one_file_form_a_cluster_that_excludes_other_data() {
    block_on(async {
        let mut cluster = Cluster::start(Kind::RaftKv, 3, &[]).await;
        let first = connect(&cluster.members[0]);
        load(&first, 50, 100, 0).await;
        let file = save(&cluster.members[1], "");
        put(&first, "later", 1).await.unwrap();
        wait_until_member_serves(&mut cluster.members[2]).await;
        cluster.members[..2].iter_mut().for_each(Member::kill);
        let without_quorum = save_with(&cluster.members[2], "", "--allow-stale");
        assert!(stdout(run(BINARY, "snapshot status", &without_quorum)).contains(", 3, 51, "));

        // The third member first keeps its old data, then gets that of the other file.
        let [one, two, third] = &mut cluster.members[..] else { unreachable!() };
        third.kill();
        let logged = one.log().len();
        start_restored(one, &file, &BUMP);
        one.says("waiting for a leader", logged).await;
        // Two members with empty directories could outvote the restored one.
        fs::remove_dir_all(two.data_dir()).unwrap();
        two.start();
        assert!(!two.ends().await.success() && two.log().contains("restore this member too"));
        start_restored(two, &file, &BUMP);
        wait_until_member_serves(one).await;
        put(&connect(one), "restored", 1).await.unwrap();
        for other in [None, Some(&without_quorum)] {
            let logged = third.log().len();
            match other {
                None => third.start(),
                Some(other) => start_restored(third, other, &BUMP),
            }
            third.says("history", logged).await;
            assert!(!third.ends().await.success());
        }

        start_restored(third, &file, &BUMP);
        cluster.add().start();
        cluster.wait_until_serving().await;
        let expected = connect(&cluster.members[0]).hash_kv(0).await.unwrap().hash;
        for member in &cluster.members {
            let client = Client::new(member.endpoint()).unwrap();
            assert_eq!(client.hash_kv(0).await.unwrap().hash, expected);
            assert_eq!(client.get("later").await.unwrap().count, 0);
            let mut watch = client.watch_responses(Watch::key("later").start_revision(3));
            assert!(watch.response().await.unwrap().created);
            let response = watch.response().await.unwrap();
            assert_eq!((response.canceled, response.compact_revision), (true, 1002));
        }
    });
}

#[test]
fn save_takes_a_current_member_or_keeps_the_old_file() {
    block_on(async {
        let mut cluster = Cluster::start(Kind::RaftKv, 3, &[]).await;
        let (file, link) = (cluster.folder().join("saved.db"), cluster.folder().join("etcdctl"));
        std::os::unix::fs::symlink(BINARY, &link).unwrap();
        let endpoints = cluster.endpoints();
        let (all, first) = (endpoints.join(","), &endpoints[0]);
        let words = |endpoints: &str, flags: &str| {
            format!("--endpoints={endpoints} --command-timeout=10s snapshot save {flags}")
        };
        let has_keys = |keys: u32| {
            stdout(run(BINARY, "snapshot status", &file)).split(", ").nth(2)
                == Some(&keys.to_string())
        };
        assert_fails(&run(&link, &words(&all, ""), &file), "one selected node");

        // The first member misses a write, and then cannot reach the others.
        cluster.members[0].pause();
        cluster.members[1..].iter_mut().for_each(Member::kill);
        cluster.members[1..].iter_mut().for_each(Member::start);
        let majority = Client::new(&endpoints[1..]).unwrap();
        until("two members serve", async || majority.put("key", "").await.is_ok()).await;
        stdout(run(BINARY, &format!("--dial-timeout=1s {}", words(&all, "")), &file));
        assert!(has_keys(1));
        cluster.members[1..].iter_mut().for_each(Member::kill);
        cluster.members[0].resume();

        let refused =
            run(BINARY, &format!("--endpoints={first} --command-timeout=2s snapshot save"), &file);
        assert_fails(&refused, "--allow-stale");
        assert!(has_keys(1) && !file.with_extension("db.part").exists());
        let first_is_down = format!("{},{first}", endpoints[1]);
        for (program, endpoints, flags) in
            [(Path::new(BINARY), &first_is_down, "--allow-stale"), (&link, first, "")]
        {
            fs::remove_file(&file).unwrap();
            stdout(run(program, &words(endpoints, flags), &file));
            assert!(has_keys(0));
        }
    });
}

#[test]
fn save_fails_if_a_balancer_sends_the_download_to_a_stale_member() {
    block_on(async {
        let (current, stale) = (
            Cluster::start(Kind::RaftKv, 1, &[]).await,
            Cluster::start(Kind::RaftKv, 1, &[]).await,
        );
        put(&connect(&current.members[0]), "key", 1).await.unwrap();
        let balancer = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let words = format!("--endpoints={} snapshot save", balancer.local_addr().unwrap());
        let mut targets =
            current.endpoints().into_iter().chain(stale.endpoints().into_iter().cycle());
        tokio::spawn(async move {
            while let Ok((mut client, _)) = balancer.accept().await {
                let target = targets.next().unwrap().replace("http://", "");
                let mut member = tokio::net::TcpStream::connect(target).await.unwrap();
                tokio::spawn(async move {
                    tokio::io::copy_bidirectional(&mut client, &mut member).await
                });
            }
        });
        let file = current.folder().join("saved.db");
        let output =
            crate::support::command::run(&[], &format!("{words} {}", file.display())).await;
        assert_fails(&output, "has revision 1, but the cluster has reached 2");
        assert!(!file.exists());
    });
}

#[test]
fn failed_save_or_restore_leaves_nothing() {
    block_on(async {
        let mut cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        let member = &mut cluster.members[0];
        load(&connect(member), 20, 3000, 0).await;
        let file = save(member, "");
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
        let (whole, part) = (fs::read(&file).unwrap(), file.with_extension("part"));
        let words = format!("--endpoints={} snapshot save", member.endpoint());
        assert_fails(&run(BINARY, &words, &member.folder), "is not a file");
        member.pause();
        let mut saving = raft_kv(&words).arg(&file).spawn().unwrap();
        until("the save has begun", async || part.exists()).await;
        let saver = rustix::process::Pid::from_child(&saving);
        rustix::process::kill_process(saver, rustix::process::Signal::INT).unwrap();
        assert_eq!(saving.wait().unwrap().code(), Some(5));
        assert!(!part.exists() && fs::read(&file).unwrap() == whole);
        member.kill();

        let words = restore_words(member, &[]);
        assert_fails(&run(BINARY, &words, &file), "not empty");
        fs::remove_dir_all(member.data_dir()).unwrap();
        let mut flipped = whole.clone();
        flipped[whole.len() / 2] ^= 1;
        for (bytes, error) in [
            (&flipped[..], "SHA-256 does not match"),
            (&whole[..whole.len() / 2], "truncated"),
            (&whole[..whole.len() - 32], "--skip-hash-check"),
            (b"text", "not a snapshot"),
        ] {
            fs::write(&file, bytes).unwrap();
            assert_fails(&run(BINARY, &words, &file), error);
            assert!(!member.data_dir().exists());
        }
    });
}
