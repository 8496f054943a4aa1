//! Members that restart at other addresses keep their identity, and publish the new peer URLs.

use std::collections::BTreeMap;

use raft_kv_client::Client;

use crate::support::block_on;
use crate::support::cluster::{Cluster, Member, free_port};
use crate::support::members::{has_key, is_refused, run, succeeds, votes, with_key};
use crate::support::store::until;

const IGNORED: &str = "--initial-advertise-peer-urls is ignored";

/// Changes the flags with which a member listens for peers and advertises itself.
fn move_to(member: &mut Member, port: u16) {
    member.peer_port = port;
    let url = member.peer_url();
    member.flags.push(format!("--listen-peer-urls={url}"));
    member.flags.push(format!("--initial-advertise-peer-urls={url}"));
}

/// Puts the current addresses into every member's `--initial-cluster`.
fn update_initial_cluster(cluster: &mut Cluster) {
    let entry = |member: &Member| format!("{}={}", member.name, member.peer_url());
    let all: Vec<String> = cluster.members.iter().map(entry).collect();
    for member in &mut cluster.members {
        member.flags.push(format!("--initial-cluster={}", all.join(",")));
    }
}

/// Stops these members, and gives each the address of the next one.
fn rotate(cluster: &mut Cluster, members: &[usize]) {
    let ports: Vec<u16> = members.iter().map(|n| cluster.members[*n].peer_port).collect();
    for (n, port) in members.iter().zip(ports.iter().cycle().skip(1)) {
        cluster.members[*n].kill();
        move_to(&mut cluster.members[*n], *port);
    }
}

async fn listed_urls(member: &Member) -> Option<BTreeMap<String, String>> {
    let list = Client::new(member.endpoint()).unwrap().member_list(true).await.ok()?.members;
    Some(list.into_iter().map(|member| (member.name, member.peer_urls.join(","))).collect())
}

/// Waits until every member lists the addresses at which the members are running.
async fn all_are_listed(cluster: &mut Cluster) {
    cluster.wait_until_serving().await;
    let entry = |member: &Member| (member.name.clone(), member.peer_url());
    let expected = Some(cluster.members.iter().map(entry).collect());
    for member in &cluster.members {
        let what = format!("{} lists {expected:?}", member.name);
        until(&what, async || listed_urls(member).await == expected).await;
    }
}

async fn with_joined_members(count: usize) -> Cluster {
    let mut cluster = with_key(1).await;
    (0..count).for_each(|_| cluster.add().start());
    for n in 1..=count {
        votes(&mut cluster, n).await;
    }
    cluster
}

fn restart(member: &mut Member) -> usize {
    member.kill();
    let logged = member.log().len();
    member.start();
    logged
}

#[test]
fn moved_member_publishes_its_urls_and_can_move_back() {
    block_on(async {
        let mut cluster = with_joined_members(1).await;
        for (n, port) in [(1, free_port()), (0, free_port()), (0, cluster.members[0].peer_port)] {
            move_to(&mut cluster.members[n], port);
            restart(&mut cluster.members[n]);
            all_are_listed(&mut cluster).await;
        }
        votes(&mut cluster, 1).await;
    });
}

#[test]
fn moved_member_finds_a_peer_whose_move_only_its_log_has() {
    block_on(async {
        let mut cluster = with_joined_members(1).await;
        let stored = cluster.members[0].files_dir().join("MEMBERS");
        let outdated = std::fs::read(&stored).unwrap();
        move_to(&mut cluster.members[1], free_port());
        restart(&mut cluster.members[1]);
        all_are_listed(&mut cluster).await;
        // As if it had crashed before it stored the new list.
        cluster.members[0].kill();
        std::fs::write(&stored, outdated).unwrap();
        move_to(&mut cluster.members[0], free_port());
        cluster.members[0].start();
        all_are_listed(&mut cluster).await;
    });
}

#[test]
fn members_that_all_moved_are_seen_by_status_and_recovery() {
    block_on(async {
        let mut cluster = with_key(3).await;
        for member in &mut cluster.members {
            member.kill();
            move_to(member, free_port());
        }
        update_initial_cluster(&mut cluster);
        cluster.members.iter_mut().for_each(Member::start);
        all_are_listed(&mut cluster).await;
        for n in 0..3 {
            votes(&mut cluster, n).await;
        }
        cluster.members[0].terminate();
        let recover = format!("recover {} --new-cluster", cluster.members[0].data_dir().display());
        assert!(run(&cluster, &recover).unwrap_err().contains("is still running"));
    });
}

#[test]
fn forced_new_cluster_is_refused_beside_a_member_that_only_the_flags_locate() {
    block_on(async {
        let mut cluster = with_key(2).await;
        for member in &mut cluster.members {
            member.kill();
            move_to(member, free_port());
        }
        update_initial_cluster(&mut cluster);
        let logged = restart(&mut cluster.members[1]);
        cluster.members[1].says("cannot reach peer", logged).await;
        cluster.members[0].flags.push("--force-new-cluster".to_owned());
        is_refused(&mut cluster.members[0], "is still running; nothing was changed").await;
    });
}

#[test]
fn forced_new_cluster_is_refused_beside_a_replacement_that_its_copy_does_not_know() {
    block_on(async {
        let mut cluster = with_key(3).await;
        cluster.members[1..].iter_mut().for_each(Member::kill);
        let copy = cluster.members[2].folder.join("copy");
        cluster.members[2].copy_data_dir(&copy);
        cluster.members[2].start();
        std::fs::remove_dir_all(cluster.members[1].data_dir()).unwrap();
        let join = format!("--join={}", cluster.members[0].peer_url());
        cluster.members[1].flags.push(join);
        cluster.members[1].start();
        votes(&mut cluster, 1).await;
        [0, 2].into_iter().for_each(|n| cluster.members[n].kill());
        let forced = &mut cluster.members[2];
        forced
            .flags
            .extend([format!("--data-dir={}", copy.display()), "--force-new-cluster".into()]);
        is_refused(forced, "is still running; nothing was changed").await;
    });
}

#[test]
fn founders_exchange_addresses() {
    block_on(async {
        let mut cluster = with_key(3).await;
        for members in [&[0, 1][..], &[0, 1, 2]] {
            rotate(&mut cluster, members);
            update_initial_cluster(&mut cluster);
            members.iter().for_each(|n| cluster.members[*n].start());
            all_are_listed(&mut cluster).await;
        }
        has_key(&mut cluster.members[0]).await;
    });
}

#[test]
fn joined_members_exchange_addresses_without_hints_in_their_flags() {
    block_on(async {
        for members in [&[0, 1][..], &[0, 1, 2]] {
            let mut cluster = with_joined_members(members.len() - 1).await;
            rotate(&mut cluster, members);
            cluster.members.iter_mut().for_each(Member::start);
            all_are_listed(&mut cluster).await;
            has_key(&mut cluster.members[1]).await;
        }
    });
}

#[test]
fn moved_member_finds_a_leader_that_moved_while_it_was_down() {
    block_on(async {
        let mut cluster = with_key(3).await;
        for member in &mut cluster.members[..2] {
            member.kill();
            move_to(member, free_port());
        }
        let logged = restart(&mut cluster.members[0]);
        cluster.members[0].says("published this member's new peer URLs", logged).await;
        succeeds(&cluster, "move-leader m1");
        cluster.members[1].start();
        all_are_listed(&mut cluster).await;
    });
}

#[test]
fn founders_exchange_addresses_by_member_update() {
    block_on(async {
        let mut cluster = with_key(3).await;
        let ports = [0, 1].map(|n| cluster.members[n].peer_port);
        for (n, port) in [(0, free_port()), (1, ports[0]), (0, ports[1])] {
            move_to(&mut cluster.members[n], port);
            update_initial_cluster(&mut cluster);
            let url = cluster.members[n].peer_url();
            succeeds(&cluster, &format!("member update m{} --peer-urls={url}", n + 1));
            restart(&mut cluster.members[n]);
            all_are_listed(&mut cluster).await;
        }
    });
}

#[test]
fn outdated_or_default_flag_does_not_undo_member_update() {
    block_on(async {
        let mut cluster = with_joined_members(1).await;
        let old = cluster.members[1].peer_url();
        cluster.members[1].peer_port = free_port();
        let new = cluster.members[1].peer_url();
        succeeds(&cluster, &format!("member update m2 --peer-urls={new}"));
        all_are_listed(&mut cluster).await;
        let (member, stored) =
            (&cluster.members[1], cluster.members[1].files_dir().join("MEMBERS"));
        member.says("a member's peer URLs changed", 0).await;
        let is_stored = async || std::fs::read_to_string(&stored).unwrap().contains(&new);
        until("MEMBERS has the update", is_stored).await;
        // It restarts before it has moved.
        let logged = restart(&mut cluster.members[1]);
        cluster.members[1].says(IGNORED, logged).await;
        all_are_listed(&mut cluster).await;
        // It responds at both addresses, and its directory is that of a release without the record.
        std::fs::remove_file(cluster.members[1].files_dir().join("ADVERTISED")).unwrap();
        cluster.members[1].flags.push(format!("--listen-peer-urls={old},{new}"));
        let logged = restart(&mut cluster.members[1]);
        cluster.members[1].says(IGNORED, logged).await;
        all_are_listed(&mut cluster).await;
        cluster.members[1].flags.retain(|flag| !flag.starts_with("--initial-advertise"));
        restart(&mut cluster.members[1]);
        all_are_listed(&mut cluster).await;
    });
}

#[test]
fn url_at_which_the_member_does_not_respond_is_not_published() {
    block_on(async {
        let mut cluster = with_key(1).await;
        let member = &mut cluster.members[0];
        member.flags.push(format!("--listen-peer-urls=http://127.0.0.1:{}", free_port()));
        member
            .flags
            .push(format!("--initial-advertise-peer-urls=http://127.0.0.1:{}", free_port()));
        let logged = restart(member);
        member.says("cannot reach itself there", logged).await;
        all_are_listed(&mut cluster).await;
    });
}

#[test]
fn copy_beside_its_running_original_is_refused() {
    block_on(async {
        let mut cluster = with_key(2).await;
        let (original, flags) = (cluster.members[0].files_dir(), cluster.members[0].flags.clone());
        cluster.members[0].pause();
        let copy = cluster.add();
        std::fs::create_dir(copy.data_dir()).unwrap();
        for file in std::fs::read_dir(original).unwrap().map(Result::unwrap) {
            std::fs::copy(file.path(), copy.data_dir().join(file.file_name())).unwrap();
        }
        copy.flags.retain(|flag| !flag.starts_with("--name") && !flag.starts_with("--join"));
        copy.flags.splice(..0, flags);
        cluster.members[0].resume();
        is_refused(&mut cluster.members[2], "is already running at").await;
        // A cloned machine advertises the original's URL.
        cluster.members[2].flags.retain(|flag| !flag.starts_with("--initial-advertise"));
        is_refused(&mut cluster.members[2], "is already running at").await;
        cluster.members.pop();
        all_are_listed(&mut cluster).await;
    });
}

#[test]
fn directory_of_another_member_is_refused_by_name() {
    block_on(async {
        let mut cluster = with_key(2).await;
        cluster.members.iter_mut().for_each(Member::kill);
        let other = cluster.members[1].data_dir();
        cluster.members[0].flags.push(format!("--data-dir={}", other.display()));
        cluster.members[0].start();
        assert!(!cluster.members[0].ends().await.success());
        assert!(cluster.members[0].log().contains("but the flags describe member m1"));
    });
}
