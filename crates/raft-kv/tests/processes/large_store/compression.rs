//! Compressed values on their way through a restart, a join and the archive.

use super::*;
use crate::support::store::puts;

const KEYS: usize = 100;
const VALUE_BYTES: usize = 10_000;

async fn assert_serves_from_small_files(member: &mut Member) {
    member.start();
    wait_until_member_serves(member).await;
    let kvs = connect(member).range(all_keys()).await.unwrap().kvs;
    assert!(kvs.len() == KEYS && kvs.iter().all(|kv| kv.value == [b'v'; VALUE_BYTES][..]));
    assert!((1..KEYS * VALUE_BYTES / 8).contains(&data_bytes(member)), "{}", data_bytes(member));
}

#[test]
fn compressed_values_are_served_after_a_restart_a_restore_and_a_join() {
    block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let archive = Archive::in_directory(folder.path());
        let mut cluster = archive.start_cluster(1).await;
        let member = &cluster.members[0];
        let level = f64::from(replica::FeatureLevel::COMPRESSED_VALUES.0);
        until("the level rises", async || sum(member, &["raftkv_feature_level"]) >= level).await;
        connect(member).txn(puts(0..KEYS, VALUE_BYTES, 0)).await.unwrap();
        stdout(client(&cluster, "backup now").await);
        let member = &mut cluster.members[0];
        member.kill();
        assert_serves_from_small_files(member).await;
        member.kill();
        stdout(archive.restore(member, "").await);
        assert_serves_from_small_files(member).await;
        // A restored cluster has no entries with these values, so the joiner receives the files.
        assert_serves_from_small_files(cluster.add()).await;
    });
}
