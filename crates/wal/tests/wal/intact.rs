//! The entries that can still be read of a damaged log, for a new cluster that is made of it.

use wal::{Batch, Disk, DiskFile, Entry, EntryId, HardState, Identity, MemoryDisk, Options, Wal};

const BLOCK: u64 = 4096;
const IDENTITY: Identity = Identity { cluster: 1, member: 2 };
/// A header, and three batches.
const OPTIONS: Options = Options {
    segment_bytes: 4 * BLOCK,
    reserve_bytes: 0,
    recover_kinds: &[],
    kept_elsewhere: 0,
    check_entry: |_, _| Ok(()),
};

fn id(index: u64) -> EntryId {
    EntryId { term: index.min(1), index }
}

fn append(wal: &mut Wal<MemoryDisk>, ids: impl Iterator<Item = EntryId>) {
    for id in ids {
        let hard_state = Some(HardState { term: id.term, vote: 0 });
        let entries = vec![Entry { id, kind: 1, payload: "x".into() }];
        wal.append(&Batch { hard_state, entries, ..Batch::default() }).unwrap();
    }
}

/// Three segments, with entries 1 to 3, 4 to 6, and 7 to 9.
fn log() -> MemoryDisk {
    let disk = MemoryDisk::default();
    append(&mut Wal::create(disk.clone(), IDENTITY, OPTIONS).unwrap(), (1..=9).map(id));
    disk
}

fn name(segment: u64) -> String {
    format!("{segment:016x}.wal")
}

fn damage(disk: &MemoryDisk, segment: u64, block: u64) {
    disk.open(&name(segment)).unwrap().write_durably(&[0xa5; 4096], block * BLOCK).unwrap();
}

fn start_over(disk: &MemoryDisk) -> Wal<MemoryDisk> {
    Wal::start_over(id(0), disk.clone(), IDENTITY, OPTIONS, 7).unwrap().0
}

/// Returns the last entry that can be read with all from `after` on, and reads them.
fn intact(disk: &MemoryDisk, after: u64) -> EntryId {
    let (last, reader) = Wal::intact_after(id(after), disk).unwrap();
    for index in after + 1..=last.index {
        assert_eq!(reader.read(index, index, 1).unwrap()[0].id.index, index);
    }
    last
}

#[test]
fn damage_in_a_segment_that_is_not_needed_hides_nothing() {
    let disk = log();
    damage(&disk, 1, 2);
    damage(&disk, 3, 3);
    assert_eq!([0, 4].map(|after| intact(&disk, after)), [id(1), id(8)]);
}

#[test]
fn a_file_that_is_cut_short_keeps_the_batches_that_it_has() {
    for len in (0..4 * BLOCK).step_by(256) {
        let disk = log();
        let mut bytes = disk.take(&name(2)).unwrap();
        bytes.resize(len as usize, 0);
        disk.put(&name(2), bytes);
        assert_eq!(intact(&disk, 0), id(3 + (len / BLOCK).saturating_sub(1)), "{len}");
    }
}

#[test]
fn a_damaged_header_hides_no_log_that_was_given_up() {
    let disk = log();
    damage(&disk, 1, 0);
    damage(&disk, 3, 3);
    assert_eq!(intact(&disk, 0), id(8));
    start_over(&disk);
    assert_eq!(intact(&disk, 0), id(8));
}

#[test]
fn an_interrupted_repair_that_did_not_come_so_far_hides_no_earlier_log() {
    let disk = log();
    damage(&disk, 3, 3);
    append(&mut start_over(&disk), (1..=2).map(id));
    start_over(&disk);
    assert_eq!(intact(&disk, 4), id(8));
}

#[test]
fn of_the_logs_of_interrupted_repairs_the_longest_counts_unless_a_later_one_differs() {
    for (second, expected) in
        [(id(2), id(8)), (EntryId { term: 2, index: 2 }, EntryId { term: 2, index: 2 })]
    {
        let disk = log();
        damage(&disk, 3, 3);
        let third = EntryId { index: 3, ..second };
        append(&mut start_over(&disk), [id(1), second, third].into_iter());
        damage(&disk, 4, 3);
        assert_eq!(intact(&disk, 0), expected);
        start_over(&disk);
        assert_eq!(intact(&disk, 0), expected);
    }
}
