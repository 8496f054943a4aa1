//! Members that disagree about settings, and callers that stop members at the same time.

use crate::support::archive::{Archive, until_archived};
use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind, Member};
use crate::support::command::{assert_prints, client, put, run, stdout};
use crate::support::pki::{Ca, fields, secured, start};
use crate::support::store::until;

#[test]
fn one_of_two_simultaneous_stops_is_reserved_until_its_member_has_restarted() {
    block_on(async {
        let mut cluster = Cluster::start(Kind::RaftKv, 3, &[]).await;
        for name in ["m1", "m2", "m3"] {
            stdout(client(&cluster, &format!("member wait {name}")).await);
        }
        let endpoints = cluster.endpoints();
        let reserve = async |place: usize| {
            let words = format!(
                "--endpoints={} member can-stop m{} --reserve",
                endpoints[place],
                place + 1
            );
            run(&[], &words).await
        };
        let (second, third) = tokio::join!(reserve(1), reserve(2));
        assert_ne!(second.status.success(), third.status.success(), "{second:?} {third:?}");
        let (first, later) = if second.status.success() { (1, 2) } else { (2, 1) };
        assert_prints(&reserve(later).await, false, &["another caller is stopping"]);
        cluster.members[first].terminate();
        cluster.members[first].start();
        stdout(client(&cluster, &format!("member wait m{}", first + 1)).await);
        stdout(reserve(later).await);
    });
}

#[test]
fn leader_with_the_shortest_retention_expires_nothing_and_is_reported() {
    block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let archive = Archive::in_directory(folder.path());
        let mut cluster = archive.cluster(2);
        let flags =
            ["--backup-retention=1s", "--leader-priority=101", "--auto-compaction-retention=1h"];
        cluster.members[0].flags.extend(flags.map(str::to_owned));
        cluster.members.iter_mut().for_each(Member::start);
        cluster.wait_until_serving().await;
        until("m1 leads", async || cluster.leader().await == 0).await;
        let first = put(&cluster, "key old").await;
        until_archived(&cluster, first, "").await;
        let began = std::time::Instant::now();
        while began.elapsed().as_secs() < 4 {
            put(&cluster, "key new").await;
            stdout(client(&cluster, "backup now").await);
        }
        let texts = ["m1: its --backup-retention", "m2: its --auto-compaction-* flags differ"];
        assert_prints(&client(&cluster, "member status").await, true, &texts);
        let file = folder.path().join("old.db");
        stdout(archive.command(&format!("export {} --to-revision {first}", file.display())).await);
    });
}

#[test]
fn separate_clusters_are_reported_by_their_join_and_by_commands() {
    block_on(async {
        let (mut one, mut other) = tokio::join!(
            Cluster::start(Kind::RaftKv, 1, &[]),
            Cluster::start(Kind::RaftKv, 2, &[])
        );
        let member = &mut one.members[0];
        member.kill();
        member.set_flag("join", &other.members[0].peer_url());
        member.start();
        member.says("m1: its --join leads to another cluster", 0).await;
        let both = [one.endpoints(), other.endpoints()].concat().join(",");
        for words in [
            "endpoint health",
            "member status",
            "member wait m1",
            "member can-stop m1",
            "backup status",
            "backup now",
            "endpoint status",
            "endpoint hashkv",
            "member list",
            "member remove m1",
            "compaction 1",
            "export key",
            "role add team",
        ] {
            let output = run(&[], &format!("--endpoints={both} {words}")).await;
            assert_prints(&output, false, &["belong to different clusters"]);
        }
        // The other cluster loses its quorum.
        other.members[1].kill();
        let words = format!("--endpoints={both} role add late");
        assert_prints(&run(&[], &words).await, false, &["belong to different clusters"]);
        crate::support::teams::add(&one).await;
        assert_prints(&run(&[], &words).await, false, &["refuses a client"]);
    });
}

#[test]
fn failed_handshake_is_a_warning_and_only_another_ca_fails_the_gates() {
    block_on(async {
        let ca = Ca::new();
        let (mut one, mut other) = (secured(&ca, 1, &[]), secured(&Ca::new(), 1, &[]));
        tokio::join!(start(&mut one), start(&mut other));
        let (own, foreign) = (one.members[0].endpoint(), other.members[0].endpoint());
        let folder = one.members[0].folder.display();
        ca.sign(&fields("client", 2)).write(&one.members[0].folder.join("client"));
        let beside = async |second: &str, words: &str| {
            let words = format!(
                "--cacert={folder}/ca.crt --cert={folder}/client.crt --key={folder}/client.key \
                 --dial-timeout=30s --command-timeout=60s --endpoints={own},{second} {words}"
            );
            run(&[], &words).await
        };
        for gate in ["member wait m1", "member can-stop m1"] {
            assert_prints(&beside(&foreign, gate).await, false, &["shares no CA"]);
        }
        let warning = ["Warning: cannot check", "TLS handshake failed"];
        assert_prints(&beside(&foreign, "role list").await, true, &warning);
        // The certificate has the right CA, but is not valid for this name.
        let alias = own.replace("127.0.0.1", "localhost");
        assert_prints(&beside(&alias, "member wait m1").await, true, &warning);
        other.members[0].kill();
        stdout(beside(&foreign, "member wait m1").await);
    });
}
