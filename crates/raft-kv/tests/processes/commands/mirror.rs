//! The command `make-mirror`.

use std::os::unix::process::ExitStatusExt;

use bytes::Bytes;
use raft_kv_client::{
    Client, Delete, Event, Get, KeyValue, Options, Permission, PermissionType, Put, Txn, Watch,
};
use rustix::process::Signal;

use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind, START_LIMIT, connect};
use crate::support::command::{assert_prints, client, stdout};
use crate::support::http1::Http;
use crate::support::pki::{Ca, fields};
use crate::support::running::Running;
use crate::support::store::{load, until};

const FAST: [&str; 2] = ["--heartbeat-interval=50", "--election-timeout=500"];

fn client_of(cluster: &Cluster) -> Client {
    let options = Options::default().request_timeout(START_LIMIT);
    Client::with_options(cluster.endpoints(), options).unwrap()
}

fn start_mirror(source: &Cluster, destination: &Cluster, flags: &str) -> Running {
    let words = format!("make-mirror {} {flags}", destination.endpoints().join(","));
    Running::start(&source.endpoints(), &words)
}

async fn read(client: &Client, prefix: &str) -> Vec<KeyValue> {
    client.namespace(prefix).get(Get::prefix("")).await.unwrap().kvs
}

/// Waits until the keys and values under two prefixes are equal.
async fn until_equal(source: (&Client, &str), destination: (&Client, &str)) {
    let pairs = async |(client, prefix)| -> Vec<_> {
        read(client, prefix).await.into_iter().map(|kv| (kv.key, kv.value)).collect()
    };
    let expected = pairs(source).await;
    until("the mirror has caught up", async || pairs(destination).await == expected).await;
}

/// Puts the keys `PREFIX0` and so on in one transaction, and returns its revision.
async fn put_all(client: &Client, prefix: &str, keys: usize, value: &str) -> i64 {
    let puts = (0..keys).map(|number| Put::new(format!("{prefix}{number}"), value));
    client.txn(puts.fold(Txn::new(), Txn::then)).await.unwrap().header.unwrap().revision
}

/// Returns the number of revisions in which the keys under a prefix were last modified.
async fn transactions(client: &Client, prefix: &str) -> usize {
    let revisions = read(client, prefix).await.into_iter().map(|kv| kv.mod_revision);
    revisions.collect::<std::collections::BTreeSet<_>>().len()
}

/// Returns all values that a key has had, without the repetitions that retries cause.
async fn values(client: &Client, key: &str) -> Vec<Bytes> {
    let last = client.get(key).await.unwrap().kvs[0].mod_revision;
    let mut watch = client.watch(Watch::key(key).start_revision(1)).await.unwrap();
    let mut values = Vec::new();
    while watch.revision() < last {
        for event in watch.changes().await.unwrap().events {
            let Event::Put { kv, .. } = event else { panic!("{event:?}") };
            values.push(kv.value);
        }
    }
    values.dedup();
    values
}

#[test]
fn mirror_copies_follows_and_resumes_until_the_history_is_compacted() {
    block_on(async {
        let source = Cluster::start(Kind::RaftKv, 1, &FAST).await;
        let limits = [&FAST[..], &["--max-txn-ops=100", "--max-request-bytes=100000"]].concat();
        let destination = Cluster::start(Kind::RaftKv, 1, &limits).await;
        let (from, to) = (client_of(&source), client_of(&destination));
        load(&connect(&source.members[0]), 1500, 10, 0).await;
        from.put("outside", "1").await.unwrap();
        let flags = "--prefix=key --dest-prefix=copy/";
        let mut mirror = start_mirror(&source, &destination, flags);
        mirror.prints("Copied 1500 keys").await;
        assert_eq!(to.get(Get::prefix("").count_only()).await.unwrap().count, 1500);

        // Another client's write at the destination fails a guard, and is then replaced.
        to.put("copy/fits0", "foreign").await.unwrap();
        put_all(&from, "keyfits", 100, "1").await;
        let many = put_all(&from, "keymany", 101, "1").await;
        let large = put_all(&from, "keylarge", 2, &"v".repeat(60_000)).await;
        let last = from.delete(Delete::prefix("key0000")).await.unwrap().header.unwrap().revision;
        for revision in [many, large, last] {
            mirror.prints(&format!("Warning: revision {revision} is written in several")).await;
        }
        until_equal((&from, "key"), (&to, "copy/")).await;
        assert_eq!(transactions(&to, "copy/fits").await, 1);

        let refused = put_all(&from, "keyhuge", 1, &"v".repeat(200_000)).await;
        let error = mirror.prints("Error: cannot write to the destination").await;
        assert!(error.contains("copy/huge0") && error.ends_with(&format!("--rev={refused}")));
        assert_eq!(mirror.child.wait().unwrap().code(), Some(1));

        // With --rev, the prefix is kept and older keys are not copied.
        let resumed = put_all(&from, "keynew", 3, "1").await;
        let flags = format!("--prefix=key --rev={resumed}");
        let mut mirror = start_mirror(&source, &destination, &flags);
        until_equal((&from, "keynew"), (&to, "keynew")).await;
        assert_eq!(read(&to, "key").await.len(), 3);
        mirror.signal(Signal::TERM);
        mirror.prints("Interrupted; to resume, run make-mirror with --rev=").await;
        assert_eq!(mirror.child.wait().unwrap().signal(), Some(Signal::TERM.as_raw()));

        from.compact(put_all(&from, "keynew", 1, "2").await, false).await.unwrap();
        let words = format!("make-mirror {} {flags}", destination.members[0].endpoint());
        let texts = ["required revision has been compacted", "without --rev"];
        assert_prints(&client(&source, &words).await, false, &texts);
    });
}

#[test]
fn mirror_of_a_quiet_prefix_survives_a_compaction_and_a_restart_of_the_source() {
    block_on(async {
        let mut source = Cluster::start(Kind::RaftKv, 1, &FAST).await;
        let destination = Cluster::start(Kind::RaftKv, 1, &FAST).await;
        let mut mirror = start_mirror(&source, &destination, "--prefix=quiet");
        mirror.prints("Mirroring changes").await;
        let from = client_of(&source);
        put_all(&from, "other", 1, "1").await;
        let revision = put_all(&from, "other", 1, "2").await;
        let responses = || -> u64 {
            let (_, page) = Http::new(&source.members[0].endpoint()).get("/metrics");
            let sent = page.lines().filter(|line| line.starts_with("grpc_server_msg_sent_total"));
            let sent = sent.filter(|line| line.contains("etcdserverpb.Watch"));
            sent.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
        };
        // The first response may predate the puts, and the last one may still be in flight.
        let wanted = responses() + 3;
        until("the mirror has received progress", async || responses() >= wanted).await;
        stdout(client(&source, &format!("compaction {revision}")).await);
        source.members[0].kill();
        source.members[0].start();
        source.wait_until_serving().await;
        let from = client_of(&source);
        put_all(&from, "quiet", 1, "1").await;
        until_equal((&from, "quiet"), (&client_of(&destination), "quiet")).await;
    });
}

#[test]
fn mirror_keeps_the_order_of_changes_when_a_member_of_each_cluster_is_killed() {
    block_on(async {
        let (mut source, mut destination) = tokio::join!(
            Cluster::start(Kind::RaftKv, 3, &FAST),
            Cluster::start(Kind::RaftKv, 3, &FAST)
        );
        let survivors = |cluster: &Cluster| {
            let options = Options::default().request_timeout(START_LIMIT);
            Client::with_options(&cluster.endpoints()[1..], options).unwrap()
        };
        let (from, to) = (survivors(&source), survivors(&destination));
        let mut mirror = start_mirror(&source, &destination, "--no-dest-prefix --prefix=p/");
        mirror.prints("Mirroring changes").await;
        for number in 0..60 {
            // The mirror uses the first endpoint of each cluster.
            match number {
                20 => destination.members[0].kill(),
                40 => source.members[0].kill(),
                _ => {}
            }
            while from.put("p/counter", number.to_string()).await.is_err() {}
        }
        until_equal((&from, "p/"), (&to, "")).await;
        assert_eq!(values(&to, "counter").await, values(&from, "p/counter").await);
    });
}

#[test]
fn mirror_refuses_bad_arguments_and_loops_without_writing() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &FAST).await;
        stdout(client(&cluster, "put a/1 v").await);
        let own = cluster.members[0].endpoint();
        for (words, text) in [
            ("", "one destination argument"),
            ("--dest-user root hunter2 OWN", "one destination argument"),
            ("http://root:hunter2@OWN", "use --dest-user"),
            (",", "the destination is empty"),
            ("OWN --dest-prefix=b/ --no-dest-prefix", "choose one"),
            ("OWN --rev=-1", "--rev"),
            ("OWN --max-txn-ops=0", "--max-txn-ops"),
            ("OWN --dest-cert=file", "--dest-cert needs --dest-key"),
            ("OWN --dest-cacert=/absent/ca.crt", "/absent/ca.crt"),
            ("OWN", "is the source cluster"),
            ("OWN --prefix=a/ --dest-prefix=a/b/", "is the source cluster"),
        ] {
            let words = format!("make-mirror {}", words.replace("OWN", &own));
            let output = client(&cluster, &words).await;
            assert_prints(&output, false, &[text]);
            assert!(!String::from_utf8_lossy(&output.stderr).contains("hunter2"));
        }
        let client = client_of(&cluster);
        assert_eq!(client.get("a/1").await.unwrap().header.unwrap().revision, 2);
        let _mirror = start_mirror(&cluster, &cluster, "--prefix=a/ --dest-prefix=b/");
        until_equal((&client, "a/"), (&client, "b/")).await;
    });
}

#[test]
fn mirror_uses_the_destinations_certificate_and_a_user_who_may_only_write() {
    block_on(async {
        let (ca, mut destination) = (Ca::new(), Cluster::new(Kind::RaftKv, 1, &FAST));
        let member = &mut destination.members[0];
        member.flags.push("--bcrypt-cost=4".into());
        member.flags.push("--client-cert-auth".into());
        ca.secure(member, 1);
        for flag in member.flags.iter_mut().filter(|flag| flag.starts_with("--initial-cluster=")) {
            *flag = flag.replace("=http://", "=https://");
        }
        member.start();
        let source = Cluster::start(Kind::RaftKv, 1, &FAST).await;
        let (from, to) = (client_of(&source), ca.sign(&fields("root", 2)).client(member, "root"));
        until("the destination serves", async || to.get("a").await.is_ok()).await;
        let (key, range_end) = raft_kv_client::prefix_range("p/".into());
        for name in ["root", "writer"] {
            to.user_add(name, Some("hunter2")).await.unwrap();
            to.role_add(name).await.unwrap();
            to.user_grant_role(name, name).await.unwrap();
        }
        let permission = Permission { perm_type: PermissionType::Write.into(), key, range_end };
        to.role_grant_permission("writer", permission).await.unwrap();
        to.auth_enable().await.unwrap();
        put_all(&from, "p/", 2, "1").await;

        let files = ["cacert=DIR/ca.crt", "cert=DIR/root.crt", "key=DIR/root.key"];
        let tls = files.map(|flag| format!("--dest-{flag}")).join(" ");
        let tls = tls.replace("DIR", member.folder.to_str().unwrap());
        let words =
            format!("make-mirror {} --prefix=p/ {tls} --dest-user=writer", member.endpoint());
        let refused = client(&source, &format!("{words}:hunter3")).await;
        assert_prints(&refused, false, &["cannot use the destination", "authentication failed"]);
        assert!(!String::from_utf8_lossy(&refused.stderr).contains("hunter3"));
        let words = format!("{words} --dest-password=hunter2");
        let mut mirror = Running::start(&source.endpoints(), &words);
        mirror.prints("Warning: the user may not read").await;
        until_equal((&from, "p/"), (&to, "p/")).await;
    });
}
