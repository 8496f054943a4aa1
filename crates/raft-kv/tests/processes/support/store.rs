//! Fills a member's store, watches it, and frees it again.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::request_op::Request;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tonic::{Status, Streaming};

use super::cluster::START_LIMIT;
use super::kv::{Connection, put_request};

pub async fn put(connection: &Connection, key: &str, value_bytes: usize) -> Result<(), Status> {
    connection.put(put_request(key, vec![b'v'; value_bytes])).await.map(drop)
}

/// Returns a value that neither compresses nor resembles another, so that it takes its length on disk.
pub fn noise(value_bytes: usize) -> Vec<u8> {
    static SEED: AtomicUsize = AtomicUsize::new(0);
    splitmix64::SplitMix64::new(SEED.fetch_add(1, Ordering::Relaxed) as u64).bytes(value_bytes)
}

pub async fn put_noise(connection: &Connection, key: &str, bytes: usize) -> Result<(), Status> {
    connection.put(put_request(key, noise(bytes))).await.map(drop)
}

/// Puts the keys `key0000000`, `key0000001` and so on until NOSPACE. Returns their number.
pub async fn fill(endpoint: &str, value_bytes: usize, clients: usize) -> usize {
    fill_with(endpoint, clients, move |_| noise(value_bytes)).await
}

/// Does the same with the `value` of each key's number.
pub async fn fill_with(
    endpoint: &str,
    clients: usize,
    value: impl Fn(usize) -> Vec<u8> + Copy + Send + 'static,
) -> usize {
    let (connection, next) =
        (Connection::new(endpoint, START_LIMIT), Arc::new(AtomicUsize::new(0)));
    let client = |_| {
        let (connection, next) = (connection.clone(), Arc::clone(&next));
        tokio::spawn(async move {
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                let put = put_request(format!("key{number:07}"), value(number));
                if let Err(status) = connection.put(put).await {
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
pub async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) -> Duration {
    let start = Instant::now();
    while !condition().await {
        assert!(start.elapsed() < START_LIMIT, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    start.elapsed()
}

/// Returns a transaction that puts the keys `key0000000` and so on with these numbers.
pub fn puts(
    numbers: impl Iterator<Item = usize>,
    value_bytes: usize,
    lease: i64,
) -> pb::TxnRequest {
    let value = Bytes::from(vec![b'v'; value_bytes]);
    let put = |number| {
        let (key, value) = (format!("key{number:07}").into(), value.clone());
        op(Request::RequestPut(pb::PutRequest { key, value, lease, ..Default::default() }))
    };
    pb::TxnRequest { success: numbers.map(put).collect(), ..Default::default() }
}

/// Puts so many of those keys, in a scattered order.
pub async fn load(connection: &Connection, keys: usize, value_bytes: usize, lease: i64) {
    const CLIENTS: usize = 8;
    let step = (1_000_000 / value_bytes.max(1)).clamp(1, 128);
    let client = |client| {
        let connection = connection.clone();
        tokio::spawn(async move {
            for first in (client * step..keys).step_by(CLIENTS * step) {
                let numbers = (first..keys.min(first + step)).map(|n| n * 7919 % keys);
                connection.txn(puts(numbers, value_bytes, lease)).await.unwrap();
            }
        })
    };
    for client in (0..CLIENTS).map(client).collect::<Vec<_>>() {
        client.await.unwrap();
    }
}

pub fn op(request: Request) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

/// Returns a read of all those keys.
pub fn all_keys() -> pb::RangeRequest {
    pb::RangeRequest { key: "key".into(), range_end: "kez".into(), ..Default::default() }
}

/// Returns a delete of all those keys.
pub fn delete_all(prev_kv: bool) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { key: "key".into(), range_end: "kez".into(), prev_kv }
}

/// Grants a lease for an hour, as soon as the member accepts that.
pub async fn grant(connection: &Connection, id: i64) {
    let request = pb::LeaseGrantRequest { id, ttl: 3600 };
    let grant = async || connection.typed::<()>("/etcdserverpb.Lease/LeaseGrant", &request).await;
    until("a lease is granted", async || grant().await.is_ok()).await;
}

/// A stream with one watcher.
pub struct Watch {
    responses: Streaming<Bytes>,
    _requests: UnboundedSender<Bytes>,
}

impl Watch {
    /// Watches all those keys, with their previous values.
    pub async fn open(connection: &Connection) -> Result<Watch, Status> {
        let pb::RangeRequest { key, range_end, .. } = all_keys();
        let create = pb::WatchCreateRequest { key, range_end, prev_kv: true, ..Default::default() };
        let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
        let (requests, sent) = unbounded_channel();
        requests.send(pb::WatchRequest { request_union }.encode_to_vec().into()).unwrap();
        let responses = connection.stream("/etcdserverpb.Watch/Watch", sent).await?;
        let mut watch = Watch { responses, _requests: requests };
        assert!(watch.next().await.created);
        Ok(watch)
    }

    pub async fn next(&mut self) -> pb::WatchResponse {
        pb::WatchResponse::decode(self.responses.message().await.unwrap().unwrap()).unwrap()
    }

    /// Returns the error that ends the stream, before any further response.
    pub async fn end(mut self) -> Status {
        self.responses.message().await.unwrap_err()
    }
}

/// Renews the lease 1 on a new stream.
pub async fn renew(connection: &Connection) {
    let (requests, sent) = unbounded_channel();
    requests.send(pb::LeaseKeepAliveRequest { id: 1 }.encode_to_vec().into()).unwrap();
    let mut renewals = connection.stream("/etcdserverpb.Lease/LeaseKeepAlive", sent).await.unwrap();
    let renewed = pb::LeaseKeepAliveResponse::decode(renewals.message().await.unwrap().unwrap());
    assert!(renewed.unwrap().ttl > 0);
}
