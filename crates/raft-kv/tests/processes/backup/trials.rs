//! Restores that are only tests, beside the cluster whose data they have.

use std::path::Path;

use rustix::process::Signal;

use crate::support::archive::{Archive, until_archived};
use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind, Member};
use crate::support::command::{BINARY, Run as _, assert_prints, client, isolated, put, raft_kv};
use crate::support::members::{has_key, succeeds, with_key};
use crate::support::running::Running;
use crate::support::store::until;

fn save(cluster: &Cluster) -> String {
    let file = cluster.folder().join("backup.db").display().to_string();
    raft_kv("snapshot save").arg(&file).endpoints(&cluster.endpoints()[..1]).succeeds();
    file
}

/// Runs a command in a shell that has read the settings which a trial has printed.
fn in_trial(source: &str, words: &str) -> std::process::Output {
    isolated("bash").args(["-ec", &format!("{source}; \"$0\" {words}"), BINARY]).run()
}

#[test]
fn trial_serves_beside_its_cluster_and_never_uploads() {
    block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let archive = Archive::in_directory(&folder.path().join("archive"));
        let mut production = archive.start_cluster(3).await;
        for words in ["user add root --no-password", "user grant-role root root", "put key kept"] {
            succeeds(&production, words);
        }
        until_archived(&production, 2, "").await;
        let mut later = archive.cluster(1);
        let kept = later.members[0].data_dir();
        let words = format!(
            "backup restore --trial --backup-url={} --data-dir={}",
            archive.url,
            kept.display()
        );
        let mut trial = Running::start(&[], &words);
        let source = trial.prints("  source ").await;
        assert_prints(&in_trial(&source, "get key"), true, &["kept"]);
        assert_prints(&in_trial(&source, "put key changed"), true, &[]);
        assert_prints(&in_trial(&source, "status"), true, &["a trial restore"]);
        let outrank = format!("--old-primary=http://{}", production.endpoints()[0]);
        let promote = format!("follow promote --source-lost --force --yes {outrank}");
        assert_prints(&in_trial(&source, &promote), false, &["trial restore"]);
        trial.signal(Signal::INT);
        assert!(trial.child.wait().unwrap().success());
        assert!(!Path::new(source.split_whitespace().nth(1).unwrap()).exists());

        // Its directory stays a trial, also with the flags of a real member.
        later.members[0].start();
        later.wait_until_serving().await;
        let is_refused = async || {
            String::from_utf8_lossy(&client(&later, "backup status").await.stdout)
                .contains("uploads nothing")
        };
        until("the backup is refused", is_refused).await;
        has_key(&mut production.members[0]).await;
        let histories = archive.histories().await;
        assert_eq!((histories.len(), histories[0]["members"].as_array().unwrap().len()), (1, 3));
        let member = format!("m2 ({})", production.members[1].peer_url());
        assert_prints(&archive.command("list").await, true, &["written by", &member]);
    });
}

#[test]
fn trial_of_a_snapshot_leaves_nothing() {
    block_on(async {
        let production = with_key(1).await;
        let mut trial =
            Running::start(&[], &format!("snapshot restore --trial {}", save(&production)));
        let source = trial.prints("  source ").await;
        assert_prints(&in_trial(&source, "get key --rev=2"), true, &["kept"]);
        let folder =
            Path::new(source.split_whitespace().nth(1).unwrap()).ancestors().nth(2).unwrap();
        assert!(folder.join("data/member").exists());
        trial.signal(Signal::TERM);
        assert!(trial.child.wait().unwrap().success() && !folder.exists());
    });
}

#[test]
fn drills_for_etcd_start_beside_the_members_whose_ids_they_have() {
    block_on(async {
        for size in [1, 3] {
            let mut production = with_key(size).await;
            let mut drill = Cluster::new(Kind::RaftKv, 1, &[]);
            let scratch = &mut drill.members[0];
            let mut flags = production.members[0].restore_flags();
            flags.retain(|flag| !flag.starts_with("--data-dir"));
            let mut restore = raft_kv("snapshot restore");
            restore
                .arg(save(&production))
                .args(flags)
                .arg("--data-dir")
                .arg(scratch.data_dir())
                .succeeds();
            scratch.flags.extend((size > 1).then(|| "--force-new-cluster".to_owned()));
            for _ in 0..2 {
                scratch.start();
                has_key(scratch).await;
                scratch.terminate();
            }
            put(&production, "later 1").await;
            assert!(production.members.iter_mut().all(Member::is_running));
        }
    });
}
