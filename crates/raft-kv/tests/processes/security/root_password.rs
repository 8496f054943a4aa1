//! `--root-password`, which protects a cluster from its first client on.

use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind, Member};
use crate::support::command::{assert_prints, client};
use crate::support::members::{is_refused, run, succeeds, with_key};

const FLAGS: [&str; 2] = ["--root-password=secret", "--bcrypt-cost=4"];
const READY: &str = "ready to serve client requests";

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

        succeeds(&cluster, "--user=root:secret auth disable");
        cluster.members[0].terminate();
        cluster.members[0].start();
        cluster.members[0].says("ignoring --root-password", 0).await;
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
fn existing_cluster_stays_open_and_status_reports_that() {
    block_on(async {
        let mut cluster = with_key(1).await;
        cluster.members[0].terminate();
        cluster.members[0].set_flag("root-password-file", "missing");
        cluster.members[0].start();
        cluster.wait_until_serving().await;
        assert_eq!(succeeds(&cluster, "get key --print-value-only"), "kept\n");
        let output = client(&cluster, "status").await;
        assert_prints(&output, false, &["--root-password is set"]);
    });
}
