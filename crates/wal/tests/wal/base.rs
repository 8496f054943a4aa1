//! Logs that do not begin with entry 1: what was before their base is kept elsewhere.

use std::io::ErrorKind;

use bytes::Bytes;
use wal::{Batch, Entry, EntryId, HardState, Identity, MemoryDisk, Options, Recovered, Wal};

const IDENTITY: Identity = Identity { cluster: 1, member: 2 };
const OPTIONS: Options = Options {
    segment_bytes: 3 * 4096,
    reserve_bytes: 0,
    recover_kinds: &[1],
    kept_elsewhere: 0,
    check_entry: |_, _| Ok(()),
};
const BASE: EntryId = EntryId { term: 3, index: 70 };

fn batch(term: u64, indexes: std::ops::RangeInclusive<u64>) -> Batch {
    let payload = Bytes::from_static(&[7; 3000]);
    let entry = |index| Entry { id: EntryId { term, index }, kind: 1, payload: payload.clone() };
    Batch { entries: indexes.map(entry).collect(), ..Batch::default() }
}

fn open(disk: &MemoryDisk) -> (Wal<MemoryDisk>, Recovered) {
    let (wal, recovered) = Wal::open(disk.clone(), OPTIONS).unwrap();
    assert_eq!(recovered.warnings, Vec::<String>::new());
    (wal, recovered)
}

#[test]
fn log_goes_on_after_its_base() {
    let disk = MemoryDisk::default();
    drop(Wal::create_after(BASE, disk.clone(), IDENTITY, OPTIONS).unwrap());
    let (mut wal, empty) = open(&disk);
    assert_eq!((empty.base, empty.entry_ids, empty.commit), (BASE, vec![], BASE.index));
    for refused in [batch(3, 1..=1), batch(3, 70..=71), batch(3, 72..=72)] {
        assert_eq!(wal.append(&refused).unwrap_err().kind(), ErrorKind::InvalidInput);
    }
    let hard_state = Some(HardState { term: 4, vote: 2 });
    wal.append(&Batch { hard_state, ..batch(4, 71..=73) }).unwrap();
    // All of it is replaced, and the base stays.
    wal.append(&batch(4, 71..=72)).unwrap();
    wal.release(70).unwrap();
    let entries = batch(4, 71..=72).entries;
    assert_eq!(wal.read(71, 99, usize::MAX).unwrap(), entries);
    assert_eq!(wal.read(70, 72, usize::MAX).unwrap_err().kind(), ErrorKind::NotFound);
    drop(wal);
    let (wal, found) = open(&disk);
    assert_eq!((found.base, &found.whole_entries), (BASE, &entries));
    assert_eq!(found.entry_ids, [71, 72].map(|index| EntryId { term: 4, index }));
    assert_eq!(wal.read(71, 99, usize::MAX).unwrap(), entries);
}

/// The term of the entry before the first one is known, too, or the segment with it stays.
#[test]
fn base_follows_what_is_released() {
    let disk = MemoryDisk::default();
    let mut wal = Wal::create(disk.clone(), IDENTITY, OPTIONS).unwrap();
    // A segment each; the third begins by replacing the last entry of the second.
    for entries in [batch(1, 1..=2), batch(1, 3..=4), batch(2, 4..=5), batch(2, 6..=7)] {
        wal.append(&entries).unwrap();
    }
    let mut bases = Vec::new();
    for before in [2, 3, 4, 5, 6, 99] {
        wal.release(before).unwrap();
        drop(wal);
        let found;
        (wal, found) = open(&disk);
        assert_eq!(found.entry_ids.first().unwrap().index, found.base.index + 1);
        bases.push(found.base.to_string());
    }
    assert_eq!(bases, ["0@0", "2@1", "2@1", "2@1", "5@2", "5@2"]);
}

/// Everything but the entries stays, and a reader on another thread is told that they are gone.
#[test]
fn log_begins_anew_after_any_entry() {
    let disk = MemoryDisk::default();
    let mut wal = Wal::create(disk.clone(), IDENTITY, OPTIONS).unwrap();
    let hard_state = HardState { term: 3, vote: 2 };
    wal.append(&Batch { hard_state: Some(hard_state), ..batch(1, 1..=2) }).unwrap();
    wal.append(&batch(1, 3..=4)).unwrap();
    let (incarnation, reader) = (wal.incarnation(), wal.reader());
    wal.restart_after(BASE).unwrap();
    for index in [1, 4, 70, 71] {
        assert_eq!(reader.read(index, 99, usize::MAX).unwrap_err().kind(), ErrorKind::NotFound);
    }
    let earlier = EntryId { term: 3, index: 69 };
    assert_eq!(wal.restart_after(earlier).unwrap_err().kind(), ErrorKind::InvalidInput);
    assert_eq!(wal.append(&batch(3, 5..=5)).unwrap_err().kind(), ErrorKind::InvalidInput);
    drop(wal);
    let (mut wal, found) = open(&disk);
    assert_eq!(disk.files().keys().filter(|name| name.ends_with(".wal")).count(), 1);
    assert_eq!((found.identity, found.incarnation), (IDENTITY, incarnation));
    assert_eq!((found.hard_state, found.commit), (hard_state, BASE.index));
    assert_eq!((found.base, found.entry_ids), (BASE, vec![]));
    wal.append(&batch(3, 71..=72)).unwrap();
    assert_eq!(wal.read(71, 99, usize::MAX).unwrap(), batch(3, 71..=72).entries);
}
