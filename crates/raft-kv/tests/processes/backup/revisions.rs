//! No restore or recovery reuses a revision, unless the operator asks for that.

use std::fs;

use crate::support::archive::{Archive, until_archived};
use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind, Member};
use crate::support::command::{BINARY, Run as _, assert_prints, isolated, raft_kv, revision, run};
use crate::support::kv::status;
use crate::support::members::{has_key, with_key};
use crate::support::site::Site;

const BILLION: i64 = 1_000_000_000;

/// Saves a snapshot, stops the cluster, and returns the command that restores the file.
fn save_and_stop(cluster: &mut Cluster) -> String {
    let file = cluster.folder().join("backup.db").display().to_string();
    raft_kv("snapshot save").arg(&file).endpoints(&cluster.endpoints()[..1]).succeeds();
    cluster.members.iter_mut().for_each(Member::kill);
    format!("snapshot restore {file}")
}

fn with_flags(restore: &str, member: &Member) -> String {
    format!("{restore} {}", member.restore_flags().join(" "))
}

fn wipe(member: &Member) {
    fs::remove_dir_all(member.data_dir()).unwrap();
}

/// Starts a member that serves alone, and returns its revision after stopping it again.
async fn revision_at_start(member: &mut Member) -> i64 {
    member.start();
    has_key(member).await;
    let revision = status(&member.endpoint()).await.unwrap().header.unwrap().revision;
    member.terminate();
    revision
}

/// Runs an operation, and checks that the revision which it returns is that of the clock meanwhile.
async fn assert_takes_clock(operation: impl Future<Output = i64>) -> i64 {
    let (before, revision) = (server::clock_revision(), operation.await);
    assert!((before..=server::clock_revision()).contains(&revision), "{revision} after {before}");
    revision
}

#[test]
fn each_restore_takes_the_clock_except_with_a_flag_or_as_etcdutl() {
    block_on(async {
        let mut cluster = with_key(1).await;
        let (saved, etcdutl) = (revision(&cluster).await, cluster.folder().join("etcdutl"));
        std::os::unix::fs::symlink(BINARY, &etcdutl).unwrap();
        let restore = with_flags(&save_and_stop(&mut cluster), &cluster.members[0]);
        let mut restored = async |program: &std::path::Path, flag: &str| {
            wipe(&cluster.members[0]);
            isolated(program).words(&format!("{restore}{flag}")).succeeds();
            revision_at_start(&mut cluster.members[0]).await
        };
        for _ in 0..2 {
            assert_takes_clock(restored(BINARY.as_ref(), "")).await;
        }
        assert_eq!(restored(BINARY.as_ref(), " --bump-revision=0").await, saved);
        assert_eq!(restored(BINARY.as_ref(), " --bump-revision=5").await, saved + 5);
        assert_eq!(restored(&etcdutl, "").await, saved);
    });
}

#[test]
fn archive_that_is_ahead_of_the_clock_is_a_floor_for_one_member_and_for_several() {
    const AHEAD: i64 = 99_000 * BILLION;
    block_on(async {
        for size in [1, 3] {
            let folder = tempfile::tempdir().unwrap();
            let archive = Archive::in_directory(folder.path());
            let mut cluster = archive.start_cluster(size).await;
            let restore = save_and_stop(&mut cluster);
            let variable = [format!("RAFTKV_BACKUP_URL={}", archive.url)];
            let (ahead, plain) =
                (format!("{restore} --bump-revision={}", AHEAD - 1), restore.clone());
            for (words, expected) in [(ahead, AHEAD), (restore, AHEAD + BILLION)] {
                cluster.members.iter_mut().for_each(Member::kill);
                for member in &mut cluster.members {
                    wipe(member);
                    assert_prints(&run(&variable, &with_flags(&words, member)).await, true, &[]);
                    member.start();
                }
                cluster.wait_until_serving().await;
                assert_eq!(revision(&cluster).await, expected);
                until_archived(&cluster, expected, "").await;
            }
            cluster.members[0].kill();
            wipe(&cluster.members[0]);
            for (flag, warning) in
                [("", "the archive is ahead"), (" --bump-revision=5", "has reached")]
            {
                let words = with_flags(&format!("{plain}{flag}"), &cluster.members[0]);
                assert_prints(&run(&variable, &words).await, true, &[warning]);
                wipe(&cluster.members[0]);
            }
            let says_why = |it: &Member| it.log().contains("the archive is ahead of");
            assert!(size == 1 || cluster.members.iter().any(says_why));
        }
    });
}

#[test]
fn separate_members_take_the_clock_before_their_first_client_and_their_archive_has_it() {
    block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let archive = Archive::in_directory(folder.path());
        let mut cluster = archive.start_cluster(3).await;
        let restore = save_and_stop(&mut cluster);
        for _ in 0..2 {
            cluster.members.iter_mut().for_each(Member::kill);
            let mut restore_and_start = async |numbers: &[usize]| {
                for number in numbers {
                    let member = &mut cluster.members[*number];
                    wipe(member);
                    raft_kv(&with_flags(&restore, member)).succeeds();
                    member.start();
                }
                let endpoint = cluster.members[numbers[0]].endpoint();
                // The first response of any kind has the raised revision.
                let mut first = None;
                let responds = async || {
                    first = status(&endpoint).await;
                    first.is_some()
                };
                crate::support::store::until("it responds", responds).await;
                first.unwrap().header.unwrap().revision
            };
            let raised = assert_takes_clock(restore_and_start(&[0, 1])).await;
            assert_eq!(restore_and_start(&[2]).await, raised);
            until_archived(&cluster, raised, "").await;
        }
        assert_prints(&archive.command("verify").await, true, &[]);
    });
}

#[test]
fn separate_members_below_the_level_of_clocks_add_a_billion_and_refuse_to_repeat_that() {
    block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let archive = Archive::in_directory(folder.path());
        let old = tempfile::tempdir().unwrap();
        let file = super::released_snapshot(old.path());
        let (mut cluster, restore) = (archive.cluster(2), format!("snapshot restore {file}"));
        let variable = [format!("RAFTKV_BACKUP_URL={}", archive.url)];
        for member in &mut cluster.members {
            let restored = run(&variable, &with_flags(&restore, member)).await;
            assert_prints(&restored, true, &["now 1000000", "below feature level 22"]);
            member.start();
        }
        let has_base =
            async || archive.histories().await.iter().any(|it| it["ranges"][0].is_object());
        crate::support::store::until("the archive has a base", has_base).await;
        cluster.members.iter_mut().for_each(Member::kill);
        wipe(&cluster.members[0]);
        let again = run(&variable, &with_flags(&restore, &cluster.members[0])).await;
        assert_prints(&again, false, &["archive has reached", "--bump-revision=2000000000"]);
    });
}

#[test]
fn new_cluster_takes_the_clock_if_it_drops_voters() {
    block_on(async {
        let mut cluster = with_key(3).await;
        let before = revision(&cluster).await;
        for member in &mut cluster.members {
            has_key(member).await;
        }
        cluster.members.iter_mut().for_each(Member::kill);
        let [forced, recovered, moved] = &mut cluster.members[..] else { unreachable!() };
        let recover = async |member: &mut Member, flag: &str| {
            raft_kv(&format!("recover --new-cluster{flag}")).arg(member.data_dir()).succeeds();
            revision_at_start(member).await
        };
        assert_eq!(recover(moved, " --bump-revision=0").await, before);
        forced.flags.extend(["--force-new-cluster", "--repeat-force-new-cluster"].map(Into::into));
        let first = assert_takes_clock(revision_at_start(forced)).await;
        // At the second time each is the only voter. Only `recover` expects an old copy of one.
        assert_eq!(revision_at_start(forced).await, first);
        for _ in 0..2 {
            assert_takes_clock(recover(recovered, "")).await;
        }
    });
}

#[test]
fn failover_takes_the_clock_and_a_later_restore_passes_it() {
    block_on(async {
        let mut source = Site::source(Kind::RaftKv, 1, None).await;
        let file = source.path("earlier.db");
        source.succeeds(&format!("snapshot save {file}")).await;
        let mut standby = source.start_follower(1, &[]).await;
        source.kill();
        let promoted = assert_takes_clock(async {
            standby.succeeds("follow promote --source-lost --yes").await;
            crate::support::site::put(&standby.client("root"), "key", "value").await
        });
        let raised = promoted.await;
        standby.kill();

        let new = source.path("restored");
        let output = raft_kv("snapshot restore --data-dir").arg(new).arg(file).run();
        let printed = String::from_utf8_lossy(&output.stderr);
        let after = printed.split_once("The revision is now ").expect(&printed).1;
        assert!(after.split_once(',').unwrap().0.parse::<i64>().unwrap() > raised, "{printed}");
    });
}

#[test]
fn new_cluster_warns_of_an_empty_archive_but_snapshot_restore_does_not() {
    const WARNING: &str = "cannot compare the revision with the archive's";
    block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let url = Archive::in_directory(folder.path()).url;
        let variable = [format!("ETCD_BACKUP_URL={url}")];
        let mut cluster = with_key(1).await;
        let restore = with_flags(&save_and_stop(&mut cluster), &cluster.members[0]);
        let member = &mut cluster.members[0];
        wipe(member);
        let restored = run(&variable, &restore).await;
        assert_prints(&restored, true, &["Restored"]);
        assert!(!String::from_utf8_lossy(&restored.stderr).contains(WARNING));
        revision_at_start(member).await;

        let recover = format!("recover --new-cluster {}", member.data_dir().display());
        assert_prints(&run(&variable, &recover).await, true, &[WARNING, "it is empty"]);
        member.set_flag("backup-url", &url);
        member.flags.push("--force-new-cluster".into());
        member.start();
        member.says(WARNING, 0).await;
    });
}
