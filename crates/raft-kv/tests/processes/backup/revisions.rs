//! No restore or recovery reuses a revision, unless the operator asks for that.

use std::fs;
use std::path::Path;

use crate::support::archive::{Archive, until_archived};
use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind, Member, wait_until_member_serves};
use crate::support::command::{BINARY, Run as _, assert_prints, isolated, raft_kv, revision, run};
use crate::support::kv::status;
use crate::support::members::{has_key, with_key};
use crate::support::site::Site;
use crate::support::store::until;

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

#[test]
fn snapshot_restore_raises_the_revision_except_for_a_move_or_as_etcdutl() {
    block_on(async {
        let mut cluster = with_key(1).await;
        let (saved, etcdutl) = (revision(&cluster).await, cluster.folder().join("etcdutl"));
        std::os::unix::fs::symlink(BINARY, &etcdutl).unwrap();
        let restore = with_flags(&save_and_stop(&mut cluster), &cluster.members[0]);
        for (program, flag, raised) in [
            (BINARY.as_ref(), "", BILLION),
            (BINARY.as_ref(), " --bump-revision=0", 0),
            (etcdutl.as_path(), "", 0),
        ] {
            wipe(&cluster.members[0]);
            isolated(program).words(&format!("{restore}{flag}")).succeeds();
            assert_eq!(revision_at_start(&mut cluster.members[0]).await, saved + raised, "{flag}");
        }
    });
}

#[test]
fn sole_member_passes_the_revisions_in_old_directories_and_the_archive() {
    block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let archive = Archive::in_directory(folder.path());
        let mut cluster = archive.start_cluster(1).await;
        let restore = with_flags(&save_and_stop(&mut cluster), &cluster.members[0]);
        wipe(&cluster.members[0]);
        assert_prints(&run(&[], &restore).await, true, &["now 1000000001"]);
        cluster.members[0].start();
        until_archived(&cluster, BILLION + 1, "").await;
        let member = &mut cluster.members[0];
        member.kill();

        let old = member.folder.join("data.old");
        fs::rename(member.data_dir(), &old).unwrap();
        assert_prints(&run(&[], &restore).await, true, &["now 2000000001"]);
        member.start();
        until_archived(&cluster, 2 * BILLION + 1, "").await;
        let member = &mut cluster.members[0];
        member.terminate();
        // The manual renames only the folder `member`.
        fs::rename(member.files_dir(), member.data_dir().join("member.old")).unwrap();
        for _ in 0..2 {
            assert_prints(&run(&[], &restore).await, true, &["now 3000000001"]);
            // No client has seen the revision of a restore that never ran.
            let _ = fs::rename(member.files_dir(), member.data_dir().join("member.old-unused"));
        }
        [old, member.data_dir()].iter().for_each(|it| fs::remove_dir_all(it).unwrap());
        let variable = [format!("RAFTKV_BACKUP_URL={}", archive.url)];
        assert_prints(&run(&variable, &restore).await, true, &["now 3000000001"]);
    });
}

#[test]
fn data_directory_counts_for_its_neighbour_but_not_for_itself() {
    block_on(async {
        let mut cluster = with_key(1).await;
        // This writes a checkpoint.
        raft_kv("defrag").endpoints(&cluster.endpoints()).succeeds();
        let (reached, member) = (revision(&cluster).await, &mut cluster.members[0]);
        member.terminate();
        let near = |data_dir: &Path| {
            server::old_directories::near(data_dir, |_| true, |warning| panic!("{warning}"))
        };
        assert_eq!(near(&member.folder.join("neighbour")).unwrap().0, reached);
        assert_eq!(near(&member.data_dir()), None);
    });
}

#[test]
fn separate_members_agree_and_refuse_to_reuse_the_revisions_of_an_earlier_restore() {
    block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let archive = Archive::in_directory(folder.path());
        let mut cluster = archive.start_cluster(3).await;
        let restore = save_and_stop(&mut cluster);
        let variable = [format!("RAFTKV_BACKUP_URL={}", archive.url)];
        // Two of three serve, and the third is restored while they archive.
        for number in 0..3 {
            let member = &mut cluster.members[number];
            fs::rename(member.files_dir(), member.data_dir().join("member.old")).unwrap();
            let restored = run(&variable, &with_flags(&restore, member)).await;
            assert_prints(&restored, true, &["now 1000000001"]);
            member.start();
            if number > 0 {
                wait_until_member_serves(member).await;
                until_archived(&cluster, BILLION + 1, "").await;
            }
        }
        // The present cluster is not taken for the first members of the next restore.
        let elsewhere = format!(
            "{} --data-dir={}/new",
            with_flags(&restore, &cluster.members[0]),
            folder.path().display()
        );
        assert_prints(&run(&variable, &elsewhere).await, false, &["archive has reached"]);
        cluster.members.iter_mut().for_each(Member::kill);

        let (member, advice) = (&cluster.members[0], "--bump-revision=2000000000");
        let again = with_flags(&restore, member);
        fs::rename(member.files_dir(), member.data_dir().join("member.old-2")).unwrap();
        assert_prints(&run(&[], &again).await, false, &["member.old-2 has reached", advice]);
        let other_ids = format!("{again} --initial-cluster-token=other");
        assert_prints(&run(&[], &other_ids).await, false, &["member.old-2 has reached"]);
        // The old log may have continued far beyond the checkpoint that shows its revision.
        let slightly_more = format!("{again} --bump-revision=1000000005");
        assert_prints(&run(&[], &slightly_more).await, false, &["member.old-2 has reached"]);
        assert!(!member.files_dir().exists());
        wipe(member);
        assert_prints(&run(&variable, &again).await, false, &["archive has reached", advice]);
        let advised = format!("{again} {advice} --mark-compacted");
        assert_prints(&run(&variable, &advised).await, true, &["now 2000000001"]);
    });
}

#[test]
fn new_cluster_raises_the_revision_if_it_drops_voters() {
    block_on(async {
        let mut cluster = with_key(3).await;
        let before = revision(&cluster).await;
        for member in &mut cluster.members {
            has_key(member).await;
        }
        cluster.members.iter_mut().for_each(Member::kill);
        let [forced, recovered, moved] = &mut cluster.members[..] else { unreachable!() };
        let recover = |member: &Member, flag: &str| {
            raft_kv(&format!("recover --new-cluster{flag}")).arg(member.data_dir()).succeeds();
        };
        recover(moved, " --bump-revision=0");
        assert_eq!(revision_at_start(moved).await, before);
        forced.flags.extend(["--force-new-cluster", "--repeat-force-new-cluster"].map(Into::into));
        // At the second time each is the only voter. Only `recover` expects an old copy of one.
        for time in 1..=2 {
            assert_eq!(revision_at_start(forced).await, before + BILLION);
            recover(recovered, "");
            assert_eq!(revision_at_start(recovered).await, before + time * BILLION);
        }
    });
}

#[test]
fn restore_beside_an_idle_member_passes_its_failover() {
    block_on(async {
        let mut source = Site::source(Kind::RaftKv, 1, None).await;
        let file = source.path("earlier.db");
        source.succeeds(&format!("snapshot save {file}")).await;
        let mut standby = source.start_follower(1, &[]).await;
        source.kill();
        standby.succeeds("follow promote --source-lost --yes").await;
        let raised = crate::support::site::put(&standby.client("root"), "key", "value").await;
        let old = standby.cluster.members[0].files_dir();
        let disk = wal::FileDisk::open_read_only(&old).unwrap();
        until("a checkpoint has the failover", async || {
            replica::served_revision(&disk) > Some(BILLION)
        })
        .await;
        standby.kill();

        let new = standby.cluster.members[0].data_dir().with_file_name("restored");
        let output = raft_kv("snapshot restore --data-dir").arg(new).arg(file).run();
        let printed = String::from_utf8_lossy(&output.stderr);
        let after = printed.split_once("The revision is now ").expect(&printed).1;
        assert!(after.split_once(',').unwrap().0.parse::<i64>().unwrap() > raised, "{printed}");
    });
}

#[test]
fn second_restores_agree_although_their_old_directories_differ_by_a_few_writes() {
    block_on(async {
        let mut cluster = with_key(1).await;
        let saved = revision(&cluster).await;
        let restore = with_flags(&save_and_stop(&mut cluster), &cluster.members[0]);
        let old = cluster.members[0].folder.join("data.old");
        for writes in [0, 3] {
            let member = &mut cluster.members[0];
            wipe(member);
            let _ = fs::remove_dir_all(&old);
            raft_kv(&format!("{restore} --bump-revision={}", BILLION + writes)).succeeds();
            revision_at_start(member).await;
            fs::rename(member.data_dir(), &old).unwrap();
            let raised = format!("now {}", saved + 2 * BILLION);
            assert_prints(&run(&[], &restore).await, true, &[&raised]);
        }
    });
}

#[test]
fn restore_warns_of_a_directory_that_hangs_and_still_reads_the_others() {
    block_on(async {
        let mut cluster = with_key(1).await;
        let restore = with_flags(&save_and_stop(&mut cluster), &cluster.members[0]);
        let member = &mut cluster.members[0];
        wipe(member);
        raft_kv(&restore).succeeds();
        revision_at_start(member).await;
        // Opening a named pipe blocks, as on a dead mount.
        let dead = member.folder.join("dead");
        fs::create_dir(&dead).unwrap();
        for file in member.files_dir().read_dir().unwrap() {
            isolated("mkfifo").arg(dead.join(file.unwrap().file_name())).succeeds();
        }
        fs::rename(member.data_dir(), member.folder.join("data.old")).unwrap();
        let printed = ["dead, which does not respond", "now 200000000"];
        assert_prints(&run(&[], &restore).await, true, &printed);
    });
}

#[test]
fn second_recovery_passes_the_revisions_that_the_first_has_archived() {
    block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let archive = Archive::in_directory(folder.path());
        let mut cluster = archive.start_cluster(1).await;
        until_archived(&cluster, 1, "").await;
        let member = &mut cluster.members[0];
        member.kill();
        let copy = folder.path().join("copy");
        isolated("cp").arg("-a").arg(member.data_dir()).arg(&copy).succeeds();
        raft_kv("recover --new-cluster").arg(member.data_dir()).succeeds();
        member.start();
        until_archived(&cluster, BILLION + 1, "").await;

        let member = &mut cluster.members[0];
        member.kill();
        wipe(member);
        isolated("cp").arg("-a").arg(&copy).arg(member.data_dir()).succeeds();
        let recover = format!("recover --new-cluster {}", copy.display());
        let variable = [format!("ETCD_BACKUP_URL={}", archive.url)];
        assert_prints(&run(&variable, &recover).await, true, &["now 2000000001"]);
        member.flags.push("--force-new-cluster".into());
        member.start();
        wait_until_member_serves(member).await;
        assert_eq!(revision(&cluster).await, 2 * BILLION + 1);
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
