//! Clients that outlive a restore or a forced new cluster: the terms that they have seen, and their
//! tokens.

use std::fs;
use std::path::Path;

use proto::etcdserverpb as pb;

use super::replace_leader;
use crate::support::archive::{Archive, until_archived};
use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind, Member, connect, wait_until_member_serves};
use crate::support::command::{Run as _, assert_prints, client, raft_kv, run, stdout};
use crate::support::store::{all_keys, put, until};

/// Replaces the data directory of a member with `raft-kv WORDS`, and starts the member.
fn restore(member: &mut Member, words: &str) {
    member.kill();
    fs::remove_dir_all(member.data_dir()).unwrap();
    raft_kv(words).env_clear().args(member.restore_flags()).succeeds();
    member.start();
}

/// Saves a snapshot, and returns the words that restore it.
fn save(member: &Member) -> String {
    let file = member.folder.join("snapshot");
    let mut save = raft_kv("--user=root:secret snapshot save");
    save.env_clear().endpoints(&[member.endpoint()]).arg(&file).succeeds();
    format!("snapshot restore {}", file.display())
}

/// Returns the cluster id and the term of a linearizable read.
async fn id_and_term(member: &mut Member) -> (u64, u64) {
    wait_until_member_serves(member).await;
    let header = connect(member).range(all_keys()).await.unwrap().header.unwrap();
    (header.cluster_id, header.raft_term)
}

async fn assert_term_has_risen(member: &mut Member, before: (u64, u64)) {
    let after = id_and_term(member).await;
    assert!(after.0 == before.0 && after.1 > before.1, "from {before:?} to {after:?}");
}

#[test]
fn term_rises_with_each_restore_of_a_snapshot_or_an_archive() {
    block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let url = format!("--backup-url=file://{}", folder.path().display());
        let mut cluster = Cluster::start(Kind::RaftKv, 3, &[&url]).await;
        until_archived(&cluster, 1, "").await;
        let snapshot = save(&cluster.members[0]);
        put(&connect(&cluster.members[0]), "later", 1).await.unwrap();
        until_archived(&cluster, 2, "").await;
        let history = Archive::in_directory(folder.path()).histories().await.remove(0);
        let newest =
            format!("backup restore {url} --history={}", history["name"].as_str().unwrap());
        for (name, succeeds, text) in
            [("m1", true, "one member"), ("m2", false, "separate cluster")]
        {
            let alone = cluster.members[0].folder.join(format!("{name}-alone"));
            let words = format!("{newest} --name={name} --data-dir={}", alone.display());
            assert_prints(&run(&[], &words).await, succeeds, &[text]);
        }
        let Member { folder: second, peer_port, .. } = &cluster.members[1];
        let unnamed = format!(
            "{newest} --initial-advertise-peer-urls=http://127.0.0.1:{peer_port} --data-dir={}",
            second.join("unnamed").display()
        );
        assert_prints(&run(&[], &unnamed).await, false, &["separate cluster"]);
        for words in [&newest, &format!("{newest} --to-revision=1"), &snapshot, &snapshot] {
            // With the same revisions, only the terms tell these restores apart.
            let words = &format!("{words} --bump-revision=0");
            replace_leader(&mut cluster).await;
            let before = id_and_term(&mut cluster.members[0]).await;
            cluster.members.iter_mut().for_each(Member::kill);
            cluster.members[..2].iter_mut().for_each(|member| restore(member, words));
            assert_term_has_risen(&mut cluster.members[0], before).await;
            // This member begins in a later term than the running leader, with a shorter log.
            restore(&mut cluster.members[2], words);
            assert_term_has_risen(&mut cluster.members[2], before).await;
        }
        // A --force-new-cluster that has stayed in the flags must not expel the other founders.
        cluster.members.iter_mut().for_each(Member::kill);
        cluster.members[0].flags.push("--force-new-cluster".to_owned());
        cluster.members.iter_mut().for_each(|member| restore(member, &snapshot));
        cluster.wait_until_serving().await;
        let first = raft_kv_client::Client::new([cluster.members[0].endpoint()]).unwrap();
        assert_eq!(first.member_list(true).await.unwrap().members.len(), 3);
    });
}

#[test]
fn term_rises_when_the_survivor_of_a_forced_cluster_has_missed_elections() {
    block_on(async {
        let mut cluster = Cluster::start(Kind::RaftKv, 3, &[]).await;
        cluster.members[0].kill();
        let mut before = (0, 0);
        for _ in 0..4 {
            before = id_and_term(&mut cluster.members[1]).await;
            cluster.members.iter_mut().for_each(Member::kill);
            cluster.members[1..].iter_mut().for_each(Member::start);
        }
        force_first_member(&mut cluster);
        assert_term_has_risen(&mut cluster.members[0], before).await;
        cluster.add().start();
        assert_term_has_risen(&mut cluster.members[3], before).await;
    });
}

fn force_first_member(cluster: &mut Cluster) {
    cluster.members.iter_mut().for_each(Member::kill);
    cluster.members[0].flags.push("--force-new-cluster".to_owned());
    cluster.members[0].start();
}

const ENABLE: [&str; 3] = ["user add root:secret", "user grant-role root root", "auth enable"];
const MORE_REVISIONS: [&str; 3] = ["role add x", "role add y", "role add z"];

/// A JWT with only etcd's claims, `{"revision":6,"username":"root"}`, signed with [`JWT_SECRET`].
const ETCD_TOKEN: &str = "eyJhbGciOiJIUzI1NiJ9.eyJyZXZpc2lvbiI6NiwidXNlcm5hbWUiOiJyb290In0.\
                          XclV2GnE_O17js7fZp8k19hMY3p-5q4jmUxX95xFYHg";
const JWT_SECRET: &str = "a shared secret";

fn jwt_flag(key: &Path) -> String {
    fs::write(key, JWT_SECRET).unwrap();
    format!("--auth-token=jwt,sign-method=HS256,ttl=1h,priv-key={}", key.display())
}

async fn as_root(cluster: &Cluster, commands: &[&str]) {
    for words in commands {
        stdout(client(cluster, &format!("--user=root:secret {words}")).await);
    }
}

async fn login(member: &Member) -> String {
    until("root logs in", async || connect(member).login("root", "secret").await.is_ok()).await;
    connect(member).login("root", "secret").await.unwrap()
}

/// Sets the password of root at the first member. Asserts that the tokens have ended, and stay so
/// while the auth revision catches up.
async fn assert_new_password_ends(cluster: &Cluster, tokens: &[String]) {
    let member = &cluster.members[0];
    let (name, password) = ("root".to_owned(), "secret".to_owned());
    let change = pb::AuthUserChangePasswordRequest { name, password, ..Default::default() };
    let root = connect(member).with_token(&login(member).await);
    root.typed::<()>("/etcdserverpb.Auth/UserChangePassword", &change).await.unwrap();
    for words in MORE_REVISIONS {
        as_root(cluster, &[words]).await;
        for token in tokens {
            let refused = put(&connect(member).with_token(token), "key", 1).await.expect_err(token);
            // Clients log in again after either error.
            let texts = ["invalid auth token", "revision of auth store is old"];
            assert!(texts.iter().any(|text| refused.message().ends_with(text)), "{refused}");
        }
    }
}

#[test]
fn jwts_from_before_each_restore_do_not_outlive_a_new_password() {
    block_on(async {
        let key = tempfile::NamedTempFile::new().unwrap();
        let flags = [&jwt_flag(key.path()), "--bcrypt-cost=4"];
        // The snapshot is taken with authentication enabled, or before the first user.
        for (saved, lost) in [ENABLE.split_at(3), ENABLE.split_at(0)] {
            let mut cluster = Cluster::start(Kind::RaftKv, 1, &flags).await;
            as_root(&cluster, saved).await;
            let snapshot = save(&cluster.members[0]);
            as_root(&cluster, &[lost, &MORE_REVISIONS].concat()).await;
            put(&connect(&cluster.members[0]).with_token(ETCD_TOKEN), "key", 1).await.unwrap();
            let mut tokens = vec![ETCD_TOKEN.to_owned()];
            for _ in 0..2 {
                tokens.push(login(&cluster.members[0]).await);
                restore(&mut cluster.members[0], &snapshot);
                if saved.is_empty() {
                    cluster.wait_until_serving().await;
                    as_root(&cluster, lost).await;
                }
                assert_new_password_ends(&cluster, &tokens).await;
            }
        }
    });
}

#[test]
fn tokens_from_before_a_forced_cluster_do_not_outlive_a_new_password() {
    block_on(async {
        let key = tempfile::NamedTempFile::new().unwrap();
        for kind in ["--auth-token=simple", &jwt_flag(key.path())] {
            let mut cluster = Cluster::start(Kind::RaftKv, 3, &[kind, "--bcrypt-cost=4"]).await;
            as_root(&cluster, &ENABLE).await;
            login(&cluster.members[0]).await;
            cluster.members[0].terminate();
            as_root(&cluster, &MORE_REVISIONS).await;
            let tokens = [login(&cluster.members[1]).await, ETCD_TOKEN.to_owned()];
            force_first_member(&mut cluster);
            assert_new_password_ends(&cluster, &tokens).await;
        }
    });
}

#[test]
fn second_restore_of_the_same_state_wins_over_a_member_of_the_first() {
    block_on(async {
        let mut cluster = Cluster::start(Kind::RaftKv, 3, &[]).await;
        let file = cluster.folder().join("snapshot").display().to_string();
        raft_kv("snapshot save").arg(&file).endpoints(&cluster.endpoints()[..1]).succeeds();
        let words = format!("snapshot restore {file}");
        cluster.members.iter_mut().for_each(Member::kill);
        cluster.members.iter_mut().for_each(|member| restore(member, &words));
        cluster.wait_until_serving().await;
        put(&connect(&cluster.members[2]), "bad", 1).await.unwrap();
        cluster.members[..2].iter_mut().for_each(Member::kill);
        let status = async || crate::support::kv::status(&cluster.members[2].endpoint()).await;
        until("m3 has no leader", async || status().await.is_some_and(|it| it.leader == 0)).await;

        let logged = cluster.members[0].log().len();
        cluster.members[0].flags.push("--force-new-cluster".to_owned());
        restore(&mut cluster.members[0], &words);
        cluster.members[0].says("already been bootstrapped", logged).await;
        restore(&mut cluster.members[1], &words);
        wait_until_member_serves(&mut cluster.members[0]).await;
        assert_eq!(connect(&cluster.members[0]).range(all_keys()).await.unwrap().count, 0);
        assert!(!cluster.members[2].ends().await.success());
    });
}

#[test]
fn cluster_without_the_key_begins_no_history_beside_an_encrypted_one() {
    block_on(async {
        let (folder, keys) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (archive, key) = (Archive::in_directory(folder.path()), keys.path().join("key"));
        stdout(archive.command(&format!("keygen {}", key.display())).await);
        let mut encrypted = archive.cluster(1);
        encrypted.members[0].set_flag("backup-key-file", &key.to_string_lossy());
        encrypted.members[0].start();
        until_archived(&encrypted, 1, "").await;
        let other = archive.start_cluster(1).await;
        let status = async || crate::support::archive::status(&other, "").await;
        until("the backup fails", async || status().await["state"] == "failing").await;
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    });
}
