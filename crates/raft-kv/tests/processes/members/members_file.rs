//! A corrupt or missing `MEMBERS` file is rebuilt from the checkpoint, the log, the flags or peers.

use crate::support::block_on;
use crate::support::cluster::{Cluster, Member};
use crate::support::members::{has_key, is_refused, run, succeeds, votes, with_key};

/// Stops a member, and flips a bit in its `MEMBERS` file.
fn corrupt(member: &mut Member) {
    member.kill();
    let path = member.files_dir().join("MEMBERS");
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[20] ^= 1;
    std::fs::write(path, bytes).unwrap();
}

fn remove(member: &mut Member) {
    member.kill();
    std::fs::remove_file(member.files_dir().join("MEMBERS")).unwrap();
}

fn drop_cluster_flags(member: &mut Member) {
    member.flags.retain(|flag| !flag.starts_with("--join") && !flag.starts_with("--initial-cl"));
}

fn assert_listed(cluster: &Cluster, members: &[usize]) {
    let list = succeeds(cluster, "member list");
    assert_eq!(list.lines().count(), members.len(), "{list}");
    for member in members.iter().map(|n| &cluster.members[*n]) {
        assert!(list.contains(&format!("{}, {},", member.name, member.peer_url())), "{list}");
    }
}

#[test]
fn joined_member_that_is_now_alone_starts_from_its_log() {
    block_on(async {
        let mut cluster = with_key(1).await;
        cluster.add().start();
        votes(&mut cluster, 1).await;
        succeeds(&cluster, "member remove m1");
        cluster.members[0].ends().await;
        succeeds(&cluster, "put key kept");
        for lose in [corrupt, remove] {
            lose(&mut cluster.members[1]);
            cluster.members[1].start();
            has_key(&mut cluster.members[1]).await;
            drop_cluster_flags(&mut cluster.members[1]);
        }
        // A new member replays the log from the rebuilt founders.
        cluster.add().start();
        votes(&mut cluster, 2).await;
        cluster.members[1].kill();
        let list = format!("member list --consistency=s --endpoints={}", cluster.endpoints()[2]);
        assert_eq!(succeeds(&cluster, &list).lines().count(), 2);
    });
}

#[test]
fn all_members_of_a_grown_cluster_rebuild_the_file() {
    block_on(async {
        let mut cluster = with_key(2).await;
        cluster.add().start();
        votes(&mut cluster, 2).await;
        cluster.members.iter_mut().for_each(corrupt);
        cluster.members.iter_mut().for_each(Member::start);
        cluster.wait_until_serving().await;
        assert_listed(&cluster, &[0, 1, 2]);
    });
}

#[test]
fn founders_addresses_come_from_a_peer_or_the_start_is_refused() {
    block_on(async {
        let mut cluster = with_key(2).await;
        let join = format!("--join={}", cluster.members[1].peer_url());
        let member = &mut cluster.members[0];
        corrupt(member);
        drop_cluster_flags(member);
        is_refused(member, "lack the founders' addresses; nothing was changed").await;
        member.flags.push(join);
        member.start();
        has_key(member).await;
        assert_listed(&cluster, &[0, 1]);
    });
}

#[test]
fn new_cluster_needs_neither_the_file_nor_the_flags() {
    block_on(async {
        let mut cluster = with_key(3).await;
        cluster.wait_until_serving().await;
        // The put is durable at a member that has acknowledged its own later start.
        for member in &mut cluster.members[..2] {
            member.terminate();
            member.start();
            has_key(member).await;
        }
        cluster.members.iter_mut().for_each(corrupt);
        cluster.members.iter_mut().for_each(drop_cluster_flags);
        let recover = format!("recover {} --new-cluster", cluster.members[0].data_dir().display());
        assert!(run(&cluster, &recover).unwrap().contains("cannot check that m2 ("));
        cluster.members[1].flags.push("--force-new-cluster".to_owned());
        for n in 0..2 {
            cluster.members[n].start();
            has_key(&mut cluster.members[n]).await;
            if n == 0 {
                // `recover` has no flags from which to take the member's own address.
                cluster.members[n].says("published this member's new peer URLs", 0).await;
            }
            // The list now comes from a checkpoint.
            remove(&mut cluster.members[n]);
            cluster.members[n].start();
            has_key(&mut cluster.members[n]).await;
            assert_listed(&cluster, &[n]);
            cluster.members[n].kill();
        }
    });
}
