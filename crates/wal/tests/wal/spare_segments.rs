//! Segments get the files of released ones, so that a batch costs the disk its own blocks and no others.

use bytes::Bytes;
use splitmix64::sized;
use wal::{
    Batch, Entry, EntryId, HardState, Identity, MemoryDisk, Options, Recovered, Verdict, Wal,
    WalError,
};

use crate::support::earlier_segment;

const IDENTITY: Identity = Identity { cluster: 1, member: 2 };
/// Room for seven batches of one block besides the header block.
const OPTIONS: Options = Options {
    segment_bytes: 8 * BLOCK as u64,
    reserve_bytes: 0,
    recover_kinds: &[],
    kept_elsewhere: 0,
    check_entry: |_, _| Ok(()),
};
const BLOCK: usize = 4096;
const SECTOR: usize = 512;

/// A batch of one block for 3000 bytes, of two for 5000.
fn batch(index: u64, len: usize) -> Batch {
    let payload = Bytes::from(vec![index as u8; len]);
    let entries = vec![Entry { id: EntryId { term: 1, index }, kind: 1, payload }];
    Batch { entries, ..Batch::default() }
}

fn name(segment: u64) -> String {
    format!("{segment:016x}.wal")
}

fn open(disk: &MemoryDisk) -> Result<(Wal<MemoryDisk>, Recovered), WalError> {
    Wal::open(disk.clone(), OPTIONS)
}

/// Appends entries of one block up to `last`, and gives up each segment but the newest two.
fn log_up_to(last: u64) -> (MemoryDisk, Wal<MemoryDisk>) {
    let disk = MemoryDisk::default();
    let mut wal = Wal::create(disk.clone(), IDENTITY, OPTIONS).unwrap();
    let hard_state = Some(HardState { term: 1, vote: 2 });
    wal.append(&Batch { hard_state, ..Batch::default() }).unwrap();
    for index in 1..=last {
        wal.append(&batch(index, 3000)).unwrap();
        wal.release(index.saturating_sub(7)).unwrap();
    }
    (disk, wal)
}

/// Segment 4 with the file of the first one: the header, two batches, and five that the first one had.
fn reused_log() -> MemoryDisk {
    let (disk, _) = log_up_to(23);
    let bytes = disk.read(&name(4)).unwrap();
    assert_eq!(earlier_segment(&bytes), 1);
    assert!((3..8).all(|block| bytes[block * BLOCK] != 0), "what the first one had is there");
    disk.copy()
}

#[test]
fn reused_segment_is_written_once() {
    let disk = reused_log();
    let before = disk.read(&name(4)).unwrap();
    let (mut wal, found) = open(&disk).unwrap();
    assert_eq!((found.entry_ids.last().unwrap().index, found.warnings), (23, vec![]));
    wal.append(&batch(24, 3000)).unwrap();
    let after = disk.read(&name(4)).unwrap();
    assert!(
        after[4 * BLOCK..] == before[4 * BLOCK..],
        "no zeros behind the batch, nor after a restart"
    );
}

/// Files of segments that were given up because of damage are removed.
#[test]
fn damaged_segments_are_not_used_again() {
    let (disk, mut wal) = log_up_to(14);
    wal.end_segment().unwrap();
    wal.release(15).unwrap();
    assert_eq!(disk.files().len(), 4 + 1);
    for index in 15..22 {
        wal.append(&batch(index, 3000)).unwrap();
    }
    wal.append(&batch(22, 3000)).unwrap();
    wal.release(22).unwrap();
    assert_eq!(disk.files().len(), 4 + 2, "later ones are kept");
}

#[test]
fn log_goes_on_where_there_is_no_room() {
    let (disk, mut wal) = log_up_to(30);
    disk.set_capacity(Some(disk.len()));
    for index in 31..100 {
        wal.append(&batch(index, 3000)).unwrap();
        wal.release(index.saturating_sub(7)).unwrap();
    }
}

#[test]
fn three_spares_are_kept_however_long_the_log_was() {
    let disk = MemoryDisk::default();
    let mut wal = Wal::create(disk.clone(), IDENTITY, OPTIONS).unwrap();
    let segments = |disk: &MemoryDisk| disk.files().len() - 4;
    let mut found = Vec::new();
    for (from, to, before) in [(1, 40, 36), (41, 47, 43), (48, 85, 85), (86, 127, 127)] {
        (from..=to).for_each(|index| wal.append(&batch(index, 3000)).unwrap());
        let used = segments(&disk);
        wal.release(before).unwrap();
        found.push((used, segments(&disk)));
    }
    assert_eq!(found, [(6, 4), (4, 4), (7, 4), (7, 4)], "before and after");
}

#[test]
fn flipped_bits_in_what_an_earlier_segment_left_are_harmless() {
    let log = reused_log();
    let name = name(4);
    let bytes = log.read(&name).unwrap();
    let stride: usize = sized(9, 1);
    for bit in 0..bytes.len() * 8 {
        let block = bit / 8 / BLOCK;
        // All bits of one block at full size, and some of the others.
        let is_some = bit % 61 == 0;
        if (block != 3 || !bit.is_multiple_of(stride)) && !is_some {
            continue;
        }
        let disk = log.copy();
        let mut rotten = bytes.clone();
        rotten[bit / 8] ^= 1 << (bit % 8);
        disk.put(&name, rotten);
        let opened = open(&disk);
        if [1, 2].contains(&block) {
            assert!(opened.is_err_and(|error| error.is_damage()), "bit {bit} of a batch");
            continue;
        }
        let (_, found) = opened.unwrap_or_else(|error| panic!("bit {bit}: {error}"));
        assert_eq!(found.entry_ids.last().unwrap().index, 23, "bit {bit}");
        assert_eq!(found.warnings.len(), usize::from(block > 2), "bit {bit}: {:?}", found.warnings);
        if is_some {
            let (_, again) = open(&disk).unwrap();
            assert_eq!(again.warnings, Vec::<String>::new(), "bit {bit}: it was put right");
        }
    }
}

/// Overwrites the file of the fourth segment from `at` on.
fn overwrite(disk: &MemoryDisk, at: usize, with: &[u8]) {
    let mut bytes = disk.take(&name(4)).unwrap();
    bytes[at..at + with.len()].copy_from_slice(with);
    disk.put(&name(4), bytes);
}

/// Where the next batch would begin stands something of the earlier segment: so it was not written, nor anything behind.
#[test]
fn garbage_in_what_an_earlier_segment_left_is_harmless() {
    let garbage = [0xa5; 3 * BLOCK];
    let last =
        |disk: &MemoryDisk| open(disk).map(|(_, found)| found.entry_ids.last().unwrap().index);
    for (at, len) in
        [(3 * BLOCK, BLOCK - SECTOR), (3 * BLOCK + SECTOR, 3 * BLOCK), (4 * BLOCK, 3 * BLOCK)]
    {
        let disk = reused_log();
        overwrite(&disk, at, &garbage[..len]);
        assert_eq!(last(&disk).unwrap(), 23, "{len} bytes at {at}");
    }
    // All of the block: a batch that was acknowledged may have stood there.
    let disk = reused_log();
    overwrite(&disk, 3 * BLOCK, &garbage[..BLOCK]);
    assert!(last(&disk).is_err_and(|error| error.is_damage()));

    // A batch that was cut short is known as such beside garbage.
    let (disk, mut wal) = log_up_to(23);
    let before = disk.read(&name(4)).unwrap();
    wal.append(&batch(24, 3000)).unwrap();
    let torn = 3 * BLOCK + 2 * SECTOR;
    overwrite(&disk, torn, &before[torn..torn + SECTOR]);
    drop(wal);
    let misplaced = disk.copy();
    overwrite(&disk, 5 * BLOCK, &garbage[..BLOCK]);
    assert_eq!(last(&disk).unwrap(), 23);
    // Unless one of its sectors stands elsewhere: the disk may have said that all of it is written.
    let after = misplaced.read(&name(4)).unwrap();
    let strayed = after[3 * BLOCK + SECTOR..][..SECTOR].to_vec();
    overwrite(&misplaced, 5 * BLOCK, &strayed);
    assert!(last(&misplaced).is_err_and(|error| error.is_damage()));
}

/// A batch that no segment has room for leaves one behind to which nothing was written but a header.
#[test]
fn reused_segment_may_stay_empty() {
    let (disk, mut wal) = log_up_to(21);
    let before = disk.read(&name(1)).unwrap();
    wal.append(&batch(22, 3000)).unwrap();
    drop(wal);
    overwrite(&disk, BLOCK + SECTOR, &before[BLOCK + SECTOR..BLOCK + 2 * SECTOR]);
    let (mut wal, found) = open(&disk).unwrap();
    assert!(found.warnings[0].contains("torn batch"), "{:?}", found.warnings);
    wal.append(&batch(22, 40_000)).unwrap();
    drop(wal);
    let (_, found) = open(&disk).unwrap();
    assert_eq!((found.entry_ids.last().unwrap().index, found.warnings), (22, vec![]));
}

/// The header block is eight times the same, and META knows what the file of the newest segment was.
#[test]
fn reused_segment_needs_no_header() {
    let disk = reused_log();
    overwrite(&disk, 0, &[0xa5; BLOCK]);
    let (mut wal, found) = open(&disk).unwrap();
    assert_eq!((found.entry_ids.last().unwrap().index, found.warnings), (23, vec![]));
    wal.append(&batch(24, 3000)).unwrap();
    assert_eq!(wal.read(24, 24, 0).unwrap(), batch(24, 3000).entries);
}

/// A released segment is a sound file of this log, and yet not the one that META asks for.
#[test]
fn released_segment_in_place_of_another_is_refused() {
    let (disk, wal) = log_up_to(30);
    drop(wal);
    let released = disk.read(&name(3)).unwrap();
    let newest = disk.files().into_keys().rfind(|name| name.ends_with(".wal")).unwrap();
    disk.put(&newest, released);
    let error = open(&disk).err().unwrap();
    assert!(matches!(&error, WalError::Foreign { file, .. } if *file == newest), "{error}");
}

#[test]
fn earlier_release_refuses_a_log_that_may_reuse_segments() {
    for (last, version) in [(14, 2), (15, 4)] {
        let (disk, _) = log_up_to(last);
        for copy in 0..4 {
            assert_eq!(disk.read(&format!("META.{copy}")).unwrap()[8], version);
        }
    }
}

#[test]
fn inspect_tells_what_an_earlier_segment_left_from_damage() {
    let directory = tempfile::tempdir().unwrap();
    let (disk, wal) = log_up_to(30);
    for (name, bytes) in disk.files() {
        std::fs::write(directory.path().join(name), bytes).unwrap();
    }
    drop(wal);
    let mut text = String::new();
    let note = |finding| {
        text += &format!("{finding}\n");
        Ok(())
    };
    assert_eq!(wal::inspect(directory.path(), note).unwrap(), Verdict::Sound, "{text}");
    assert!(!text.contains("damage"), "{text}");
    assert!(text.contains("\nreleased file 0000000000000003.wal bytes 32768\n"), "{text}");
    assert!(text.contains(" file_of 0000000000000002.wal\n"), "{text}");
}
