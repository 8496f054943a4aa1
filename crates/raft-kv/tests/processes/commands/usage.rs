//! Units and times in arguments, and the advice that commands give after a mistake.

use std::os::unix::fs::{MetadataExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use crate::support::cluster::{Cluster, Kind};
use crate::support::command::{Run as _, assert_prints, client, put, raft_kv, stdout};
use crate::support::ports::free_port;
use crate::support::{block_on, print_note};

#[test]
fn compaction_takes_a_time_and_ttls_take_units() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        let second = || UNIX_EPOCH.elapsed().unwrap().as_secs();
        let old = put(&cluster, "key old").await;
        // Waits for a second for which the cluster has recorded the first put.
        let (mut time, deadline) = (second(), second() + 60);
        while client(&cluster, &format!("get key --at=@{time}")).await.stdout != b"key\nold\n" {
            assert!(time < deadline, "the time of the put was not recorded");
            tokio::time::sleep(Duration::from_millis(100)).await;
            time = second();
        }
        let new = put(&cluster, "key new").await;
        assert_prints(&client(&cluster, "compaction 1h").await, false, &["not a time"]);
        for (point, revision) in [(format!("@{time}"), old), ("now".to_owned(), new)] {
            let printed = stdout(client(&cluster, &format!("compaction {point}")).await);
            assert_eq!(printed, format!("compacted revision {revision}\n"));
        }
        assert_prints(&client(&cluster, "lease grant 1d").await, true, &["TTL(86400s)"]);
        assert_prints(&client(&cluster, "lock --ttl=1m job echo held").await, true, &["held"]);
    });
}

#[test]
fn restore_refuses_a_variable_whose_flag_is_absent() {
    let folder = tempfile::tempdir().unwrap();
    let restore = |flags: &str| {
        let mut restore = raft_kv(&format!("backup restore {flags}"));
        restore.current_dir(folder.path()).envs([("ETCD_NAME", "m1"), ("ETCD_DATA_DIR", "data")]);
        restore.env("ETCD_INITIAL_CLUSTER_TOKEN", "etcd-cluster").run()
    };
    assert_prints(&restore("--name=m1"), false, &["ETCD_DATA_DIR is set", "--data-dir="]);
    assert_prints(&restore("--data-dir=other"), false, &["ETCD_NAME is set"]);
    assert_prints(&restore("--data-dir=other --name=m2"), false, &["no archive is named"]);
    assert_eq!(folder.path().read_dir().unwrap().count(), 0);
}

#[test]
fn restore_as_root_keeps_the_owner_and_start_names_a_file_of_root() {
    const USER: u32 = 65_534;
    if raft_kv("version").uid(USER).gid(USER).output().is_err() {
        print_note("skipped: needs root, and a binary that other users may run");
        return;
    }
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        let (saved, data) = (tempfile::tempdir().unwrap(), tempfile::tempdir_in("/tmp").unwrap());
        let file = saved.path().join("s.db").display().to_string();
        let (files, flag) =
            (data.path().join("member"), format!("--data-dir={}", data.path().display()));
        stdout(client(&cluster, &format!("snapshot save {file}")).await);
        chown(data.path(), Some(USER), Some(USER)).unwrap();
        // `recover` dials this address, to check that the member has stopped.
        let peer = format!("--initial-advertise-peer-urls=http://127.0.0.1:{}", free_port());
        raft_kv(&format!("snapshot restore {file} {flag} {peer}")).succeeds();
        let owner = |path: &Path| path.metadata().map(|it| (it.uid(), it.gid())).unwrap();
        assert_eq!(owner(&files), (USER, USER));
        let assert_owned = || {
            for entry in files.read_dir().unwrap() {
                assert_eq!(owner(&entry.unwrap().path()), (USER, USER));
            }
        };
        assert_owned();
        raft_kv(&format!("recover --new-cluster {}", data.path().display())).succeeds();
        assert_owned();
        // The port is taken, so that a wrongly successful start exits too.
        let start = format!("server {flag} --listen-peer-urls={}", cluster.members[0].peer_url());
        for path in [files.join("LOCK"), files] {
            chown(&path, Some(0), Some(0)).unwrap();
            let text = format!("{} belongs to uid 0", path.display());
            assert_prints(&raft_kv(&start).uid(USER).gid(USER).run(), false, &[&text]);
        }
    });
}

#[test]
fn words_that_a_command_would_drop_are_refused_before_any_change() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        for (words, remedy) in [
            ("put greeting hello world", "in quotes"),
            ("get a b c", "an optional argument as range_end"),
            ("watch -i key", "only from its input"),
            ("watch -i --prefix", "only from its input"),
            ("watch -i -- echo", "only from its input"),
            ("user add a --no-password --new-user-password=pw", "give either"),
        ] {
            assert_prints(&client(&cluster, words).await, false, &[remedy]);
        }
        for words in ["get greeting", "user list"] {
            assert_eq!(stdout(client(&cluster, words).await), "");
        }
    });
}
