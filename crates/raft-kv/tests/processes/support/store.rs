//! Fills a member's store, and frees it again.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use proto::etcdserverpb as pb;
use tonic::Status;

use super::cluster::START_LIMIT;
use super::kv::Connection;

pub async fn put(connection: &Connection, key: &str, value_bytes: usize) -> Result<(), Status> {
    let (key, value) = (key.to_owned().into(), vec![b'v'; value_bytes].into());
    connection.put(pb::PutRequest { key, value, ..Default::default() }).await.map(drop)
}

/// Puts the keys `key0000000`, `key0000001` and so on until NOSPACE. Returns their number.
pub async fn fill(endpoint: &str, value_bytes: usize, clients: usize) -> usize {
    let (connection, next) =
        (Connection::new(endpoint, START_LIMIT), Arc::new(AtomicUsize::new(0)));
    let client = |_| {
        let (connection, next) = (connection.clone(), Arc::clone(&next));
        tokio::spawn(async move {
            loop {
                let key = format!("key{:07}", next.fetch_add(1, Ordering::Relaxed));
                if let Err(status) = put(&connection, &key, value_bytes).await {
                    return status;
                }
            }
        })
    };
    for client in (0..clients).map(client).collect::<Vec<_>>() {
        assert_eq!(client.await.unwrap().message(), "etcdserver: mvcc: database space exceeded");
    }
    next.load(Ordering::Relaxed) - clients
}

pub async fn delete_and_compact(connection: &Connection, key: &str, range_end: &str) {
    let (key, range_end) = (key.to_owned().into(), range_end.to_owned().into());
    let deleted =
        connection.delete(pb::DeleteRangeRequest { key, range_end, prev_kv: false }).await;
    let revision = deleted.unwrap().header.unwrap().revision;
    let compact = pb::CompactionRequest { revision, physical: true };
    connection.typed::<()>("/etcdserverpb.KV/Compact", &compact).await.unwrap();
}

pub async fn alarms(connection: &Connection) -> Vec<pb::AlarmMember> {
    let request = pb::AlarmRequest::default();
    let response = connection.typed("/etcdserverpb.Maintenance/Alarm", &request).await;
    response.map(|it: pb::AlarmResponse| it.alarms).unwrap()
}

/// Waits for a condition, and returns how long that took.
pub async fn until(what: &str, condition: impl AsyncFn() -> bool) -> Duration {
    let start = Instant::now();
    while !condition().await {
        assert!(start.elapsed() < START_LIMIT, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    start.elapsed()
}
