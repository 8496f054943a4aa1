//! Continuous backup to a directory, and the commands that list, verify and restore it.

use std::fs;
use std::time::SystemTime;

use splitmix64::SplitMix64;

use super::{kill_uploaders, objects};
use crate::support::archive::{Archive, assert_restorable, status, until_archived};
use crate::support::cluster::{Member, connect};
use crate::support::command::{assert_prints, client, put, stdout};
use crate::support::store::until;
use crate::support::writers::start_load;
use crate::support::{block_on, seed};

const ROOT: &str = "--user=root:secret";

fn unix_second() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs()
}

#[test]
fn random_revisions_restore_to_the_clusters_hash_after_leader_kills() {
    block_on(async {
        let (folder, random) =
            (tempfile::tempdir().unwrap(), &mut SplitMix64::new(seed("backup::directory")));
        let archive = Archive::in_directory(folder.path());
        let mut cluster = archive.start_cluster(3).await;
        until_archived(&cluster, 1, "").await;
        let load = start_load(&cluster, random);
        kill_uploaders(&mut cluster, 2, random).await;
        drop(load);
        assert_restorable((&archive, &cluster), 2, random).await;
    });
}

#[test]
fn restored_cluster_keeps_users_refuses_old_tokens_and_begins_a_history() {
    block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let archive = Archive::in_directory(folder.path());
        let mut cluster = archive.start_cluster(3).await;
        until_archived(&cluster, 1, "").await;
        for words in ["user add root:secret", "user grant-role root root", "auth enable"] {
            stdout(client(&cluster, words).await);
        }
        let last = put(&cluster, &format!("{ROOT} key old")).await;
        let token = connect(&cluster.members[0]).login("root", "secret").await.unwrap();
        until_archived(&cluster, last, ROOT).await;
        cluster.members.iter_mut().for_each(Member::kill);
        let old = archive.histories().await.remove(0);

        for member in &cluster.members {
            assert_prints(&archive.restore(member, "").await, true, &["each of the 3 members"]);
        }
        cluster.members.iter_mut().for_each(Member::start);
        for member in &cluster.members {
            let connection = connect(member);
            until("root logs in", async || connection.login("root", "secret").await.is_ok()).await;
            let refused = connection.with_token(&token).hash_kv(0).await.unwrap_err();
            assert_eq!(refused.message(), "etcdserver: invalid auth token");
        }
        assert_eq!(stdout(client(&cluster, &format!("{ROOT} get key")).await), "key\nold\n");
        let bumped = put(&cluster, &format!("{ROOT} key new")).await;
        assert!(bumped > last + 1_000_000_000_000);
        until_archived(&cluster, bumped, ROOT).await;

        let histories = archive.histories().await;
        assert!(histories.len() == 2 && histories.contains(&old), "{histories:?}");
        let ends = [last, bumped].map(|revision| format!("ok, revision {revision},"));
        assert_prints(&archive.command("verify").await, true, &[&ends[0], &ends[1]]);
        let (member, name) = (&mut cluster.members[0], old["name"].as_str().unwrap());
        member.kill();
        let listed = ["--history", name, &format!("to revision {bumped} (")];
        assert_prints(&archive.restore(member, "").await, false, &listed);
        assert_prints(&archive.restore(member, "--history=other").await, false, &listed);
        let chosen = archive.restore(member, &format!("--history={name}")).await;
        assert_prints(&chosen, true, &[&format!("at revision {last} into")]);
    });
}

#[test]
fn absent_archive_is_reported_and_has_no_gap_after_its_return() {
    block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let [path, away] = ["archive", "away"].map(|name| folder.path().join(name));
        fs::create_dir(&path).unwrap();
        let archive = Archive::in_directory(&path);
        let cluster = archive.start_cluster(1).await;
        until_archived(&cluster, put(&cluster, "before 1").await, "").await;
        assert_prints(&client(&cluster, "backup status").await, true, &["running"]);

        fs::rename(&path, &away).unwrap();
        put(&cluster, "meanwhile 2").await;
        until("uploads fail", async || status(&cluster, "").await["state"] == "failing").await;
        assert_prints(&client(&cluster, "backup status").await, false, &["failing", "error:"]);
        assert_prints(&archive.command("list").await, false, &["check --backup-url"]);
        assert!(!path.exists(), "the member has created the archive's directory");

        fs::rename(&away, &path).unwrap();
        assert_restorable((&archive, &cluster), 1, &mut SplitMix64::new(seed("backup::directory")))
            .await;
    });
}

#[test]
fn directory_that_cannot_be_created_is_reported_and_created_after_the_repair() {
    block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let parent = folder.path().join("parent");
        fs::write(&parent, "").unwrap();
        let cluster = Archive::in_directory(&parent.join("archive")).start_cluster(1).await;
        until("uploads fail", async || status(&cluster, "").await["state"] == "failing").await;
        assert_prints(&client(&cluster, "status").await, false, &["cannot create"]);
        fs::remove_file(&parent).unwrap();
        fs::create_dir(&parent).unwrap();
        until_archived(&cluster, put(&cluster, "key value").await, "").await;
    });
}

#[test]
fn missing_or_corrupt_object_fails_verify_and_restore() {
    block_on(async {
        let [folder, scratch] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let archive = Archive::in_directory(folder.path());
        let mut cluster = archive.start_cluster(1).await;
        for value in 0..4 {
            until_archived(&cluster, put(&cluster, &format!("key {value}")).await, "").await;
        }
        let member = &mut cluster.members[0];
        member.kill();
        let verify = format!("verify --scratch-dir={}", scratch.path().display());
        let segments = objects(folder.path(), "log");
        let (segment, base) = (&segments[segments.len() - 2], &objects(folder.path(), "base")[0]);
        for (object, if_missing) in [(segment, "an object is missing"), (base, "no base")] {
            let whole = fs::read(object).unwrap();
            let mut flipped = whole.clone();
            flipped[whole.len() / 2] ^= 1;
            let name = object.file_name().unwrap().to_str().unwrap();
            for (content, fault) in [(Some(flipped), name), (None, if_missing)] {
                content
                    .map_or_else(|| fs::remove_file(object), |it| fs::write(object, it))
                    .unwrap();
                assert_prints(&archive.command(&verify).await, false, &[fault]);
                assert_prints(&archive.restore(member, "").await, false, &[fault]);
                assert!(!member.data_dir().exists());
            }
            fs::write(object, whole).unwrap();
        }
        let repaired = archive.command(&format!("{verify} -w json")).await;
        assert_prints(&repaired, true, &[r#""revision":5"#]);
        assert_eq!(fs::read_dir(scratch.path()).unwrap().count(), 0);
    });
}

#[test]
fn time_names_the_same_state_for_get_and_restore() {
    block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let archive = Archive::in_directory(folder.path());
        let mut cluster = archive.start_cluster(1).await;
        let old = put(&cluster, "key old").await;
        until_archived(&cluster, old, "").await;
        let second = unix_second() + 1;
        until("the next second begins", async || unix_second() >= second).await;
        until_archived(&cluster, put(&cluster, "key new").await, "").await;
        let time = archive::format_time(second);
        assert_eq!(stdout(client(&cluster, &format!("get key --at={time}")).await), "key\nold\n");

        let (member, after_end) = (&mut cluster.members[0], unix_second() + 2);
        member.kill();
        let early = archive.restore(member, "--to-time=2020-01-01T00:00:00Z").await;
        assert_prints(&early, false, &["before the oldest state"]);
        until("the archive's end has passed", async || unix_second() >= after_end).await;
        let late = format!("--to-time={}", archive::format_time(after_end));
        let texts = ["before the requested time", &format!("at revision {} into", old + 1)];
        assert_prints(&archive.restore(member, &late).await, true, &texts);
        let restored = archive.restore(member, &format!("--to-time={time}")).await;
        assert_prints(&restored, true, &[&format!("at revision {old} into")]);
        member.start();
        cluster.wait_until_serving().await;
        assert_eq!(stdout(client(&cluster, "get key").await), "key\nold\n");
    });
}

#[test]
fn restart_without_the_mount_fails_the_backup_until_it_returns() {
    block_on(async {
        let mount = tempfile::tempdir().unwrap();
        let (path, away) = (mount.path().join("archive"), mount.path().join("away"));
        let mut cluster = Archive::in_directory(&path).start_cluster(1).await;
        until_archived(&cluster, 1, "").await;
        cluster.members[0].kill();
        fs::rename(&path, &away).unwrap();
        cluster.members[0].start();
        cluster.wait_until_serving().await;
        until("the backup fails", async || status(&cluster, "").await["state"] == "failing").await;
        assert_prints(&client(&cluster, "backup status").await, false, &["mount its volume"]);
        assert!(!path.exists());
        fs::rename(&away, &path).unwrap();
        until_archived(&cluster, put(&cluster, "key value").await, "").await;
    });
}

#[test]
fn emptied_directory_gets_a_new_backup_only_with_the_flag_unlike_a_new_url() {
    block_on(async {
        let [mount, other, away] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let mut cluster = Archive::in_directory(mount.path()).start_cluster(1).await;
        until_archived(&cluster, 1, "").await;
        for is_restarted in [false, true] {
            if is_restarted {
                cluster.members[0].kill();
                cluster.members[0].start();
                cluster.wait_until_serving().await;
            } else {
                for entry in Vec::from_iter(mount.path().read_dir().unwrap().flatten()) {
                    fs::rename(entry.path(), away.path().join(entry.file_name())).unwrap();
                }
            }
            let error = async || status(&cluster, "").await["error"].to_string();
            until("the backup fails", async || error().await.contains("--backup-begin-again"))
                .await;
        }
        let new_url = Archive::in_directory(other.path()).url;
        for (flag, value) in [("backup-begin-again", "true"), ("backup-url", &new_url)] {
            let member = &mut cluster.members[0];
            member.kill();
            member.remove_flag("backup-begin-again");
            member.set_flag(flag, value);
            member.start();
            cluster.wait_until_serving().await;
            until_archived(&cluster, put(&cluster, "key value").await, "").await;
        }
    });
}

#[test]
fn state_from_before_authentication_serves_only_after_a_decision() {
    block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let archive = Archive::in_directory(folder.path());
        let mut cluster = archive.start_cluster(1).await;
        let open = put(&cluster, "key old").await;
        assert_prints(&client(&cluster, "auth enable").await, false, &["root"]);
        until_archived(&cluster, put(&cluster, "key newer").await, "").await;
        let early = format!("restore --data-dir={}", cluster.folder().join("early").display());
        assert!(
            !String::from_utf8_lossy(&archive.command(&early).await.stderr).contains("NEEDS_AUTH")
        );
        for words in ["user add root:secret", "user grant-role root root", "auth enable"] {
            stdout(client(&cluster, words).await);
        }
        until_archived(&cluster, put(&cluster, &format!("{ROOT} key new")).await, ROOT).await;
        let history = archive.histories().await[0]["name"].as_str().unwrap().to_owned();
        let flags = format!("--history={history} --to-revision={open}");
        for has_password in [true, false] {
            let member = &mut cluster.members[0];
            member.kill();
            member.remove_flag("root-password");
            assert_prints(&archive.restore(member, &flags).await, true, &["NEEDS_AUTH"]);
            crate::support::members::is_refused(member, "turned authentication on").await;
            if has_password {
                member.set_flag("root-password", "secret");
            } else {
                fs::remove_file(member.files_dir().join("NEEDS_AUTH")).unwrap();
            }
            let logged = member.log().len();
            member.start();
            member.says("ready to serve", logged).await;
            assert!(!member.files_dir().join("NEEDS_AUTH").exists());
            assert_eq!(client(&cluster, "get key").await.status.success(), !has_password);
        }
    });
}
