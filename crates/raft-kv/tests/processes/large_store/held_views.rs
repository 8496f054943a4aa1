//! Snapshots that are read while the store is overwritten and compacted.

use prost::Message;
use proto::etcdserverpb as pb;
use tonic::{Status, Streaming};

use super::MIB;
use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind, Member, connect};
use crate::support::store::{delete_and_compact, puts};

/// Number of keys that take about 1 MiB with short values.
const PART_KEYS: usize = 2400;

struct Snapshot(Streaming<bytes::Bytes>);

impl Snapshot {
    async fn begin(member: &Member) -> Snapshot {
        let (requests, sent) = tokio::sync::mpsc::unbounded_channel();
        requests.send(bytes::Bytes::new()).unwrap();
        drop(requests);
        let stream = connect(member).stream("/etcdserverpb.Maintenance/Snapshot", sent).await;
        let mut snapshot = Snapshot(stream.unwrap());
        snapshot.read(1).await.unwrap();
        snapshot
    }

    /// Reads so many bytes, or to the end.
    async fn read(&mut self, mut bytes: usize) -> Result<(), Status> {
        while bytes > 0
            && let Some(message) = self.0.message().await?
        {
            bytes = bytes.saturating_sub(pb::SnapshotResponse::decode(message).unwrap().blob.len());
        }
        Ok(())
    }
}

/// Starts a member with so many parts. Its store and its old views may take 34 MiB together.
async fn start(parts: usize) -> Cluster {
    let flags = ["--memory-limit=96MiB", "--max-txn-ops=2400"];
    let cluster = Cluster::start(Kind::RaftKv, 1, &flags).await;
    write(&cluster.members[0], 0..parts).await;
    cluster
}

/// Puts the keys of these parts, and compacts after each.
async fn write(member: &Member, parts: impl IntoIterator<Item = usize>) {
    let connection = connect(member);
    for part in parts {
        connection.txn(puts(part * PART_KEYS..(part + 1) * PART_KEYS, 400, 0)).await.unwrap();
        delete_and_compact(&connection, "none", "").await;
    }
}

#[test]
#[ignore = "slow; `.ci/nightly full` runs it"]
fn snapshot_outlasts_any_amount_of_later_writes() {
    block_on(async {
        let cluster = start(20).await;
        let mut snapshot = Snapshot::begin(&cluster.members[0]).await;
        write(&cluster.members[0], [19; 30]).await;
        snapshot.read(usize::MAX).await.unwrap();
    });
}

#[test]
#[ignore = "slow; `.ci/nightly full` runs it"]
fn snapshot_does_not_keep_the_part_that_was_sent() {
    block_on(async {
        let cluster = start(24).await;
        let mut snapshot = Snapshot::begin(&cluster.members[0]).await;
        for part in 0..24 {
            snapshot.read(MIB).await.unwrap();
            write(&cluster.members[0], [part]).await;
        }
        snapshot.read(usize::MAX).await.unwrap();
    });
}

#[test]
fn views_share_one_bound_and_only_the_largest_ends() {
    block_on(async {
        let cluster = start(10).await;
        let member = &cluster.members[0];
        let mut small = Snapshot::begin(member).await;
        write(member, 7..22).await;
        let mut large = Snapshot::begin(member).await;
        // The views keep 3 and 10 MiB, and the store leaves 11.
        write(member, 12..22).await;
        let status = large.read(usize::MAX).await.unwrap_err();
        assert_eq!(status.message(), "etcdserver: client reads too slowly");
        small.read(usize::MAX).await.unwrap();
    });
}
