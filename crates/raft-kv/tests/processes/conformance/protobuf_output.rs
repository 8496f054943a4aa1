//! Compares the bytes of `-w protobuf` with those of etcdctl.

use std::path::Path;

use prost::Message;
use proto::etcdserverpb::MemberAddResponse;

use crate::support::cluster::{Cluster, Kind, connect, wait_until_member_serves};
use crate::support::command::{BINARY, Run as _, isolated};
use crate::support::store::grant;
use crate::support::{block_on, peer};

/// Commands, with their input after ` < `. `MEMBER` is the member that was added, `PORT` its peer
/// port, and `FIRST` the other member.
const SCRIPT: &[&str] = &[
    "put a 1 --lease=7",
    "put a 2 --prev-kv",
    "put b 3",
    "get a --from-key --limit=1",
    "get none",
    "txn < mod(\"a\") > \"0\"\n\nput c 4\nget a\ndel b\n\n\n",
    "del c --prev-kv",
    "watch a --rev=2 -- false",
    "compaction 4",
    "watch a --rev=2",
    "lease grant 60",
    "lease timetolive 7 --keys",
    "lease keep-alive --once 7",
    "lease list",
    "alarm list",
    "alarm disarm",
    "endpoint status",
    "endpoint health",
    "endpoint hashkv",
    "role add r",
    "role grant-permission r readwrite a --prefix",
    "role get r",
    "role list",
    "user add u:secret",
    "user passwd u --interactive=false < other\n",
    "user grant-role u r",
    "user get u",
    "user get u --detail",
    "user list",
    "user revoke-role u r",
    "user delete u",
    "role revoke-permission r a --prefix",
    "role delete r",
    "auth status",
    "member list",
    "move-leader FIRST",
    "member add m2 --learner --peer-urls=http://127.0.0.1:PORT",
    "member remove MEMBER",
];

/// Runs the script at a member with an empty data directory, and returns each command's exit code
/// and output. The IDs in the headers follow from the member's flags, so they are the same each time.
async fn run_script(cluster: &mut Cluster, program: &Path, first: &[&str]) -> Vec<(i32, Vec<u8>)> {
    let unused_port = cluster.members[1].peer_port.to_string();
    cluster.members[0].start();
    wait_until_member_serves(&mut cluster.members[0]).await;
    let member = &mut cluster.members[0];
    grant(&connect(member), 7).await;
    let status = crate::support::kv::status(&member.endpoint()).await.unwrap();
    let (own, mut added, mut results) = (format!("{:x}", status.leader), String::new(), Vec::new());
    for line in SCRIPT {
        let (words, input) = line.split_once(" < ").unwrap_or((line, ""));
        let mut command = isolated(program);
        command.args(first).args(["-w", "protobuf", "--endpoints", &member.endpoint()]);
        let words = words.replace("FIRST", &own).replace("MEMBER", &added);
        command.args(words.replace("PORT", &unused_port).split(' '));
        let mut output = command.run_with_input(input);
        if words.starts_with("member add") {
            // The new ID is random, and decides the order of the list.
            let mut response = MemberAddResponse::decode(&output.stdout[..]).unwrap();
            assert_eq!(response.encode_to_vec(), output.stdout);
            added = format!("{:x}", std::mem::take(&mut response.member.as_mut().unwrap().id));
            response.members.retain(|member| !member.is_learner);
            output.stdout = response.encode_to_vec();
        }
        results.push((output.status.code().unwrap(), output.stdout));
    }
    member.kill();
    std::fs::remove_dir_all(member.data_dir()).unwrap();
    results
}

#[test]
#[ignore = "needs Go, to build etcd"]
fn protobuf_output_equals_that_of_etcdctl() {
    block_on(async {
        let mut cluster = Cluster::new(Kind::RaftKv, 1, &["--bcrypt-cost=4"]);
        // The second member never starts. It only reserves a port.
        cluster.add();
        let ours = run_script(&mut cluster, BINARY.as_ref(), &[]).await;
        let theirs = run_script(&mut cluster, peer::program(), &["etcdctl"]).await;
        for ((line, ours), theirs) in SCRIPT.iter().zip(ours).zip(theirs) {
            assert_eq!(ours, theirs, "{line}");
        }
    });
}
