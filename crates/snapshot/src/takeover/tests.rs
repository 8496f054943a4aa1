use super::*;
use crate::{EtcdState, HashCheck};
use prost::encoding::{bytes, uint64};
use store::{Command, LeaseGrant, LeaseId, Put};

const APPLIED: u64 = 10;
const IDS: EtcdIds = EtcdIds { member: 5, cluster: 6 };

fn number(field: u32, value: u64) -> Vec<u8> {
    let mut encoded = Vec::new();
    uint64::encode(field, &value, &mut encoded);
    encoded
}

fn nested(field: u32, parts: &[Vec<u8>]) -> Vec<u8> {
    let mut encoded = Vec::new();
    bytes::encode(field, &parts.concat(), &mut encoded);
    encoded
}

fn text(field: u32, text: &str) -> Vec<u8> {
    nested(field, &[text.into()])
}

fn put(value: &str) -> Vec<u8> {
    nested(4, &[text(1, "key"), text(2, value)])
}

fn grant(id: u64) -> Vec<u8> {
    nested(8, &[number(1, 60), number(2, id)])
}

fn revoke(id: u64) -> Vec<u8> {
    nested(9, &[number(1, id)])
}

/// The type and the data of a record of the log.
type Record = (u64, Vec<u8>);

fn entry(index: u64, kind: u64, data: Vec<u8>) -> Record {
    (2, [number(1, kind), number(3, index), nested(4, &[data])].concat())
}

/// Returns the record of a snapshot with these fields of a `ConfState`, which etcd 3.4 omits.
fn snapshot(index: u64, members: &[Vec<u8>]) -> Record {
    let members = if members.is_empty() { Vec::new() } else { nested(3, members) };
    (5, [number(1, index), number(2, 2), members].concat())
}

fn alone(index: u64) -> Record {
    snapshot(index, &[number(1, IDS.member)])
}

/// Returns a segment that continues a checksum, without the zeros of its preallocation.
fn segment(crc: &mut u32, records: &[Record]) -> Vec<u8> {
    let head = [(4, Vec::new()), (1, IDS.encode_to_vec())];
    let mut segment = Vec::new();
    for (kind, data) in head.into_iter().chain(records.iter().cloned()) {
        *crc = crc32c::crc32c_append(*crc, &data);
        let record = [number(1, kind), number(2, u64::from(*crc)), nested(3, &[data])].concat();
        let padding = record.len().next_multiple_of(8) - record.len();
        let mark = if padding == 0 { 0 } else { (0x80 | padding) << 56 };
        segment.extend((record.len() | mark).to_le_bytes());
        segment.extend(record.into_iter().chain(vec![0; padding]));
    }
    segment
}

/// Returns a database with the key `key`, and the lease 7.
fn contents() -> Contents {
    let mut store = Store::new();
    store.apply(&Command::Put(Put { key: "key".into(), ..Put::default() })).unwrap();
    store.apply(&Command::LeaseGrant(LeaseGrant { id: LeaseId(7), ttl: 60 })).unwrap();
    let file =
        crate::Encoder::with_page_size(store.as_view(), &Default::default(), 512).into_bytes();
    let loaded = crate::load(&file, HashCheck::Required, &Default::default(), &mut |_, _| ());
    let etcd = EtcdState { applied: APPLIED, members: [IDS.member].into(), ..Default::default() };
    Contents { etcd, ..loaded.unwrap() }
}

fn verdict(contents: &Contents, segments: &[Vec<u8>]) -> String {
    verdict_with_file(contents, segments, &[])
}

fn verdict_with_file(contents: &Contents, segments: &[Vec<u8>], file: &[u8]) -> String {
    let mut log = EtcdLog::after(APPLIED);
    let read = (1..).zip(segments).try_for_each(|(count, segment)| {
        log.read_segment(&segment[..], segment.len() as u64, count == segments.len())
    });
    let read = read.and_then(|()| {
        log.read_snapshot(|name| {
            assert_eq!(name, "0000000000000002-000000000000000a.snap");
            Ok(file.to_vec())
        })
    });
    match read.and_then(|()| check_takeover(contents, &log)) {
        Ok(ids) => format!("{}", ids == IDS),
        Err(error) => format!("{error:?}"),
    }
}

#[test]
fn later_entries_must_change_nothing() {
    let compare_and_put = |version| {
        let compare = nested(1, &[text(3, "key"), number(4, version)]);
        nested(6, &[compare, nested(2, &[nested(2, &[text(1, "key")])])])
    };
    for (requests, expected) in [
        (vec![], "true"),
        (vec![vec![], [number(1, 9), text(2, "PUT"), text(4, "v2")].concat()], "true"),
        (vec![[nested(100, &[number(1, 9)]), put("new")].concat()], "Lagging"),
        (vec![nested(4, &[text(1, "key"), number(3, 99)])], "true"),
        (vec![put("new"), vec![]], "Lagging"),
        (vec![nested(5, &[text(1, "absent")])], "true"),
        (vec![nested(5, &[text(1, "key")])], "Lagging"),
        (vec![compare_and_put(2)], "true"),
        (vec![compare_and_put(1)], "Lagging"),
        (vec![grant(7), grant(8), revoke(8), revoke(9)], "true"),
        (vec![grant(8)], "Lagging"),
        (vec![revoke(7)], "Lagging"),
        (vec![nested(7, &[number(1, 99)])], "true"),
        (vec![nested(7, &[number(1, 2)])], "Lagging"),
        (vec![nested(1000, &[]), nested(1012, &[]), nested(1011, &[])], "true"),
        (vec![nested(1000, &[])], "Lagging"),
        (vec![nested(1103, &[text(1, "root")])], "Lagging"),
        (vec![number(4, 1)], "CorruptLog"),
    ] {
        let all = [put("applied")].into_iter().chain(requests.clone());
        let mut entries = vec![alone(APPLIED - 1)];
        entries.extend((APPLIED..).zip(all).map(|(index, it)| entry(index, 0, it)));
        assert_eq!(verdict(&contents(), &[segment(&mut 0, &entries)]), expected, "{requests:?}");
    }
}

#[test]
fn members_come_from_the_newest_snapshot_and_the_changes_after_it() {
    let change = |index, kind, id| entry(index, 1, [number(2, kind), number(3, id)].concat());
    let (own, voter, learner) = (number(1, IDS.member), number(1, 9), number(2, 9));
    let pair = |index| snapshot(index, &[own.clone(), voter.clone()]);
    let both = "SeveralMembers({5, 9})";
    for (in_database, records, expected) in [
        // Former members in the database, and current ones that it lacks.
        (vec![8, 9], vec![alone(10)], "true"),
        (vec![5], vec![pair(10)], both),
        (vec![5], vec![snapshot(10, &[own.clone(), learner])], both),
        (vec![5, 9], vec![pair(9), change(10, 1, 9)], "true"),
        (vec![5, 9], vec![pair(8), alone(10)], "true"),
        (vec![5, 9], vec![alone(8), change(9, 0, 9), entry(10, 0, vec![]), alone(9)], "true"),
        // An addition that etcd has accepted, rejected, or not yet applied.
        (vec![5, 9], vec![alone(9), change(10, 0, 9)], both),
        (vec![5], vec![alone(9), change(10, 0, 9)], "true"),
        (vec![5], vec![alone(10), change(11, 3, 9)], "Lagging"),
        (vec![5], vec![alone(10), change(11, 3, 9), entry(11, 0, vec![])], "true"),
        (vec![5], vec![alone(10), change(11, 2, 9)], "true"),
        (vec![9], vec![pair(9), change(10, 1, 5)], "NotAMember(5)"),
        (vec![], Vec::from_iter((1..=10).map(|index| change(index, 0, 5))), "true"),
    ] {
        let mut contents = contents();
        contents.etcd.members = in_database.into_iter().collect();
        assert_eq!(verdict(&contents, &[segment(&mut 0, &records)]), expected, "{records:?}");
    }
}

#[test]
fn snapshot_record_without_members_takes_them_from_its_file() {
    let file = |members: &[Vec<u8>]| {
        let data = [text(1, "v2 store"), nested(2, &[nested(1, members), number(2, 10)])].concat();
        [number(1, crc32c::crc32c(&data).into()), nested(2, &[data])].concat()
    };
    let (contents, segments) = (contents(), [segment(&mut 0, &[snapshot(APPLIED, &[])])]);
    let verdict = |file: &[u8]| verdict_with_file(&contents, &segments, file);
    assert_eq!(verdict(&file(&[number(1, 5), number(1, 9)])), "SeveralMembers({5, 9})");
    let valid = file(&[number(1, 5)]);
    assert_eq!(verdict(&valid), "true");
    for position in 0..valid.len() {
        let mut changed = valid.clone();
        changed[position] ^= 1;
        assert!(verdict(&changed).starts_with("SnapshotFile"), "{position}");
        assert!(verdict(&valid[..position]).starts_with("SnapshotFile"), "{position}");
    }
}

#[test]
fn log_must_reach_the_database_without_a_gap() {
    let empty = |index| entry(index, 0, Vec::new());
    let early = "LogEndsEarly { last: 9, applied: 10 }";
    for (records, expected) in [
        (vec![alone(8), empty(9)], early),
        (vec![alone(8), empty(9), empty(10)], "true"),
        (vec![alone(8), empty(9), empty(10), empty(9)], early),
        (vec![alone(3), empty(4), alone(10)], "true"),
        (vec![alone(9), empty(10), empty(11), alone(11)], "true"),
        (vec![empty(7), empty(8), empty(9), empty(10), alone(8)], "true"),
        (vec![empty(10), alone(8)], "LogTooShort"),
        (vec![empty(10)], "LogTooShort"),
        (vec![alone(9), empty(10), alone(12)], "LogTooShort"),
        (vec![alone(10), empty(0)], "CorruptLog"),
        (vec![alone(10), empty(u64::MAX)], "LogTooShort"),
    ] {
        assert_eq!(verdict(&contents(), &[segment(&mut 0, &records)]), expected, "{records:?}");
    }
}

#[test]
fn log_may_be_torn_or_rewritten_but_not_corrupt_or_incomplete() {
    let (contents, crc) = (contents(), &mut 77);
    let first = segment(crc, &[alone(APPLIED - 1), entry(APPLIED, 0, put("applied"))]);
    let second = segment(crc, &[entry(APPLIED + 1, 0, put(&"x".repeat(2000)))]);
    let replacing = segment(crc, &[entry(APPLIED + 1, 0, Vec::new())]);
    let after_gap = segment(crc, &[entry(APPLIED + 3, 0, Vec::new())]);
    let changed = |range: std::ops::Range<usize>, byte| {
        let mut changed = second.clone();
        changed[range].fill(byte);
        changed
    };
    for (more, expected) in [
        (vec![second.clone()], "Lagging"),
        (vec![second.clone(), replacing.clone()], "true"),
        (vec![changed(512..1024, 0)], "true"),
        (vec![second[..1000].to_vec()], "true"),
        (vec![changed(600..601, 0)], "CorruptLog"),
        (vec![changed(512..1024, 0), replacing.clone()], "CorruptLog"),
        // An empty segment has no checksum that would show the loss.
        (vec![changed(512..1024, 0), vec![0; 64]], "CorruptLog"),
        (vec![second[..1000].to_vec(), vec![0; 64]], "CorruptLog"),
        (vec![replacing.clone()], "CorruptLog"),
        (vec![second.clone(), replacing, after_gap], "LogTooShort"),
    ] {
        let segments = Vec::from_iter([first.clone()].into_iter().chain(more));
        assert_eq!(verdict(&contents, &segments), expected, "{} segments", segments.len());
    }
    assert_eq!(verdict(&contents, &[vec![0; 64]]), "CorruptLog");
}

#[test]
fn segment_name_has_two_numbers_of_16_hexadecimal_digits() {
    for (name, expected) in [
        ("0000000000000001-00000000000000af.wal", true),
        ("0000000000000001-00000000000000af.wal.broken", false),
        ("0000000000000001-af.wal", false),
        ("1-00000000000000af.wal", false),
        ("0000000000000001-00000000000000ag.wal", false),
    ] {
        assert_eq!(EtcdLog::is_segment(name), expected, "{name}");
    }
}
