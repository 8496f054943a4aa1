//! Checks which values of flags are accepted, and that etcd accepts the same: each row is given to
//! both.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;

use Verdict::{Refused, RefusedHere, Taken, TakenHere};

use crate::support::cluster::free_port;
use crate::support::command::{BINARY, isolated};
use crate::support::peer;

/// The programs that accept a value, and why they differ.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Verdict {
    Taken,
    Refused,
    /// Accepted, but not by etcd.
    TakenHere(&'static str),
    /// Refused, but accepted by etcd.
    RefusedHere(&'static str),
}

impl Verdict {
    fn here(self) -> bool {
        matches!(self, Taken | TakenHere(_))
    }

    fn at_etcd(self) -> bool {
        matches!(self, Taken | RefusedHere(_))
    }
}

const LENIENT: &str = "harmless, and what is meant is clear";
const OLDER: &str = "manifests still have it";
const LATER: &str = "etcd ends when it uses the value";
const UNREACHABLE: &str = "nobody can be reached there";

/// Flags and values that are checked before a member starts.
const VALUES: &[(&str, Verdict)] = &[
    // Numbers without a sign.
    ("--heartbeat-interval=0x64", Taken),
    ("--heartbeat-interval=1_00", Taken),
    ("--heartbeat-interval=0100", Taken),
    ("--heartbeat-interval=+100", Refused),
    ("--heartbeat-interval=1e2", Refused),
    ("--heartbeat-interval=0", Refused),
    ("--heartbeat-interval=300", Refused),
    ("--election-timeout=50000", Taken),
    ("--election-timeout=50001", Refused),
    ("--max-request-bytes=0", Taken),
    ("--max-request-bytes=18446744073709551615", Taken),
    ("--max-request-bytes=18446744073709551616", Refused),
    ("--max-txn-ops=0", Taken),
    ("--max-txn-ops=99999999999", Taken),
    ("--max-concurrent-streams=0", Taken),
    ("--max-concurrent-streams=4294967296", Refused),
    ("--snapshot-count=-1", Refused),
    ("--max-wals=x", Refused),
    ("--max-snapshots=3", Taken),
    ("--bcrypt-cost=x", Refused),
    // Numbers.
    ("--quota-backend-bytes=-1", Taken),
    ("--quota-backend-bytes=0x10", Taken),
    ("--quota-backend-bytes=1G", TakenHere(LENIENT)),
    ("--distributed-tracing-sampling-rate=-1", Taken),
    ("--max-learners=x", Refused),
    // Durations.
    ("--election-timeout=2s", TakenHere(LENIENT)),
    ("--grpc-keepalive-interval=1d", TakenHere(LENIENT)),
    ("--grpc-keepalive-interval=0s", Taken),
    ("--grpc-keepalive-interval=0", Taken),
    ("--grpc-keepalive-interval=0.5s", Taken),
    ("--grpc-keepalive-interval=.5s", Taken),
    ("--grpc-keepalive-interval=-5s", Taken),
    ("--grpc-keepalive-timeout=500us", Taken),
    ("--grpc-keepalive-timeout=500µs", Taken),
    ("--grpc-keepalive-timeout=1h1m1s1ms", Taken),
    ("--grpc-keepalive-timeout=5", Refused),
    ("--grpc-keepalive-timeout=1e3s", Refused),
    ("--corrupt-check-time=x", Refused),
    ("--backend-batch-interval=1", Refused),
    // Switches.
    ("--pre-vote", Taken),
    ("--pre-vote=T", Taken),
    ("--pre-vote=no", Refused),
    ("--pre-vote false", Refused),
    ("--socket-reuse-port=maybe", Refused),
    // One of several.
    ("--initial-cluster-state=existing", Taken),
    ("--initial-cluster-state=old", Refused),
    ("--initial-cluster-state=", Refused),
    ("--auto-compaction-mode=revision", Taken),
    ("--auto-compaction-mode=x", Refused),
    ("--logger=x", Refused),
    ("--logger=capnslog", TakenHere(OLDER)),
    ("--test.coverprofile=x", Taken),
    ("--tls-min-version=x", Refused),
    ("--discovery-fallback=proxy", Refused),
    // Logs.
    ("--log-level=INFO", Taken),
    ("--log-level=Warning", Taken),
    ("--log-level=DPanic", Taken),
    ("--log-level=", Taken),
    ("--log-level=loud", Refused),
    ("--log-format=", Taken),
    ("--log-format=console", Taken),
    ("--log-format=text", TakenHere("the default here")),
    ("--log-format=xml", Refused),
    ("--log-outputs=stderr,stdout", Taken),
    ("--log-outputs=stderr,stderr", Taken),
    ("--log-outputs=stderr,", TakenHere(LENIENT)),
    ("--log-outputs=default,stdout", TakenHere(LENIENT)),
    ("--log-outputs=systemd/journal", TakenHere("etcd needs a journal that is there")),
    ("--log-outputs=", Refused),
    // URLs.
    ("--listen-client-urls=http://127.0.0.1:1", Refused),
    (
        "--listen-client-urls=http://127.0.0.1:0,http://127.0.0.1:0 --advertise-client-urls=http://a:1",
        Taken,
    ),
    (
        "--listen-client-urls=http://127.0.0.1:0, --advertise-client-urls=http://a:1",
        TakenHere(LENIENT),
    ),
    ("--listen-client-urls=http://db:1 --advertise-client-urls=http://a:1", Refused),
    ("--listen-client-urls=unixs://a.sock --advertise-client-urls=http://a:1", RefusedHere(LATER)),
    (
        "--listen-client-urls=http://127.0.0.1: --advertise-client-urls=http://a:1",
        RefusedHere(UNREACHABLE),
    ),
    ("--listen-metrics-urls=", Taken),
    ("--listen-peer-urls=", Taken),
    ("--initial-advertise-peer-urls=", Taken),
    ("--advertise-client-urls=", Taken),
    ("--advertise-client-urls=https://a:1", Taken),
    ("--advertise-client-urls=HTTP://a:1", Taken),
    ("--advertise-client-urls=unix://a.sock", Taken),
    ("--advertise-client-urls=unixs:///a.sock", Taken),
    ("--advertise-client-urls=http://[fe80::1%25eth0]:1", Taken),
    ("--advertise-client-urls=http://a", Refused),
    ("--advertise-client-urls=http://:1", Refused),
    ("--advertise-client-urls=http://a:1/", Refused),
    ("--advertise-client-urls=ftp://a:1", Refused),
    ("--advertise-client-urls=a:1", Refused),
    ("--advertise-client-urls=http://a:70000", RefusedHere(UNREACHABLE)),
    ("--advertise-client-urls=http://a:1?b", RefusedHere("it has no meaning")),
    ("--initial-advertise-peer-urls=unix://a.sock", Taken),
    // The command line.
    ("-name=a", Taken),
    ("--name a --name b", Taken),
    ("--", Taken),
    ("-- a", Refused),
    ("a", Refused),
    ("--=a", Refused),
    ("---name=a", Refused),
    ("--nothing", Refused),
    ("--name", Refused),
    ("--force --vv=3 --snapshot", Taken),
    ("--enable-v2=false", TakenHere(OLDER)),
    ("--experimental-watch-progress-notify-interval=5s", TakenHere(OLDER)),
];

/// Flags that are checked only when a member starts. PEER and CLIENT are its URLs, FOLDER is its
/// own.
const STARTS: &[(&str, Verdict)] = &[
    ("--log-outputs=/no/such/folder/log", Refused),
    ("--initial-cluster=m=PEER", Taken),
    ("--initial-cluster=,m=PEER,", Taken),
    ("--initial-cluster=m=PEER,m=PEER", Refused),
    ("--initial-cluster=m", Refused),
    ("--initial-cluster=n=PEER", Refused),
    ("--initial-cluster=m=http://127.0.0.1:1", Refused),
    ("--name=a/b", Taken),
    ("--name=a=b,c", TakenHere(LENIENT)),
    ("--name=", Refused),
    ("--initial-cluster-token=", Taken),
    ("--max-request-bytes=99999999999", Taken),
    ("--listen-client-urls=CLIENT,unix://FOLDER/a.sock", Taken),
];

/// Runs `program` with the flags of a row until it prints one of these texts, or ends; returns
/// whether it printed one.
fn says(program: &Path, command: &str, flags: &[&str], words: &[&str]) -> bool {
    let mut process = isolated(program)
        .arg(command)
        .args(flags)
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(process.stderr.take().unwrap()).lines();
    let is_said =
        lines.map_while(Result::ok).any(|line| words.iter().any(|word| line.contains(word)));
    let _ = process.kill();
    let _ = process.wait();
    is_said
}

/// Whether the flags are accepted: the program then fails at a data directory that cannot exist.
fn takes_values(program: &Path, command: &str, row: &str) -> bool {
    let given = row.split(' ');
    let flags: Vec<&str> = ["--data-dir=/dev/null/x"].into_iter().chain(given).collect();
    says(program, command, &flags, &["data dir", "cannot listen on"])
}

/// Whether a cluster of one member starts with the flags.
fn starts(program: &Path, command: &str, row: &str) -> bool {
    let folder = tempfile::tempdir().unwrap();
    let [client, peer] = [0; 2].map(|_| format!("http://127.0.0.1:{}", free_port()));
    let row = row.replace("PEER", &peer).replace("CLIENT", &client);
    let row = row.replace("FOLDER", folder.path().to_str().unwrap());
    let base = [
        "--name=m".to_owned(),
        format!("--data-dir={}/data", folder.path().display()),
        format!("--listen-client-urls={client}"),
        format!("--advertise-client-urls={client}"),
        format!("--listen-peer-urls={peer}"),
        format!("--initial-advertise-peer-urls={peer}"),
    ];
    let flags: Vec<&str> = base.iter().map(String::as_str).chain(row.split(' ')).collect();
    says(program, command, &flags, &["ready to serve client requests"])
}

/// Lists the rows about which the program does not behave as expected.
fn differences(program: &Path, command: &str, expected: fn(Verdict) -> bool) -> Vec<String> {
    let mut all = Vec::new();
    for (rows, takes) in [(VALUES, takes_values as fn(&Path, &str, &str) -> bool), (STARTS, starts)]
    {
        for (row, verdict) in rows {
            if takes(program, command, row) != expected(*verdict) {
                all.push(format!("{row}: {verdict:?}"));
            }
        }
    }
    all
}

#[test]
fn values_are_taken_as_the_table_says() {
    let differences = differences(Path::new(BINARY), "server", Verdict::here);
    assert!(differences.is_empty(), "not so here: {differences:#?}");
}

#[test]
#[ignore = "needs Go, to build etcd"]
fn etcd_takes_what_the_table_says() {
    let differences = differences(peer::program(), "etcd", Verdict::at_etcd);
    assert!(differences.is_empty(), "not so at etcd: {differences:#?}");
}
