//! `--root-password`, which protects a cluster from its first client on.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::net::UnixDatagram;
use std::process::Output;

use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind, Member, START_LIMIT, connect};
use crate::support::command::{BINARY, Run as _, assert_prints, isolated, raft_kv};
use crate::support::http1::Http;
use crate::support::members::{is_refused, run, succeeds, with_key};
use crate::support::store::{Watch, until};

const FLAGS: [&str; 2] = ["--root-password=secret", "--bcrypt-cost=4"];
const REFUSAL: &str = "serves no client, because --root-password is set";
const READY: &str = "ready to serve client requests";

/// Checks that a text names the consequence of the setting, and both remedies.
fn assert_warns(text: &str) {
    let words = ["serves no client", "user add root", "user passwd root", "without the setting"];
    assert!(words.iter().all(|it| text.contains(it)), "{text}");
}

/// Runs a command at one member. Returns its errors if it fails.
fn at(member: &Member, words: &str) -> Result<(), String> {
    let output = raft_kv(words).endpoints(&[member.endpoint()]).run();
    if output.status.success() { Ok(()) } else { Err(String::from_utf8(output.stderr).unwrap()) }
}

async fn assert_protected(cluster: &Cluster) {
    for member in &cluster.members {
        member.says(READY, 0).await;
        let log = member.log();
        assert!(log.find("authentication is enabled").unwrap() < log.find(READY).unwrap());
        assert!(!log.contains("secret"), "{log}");
    }
    assert!(run(cluster, "put key value").unwrap_err().contains("user name is empty"));
    succeeds(cluster, "--user=root:secret put key value");
}

#[test]
fn founders_enable_authentication_before_they_serve_also_after_a_kill() {
    block_on(async {
        let mut cluster = Cluster::new(Kind::RaftKv, 3, &FLAGS);
        // Each has a log, and none has had a quorum.
        for member in &mut cluster.members {
            member.start();
            member.says("starting with an empty log", 0).await;
            member.kill();
        }
        cluster.members.iter_mut().for_each(Member::start);
        assert_protected(&cluster).await;
        succeeds(&cluster, "--user=root:secret status");

        // From the second round on, the member that gets the request lacks the setting.
        let disable = "--user=root:secret auth disable";
        for n in 0..3 {
            let why = at(&cluster.members[0], disable).unwrap_err();
            assert!(why.contains("has --root-password"), "{why}");
            cluster.members[n].terminate();
            cluster.members[n].remove_flag("root-password");
            cluster.members[n].start();
            let has_heard_all =
                async || at(&cluster.members[0], "--user=root:secret status").is_ok();
            until("the first member has the health reports of all", has_heard_all).await;
        }
        succeeds(&cluster, disable);
    });
}

#[test]
fn password_from_a_flag_or_a_file_must_be_valid_at_the_founding() {
    block_on(async {
        let mut cluster = Cluster::new(Kind::RaftKv, 1, &[]);
        let (file, member) = (cluster.folder().join("password"), &mut cluster.members[0]);
        member.set_flag("root-password", "secret\n");
        is_refused(member, "ends with a line break").await;
        member.set_flag("root-password-file", file.to_str().unwrap());
        is_refused(member, "cannot use --root-password-file").await;
        std::fs::write(&file, "x".repeat(73)).unwrap();
        is_refused(member, "exceeds 72 bytes").await;
        assert!(!member.data_dir().exists());
        std::fs::write(&file, "\u{feff}secret\r\n").unwrap();
        member.start();
        assert_protected(&cluster).await;
    });
}

#[test]
fn restored_data_gets_the_password_unless_it_is_fenced() {
    block_on(async {
        let source = with_key(1).await;
        succeeds(&source, "user add root:older");
        let file = source.folder().join("snapshot").display().to_string();
        succeeds(&source, &format!("snapshot save {file}"));
        let restored = |more: &str| {
            let mut cluster = Cluster::new(Kind::RaftKv, 1, &FLAGS);
            let flags = cluster.members[0].restore_flags().join(" ");
            raft_kv(&format!("snapshot restore {file} {flags} {more}")).succeeds();
            cluster.members[0].start();
            cluster
        };
        assert_protected(&restored("")).await;

        let fenced = restored("--fenced");
        assert!(succeeds(&fenced, "auth status").contains("Status: false"));
        assert_warns(&succeeds(&fenced, "follow unfence --yes"));
        assert_refuses(&fenced.members[0]).await;
    });
}

async fn assert_refuses(member: &Member) {
    for path in
        ["kv/range", "kv/put", "maintenance/snapshot", "cluster/member/add", "auth/user/list"]
    {
        let (status, body) = Http::new(&member.endpoint()).post(&format!("/v3/{path}"), "{}");
        assert!(status == 503 && body.to_string().contains(REFUSAL), "{path}: {status} {body}");
    }
    let status = |path| Http::new(&member.endpoint()).get(path).0;
    until("the member is not ready", async || status("/readyz") == 503).await;
    assert_eq!(["/health", "/livez"].map(status), [503, 200]);
}

#[test]
fn member_of_an_open_cluster_serves_only_the_remedy_and_only_with_its_password() {
    block_on(async {
        let mut cluster = with_key(3).await;
        make_unprotected(&mut cluster).await;
        let [member, other, _] = &cluster.members[..] else { unreachable!() };
        assert_refuses(member).await;
        // The others stay open, and a rolling restart stops here.
        succeeds(&cluster, "put key value");
        let why = at(other, &format!("member can-stop {}", other.name)).unwrap_err();
        assert!(why.contains("m1: it serves no client"), "{why}");
        let can_stop = format!("--dial-timeout=500ms member can-stop {}", other.name);
        let check = || run(&cluster, &can_stop).unwrap_err();
        until("the check of endpoints shows the refusal", async || check().contains(REFUSAL)).await;

        let is_refused = |words: &str, why| {
            let error = at(member, &format!("--command-timeout=1s {words}")).unwrap_err();
            assert!(error.contains(why), "{words}: {error}");
        };
        is_refused("user add root:guess", "must be this member's --root-password");
        is_refused("user add stranger:secret", REFUSAL);
        is_refused("role add other", REFUSAL);
        is_refused("user grant-role stranger root", REFUSAL);
        is_refused("user grant-role root other", REFUSAL);
        at(other, "user add root:older").unwrap();
        is_refused("auth enable", "must be this member's --root-password");
        let passwd = "user passwd root --interactive=false";
        let changed = raft_kv(passwd).endpoints(&[member.endpoint()]).run_with_input("secret\n");
        assert!(changed.status.success(), "{changed:?}");
        at(member, "auth enable").unwrap();
        is_refused("get key", "user name is empty");
        at(member, "--user=root:secret get key").unwrap();
        succeeds(&cluster, "--user=root:secret status");
    });
}

#[test]
fn standby_of_an_open_cluster_serves_only_until_it_accepts_writes() {
    block_on(async {
        let source = with_key(1).await;
        let follow = format!("--follow=http://{}", source.members[0].endpoint());
        let mut standby = Cluster::new(Kind::RaftKv, 1, &[FLAGS[0], FLAGS[1], &follow]);
        standby.members[0].start();
        succeeds(&standby, "get key");
        assert!(run(&standby, "follow promote --yes").unwrap_err().contains("has --root-password"));
        succeeds(&source, "put key unfenced");
        assert_eq!(succeeds(&standby, "get key --print-value-only"), "unfenced\n");

        let member = &standby.members[0];
        let watch = Watch::open(&connect(member)).await.unwrap();
        assert_warns(&succeeds(&standby, "follow detach --dry-run"));
        assert_warns(&succeeds(&standby, "follow detach --yes"));
        let ended = watch.end().await;
        assert!(ended.message().contains(REFUSAL));
        assert_warns(ended.message());
        assert_refuses(member).await;
        for words in ["user add root:secret", "auth enable", "--user=root:secret put key value"] {
            at(member, words).unwrap();
        }
    });
}

#[test]
fn promotion_without_an_open_source_warns_that_the_member_serves_no_client() {
    block_on(async {
        let mut source = with_key(1).await;
        let follow = format!("--follow=http://{}", source.members[0].endpoint());
        let mut standby = Cluster::new(Kind::RaftKv, 1, &[FLAGS[0], FLAGS[1], &follow]);
        standby.members[0].start();
        succeeds(&standby, "get key");
        source.members[0].kill();
        for flag in ["--dry-run", "--yes"] {
            assert_warns(&succeeds(&standby, &format!("follow promote --source-lost {flag}")));
        }
        assert_refuses(&standby.members[0]).await;
    });
}

/// Restarts the first member of an open cluster with the setting, and waits until it refuses clients.
async fn make_unprotected(cluster: &mut Cluster) -> &Member {
    let member = &mut cluster.members[0];
    member.terminate();
    member.flags.extend(FLAGS.map(str::to_owned));
    member.start();
    member.says("To stay open, restart the member without the setting", 0).await;
    member
}

/// Runs the binary under another name, with these variables.
fn run_as(member: &Member, name: &str, words: &str, variables: &[(&str, &str)]) -> Output {
    let link = member.folder.join(name);
    let _ = std::os::unix::fs::symlink(BINARY, &link);
    let mut command = isolated(link);
    command.env("ETCDCTL_ENDPOINTS", member.endpoint()).envs(variables.iter().copied());
    command.words(words).run()
}

/// Opens an HTTP/2 connection that makes no call, as clientv3 does until the server's first frame.
fn connect_without_call(member: &Member) -> TcpStream {
    let mut socket = TcpStream::connect(member.endpoint()).unwrap();
    socket.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").unwrap();
    socket.set_read_timeout(Some(START_LIMIT)).unwrap();
    socket
}

#[test]
fn unprotected_member_withholds_its_first_frame_unless_it_is_alone() {
    block_on(async {
        for size in [1, 3] {
            let mut cluster = with_key(size).await;
            let member = make_unprotected(&mut cluster).await;
            let mut socket = connect_without_call(member);
            assert_prints(&run_as(member, "etcdctl", "get key", &[]), false, &[REFUSAL]);
            assert_prints(&run_as(member, "etcdctl", "user add root:secret", &[]), true, &[]);
            if size > 1 {
                // The member has served two later connections meanwhile.
                socket.set_nonblocking(true).unwrap();
                assert_eq!(
                    socket.read(&mut [0]).unwrap_err().kind(),
                    std::io::ErrorKind::WouldBlock
                );
                socket.set_nonblocking(false).unwrap();
                assert_prints(&run_as(member, "etcdctl", "auth enable", &[]), true, &[]);
            }
            socket.read_exact(&mut [0]).unwrap();
        }
    });
}

#[test]
fn unprotected_member_announces_readiness_only_after_the_remedy() {
    block_on(async {
        let mut cluster = with_key(1).await;
        let path = cluster.folder().join("notify");
        let socket = UnixDatagram::bind(&path).unwrap();
        socket.set_read_timeout(Some(START_LIMIT)).unwrap();
        let next = || {
            let mut buffer = [0; 512];
            let len = socket.recv(&mut buffer).unwrap();
            String::from_utf8(buffer[..len].to_vec()).unwrap()
        };
        let extends = |state: &String| state.starts_with("EXTEND_TIMEOUT_USEC=");
        let next_state = || std::iter::repeat_with(next).find(|it| !extends(it)).unwrap();
        cluster.members[0].says(READY, 0).await;
        cluster.members[0].wrapper =
            vec!["env".into(), format!("NOTIFY_SOCKET={}", path.display())];
        let member = make_unprotected(&mut cluster).await;
        assert_warns(&next_state());
        assert!(extends(&next()));
        assert_eq!(member.log().matches(READY).count(), 1);

        let logged = member.log().len();
        at(member, "user add root:secret").unwrap();
        at(member, "auth enable").unwrap();
        assert_eq!([next_state(), next_state()], ["STATUS=", "READY=1"]);
        member.says(READY, logged).await;
    });
}

#[test]
fn entry_point_logs_in_with_the_root_password_only_for_the_health_check() {
    block_on(async {
        let mut cluster = Cluster::new(Kind::RaftKv, 1, &FLAGS);
        cluster.members[0].start();
        assert_protected(&cluster).await;
        let run = |words, variables: &[_]| {
            run_as(&cluster.members[0], "raft-kv-entrypoint", words, variables)
        };
        let password = [("ETCD_ROOT_PASSWORD", "secret")];
        assert_prints(&run("endpoint health", &password), true, &[]);
        assert_prints(&run("get key", &password), false, &["user name is empty"]);
        let changed = [("ETCD_ROOT_PASSWORD", "former"), ("ETCDCTL_USER", "root:secret")];
        assert_prints(&run("endpoint health", &changed), true, &[]);
        assert_prints(&run("", &[]), false, &["for a new volume", "raft-kv auth enable"]);
    });
}
