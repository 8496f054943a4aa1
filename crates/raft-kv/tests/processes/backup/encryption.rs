//! The choice between a key and an archive in clear.

use crate::support::archive::{Archive, until_archived};
use crate::support::block_on;
use crate::support::cluster::{Cluster, Member};
use crate::support::command::{Run as _, client, put, raft_kv, stdout};
use crate::support::kv::status;
use crate::support::members::{is_refused, votes, with_key};

const REFUSAL: &str = "--backup-key-file; or add --backup-unencrypted";

fn make_no_choice(member: &mut Member, archive: &Archive) {
    member.set_flag("backup-url", &archive.url);
    member.set_flag("backup-unencrypted", "false");
}

async fn assert_archives(cluster: &mut Cluster) {
    cluster.wait_until_serving().await;
    until_archived(cluster, put(cluster, "key kept").await, "").await;
}

#[test]
fn new_archive_needs_a_choice_at_a_founding_and_later() {
    block_on(async {
        let folder = tempfile::tempdir().unwrap();
        // The decision must not need the archive.
        let archive = Archive::in_directory(&folder.path().join("missing/archive"));
        let mut founder = archive.cluster(1);
        make_no_choice(&mut founder.members[0], &archive);
        is_refused(&mut founder.members[0], REFUSAL).await;
        assert!(!founder.members[0].data_dir().exists());

        let mut cluster = with_key(1).await;
        let join = cluster.members[0].peer_url();
        cluster.add().set_flag("join", &join);
        cluster.members[1].start();
        votes(&mut cluster, 1).await;
        for member in &mut cluster.members {
            member.kill();
            make_no_choice(member, &archive);
            is_refused(member, REFUSAL).await;
        }
    });
}

#[test]
fn member_that_joins_without_a_choice_begins_no_archive() {
    block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let archive = Archive::in_directory(folder.path());
        let mut cluster = with_key(1).await;
        make_no_choice(cluster.add(), &archive);
        cluster.members[1].start();
        votes(&mut cluster, 1).await;
        let joiner = &cluster.members[1];
        let id = status(&joiner.endpoint()).await.unwrap().header.unwrap().member_id;
        let logged = joiner.log().len();
        stdout(client(&cluster, &format!("move-leader {id:x}")).await);
        joiner.says(REFUSAL, logged).await;
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
    });
}

#[test]
fn archive_in_clear_continues_without_the_flag_until_it_gets_a_key() {
    block_on(async {
        let [folder, files] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let archive = Archive::in_directory(folder.path());
        let mut cluster = archive.start_cluster(1).await;
        assert_archives(&mut cluster).await;

        for event in ["restart", "restore", "forced new cluster"] {
            let member = &mut cluster.members[0];
            member.terminate();
            member.set_flag("force-new-cluster", &(event == "forced new cluster").to_string());
            if event == "restore" {
                stdout(archive.restore(member, "").await);
                // A start without the backup, as for a look at the data, changes nothing.
                member.set_flag("backup-url", "");
                member.start();
                cluster.wait_until_serving().await;
                cluster.members[0].terminate();
            }
            make_no_choice(&mut cluster.members[0], &archive);
            cluster.members[0].start();
            assert_archives(&mut cluster).await;
        }

        let join = cluster.members[0].peer_url();
        let joiner = cluster.add();
        joiner.set_flag("join", &join);
        make_no_choice(joiner, &archive);
        joiner.start();
        votes(&mut cluster, 1).await;

        let key = files.path().join("key").display().to_string();
        stdout(archive.command(&format!("keygen {key}")).await);
        cluster.members[1].terminate();
        cluster.members[1].set_flag("backup-key-file", &key);
        cluster.members[1].start();
        cluster.wait_until_serving().await;
        cluster.members[1].kill();
        cluster.members[1].remove_flag("backup-key-file");
        is_refused(&mut cluster.members[1], REFUSAL).await;
    });
}

#[test]
fn restore_of_an_encrypted_cluster_begins_no_archive_in_clear() {
    block_on(async {
        let [folder, other, files] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let (archive, new) =
            (Archive::in_directory(folder.path()), Archive::in_directory(other.path()));
        let [key, file] = ["key", "saved.db"].map(|it| files.path().join(it).display().to_string());
        stdout(archive.command(&format!("keygen {key}")).await);
        let mut cluster = archive.cluster(1);
        cluster.members[0].set_flag("backup-key-file", &key);
        cluster.members[0].start();
        assert_archives(&mut cluster).await;
        stdout(client(&cluster, &format!("snapshot save {file}")).await);
        let member = &mut cluster.members[0];
        member.terminate();
        member.remove_flag("backup-key-file");
        make_no_choice(member, &new);

        stdout(archive.restore(member, &format!("--backup-key-file={key}")).await);
        is_refused(member, REFUSAL).await;
        std::fs::remove_dir_all(member.data_dir()).unwrap();
        raft_kv("snapshot restore").arg(file).args(member.restore_flags()).succeeds();
        is_refused(member, REFUSAL).await;
    });
}

#[test]
fn member_without_a_choice_writes_to_no_empty_archive() {
    block_on(async {
        let [folder, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let mut cluster = Archive::in_directory(folder.path()).start_cluster(1).await;
        assert_archives(&mut cluster).await;
        let member = &mut cluster.members[0];
        member.terminate();
        make_no_choice(member, &Archive::in_directory(other.path()));
        let logged = member.log().len();
        member.start();
        member.says(REFUSAL, logged).await;
        assert_eq!(std::fs::read_dir(other.path()).unwrap().count(), 0);
    });
}
