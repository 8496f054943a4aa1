//! Large requests and bursts that etcd serves are served, by a member with little memory too. Beyond
//! each limit that remains, the refusal is clear and the member continues.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::request_op::Request::{RequestDeleteRange, RequestRange};
use proto::etcdserverpb::response_op::Response::{ResponseDeleteRange, ResponseRange};
use proto::v3lockpb::LockRequest;
use splitmix64::sized;
use tokio::sync::mpsc::unbounded_channel;
use tokio::task::JoinSet;
use tonic::Status;

use crate::support::cluster::{Cluster, Kind, START_LIMIT};
use crate::support::http2::{self, fields};
use crate::support::kv::{Connection, get_request};
use crate::support::run_alone;
use crate::support::store::{Watch, all_keys, delete_all, grant, load, op, put, puts, until};

const MIB: usize = 1 << 20;
const TOO_MANY: &str = "etcdserver: too many requests";

/// Starts a cluster whose members have so many MiB, and grants the lease 1.
async fn start(size: usize, memory_mib: usize) -> (Cluster, Connection) {
    let flags = [&format!("--memory-limit={memory_mib}MiB"), "--max-txn-ops=1000000"];
    let cluster = Cluster::start(Kind::RaftKv, size, &flags).await;
    let connection = connect(&cluster);
    grant(&connection, 1).await;
    (cluster, connection)
}

fn connect(cluster: &Cluster) -> Connection {
    Connection::new(&cluster.members[0].endpoint(), START_LIMIT)
}

fn assert_memory_below(cluster: &Cluster, mib: usize) {
    let peak = cluster.members[0].peak_memory() / MIB;
    assert!(peak < mib, "the member grew to {peak} MiB");
}

async fn count(connection: &Connection, range: pb::RangeRequest) -> i64 {
    connection.range(pb::RangeRequest { count_only: true, ..range }).await.unwrap().count
}

/// Makes so many calls at once, and returns the messages of those that fail.
async fn burst<F>(calls: usize, call: impl Fn(usize) -> F) -> Vec<String>
where
    F: Future<Output = Result<(), Status>> + Send + 'static,
{
    let results = (0..calls).map(call).collect::<JoinSet<_>>().join_all().await;
    results.into_iter().filter_map(Result::err).map(|it| it.message().to_owned()).collect()
}

#[test]
#[ignore = "slow; `.ci/nightly full` runs it"]
fn large_delete_transaction_and_revocation_each_make_one_revision() {
    const KEYS: usize = 110_000;
    run_alone(async {
        let (cluster, connection) = start(sized(1, 3), 1024).await;
        load(&connection, KEYS, 8, 1).await;
        let mut watch = Watch::open(&connection).await.unwrap();
        let revoke = pb::LeaseRevokeRequest { id: 1 };
        connection.typed::<()>("/etcdserverpb.Lease/LeaseRevoke", &revoke).await.unwrap();
        let events = watch.next().await.events;
        assert!(events.iter().map(|event| &event.prev_kv.as_ref().unwrap().key).is_sorted());
        assert_eq!(events.len(), KEYS);
        drop(watch);

        connection.txn(puts(0..60_000, 1, 0)).await.unwrap();
        let before = connection.range(all_keys()).await.unwrap();
        let success = vec![op(RequestRange(all_keys())), op(RequestDeleteRange(delete_all(true)))];
        let done = connection.txn(pb::TxnRequest { success, ..Default::default() }).await.unwrap();
        let responses: Vec<_> = done.responses.into_iter().filter_map(|it| it.response).collect();
        let [ResponseRange(read), ResponseDeleteRange(deleted)] = &responses[..] else {
            panic!("other responses");
        };
        assert!(read.kvs == before.kvs && deleted.prev_kvs == before.kvs);
        assert_eq!(done.header.unwrap().revision, before.header.unwrap().revision + 1);

        connection.txn(puts(0..60_000, 1, 0)).await.unwrap();
        assert_eq!(connection.delete(delete_all(false)).await.unwrap().deleted, 60_000);
        for member in &cluster.members {
            assert_eq!(
                count(&Connection::new(&member.endpoint(), START_LIMIT), all_keys()).await,
                0
            );
        }
    });
}

#[test]
fn burst_of_large_puts_waits_and_is_refused_only_beyond_the_memory_for_requests() {
    run_alone(async {
        let (cluster, connection) = start(1, 512).await;
        let send = |_| {
            let connection = connection.clone();
            // The put is logged, and then fails because its lease does not exist.
            let value = Bytes::from_static(&[b'v'; MIB]);
            let put = pb::PutRequest { key: "k".into(), value, lease: 2, ..Default::default() };
            async move { connection.put(put).await.map(drop) }
        };
        let not_found = "etcdserver: requested lease not found";
        assert_eq!(burst(150, send).await, [not_found; 150]);
        let mut errors = burst(400, send).await;
        errors.sort();
        errors.dedup();
        assert_eq!(errors, [not_found, TOO_MANY]);
        put(&connection, "key", MIB).await.unwrap();
        assert_memory_below(&cluster, 256);
    });
}

#[test]
fn bursts_of_small_puts_of_long_reads_and_of_lock_calls_are_served() {
    const KEYS: usize = 2500;
    run_alone(async {
        let (cluster, connection) = start(1, 512).await;
        let put = |n| {
            let connection = connection.clone();
            async move { put(&connection, &format!("key{:07}", n % KEYS), 2000).await }
        };
        assert_eq!(burst(sized(7500, 30_000), put).await, [""; 0]);
        let list = |_| {
            let (connection, range) = (connection.clone(), all_keys());
            let range = pb::RangeRequest { limit: 5, revision: sized(5000, 20_000), ..range };
            async move {
                let (requests, sent) = unbounded_channel();
                requests.send(range.encode_to_vec().into()).unwrap();
                drop(requests);
                let mut parts = connection.stream("/etcdserverpb.KV/RangeStream", sent).await?;
                while parts.message().await?.is_some() {}
                Ok(())
            }
        };
        assert_eq!(burst(sized(500, 2000), list).await, [""; 0]);
        let mut waiters = JoinSet::new();
        for _ in 0..KEYS {
            let (connection, lock) =
                (connection.clone(), LockRequest { name: "l".into(), lease: 0 });
            waiters
                .spawn(async move { connection.typed::<()>("/v3lockpb.Lock/Lock", &lock).await });
        }
        let queue = pb::RangeRequest { key: "l/".into(), range_end: "l0".into(), ..all_keys() };
        until("all wait", async || count(&connection, queue.clone()).await == KEYS as i64).await;
        // Each waiter looks for its predecessor on a reader thread, before this read.
        connection.range(pb::RangeRequest { min_mod_revision: 1, ..queue }).await.unwrap();
        waiters.join_next().await.unwrap().unwrap().unwrap();
        assert!(waiters.try_join_next().is_none(), "only the owner's call has ended");
        assert_memory_below(&cluster, 256);
    });
}

#[test]
fn watch_streams_beyond_the_limit_are_refused_and_never_block_their_connection() {
    run_alone(async {
        let (cluster, connection) = start(1, sized(128, 640)).await;
        let mut streams = Vec::new();
        let refusal = loop {
            match Watch::open(&connection).await {
                Ok(stream) => streams.push(stream),
                Err(refusal) => break refusal,
            }
        };
        assert_eq!((streams.len() / 100, refusal.message()), (sized(19, 96), TOO_MANY));
        put(&connection, "key", 1).await.unwrap();
        assert_eq!(streams[sized::<usize>(1800, 9500)].next().await.events.len(), 1);
        assert_memory_below(&cluster, 128);
    });
}

#[test]
fn unread_events_and_lists_delay_no_renewal_event_or_read() {
    run_alone(async {
        let (cluster, other) = start(1, 256).await;
        load(&other, 1000, 10_000, 0).await;
        let mut unread = Vec::new();
        for _ in 0..20 {
            let connection = connect(&cluster);
            for _ in 0..55 {
                unread.push(Watch::open(&connection).await.unwrap());
            }
        }
        put(&other, "key", MIB).await.unwrap();
        let listing = http2::Client::new(&cluster.members[0].endpoint()).await;
        let mut lists = Vec::new();
        for _ in 0..100 {
            let (list, mut body) =
                listing.begin(http2::block(&fields("/etcdserverpb.KV/Range"))).await.unwrap();
            body.send_data(http2::framed(0, &all_keys().encode_to_vec()), true).unwrap();
            lists.push(list);
        }
        let renewal = http2::framed(0, &pb::LeaseKeepAliveRequest { id: 1 }.encode_to_vec());
        let renewals = fields("/etcdserverpb.Lease/LeaseKeepAlive");
        let (_unread, mut renewals) = listing.begin(http2::block(&renewals)).await.unwrap();
        let left = async || {
            let request = pb::LeaseTimeToLiveRequest { id: 1, keys: false };
            let response = other.typed("/etcdserverpb.Lease/LeaseTimeToLive", &request).await;
            response.map(|it: pb::LeaseTimeToLiveResponse| it.ttl).unwrap()
        };
        // The connection's window is full of lists, so no response reaches this client.
        for _ in 0..2 {
            until("the lease ages", async || left().await < 3599).await;
            renewals.send_data(renewal.clone(), false).unwrap();
            until("the lease is renewed", async || left().await >= 3599).await;
        }
        let mut watch = Watch::open(&other).await.unwrap();
        put(&other, "key", MIB).await.unwrap();
        assert_eq!(watch.next().await.events[0].kv.as_ref().unwrap().value.len(), MIB);
        assert_eq!(other.range(all_keys()).await.unwrap().kvs.len(), 1001);
        assert_memory_below(&cluster, 160);
    });
}

#[test]
#[ignore = "slow; `.ci/nightly full` runs it"]
fn multiplied_work_is_refused_and_changes_nothing() {
    run_alone(async {
        let (cluster, connection) = start(1, 256).await;
        load(&connection, 10_000, 4000, 0).await;
        let refusal = async |success| {
            let txn = connection.txn(pb::TxnRequest { success, ..Default::default() });
            let refusal = tokio::time::timeout(Duration::from_secs(30), txn).await.unwrap();
            refusal.map(drop).unwrap_err().message().to_owned()
        };
        let scans = |range| vec![op(RequestRange(range)); 100];
        let write = [scans(all_keys()), vec![op(RequestDeleteRange(delete_all(false)))]].concat();
        let costly = "etcdserver: request too costly: it would visit more than 400000 keys";
        assert_eq!(refusal(write).await, costly);
        assert!(
            refusal(scans(all_keys())).await.contains("too large (more than 2147483647 bytes)")
        );
        let sort_order = pb::range_request::SortOrder::Descend.into();
        let sorted = pb::RangeRequest { sort_order, keys_only: true, ..all_keys() };
        assert!(refusal(scans(sorted)).await.contains("more than 200000 sorted or filtered keys"));
        let get = op(RequestRange(get_request("k")));
        let too_many = "etcdserver: too many operations in txn request";
        assert_eq!(refusal(vec![get; 100_001]).await, too_many);
        assert_eq!(count(&connection, all_keys()).await, 10_000);
        assert_memory_below(&cluster, 200);
    });
}
