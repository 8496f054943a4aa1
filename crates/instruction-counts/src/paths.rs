//! The paths that are counted. Each prepares its data, then repeats one operation.

use std::hint::black_box;

use bytes::Bytes;
use prost::Message as _;
use proto::etcdserverpb::PutRequest;
use raft::{Config, Membership, Message, Node, NodeId, Restored};
use replica::{Header, Proposal, RequestKind};
use store::{Command, Put, Range, Store};
use wal::{Batch, EntryId, Identity, MemoryDisk, Options, Wal};

use crate::{Result, calls};

const VALUE: &[u8] = &[b'v'; 256];
const KEYS: u64 = 100_000;
/// Puts between two views of the store, as a busy member publishes them.
const ROUND: u64 = 50;

/// An operation whose instructions are counted.
pub struct Path {
    /// Description of one operation.
    pub name: &'static str,
    /// Number of repetitions that gives a stable average.
    pub times: u64,
    /// Repeats the operation this many times.
    pub run: fn(u64) -> Result,
}

/// All paths, in the order of the report.
pub const PATHS: &[Path] = &[
    Path { name: "raft: commit 1 entry, 3 nodes", times: 2000, run: |times| raft(times, 1) },
    Path { name: "raft: commit 64 entries, 3 nodes", times: 200, run: |times| raft(times, 64) },
    Path { name: "wal: append 1 record", times: 1000, run: |times| wal(times, 1) },
    Path { name: "wal: append 64 records", times: 100, run: |times| wal(times, 64) },
    Path { name: "store: put a new key", times: 20_000, run: put_new },
    Path { name: "store: overwrite a key", times: 20_000, run: overwrite },
    Path { name: "store: get", times: 20_000, run: get },
    Path { name: "store: range of 100", times: 500, run: range },
    Path { name: "replica: encode a put", times: 20_000, run: encode },
    Path { name: "replica: decode a put", times: 20_000, run: decode },
    Path { name: "server: take and answer a get", times: 5000, run: calls::get },
];

/// Commits entries on three nodes without network or disks.
fn raft(times: u64, batch: usize) -> Result {
    let mut nodes: Vec<Node> = (1..=3).map(node).collect();
    while nodes[0].status().leader != Some(NodeId(1)) {
        nodes[0].tick();
        run_until_idle(&mut nodes);
    }
    let payload = Bytes::from_static(VALUE);
    let before = nodes[2].status().applied;
    for _ in 0..times {
        nodes[0].propose(vec![payload.clone(); batch]).map_err(|why| format!("{why:?}"))?;
        run_until_idle(&mut nodes);
    }
    // The last commit waits for the next message to the others, so the leader's own counts.
    let applied = nodes[0].status().applied.0 - before.0;
    if applied < times * batch as u64 { Err("not everything was committed".into()) } else { Ok(()) }
}

fn node(id: u64) -> Node {
    let config = Config {
        id: NodeId(id),
        election_ticks: 10,
        heartbeat_ticks: 1,
        seed: id,
        pre_vote: true,
        check_quorum: false,
        append_bytes_max: 1 << 20,
        inflight_bytes_max: 4 << 20,
        tail_bytes_max: 1 << 20,
    };
    Node::new(config, Membership::new((1..=3).map(NodeId)), Restored::default())
}

/// Delivers all messages and persists all entries until nothing is left to do.
fn run_until_idle(nodes: &mut [Node]) {
    let mut quiet = false;
    while !quiet {
        quiet = true;
        for at in 0..nodes.len() {
            let ready = nodes[at].ready();
            quiet &= ready.is_empty();
            black_box(&ready.committed);
            deliver(nodes, ready.messages);
            if let Some(persist) = ready.persist {
                nodes[at].persisted(persist.ticket);
                deliver(nodes, persist.then_send);
            }
        }
    }
}

fn deliver(nodes: &mut [Node], messages: Vec<Message>) {
    for message in messages {
        nodes[message.to.0 as usize - 1].step(message);
    }
}

fn wal(times: u64, batch: u64) -> Result {
    // Large enough that none is full before the end.
    let options = Options { segment_bytes: 128 << 20, ..Options::default() };
    let mut wal = Wal::create(MemoryDisk::new(1), Identity::default(), options)?;
    let payload = Bytes::from_static(VALUE);
    for n in 0..times {
        let entry = |index| {
            let id = EntryId { term: 1, index };
            wal::Entry { id, kind: 1, payload: payload.clone() }
        };
        let entries = (n * batch + 1..=(n + 1) * batch).map(entry).collect();
        wal.append(&Batch { entries, ..Batch::default() })?;
    }
    Ok(())
}

/// Builds a key; those with even numbers are in the store from the beginning.
fn key(n: u64) -> Bytes {
    format!("/registry/pods/default/pod-{n:08}").into()
}

/// Returns even numbers that are spread over all keys.
fn spread(n: u64) -> u64 {
    n * 2_654_435_761 % KEYS * 2
}

fn loaded() -> Result<Store> {
    let mut store = Store::new();
    put_all(&mut store, (0..KEYS).map(|n| key(2 * n)))?;
    Ok(store)
}

fn put_all(store: &mut Store, keys: impl Iterator<Item = Bytes>) -> Result {
    let mut view = store.view();
    for (n, key) in (0u64..).zip(keys) {
        let put = Put { key, value: Bytes::from_static(VALUE), ..Put::default() };
        black_box(store.apply(&Command::Put(put))?);
        if n % ROUND == 0 {
            view = store.view();
        }
    }
    black_box(view);
    Ok(())
}

fn put_new(times: u64) -> Result {
    put_all(&mut loaded()?, (0..times).map(|n| key(spread(n) + 1)))
}

fn overwrite(times: u64) -> Result {
    put_all(&mut loaded()?, (0..times).map(|n| key(spread(n))))
}

fn get(times: u64) -> Result {
    let view = loaded()?.view();
    for n in 0..times {
        let found = view.range(&Range { key: key(spread(n)), ..Range::default() })?;
        black_box(found);
    }
    Ok(())
}

fn range(times: u64) -> Result {
    let view = loaded()?.view();
    for n in 0..times {
        let range_end = Bytes::from_static(b"/registry/pods0");
        let range = Range { key: key(spread(n)), range_end, limit: 100, ..Range::default() };
        black_box(view.range(&range)?);
    }
    Ok(())
}

fn request() -> PutRequest {
    let (key, value) = (key(7), Bytes::from_static(VALUE));
    PutRequest { key, value, ..PutRequest::default() }
}

fn encode(times: u64) -> Result {
    let request = request();
    for _ in 0..times {
        black_box(Proposal::new(RequestKind::Put, black_box(&request)));
    }
    Ok(())
}

fn decode(times: u64) -> Result {
    // Version, kind, and an origin of zeros: see `replica::Header`.
    let mut entry = vec![0; 32];
    (entry[0], entry[1]) = (1, RequestKind::Put as u8);
    request().encode(&mut entry)?;
    let entry = Bytes::from(entry);
    for _ in 0..times {
        let (header, body) = Header::decode(black_box(&entry)).map_err(|why| why.to_string())?;
        black_box(header.kind.decode_command(body).map_err(|why| format!("{why:?}"))?);
    }
    Ok(())
}
