//! The memory of backup, join, scrub and the offline commands, on a store of ten times the limit.

use std::io::Read as _;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use super::{Data, MIB, Meter, data_files, get, hash, until_at_last};
use crate::support::archive::until_archived;
use crate::support::cluster::{Cluster, Kind, Member, connect, wait_until_member_serves};
use crate::support::command::{assert_prints, stdout};
use crate::support::reports::sum;
use crate::support::run_alone;
use crate::support::store::delete_and_compact;

const LIMIT: &str = "--memory-limit=256MiB";

/// Flips a bit of the first value in the newest of the large files, which a start does not cache.
fn corrupt_a_value(member: &Member) {
    let is_large = |path: &PathBuf| path.metadata().unwrap().len() > MIB as u64;
    let path = data_files(member).into_iter().filter(is_large).max().unwrap();
    let mut file = std::fs::File::options().read(true).write(true).open(path).unwrap();
    let mut head = vec![0; MIB];
    file.read_exact(&mut head).unwrap();
    let is_key = |it: &[u8]| it[0] == b'<' && it[1..8].iter().all(u8::is_ascii_digit);
    let at = head.windows(8).position(is_key).unwrap() + 100;
    file.write_all_at(&[head[at] ^ 1], at as u64).unwrap();
}

/// Adds a member, lets its scrub repair a value, and recovers a cluster from it.
async fn join_repair_and_recover(cluster: &mut Cluster, meter: &Meter, revision: i64) {
    let expected = hash(&cluster.members[0], revision).await;
    let member = cluster.add();
    member.program = Some(meter.program.clone());
    member.flags.push(LIMIT.to_owned());
    member.start();
    assert_eq!(hash(member, revision).await, expected);
    until_at_last("it votes", async || sum(member, &["etcd_server_is_learner"]) == 0.0).await;
    meter.note("a joining member", member.peak_memory());
    member.terminate();

    corrupt_a_value(member);
    let doctor = format!("doctor {}", member.data_dir().display());
    assert_prints(&meter.run(&doctor).await, false, &["from the other members"]);
    member.set_flag("corrupt-check-time", "10s");
    member.start();
    until_at_last("it is repaired", async || meter.run(&doctor).await.status.success()).await;
    meter.note("a member that scrubs and repairs", member.peak_memory());
    meter.note("the member that uploads and sends", cluster.members[0].peak_memory());
    cluster.members.iter_mut().for_each(Member::kill);

    let member = &mut cluster.members[1];
    let recover = "recover --new-cluster --bump-revision=0";
    stdout(meter.run(&format!("{recover} {}", member.data_dir().display())).await);
    member.start();
    assert_eq!(hash(member, revision).await, expected);
    member.kill();
    cluster.members.iter().for_each(|it| std::fs::remove_dir_all(it.data_dir()).unwrap());
}

#[test]
#[ignore = "takes minutes and 15 GB; `.ci/nightly large` runs it with a release build"]
fn store_ten_times_the_memory_limit_is_backed_up_and_repaired_within_it() {
    run_alone(async {
        let program = std::env::var_os("RAFT_KV_BINARY").expect("this test needs RAFT_KV_BINARY");
        let (meter, folder) = (Meter::new(Some(program.into())), tempfile::tempdir().unwrap());
        let data = Data { keys: 2560 * 256, value_bytes: 4096 };
        let archive = format!("--backup-url=file://{}", folder.path().display());
        let flags = [LIMIT, "--quota-backend-bytes=-1", &archive];
        let mut cluster = Cluster::new(Kind::RaftKv, 1, &flags);
        cluster.members[0].program = Some(meter.program.clone());
        cluster.members[0].start();
        cluster.wait_until_serving().await;
        let (member, connection) = (&cluster.members[0], connect(&cluster.members[0]));
        let endpoint = format!("--endpoints={} --command-timeout=5m", member.endpoint());
        let filled = data.fill(member).await;
        stdout(meter.run(&format!("backup now {endpoint}")).await);

        delete_and_compact(&connection, "key0000600", "key0000603").await;
        let undelete = format!("undelete key00006 --at={filled} --yes {archive} {endpoint}");
        assert_prints(&meter.run(&undelete).await, true, &["Restored 3 keys."]);
        let revision = connection.range(get(0)).await.unwrap().header.unwrap().revision;
        until_archived(&cluster, revision, "").await;
        let expected = hash(member, revision).await;
        join_repair_and_recover(&mut cluster, &meter, revision).await;

        let verified = meter.run(&format!("backup verify {archive}")).await;
        assert_prints(&verified, true, &[&format!("revision {revision}, hash {expected}")]);
        let member = &mut cluster.members[0];
        let restore = format!("backup restore {archive} {}", member.restore_flags().join(" "));
        stdout(meter.run(&restore).await);
        member.start();
        wait_until_member_serves(member).await;
        data.assert_ranges(&connect(member)).await;
        meter.note("the restored member", member.peak_memory());
        assert!(meter.peak.get() < 256 * MIB);
    });
}
