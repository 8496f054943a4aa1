//! A promotion refuses what would fail after it.

use raft_kv_client::{Put, Txn};
use std::time::Duration;

use crate::support::block_on;
use crate::support::cluster::Kind;
use crate::support::command::{assert_prints, stdout};
use crate::support::pki::{Ca, fields};
use crate::support::site::{RELAY, Site, put};

const DRY_RUN: &str = "follow promote --dry-run";

#[test]
fn requests_and_values_beyond_the_own_limits_stop_a_promotion() {
    block_on(async {
        let source = Site::source(Kind::RaftKv, 1, None).await;
        let flags = ["--follow-relay", "--max-txn-ops=2", "--max-request-bytes=2000"];
        let mut own = source.start_follower(1, &flags).await;
        let result = own.succeeds(DRY_RUN).await;
        assert!(result.matches("Warning").count() == 1 && result.contains("--max-txn-ops=128"));
        let root = own.client("root");

        put(&source.bob(), "key-long", &"v".repeat(3000)).await;
        own.succeeds("follow verify").await;
        assert_prints(&own.run(DRY_RUN).await, false, &["a copied value", "--max-request-bytes=4"]);
        put(&root, "key-long", &"v".repeat(5000)).await;
        root.compact(put(&root, "key-long", "short").await, true).await.unwrap();
        assert_prints(
            &own.run(DRY_RUN).await,
            false,
            &["a relayed request", "--max-request-bytes=5"],
        );
        let puts = ["a", "b", "c"].map(|key| Put::new(key, "1"));
        root.txn(puts.into_iter().fold(Txn::new(), Txn::then)).await.unwrap();
        assert_prints(
            &own.run("follow promote --yes").await,
            false,
            &["--max-txn-ops=3 and --max-request-bytes=5"],
        );
        stdout(own.run("follow promote --dry-run --force").await);

        own.kill();
        own.cluster.members[0].flags.retain(|flag| !flag.starts_with("--max-"));
        own.start();
        let passes = async || own.run(DRY_RUN).await.status.success();
        crate::support::store::until("the limits suffice", passes).await;
    });
}

#[test]
#[ignore = "needs Go"]
fn clients_that_use_etcd_directly_stop_a_promotion_and_relayed_ones_do_not() {
    block_on(async {
        let etcd = Site::source(Kind::Etcd, 1, None).await;
        let own = etcd.start_follower(2, RELAY).await;
        assert!(own.status().await["next_step"].as_str().is_some_and(|it| !it.is_empty()));
        let (direct, relayed) = (etcd.bob(), &own.connections("alice")[1]);
        let lease = direct.grant_lease(4).await.unwrap().id;
        let pause = || tokio::time::sleep(Duration::from_millis(100));
        let relayed_writer = async {
            for number in 0.. {
                crate::support::store::put(relayed, &format!("key-{number}"), 1).await.unwrap();
                pause().await;
            }
        };
        let renewer = async {
            loop {
                direct.renew_lease(lease).await.unwrap();
                pause().await;
            }
        };
        let writer = async {
            direct.revoke_lease(lease).await.unwrap();
            loop {
                put(&direct, "key-direct", "1").await;
                pause().await;
            }
        };
        let checks = async {
            tokio::select! {
                () = renewer => {}
                output = async { own.succeeds("follow verify").await; own.run(DRY_RUN).await } => {
                    assert_prints(&output, false, &[&format!("renewed lease {lease:x}")]);
                }
            }
            tokio::select! {
                () = writer => {}
                output = own.run(DRY_RUN) => assert_prints(&output, false, &["put key \"key-direct\""]),
            }
            assert_prints(&own.run(DRY_RUN).await, true, &["Ready"]);
        };
        tokio::select! {
            () = relayed_writer => {}
            () = checks => {}
        }
    });
}

#[test]
fn source_is_not_lost_if_tls_fails_in_any_way() {
    block_on(async {
        let mut source = Site::source(Kind::RaftKv, 1, None).await;
        let mut standby = source.start_follower(1, &[]).await;
        let (other, other_ca) = (Ca::new(), source.path("other-ca.crt"));
        std::fs::write(&other_ca, other.pem()).unwrap();
        let (cert, key) = other.sign(&fields("root", 2)).write(source.path("other").as_ref());
        let [cert, key] = [cert, key].map(|path| path.display().to_string());
        let flags = standby.cluster.members[0].flags.clone();
        let changes: [&[(&str, &str)]; 3] = [
            &[("follow-cacert", &other_ca)],
            &[("follow-cert", &cert), ("follow-key", &key)],
            &[("follow-cert", ""), ("follow-key", "")],
        ];
        for change in changes {
            standby.kill();
            let member = &mut standby.cluster.members[0];
            member.flags.clone_from(&flags);
            change.iter().for_each(|(flag, value)| member.set_flag(flag, value));
            standby.start();
            standby.until_obstacle("TLS handshake failed").await;
            let output = standby.run("follow promote --source-lost --dry-run").await;
            assert_prints(&output, false, &["the source responds, but", "TLS handshake failed"]);
        }
        source.kill();
        standby.succeeds("follow promote --source-lost --dry-run").await;
    });
}
