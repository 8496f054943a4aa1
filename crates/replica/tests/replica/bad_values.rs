//! Values that are corrupt in a member's data files, and that its peers do not supply.

use crate::cluster::{Cluster, put};
use bytes::Bytes;
use proto::etcdserverpb as pb;
use raft::NodeId;
use replica::{FeatureLevel, Input, Proposal, RequestKind};
use store::{Command, Purpose, ReadError, Stub};

/// Returns a value that fills a block. It contains its own CRC, so all have the same checksum.
fn value(byte: u8) -> Bytes {
    let mut value = vec![byte; 300_000];
    value.extend(Stub::of(&value).crc.to_le_bytes());
    [b"header", &value[..]].concat().into()
}

/// Returns a cluster that has put these values to one key, and a member that has them in a file.
fn cluster_with(size: u64, values: &[u8]) -> (Cluster, NodeId) {
    let (mut cluster, leader) = Cluster::led(size, 1);
    cluster.connect_all();
    cluster.tick(10);
    for byte in values {
        let put = pb::PutRequest { key: "key".into(), value: value(*byte), ..Default::default() };
        cluster.propose(leader, Proposal::new(RequestKind::Put, &put));
        cluster.settle();
    }
    let (member, request) =
        (if size == 1 { leader } else { cluster.follower() }, cluster.request());
    cluster.round(member, vec![Input::Defragment { request }]);
    cluster.tick(2);
    (cluster, member)
}

fn restart_with_corrupt_values(cluster: &mut Cluster, member: NodeId) {
    cluster.crash(member, || true);
    let disk = &cluster.slots[&member].disk;
    for (name, mut bytes) in disk.files().into_iter().filter(|it| it.0.ends_with(".data")) {
        let end = bytes.len() - 50_000;
        bytes[50_000..end].fill(1);
        disk.put(&name, bytes);
    }
    cluster.start(member);
    cluster.connect_all();
}

/// Returns a transaction that puts "held" if the key's value compares so with `given`.
fn compare(result: pb::compare::CompareResult, given: Bytes) -> pb::TxnRequest {
    let target_union = Some(pb::compare::TargetUnion::Value(given));
    let compare = pb::Compare {
        key: "key".into(),
        result: result as i32,
        target: 3,
        target_union,
        ..Default::default()
    };
    let put = pb::PutRequest { key: "held".into(), ..Default::default() };
    let success = vec![pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) }];
    pb::TxnRequest { compare: vec![compare], success, failure: vec![] }
}

#[test]
fn log_supplies_no_other_version_with_the_same_checksum() {
    let (mut cluster, member) = cluster_with(1, b"ab");
    restart_with_corrupt_values(&mut cluster, member);
    let range = store::Range { key: "key".into(), revision: 2, ..Default::default() };
    let found = cluster.life(member).published.view.range(&range).unwrap().kvs.remove(0);
    assert!(found.value.read(Purpose::Get).is_err_and(|it| it.error == ReadError::Lost));
}

#[test]
fn replayed_compare_tells_a_lost_value_from_one_with_the_same_checksum() {
    let (mut cluster, member) = cluster_with(1, b"ab");
    let txn = compare(pb::compare::CompareResult::NotEqual, value(b'a'));
    let check =
        cluster.life(member).published.view.value_check(&Command::Txn(replica::txn(txn.clone())));
    let orders = check.unwrap().check(&|| true).unwrap();
    cluster.propose(
        member,
        Proposal::new(RequestKind::Txn, &txn).with_orders(&orders, FeatureLevel::LATEST),
    );
    cluster.settle();
    restart_with_corrupt_values(&mut cluster, member);
    cluster.tick(10);
    assert!(cluster.get(member, "held").is_some());
}

#[test]
fn put_that_keeps_a_corrupt_value_delays_no_later_entry() {
    let (mut cluster, member) = cluster_with(3, b"ab");
    restart_with_corrupt_values(&mut cluster, member);
    let keep = pb::PutRequest { key: "key".into(), ignore_value: true, ..Default::default() };
    let leader = cluster.elect();
    cluster.propose(leader, Proposal::new(RequestKind::Put, &keep));
    cluster.propose(leader, put("later", "value"));
    cluster.settle();
    assert!(cluster.get(member, "later").is_some());
}

#[test]
fn idle_leader_writes_a_checkpoint_for_a_member_that_cannot_decide_an_entry() {
    let (mut cluster, member) = cluster_with(3, b"ab");
    restart_with_corrupt_values(&mut cluster, member);
    // Without orders, as from an older release.
    let (leader, txn) = (cluster.elect(), compare(pb::compare::CompareResult::Greater, "a".into()));
    cluster.propose(leader, Proposal::new(RequestKind::Txn, &txn));
    cluster.propose(leader, put("later", "value"));
    cluster.settle();
    assert!(cluster.get(member, "later").is_none());
    cluster.tick(150);
    assert!(cluster.get(member, "held").is_some() && cluster.get(member, "later").is_some());
}

#[test]
fn cut_log_supplies_a_value_that_was_written_after_the_older_checkpoint() {
    let (mut cluster, member) = cluster_with(1, b"ab");
    let (value, checkpoints) = ("v".repeat(300_000), cluster.digests.len());
    cluster.checkpoint_bytes.insert(member, 100_000);
    cluster.crash(member, || true);
    cluster.start(member);
    cluster.elect();
    cluster.put(member, "new", &value);
    cluster.tick(2);
    assert_eq!(cluster.digests.len(), checkpoints + 1);
    restart_with_corrupt_values(&mut cluster, member);
    assert!(cluster.get(member, "new").unwrap().value.read(Purpose::Get).unwrap() == value);
}

/// Has NOSPACE refuse a put that is already in the log, and clears the alarm.
fn refuse_a_logged_put(cluster: &mut Cluster) {
    let restart_with = |cluster: &mut Cluster, quota_bytes| {
        cluster.space.quota_bytes = quota_bytes;
        let leader = cluster.restart_all();
        cluster.tick(15);
        leader
    };
    let leader = restart_with(cluster, Some(17_500));
    cluster.put(leader, "large", &"v".repeat(200_000));
    cluster.put(cluster.follower(), "refused", "v");
    cluster.settle();
    assert!(cluster.get(leader, "refused").is_none());
    restart_with(cluster, None);
}

#[test]
fn recovery_takes_a_value_from_another_log_unless_its_entry_was_replaced() {
    for is_replaced in [false, true] {
        let (mut cluster, _) = Cluster::led(3, 1);
        refuse_a_logged_put(&mut cluster);
        let put_at_leader = |cluster: &mut Cluster, byte| {
            let (key, leader) = ("key".into(), cluster.elect());
            let put = pb::PutRequest { key, value: value(byte), ..Default::default() };
            cluster.propose(leader, Proposal::new(RequestKind::Put, &put));
            cluster.settle();
        };
        // The first leader stops with the value only in its log.
        let behind = cluster.elect();
        cluster.hung = Some(Vec::new());
        if is_replaced {
            cluster.isolate(behind);
        }
        put_at_leader(&mut cluster, if is_replaced { b'b' } else { b'a' });
        let members = cluster.alive();
        members.iter().for_each(|member| cluster.crash(*member, || true));
        cluster.hung = None;
        members.iter().filter(|it| **it != behind).for_each(|member| cluster.start(*member));
        cluster.connect_all();
        for byte in &b"acde"[usize::from(!is_replaced)..] {
            put_at_leader(&mut cluster, *byte);
            cluster.tick(10);
        }
        let ahead = cluster.elect();
        let founders = cluster.config(ahead).members;
        let [ahead, behind] = [ahead, behind].map(|member| cluster.slots[&member].disk.copy());
        // Its own log and files lose the value.
        for (name, mut bytes) in ahead.files() {
            if let Some(at) = bytes.windows(10).position(|it| it == b"headeraaaa") {
                bytes[at] ^= 1;
                ahead.put(&name, bytes);
            }
        }
        let lost_with = |others: &[wal::MemoryDisk], founders: &[replica::Member]| {
            replica::combine(&ahead, others, founders, &mut drop).unwrap();
            let corrupt = replica::corrupt_values(&ahead, &mut |_, _| {}).unwrap();
            corrupt.iter().map(|file| file.versions.len()).sum::<usize>()
        };
        assert_eq!(lost_with(&[], &founders), 1);
        // Without the founders, the alarm is ignored, and the refused put takes the value's address.
        assert_eq!(lost_with(std::slice::from_ref(&behind), &[]), 1);
        assert_eq!(lost_with(&[behind], &founders), usize::from(is_replaced));
    }
}
