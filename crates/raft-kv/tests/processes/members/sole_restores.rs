//! Members with their own flags that are restored alone, and find the others through `--join`.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::net::{TcpListener, TcpSocket};

use crate::support::archive::Archive;
use crate::support::cluster::{Cluster, Kind, Member, wait_until_member_serves};
use crate::support::command::{Run as _, assert_prints, client, put, raft_kv, stdout};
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

async fn start_waiting(member: &mut Member) {
    let logged = member.log().len();
    member.start();
    member.says("ready to serve", logged).await;
}

fn at(member: &Member, words: &str) -> std::process::Output {
    raft_kv(words).endpoints(&[member.endpoint()]).run()
}

/// Checks that a command fails, and says why. It retries until its timeout.
async fn assert_waits(member: &Member, words: &str) {
    let is_refused = async || {
        let output = at(member, &format!("{words} --command-timeout=500ms"));
        assert!(!output.status.success(), "{words}");
        String::from_utf8_lossy(&output.stderr).contains("serves no keys")
    };
    until(words, is_refused).await;
}

/// Returns the status code of a page.
async fn code_of(member: &Member, path: &str) -> String {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let address = member.endpoint().replace("http://", "");
    let (mut stream, mut line) = (tokio::net::TcpStream::connect(address).await.unwrap(), [0; 12]);
    stream
        .write_all(format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n").as_bytes())
        .await
        .unwrap();
    stream.read_exact(&mut line).await.unwrap();
    String::from_utf8_lossy(&line[9..]).into_owned()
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
    restore_alone_with(member, &file, "--planned-members=1");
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

    restore_alone_with(&cluster.members[0], &file, "--planned-members=1");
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
    start_waiting(&mut cluster.members[0]).await;
    let text = "was not restored from the same data";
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
    assert_refuses(twin, "already has a member of this name").await;
}

#[tokio::test]
async fn restored_member_serves_expires_and_uploads_only_with_a_majority_until_all_have_joined() {
    let source = Cluster::start(Kind::under_test(), 1, &[]).await;
    let lease = stdout(client(&source, "lease grant 3").await);
    put(&source, &format!("leased value --lease={}", lease.split(' ').nth(1).unwrap())).await;
    let file = save(&source, "saved.db").await;
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Archive::in_directory(folder.path()).cluster(3);
    set_join(&mut cluster.members, Member::peer_url);
    let [first, second, third] = &mut cluster.members[..] else { unreachable!() };
    restore_alone(first, &file);
    start_waiting(first).await;
    for words in [
        "get leased --consistency=s",
        "put key value",
        "role add own",
        "backup now",
        "quota set a --keys=1",
    ] {
        assert_waits(first, words).await;
    }
    assert_prints(
        &at(first, "status"),
        false,
        &["2 of the 3", &second.peer_url(), &third.peer_url()],
    );
    assert_eq!([code_of(first, "/readyz").await, code_of(first, "/health").await], ["200", "503"]);
    // The source shows when the lease would have ended, if it began now.
    let later = stdout(client(&source, "lease grant 4").await);
    put(&source, &format!("later value --lease={}", later.split(' ').nth(1).unwrap())).await;
    until("it ends", async || stdout(client(&source, "get later").await).is_empty()).await;
    assert_eq!(folder.path().read_dir().unwrap().count(), 0);

    let before = server::clock_revision();
    start_waiting(second).await;
    let status = crate::support::kv::status(&second.endpoint()).await.unwrap();
    let revision = status.header.unwrap().revision;
    assert!(revision > before);
    // The lease may have ended since, which takes one revision.
    let has_key =
        |revision| at(first, &format!("get leased --rev={revision}")).stdout.starts_with(b"leased");
    assert!(has_key(revision) || has_key(revision - 1));
    until("it uploads", async || folder.path().read_dir().unwrap().count() > 0).await;

    stdout(raft_kv("member remove m2").endpoints(&[first.endpoint()]).run());
    second.ends().await;
    first.terminate();
    start_waiting(first).await;
    assert_waits(first, "put key value").await;

    fs::remove_dir_all(second.data_dir()).unwrap();
    for member in [second, third] {
        start_waiting(member).await;
        stdout(
            raft_kv(&format!("member wait {}", member.name)).endpoints(&[first.endpoint()]).run(),
        );
    }
    for name in ["m3", "m2"] {
        stdout(raft_kv(&format!("member remove {name}")).endpoints(&[first.endpoint()]).run());
    }
    first.terminate();
    start_waiting(first).await;
    assert_prints(&at(first, "put key value"), true, &["OK"]);
}

#[tokio::test]
async fn member_that_joins_a_waiting_cluster_waits_too() {
    let source = Cluster::start(Kind::under_test(), 1, &[]).await;
    let mut cluster = Cluster::new(Kind::under_test(), 3, &[]);
    set_join(&mut cluster.members, Member::peer_url);
    restore_alone_with(
        &cluster.members[0],
        &save(&source, "saved.db").await,
        "--planned-members=5",
    );
    for member in &mut cluster.members[..2] {
        start_waiting(member).await;
    }
    assert_waits(&cluster.members[1], "put key value").await;
    start_waiting(&mut cluster.members[2]).await;
    put(&cluster, "key value").await;
    assert_prints(&at(&cluster.members[0], "status"), false, &["3 of the 5", "--planned-members"]);
    for member in &mut cluster.members {
        member.terminate();
        member.set_flag("planned-members", "3");
        start_waiting(member).await;
    }
    until("the plan is complete", async || at(&cluster.members[0], "status").status.success())
        .await;
}

#[tokio::test]
async fn waiting_member_serves_alone_after_one_start_with_the_flag() {
    let source = Cluster::start(Kind::under_test(), 1, &[]).await;
    let mut cluster = Cluster::new(Kind::under_test(), 3, &[]);
    set_join(&mut cluster.members, Member::peer_url);
    let member = &mut cluster.members[0];
    // Another name for its own port is no further member.
    let alias = member.peer_url().replace("127.0.0.1", "localhost");
    member.set_flag(
        "join",
        &format!("{alias},{}", source.members[0].peer_url().replace("127.0.0.1", "127.0.0.2")),
    );
    restore_alone(member, &save(&source, "saved.db").await);
    start_waiting(member).await;
    assert_prints(&at(member, "status"), false, &["2 of the 2"]);
    member.set_flag("planned-members", "1");
    for _ in 0..2 {
        member.terminate();
        start_waiting(member).await;
        assert_prints(&at(member, "put key value"), true, &["OK"]);
        member.remove_flag("planned-members");
    }
}

#[tokio::test]
async fn members_that_are_each_planned_alone_still_join_one_that_runs() {
    let source = Cluster::start(Kind::under_test(), 1, &[]).await;
    let file = save(&source, "saved.db").await;
    let mut cluster = Cluster::new(Kind::under_test(), 2, &[]);
    set_join(&mut cluster.members, Member::peer_url);
    for member in &mut cluster.members {
        restore_alone_with(member, &file, "--planned-members=1");
        start_waiting(member).await;
    }
    assert_eq!(stdout(client(&cluster, "member list").await).lines().count(), 2);
}

#[tokio::test]
async fn late_restored_member_waits_while_the_others_are_down_and_then_joins_them() {
    let source = Cluster::start(Kind::under_test(), 1, &[]).await;
    let file = save(&source, "saved.db").await;
    let mut cluster = Cluster::new(Kind::under_test(), 3, &[]);
    set_join(&mut cluster.members, Member::peer_url);
    let [late, second, third] = &mut cluster.members[..] else { unreachable!() };
    for member in [&mut *second, &mut *third] {
        restore_alone(member, &file);
        start_waiting(member).await;
    }
    stdout(raft_kv("put own value").endpoints(&[second.endpoint()]).run());
    [&mut *second, &mut *third].into_iter().for_each(Member::kill);
    restore_alone(late, &file);
    start_waiting(late).await;
    assert_waits(late, "put other value").await;
    [second, third].into_iter().for_each(Member::start);
    until("it has joined", async || at(late, "get own").stdout.starts_with(b"own")).await;
}

#[tokio::test]
async fn of_two_waiting_members_that_meet_later_the_later_name_joins() {
    let source = Cluster::start(Kind::under_test(), 1, &[]).await;
    let file = save(&source, "saved.db").await;
    let mut cluster = Cluster::new(Kind::under_test(), 2, &[]);
    set_join(&mut cluster.members, Member::peer_url);
    // These ports refuse connections until they listen.
    let links = [(); 2].map(|()| TcpSocket::new_v4().unwrap());
    for (member, link) in cluster.members.iter_mut().zip(&links) {
        link.bind(([127, 0, 0, 1], 0).into()).unwrap();
        member.set_flag("join", &format!("http://{}", link.local_addr().unwrap()));
        restore_alone(member, &file);
        start_waiting(member).await;
    }
    for (other, link) in cluster.members.iter().rev().zip(links) {
        tokio::spawn(distant::serve(link.listen(16).unwrap(), other.peer_port, Duration::ZERO));
    }
    until("they serve", async || at(&cluster.members[0], "put key value").status.success()).await;
    let has_joined =
        Vec::from_iter(cluster.members.iter().map(|it| it.log().contains("joining it")));
    assert_eq!(has_joined, [false, true]);
}
