//! A disk that stalls delays writes, and nothing else: reads go on.
//!
//! The test stalls the disk from outside: the member runs under `strace`, which delays every sync,
//! and every write that syncs, by two seconds after the first hundred.

use std::process::Command;
use std::time::Duration;

use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind, START_LIMIT, wait_until_member_serves};
use crate::support::kv::{Connection, get_request, put_request};

const SYNCS_BEFORE_STALL: u64 = 100;
/// Duration of one sync once the disk stalls, in microseconds.
const STALL_MICROS: u64 = 2_000_000;
/// Number of reads that must complete during one put. A read that waited for a sync would complete
/// at most once per sync.
const READS_PER_PUT: usize = 20;

#[test]
#[ignore = "needs strace, and permission to trace"]
fn reads_continue_while_the_disk_stalls() {
    let traced = Command::new("strace").args(["-f", "--trace=pwritev2", "--", "true"]).output();
    let traced = traced.expect("this test needs `strace` on the PATH");
    assert!(traced.status.success(), "strace cannot trace: {traced:?}");
    block_on(async {
        let mut cluster = Cluster::new(Kind::under_test(), 1, &[]);
        let inject = format!(
            "--inject=fdatasync,fsync,pwritev2:delay_enter={STALL_MICROS}:when={SYNCS_BEFORE_STALL}+"
        );
        // With -D the tracer is the grandchild: the process that we start is the member.
        let wrapper = ["strace", "-D", "-f", "-q", "-o", "/dev/null"];
        let trace = ["--seccomp-bpf", "--trace=fdatasync,fsync,pwritev2", &inject, "--"];
        cluster.members[0].wrapper = wrapper.iter().chain(&trace).map(|&s| s.to_owned()).collect();
        cluster.members[0].start();
        wait_until_member_serves(&mut cluster.members[0]).await;
        let connection = Connection::new(&cluster.endpoints()[0], START_LIMIT);
        // A put is at least one sync, so the last two of these stall. Two
        // in a row with many reads end the test, because a single put can also be slow by chance.
        let mut previous = 0;
        for n in 0..SYNCS_BEFORE_STALL + 2 {
            let reads = reads_during_put(&connection, n).await;
            if reads.min(previous) >= READS_PER_PUT {
                return cluster.members[0].says("cause=\"disk\" method=\"Put\"", 0).await;
            }
            previous = reads;
        }
        panic!("only {previous} reads completed during a put that should have stalled");
    });
}

/// Sends one put, and counts the linearizable reads that complete before it does.
async fn reads_during_put(connection: &Connection, n: u64) -> usize {
    let writer = connection.clone();
    let write =
        tokio::spawn(async move { writer.put(put_request("key", n.to_string())).await.unwrap() });
    let mut reads = 0;
    while !write.is_finished() {
        let range = get_request("key");
        connection.range(range).await.unwrap();
        reads += 1;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    write.await.unwrap();
    reads
}
