//! The first start of a member: the files that it tolerates, and the flags that it refuses.

use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind, Member, wait_until_member_serves};
use crate::support::members::{is_refused, run, succeeds, with_key};

const WARNING: &str = "the new data directory contains other files";

#[test]
fn unrelated_files_get_a_warning_and_stay_unchanged() {
    block_on(async {
        let mut cluster = Cluster::new(Kind::RaftKv, 1, &[]);
        let data_dir = cluster.members[0].data_dir();
        let names = ["new_member_envs", "my.data", "my.checkpoint", "my.wal", "META.mine.tmp"];
        std::fs::create_dir(&data_dir).unwrap();
        names.iter().for_each(|name| std::fs::write(data_dir.join(name), name).unwrap());
        cluster.members[0].start();
        cluster.wait_until_serving().await;
        cluster.members[0].says(WARNING, 0).await;
        // A new cluster writes a checkpoint, which removes all unneeded files.
        cluster.members[0].terminate();
        cluster.members[0].flags.push("--force-new-cluster".to_owned());
        cluster.members[0].start();
        cluster.wait_until_serving().await;
        for name in names {
            assert_eq!(std::fs::read_to_string(data_dir.join(name)).unwrap(), name);
        }
    });
}

#[test]
fn own_log_file_gets_no_warning() {
    block_on(async {
        let mut cluster = Cluster::new(Kind::RaftKv, 1, &[]);
        let member = &mut cluster.members[0];
        std::fs::create_dir(member.data_dir()).unwrap();
        member
            .flags
            .push(format!("--log-outputs=stderr,file://{}/own.log", member.data_dir().display()));
        member.start();
        member.says("ready to serve client requests", 0).await;
        assert!(!member.log().contains(WARNING), "{}", member.log());
    });
}

#[test]
fn refused_replacement_leaves_the_cluster_unchanged() {
    block_on(async {
        let mut cluster = with_key(3).await;
        let join = format!("--join={}", cluster.endpoints()[1]);
        cluster.members[0].kill();
        let before = succeeds(&cluster, "member list");
        let wiped: &mut Member = &mut cluster.members[0];
        std::fs::remove_dir_all(wiped.data_dir()).unwrap();
        wiped.flags.extend([join, "--force-new-cluster".to_owned()]);
        is_refused(wiped, "--force-new-cluster needs existing member data").await;
        assert!(!wiped.data_dir().exists());
        wiped.flags.pop();
        std::fs::create_dir(wiped.data_dir()).unwrap();
        std::fs::write(wiped.data_dir().join("0000000000000005.checkpoint"), "").unwrap();
        is_refused(wiped, "and no log").await;
        assert_eq!(succeeds(&cluster, "member list"), before);
    });
}

#[test]
fn wiped_majority_waits_for_the_missing_founder_unless_told_not_to() {
    block_on(async {
        let mut cluster = with_key(3).await;
        cluster.members.iter_mut().for_each(Member::kill);
        for member in &mut cluster.members[..2] {
            std::fs::remove_dir_all(member.data_dir()).unwrap();
            member.start();
        }
        let waiting = &cluster.members[0];
        waiting.says("still waits for m3", 0).await;
        assert!(waiting.log().contains("--wait-for-founders=false"));
        assert!(run(&cluster, "put key lost --command-timeout=2s").is_err());
        for member in &mut cluster.members[..2] {
            member.kill();
            member.set_flag("wait-for-founders", "false");
            member.start();
        }
        wait_until_member_serves(&mut cluster.members[0]).await;
    });
}
