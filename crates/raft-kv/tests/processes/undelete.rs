//! The command `undelete`, from a cluster's history and from its archive.

use crate::support::archive::{
    Archive, assert_prints, client, connect, put, stdout, until_archived,
};
use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind};
use crate::support::store::{grant, load};

/// Writes keys, deletes them, and changes some afterwards. Returns the revision before the delete.
async fn write_and_delete(cluster: &Cluster) -> i64 {
    let connection = connect(&cluster.members[0]);
    grant(&connection, 7).await;
    grant(&connection, 8).await;
    // More keys than one transaction may have.
    load(&connection, 300, 10, 0).await;
    for words in ["key/leased old --lease=7", "key/expired old --lease=8", "outside old"] {
        put(cluster, words).await;
    }
    let revision = put(cluster, "key/changed old").await;
    for words in ["del --from-key key", "lease revoke 8", "put key/changed new", "put key/new new"]
    {
        stdout(client(cluster, words).await);
    }
    revision
}

/// Undeletes the keys of [`write_and_delete`], first without and then with each optional flag.
async fn assert_undeletes(cluster: &Cluster, revision: i64) {
    let undelete =
        async |flags| client(cluster, &format!("undelete key --at={revision} {flags}")).await;
    let values =
        async || stdout(client(cluster, "get --prefix key/").await).trim_end().replace('\n', " ");
    assert_prints(&undelete("").await, false, &["--yes"]);
    let plan = ["301 keys missing", "1 key with a different value", "1 key whose lease no longer"];
    assert_prints(&undelete("--dry-run").await, true, &plan);
    assert_eq!(values().await, "key/changed new key/new new");

    assert_prints(&undelete("--yes").await, true, &["Restored 301 keys."]);
    assert_eq!(values().await, "key/changed new key/leased old key/new new");
    assert_prints(&client(cluster, "lease timetolive 7 --keys").await, true, &["key/leased"]);
    assert_prints(&undelete("--yes").await, true, &["301 keys unchanged", "Nothing was changed."]);

    let forced = undelete("--yes --overwrite --detach-expired-leases").await;
    assert_prints(&forced, true, &["Restored 2 keys."]);
    assert_eq!(values().await, "key/changed old key/expired old key/leased old key/new new");
    assert_eq!(stdout(client(cluster, "get outside").await), "");
}

#[test]
fn keys_return_from_history_and_newer_values_stay() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        let revision = write_and_delete(&cluster).await;
        assert_undeletes(&cluster, revision).await;

        stdout(client(&cluster, &format!("compaction {}", revision + 1)).await);
        let compacted = client(&cluster, &format!("undelete key --at={revision} --yes")).await;
        assert_prints(&compacted, false, &["no archive is known"]);
        assert_prints(&client(&cluster, "backup status").await, false, &["backup is off"]);
    });
}

#[test]
fn compacted_keys_return_from_the_leaders_archive() {
    block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let cluster = Archive::in_directory(folder.path()).start_cluster(1).await;
        until_archived(&cluster, 1, "").await;
        let revision = write_and_delete(&cluster).await;
        stdout(client(&cluster, &format!("compaction {}", revision + 1)).await);
        until_archived(&cluster, revision, "").await;
        let read = client(&cluster, &format!("undelete key --at={revision} --dry-run")).await;
        assert_prints(&read, true, &[&format!("Read revision {revision} of the history")]);
        assert_undeletes(&cluster, revision).await;
    });
}
