//! Members with their own flags that are restored alone, and find the others through `--join`.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::net::{TcpListener, TcpSocket};

use crate::support::archive::Archive;
use crate::support::cluster::{Cluster, Kind, Member, wait_until_member_serves};
use crate::support::command::{Run as _, client, put, raft_kv, stdout};
use crate::support::distant;
use crate::support::store::until;

async fn save(cluster: &Cluster, name: &str) -> PathBuf {
    let file = cluster.folder().join(name);
    stdout(client(cluster, &format!("snapshot save {}", file.display())).await);
    file
}

fn set_join(members: &mut [Member], url: fn(&Member) -> String) {
    let urls = Vec::from_iter(members.iter().map(url)).join(",");
    for member in members {
        member.remove_flag("initial-cluster");
        member.remove_flag("initial-cluster-state");
        member.set_flag("join", &urls);
    }
}

fn restore_alone(member: &Member, file: &Path) {
    restore_alone_with(member, file, "");
}

fn restore_alone_with(member: &Member, file: &Path, flags: &str) {
    let _ = fs::remove_dir_all(member.data_dir());
    let alone = format!("--initial-cluster={}={}", member.name, member.peer_url());
    let restore = format!("snapshot restore {flags}");
    raft_kv(restore.trim()).arg(file).args(member.restore_flags()).arg(alone).succeeds();
}

/// Starts a member, and checks that it exits with this text.
async fn assert_refuses(member: &mut Member, text: &str) {
    member.start();
    assert!(!member.ends().await.success());
    assert!(member.log().contains(text), "{}", member.log());
}

#[tokio::test]
async fn restored_member_does_not_wait_for_the_client_port_of_one_that_wants_to_join() {
    let source = Cluster::start(Kind::under_test(), 1, &[]).await;
    let mut cluster = Cluster::new(Kind::under_test(), 2, &[]);
    set_join(&mut cluster.members, Member::endpoint);
    restore_alone(&cluster.members[0], &save(&source, "saved.db").await);
    cluster.members[1].start();
    cluster.members[1].says("cannot join the cluster yet", 0).await;
    cluster.members[0].start();
    cluster.wait_until_serving().await;
    assert_eq!(stdout(client(&cluster, "member list").await).lines().count(), 2);
}

#[tokio::test]
async fn restored_member_does_not_wait_for_itself_behind_a_proxy() {
    let mut cluster = Cluster::start(Kind::under_test(), 1, &[]).await;
    put(&cluster, "greeting hello").await;
    let file = save(&cluster, "saved.db").await;
    let (member, proxy) =
        (&mut cluster.members[0], TcpListener::bind("127.0.0.1:0").await.unwrap());
    member.kill();
    set_join(std::slice::from_mut(member), Member::peer_url);
    member.set_flag("join", &format!("http://{}", proxy.local_addr().unwrap()));
    tokio::spawn(distant::serve(proxy, member.peer_port, Duration::ZERO));
    restore_alone(member, &file);
    member.start();
    wait_until_member_serves(member).await;
    assert!(stdout(client(&cluster, "get greeting").await).contains("hello"));
}

#[tokio::test]
async fn old_member_with_the_same_cluster_id_and_users_does_not_start_beside_a_restored_one() {
    let mut cluster = Cluster::start(Kind::under_test(), 1, &[]).await;
    let file = save(&cluster, "saved.db").await;
    cluster.add();
    set_join(&mut cluster.members, Member::peer_url);
    cluster.members[1].start();
    cluster.wait_until_serving().await;
    stdout(client(&cluster, "member wait m2").await);
    cluster.members.iter_mut().for_each(Member::kill);

    restore_alone(&cluster.members[0], &file);
    cluster.members[0].start();
    wait_until_member_serves(&mut cluster.members[0]).await;
    for words in ["user add root:secret", "user grant-role root root", "auth enable"] {
        raft_kv(words).endpoints(&cluster.endpoints()[..1]).succeeds();
    }
    assert_refuses(&mut cluster.members[1], "was restored as another cluster").await;
    assert!(cluster.members[0].is_running());
}

#[tokio::test]
async fn member_that_was_restored_from_other_data_does_not_join() {
    let source = Cluster::start(Kind::under_test(), 1, &[]).await;
    let mut cluster = Cluster::new(Kind::under_test(), 2, &[]);
    set_join(&mut cluster.members, Member::peer_url);
    for member in &cluster.members {
        put(&source, "greeting hello").await;
        restore_alone(member, &save(&source, "saved.db").await);
    }
    cluster.members[0].start();
    wait_until_member_serves(&mut cluster.members[0]).await;
    let text = "from other data (revision 1000000002 there, and 1000000003 here)";
    assert_refuses(&mut cluster.members[1], text).await;
}

#[tokio::test]
async fn member_that_was_restored_under_the_name_of_a_running_one_does_not_join() {
    let source = Cluster::start(Kind::under_test(), 1, &[]).await;
    let file = save(&source, "saved.db").await;
    let [mut first, mut second] = [(); 2].map(|()| Cluster::new(Kind::under_test(), 1, &[]));
    let (running, twin) = (&mut first.members[0], &mut second.members[0]);
    set_join(std::slice::from_mut(twin), Member::peer_url);
    twin.set_flag("join", &running.peer_url());
    restore_alone(running, &file);
    restore_alone(twin, &file);
    running.start();
    wait_until_member_serves(running).await;
    assert_refuses(twin, "another cluster runs at").await;
}

#[tokio::test]
async fn restored_member_keeps_the_writes_of_its_first_run_beside_another_restored_one() {
    let source = Cluster::start(Kind::under_test(), 1, &[]).await;
    let file = save(&source, "saved.db").await;
    let mut cluster = Cluster::new(Kind::under_test(), 2, &[]);
    set_join(&mut cluster.members, Member::peer_url);
    cluster.members.iter().for_each(|member| restore_alone(member, &file));
    let [written, other] = &mut cluster.members[..] else { unreachable!() };
    written.start();
    wait_until_member_serves(written).await;
    raft_kv("put own value").endpoints(&[written.endpoint()]).succeeds();
    written.kill();
    other.start();
    wait_until_member_serves(other).await;
    written.start();
    wait_until_member_serves(written).await;
    assert!(stdout(raft_kv("get own").endpoints(&[written.endpoint()]).run()).contains("value"));
}

/// Restores two members alone, of which only the `repeated` one has the directory of an earlier
/// restore of an earlier state. Starts the first member.
async fn restore_again(mut cluster: Cluster, repeated: usize) -> Cluster {
    let source = Cluster::start(Kind::under_test(), 1, &[]).await;
    let file = save(&source, "saved.db").await;
    set_join(&mut cluster.members, Member::peer_url);
    let member = &mut cluster.members[repeated];
    restore_alone(member, &file);
    member.start();
    wait_until_member_serves(member).await;
    member.terminate();
    fs::rename(member.data_dir(), member.folder.join("data.old")).unwrap();
    put(&source, "key value").await;
    let file = save(&source, "later.db").await;
    cluster.members.iter().for_each(|member| restore_alone(member, &file));
    cluster.members[0].start();
    wait_until_member_serves(&mut cluster.members[0]).await;
    cluster
}

#[tokio::test]
async fn restored_member_does_not_join_at_revisions_that_its_old_directory_has_used() {
    let folder = tempfile::tempdir().unwrap();
    let with_archive = Archive::in_directory(folder.path()).cluster(2);
    for cluster in [Cluster::new(Kind::under_test(), 2, &[]), with_archive] {
        let mut cluster = restore_again(cluster, 1).await;
        let text = "used before (revision 1000000002 there, and 2000000002 here)";
        cluster.members[1].start();
        cluster.members[1].says(text, 0).await;
        assert!(!cluster.members[1].ends().await.success());
    }
}

#[tokio::test]
async fn restored_member_joins_at_a_higher_revision_or_one_that_it_has_not_used() {
    for repeated in [0, 1] {
        let mut cluster = restore_again(Cluster::new(Kind::under_test(), 2, &[]), repeated).await;
        // Its revision may as well be higher because of the other member's uploads.
        let _ = fs::remove_dir_all(cluster.members[1].folder.join("data.old"));
        cluster.members[1].start();
        cluster.wait_until_serving().await;
        assert_eq!(stdout(client(&cluster, "member list").await).lines().count(), 2);
    }
}

#[tokio::test]
async fn restored_member_joins_at_its_own_revision_although_its_old_directory_has_reached_it() {
    let source = Cluster::start(Kind::under_test(), 1, &[]).await;
    put(&source, "key value").await;
    let file = save(&source, "saved.db").await;
    let mut cluster = Cluster::new(Kind::under_test(), 2, &[]);
    set_join(&mut cluster.members, Member::peer_url);
    let restore_and_start = async |member: &mut Member| {
        restore_alone_with(member, &file, "--bump-revision=0");
        member.start();
        wait_until_member_serves(member).await;
    };
    let late = &mut cluster.members[1];
    restore_and_start(late).await;
    late.terminate();
    fs::rename(late.data_dir(), late.folder.join("data.old")).unwrap();
    for member in &mut cluster.members {
        restore_and_start(member).await;
    }
    assert_eq!(stdout(client(&cluster, "member list").await).lines().count(), 2);
}

#[tokio::test]
async fn late_restored_member_joins_one_whose_directory_is_beside_its_own() {
    let source = Cluster::start(Kind::under_test(), 1, &[]).await;
    let file = save(&source, "saved.db").await;
    let mut cluster = Cluster::new(Kind::under_test(), 2, &[]);
    set_join(&mut cluster.members, Member::peer_url);
    let beside = cluster.members[0].folder.join("beside");
    cluster.members[1].set_flag("data-dir", beside.to_str().unwrap());
    for member in &mut cluster.members {
        restore_alone(member, &file);
        member.start();
        wait_until_member_serves(member).await;
    }
    assert_eq!(stdout(client(&cluster, "member list").await).lines().count(), 2);
}

#[tokio::test]
async fn restored_member_waits_for_one_without_data_instead_of_being_excluded() {
    let mut cluster = Cluster::start(Kind::under_test(), 1, &[]).await;
    let file = save(&cluster, "saved.db").await;
    // This founder responds like a member that has joined, and still waits for its checkpoint.
    let mut other = Cluster::new(Kind::under_test(), 2, &[]);
    let (member, empty) = (&mut cluster.members[0], &mut other.members[0]);
    empty.start();
    empty.says("cannot reach peer", 0).await;
    member.kill();
    set_join(std::slice::from_mut(member), Member::peer_url);
    member.set_flag("join", &empty.peer_url());
    restore_alone(member, &file);
    member.start();
    member.says("waits for the process at", 0).await;
    empty.kill();
    wait_until_member_serves(member).await;
}

#[tokio::test]
async fn restored_members_that_meet_later_keep_the_one_with_writes_unless_its_revision_is_lower() {
    let source = Cluster::start(Kind::under_test(), 1, &[]).await;
    let lease = stdout(client(&source, "lease grant 2").await);
    put(&source, &format!("leased value --lease={}", lease.split(' ').nth(1).unwrap())).await;
    let file = save(&source, "saved.db").await;
    // The first member writes a key, and the second one a role.
    let [writes, reads] = [["put own value", "role add own"], ["get own", "role list"]];
    for (writers, first_bump, is_split) in [
        (&[][..], 1000, false),
        (&[0], 1000, false),
        (&[1], 1000, false),
        (&[0, 1], 1000, true),
        (&[0], 1500, false),
        (&[1], 1500, true),
    ] {
        let mut cluster = Cluster::new(Kind::under_test(), 2, &[]);
        set_join(&mut cluster.members, Member::peer_url);
        // These ports refuse connections until they listen.
        let links = [(); 2].map(|()| TcpSocket::new_v4().unwrap());
        for ((member, link), bump) in cluster.members.iter_mut().zip(&links).zip([first_bump, 1000])
        {
            link.bind(([127, 0, 0, 1], 0).into()).unwrap();
            member.set_flag("join", &format!("http://{}", link.local_addr().unwrap()));
            restore_alone_with(member, &file, &format!("--bump-revision={bump} --mark-compacted"));
            member.start();
            wait_until_member_serves(member).await;
        }
        let at = |n: usize, words: &str| {
            stdout(raft_kv(words).endpoints(&[cluster.members[n].endpoint()]).run())
        };
        until("the lease ends", async || (0..2).all(|n| at(n, "get leased").is_empty())).await;
        writers.iter().for_each(|n| drop(at(*n, writes[*n])));
        for (other, link) in cluster.members.iter().rev().zip(links) {
            tokio::spawn(distant::serve(link.listen(16).unwrap(), other.peer_port, Duration::ZERO));
        }
        let joins = || cluster.members.iter().filter(|it| it.log().contains("joining it")).count();
        if !is_split {
            let is_ready_again = |it: &Member| it.log().matches("ready to serve").count() == 2;
            until("one has joined", async || cluster.members.iter().any(is_ready_again)).await;
            assert_eq!(at(0, "member list").lines().count(), 2);
        } else {
            for member in &cluster.members {
                member.says("--join leads to another cluster", 0).await;
            }
        }
        assert_eq!(joins(), usize::from(!is_split));
        for n in writers {
            assert!(at(*n, reads[*n]).contains("own"));
        }
    }
}
