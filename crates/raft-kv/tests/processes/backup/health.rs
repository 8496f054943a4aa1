//! Encrypted backups, `backup now` and `export`, and the faults that the status must show.

use std::fs;
use std::os::unix::fs::FileExt as _;

use super::objects;
use crate::support::archive::{Archive, status, until_archived};
use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind, Member, connect};
use crate::support::command::{assert_prints, client, put, stdout};
use crate::support::store::until;

async fn restart_with(cluster: &mut Cluster, nth: usize, flag: &str) {
    let member = &mut cluster.members[nth];
    member.kill();
    member.flags.push(flag.to_owned());
    member.start();
    cluster.wait_until_serving().await;
}

async fn until_error_has(cluster: &Cluster, text: &str) {
    until(text, async || {
        status(cluster, "").await["error"].as_str().is_some_and(|it| it.contains(text))
    })
    .await;
    assert_prints(&client(cluster, "backup status").await, false, &[]);
}

#[test]
fn encrypted_archive_is_exported_and_undeleted_only_with_its_key() {
    block_on(async {
        let [folder, files] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let archive = Archive::in_directory(folder.path());
        let [key, other, snapshot] =
            ["key", "other", "db"].map(|it| files.path().join(it).display().to_string());
        for (path, is_new) in [(&key, true), (&other, true), (&key, false)] {
            assert_prints(&archive.command(&format!("keygen {path}")).await, is_new, &[path]);
        }
        let (mut cluster, flag) = (archive.cluster(1), format!("--backup-key-file={key}"));
        cluster.members[0].flags.push(flag.clone());
        cluster.members[0].start();
        cluster.wait_until_serving().await;
        let revision = put(&cluster, "app/key Xq7-the-secret").await;
        let hash = connect(&cluster.members[0]).hash_kv(0).await.unwrap().hash;
        let mut counts = Vec::new();
        for _ in 0..2 {
            assert_prints(
                &client(&cluster, "backup now").await,
                true,
                &[&format!("revision {revision} (")],
            );
            counts.push(objects(folder.path(), "base").len());
        }
        assert_eq!(counts[0] + 1, counts[1]);
        for object in ["base", "log"].into_iter().flat_map(|it| objects(folder.path(), it)) {
            assert!(
                !String::from_utf8_lossy(&fs::read(object).unwrap_or_default()).contains("Xq7-the")
            );
        }
        stdout(client(&cluster, "del app/key").await);
        stdout(client(&cluster, &format!("compaction {}", revision + 1)).await);
        until_archived(&cluster, revision + 1, "").await;

        let (export, undelete) = (
            format!("export {snapshot} --to-revision={revision}"),
            format!("undelete app/ --yes --at={revision}"),
        );
        for (flag, works, text) in [
            ("", false, "give its file"),
            (&*format!("--backup-key-file={other}"), false, "add that key"),
            (&*flag, true, "uthentication is off"),
        ] {
            assert_prints(&archive.command(&format!("{export} {flag}")).await, works, &[text]);
            assert_prints(&client(&cluster, &format!("{undelete} {flag}")).await, works, &[text]);
            assert_eq!(fs::read_dir(files.path()).unwrap().count(), 2 + usize::from(works));
        }
        assert_prints(
            &client(&cluster, &format!("hashkv {snapshot}")).await,
            true,
            &[&hash.to_string()],
        );
        assert_prints(&client(&cluster, "get app/key").await, true, &["Xq7-the-secret"]);
    });
}

#[test]
fn status_fails_while_a_follower_has_another_archive_or_none() {
    block_on(async {
        let [folder, local] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let mut cluster = Archive::in_directory(folder.path()).start_cluster(3).await;
        until_archived(&cluster, 1, "").await;
        let follower = (cluster.leader().await + 1) % 3;
        restart_with(
            &mut cluster,
            follower,
            &format!("--backup-url=file://{}", local.path().display()),
        )
        .await;
        until_error_has(&cluster, "lacks the leader's uploads").await;
        restart_with(&mut cluster, follower, "--backup-url=").await;
        until_error_has(&cluster, "has no --backup-url").await;
        restart_with(
            &mut cluster,
            follower,
            &format!("--backup-url=file://{}", folder.path().display()),
        )
        .await;
        until_archived(&cluster, 1, "").await;
    });
}

#[test]
fn restore_to_a_revision_keeps_authentication_that_was_on_at_it() {
    block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let archive = Archive::in_directory(folder.path());
        let mut cluster = archive.start_cluster(1).await;
        until_archived(&cluster, 1, "").await;
        let as_root = ["put b 3", "auth disable"].map(|words| format!("--user=root:pw {words}"));
        for words in [
            "put a 2",
            "user add root:pw",
            "user grant-role root root",
            "auth enable",
            &as_root[0],
            &as_root[1],
            "put c 4",
        ] {
            stdout(client(&cluster, words).await);
        }
        until_archived(&cluster, 4, "").await;
        cluster.members[0].kill();
        for (revision, texts) in [
            (2, [" has revision 2 and 1 keys", "authentication is on"]),
            (3, ["the state before that", "authentication is on"]),
            (4, ["serves any client", "authentication is off"]),
        ] {
            assert_prints(
                &archive.restore(&cluster.members[0], &format!("--to-revision={revision}")).await,
                true,
                &texts,
            );
        }
    });
}

#[test]
fn corrupt_entry_in_the_leaders_log_is_repaired_and_leaves_no_gap() {
    block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let [path, away] = ["archive", "away"].map(|name| folder.path().join(name));
        let archive = Archive::in_directory(&path);
        let mut cluster = archive.cluster(3);
        for member in &mut cluster.members {
            // The repair waits for the transfer of leadership for two of these.
            member.set_flag("election-timeout", "5000");
            member.start();
        }
        cluster.wait_until_serving().await;
        until_archived(&cluster, 1, "").await;
        // A probe that is written after the rename would create the directory again.
        let history = archive.histories().await[0]["name"].as_str().unwrap().to_owned();
        let probes = || fs::read_dir(path.join(&history).join("probe")).map_or(0, Iterator::count);
        until("both followers have probed the archive", async || probes() >= 2).await;
        fs::rename(&path, &away).unwrap();
        put(&cluster, "key needle").await;
        let leader = &cluster.members[cluster.leader().await];
        until("the entry is on the leader's disk", async || corrupt_needle(leader)).await;
        let last = put(&cluster, "later value").await;
        fs::rename(&away, &path).unwrap();
        until_archived(&cluster, last, "").await;
        assert_eq!(archive.histories().await[0]["gaps"], serde_json::json!([]));
        until("the log is repaired", async || leader.log().contains("rewriting its data")).await;
    });
}

#[test]
fn corruption_that_the_leaders_scrub_finds_leaves_no_gap() {
    for size in [1, 3] {
        block_on(async {
            let folder = tempfile::tempdir().unwrap();
            let archive = Archive::in_directory(folder.path());
            let url = format!("--backup-url={}", archive.url);
            let flags = [
                &url,
                "--backup-interval=5m",
                "--corrupt-check-time=1s",
                "--election-timeout=5000",
            ];
            let cluster = Cluster::start(Kind::RaftKv, size, &flags).await;
            let upload = async |revision| {
                until("a base is uploaded", async || {
                    client(&cluster, "backup now").await.status.success()
                })
                .await;
                until_archived(&cluster, revision, "").await;
            };
            upload(put(&cluster, "key needle").await).await;
            let leader = &cluster.members[cluster.leader().await];
            put(&cluster, "later value").await;
            until("the entry is on the leader's disk", async || corrupt_needle(leader)).await;
            until("the log is repaired", async || {
                put(&cluster, "later value").await;
                leader.log().contains("rewriting its data")
            })
            .await;
            upload(put(&cluster, "last value").await).await;
            assert_eq!(archive.histories().await[0]["gaps"], serde_json::json!([]), "{size}");
        });
    }
}

/// Changes a byte of the word in a member's first segment, if it is there.
fn corrupt_needle(member: &Member) -> bool {
    let files = fs::read_dir(member.files_dir()).unwrap().map(|file| file.unwrap().path());
    let log = files.filter(|it| it.extension().is_some_and(|it| it == "wal")).min().unwrap();
    let log = fs::File::options().read(true).write(true).open(log).unwrap();
    let mut head = vec![0; 1 << 20];
    let len = log.read_at(&mut head, 0).unwrap();
    let found = head[..len].windows(6).position(|it| it == b"needle");
    found.inspect(|at| log.write_all_at(b"X", *at as u64).unwrap()).is_some()
}
