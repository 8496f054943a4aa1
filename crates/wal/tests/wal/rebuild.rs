//! Corrupt batches are rebuilt byte for byte from the entries of another log.

use wal::{
    Batch, Disk, DiskFile, Entry, EntryId, Fault, HardState, Identity, MemoryDisk, Options, Wal,
    WalError, last_readable, read_wanted_entries, rebuild_batches,
};

const SECTOR: usize = 512;
const BLOCK: usize = 4096;
const FIRST: &str = "0000000000000001.wal";

fn options() -> Options {
    Options { segment_bytes: 8 * BLOCK as u64, ..Options::default() }
}

fn entry(index: u64) -> Entry {
    let id = EntryId { term: 1 + index / 5, index };
    Entry { id, kind: 1, payload: vec![index as u8; 900].into() }
}

/// Writes 24 entries. Two entries fill a batch of one block, and six a batch of two blocks.
fn log(entries_per_batch: usize) -> MemoryDisk {
    let disk = MemoryDisk::new(entries_per_batch as u64);
    let mut wal = Wal::create(disk.clone(), Identity::default(), options()).unwrap();
    for entries in (1..=24).map(entry).collect::<Vec<_>>().chunks(entries_per_batch) {
        let hard_state = Some(HardState { term: entries[entries.len() - 1].id.term, vote: 0 });
        let commit = entries[0].id.index / 2;
        wal.append(&Batch { hard_state, entries: entries.to_vec(), commit }).unwrap();
    }
    disk
}

fn overwrite(disk: &MemoryDisk, name: &str, offset: usize, bytes: &[u8]) {
    disk.open(name).unwrap().write_durably(bytes, offset as u64).unwrap();
}

fn rebuild(disk: &MemoryDisk, source: &MemoryDisk) -> Result<Vec<String>, WalError> {
    rebuild_batches(disk, &mut |wanted| read_wanted_entries(source, wanted, usize::MAX).unwrap())
}

#[test]
fn any_corrupt_sector_of_a_batch_is_restored() {
    let (intact, source) = (log(6), log(2));
    let mut rebuilt = 0;
    for (name, bytes) in intact.files().iter().filter(|(name, _)| name.ends_with(".wal")) {
        for (sector, offset) in bytes.chunks(SECTOR).zip((0..).step_by(SECTOR)).skip(8) {
            let mut flipped = sector.to_vec();
            flipped[100] ^= 1;
            for wrong in [flipped, vec![0xa5; SECTOR]].iter().filter(|_| sector != [0; SECTOR]) {
                let disk = intact.copy();
                overwrite(&disk, name, offset, wrong);
                rebuilt += rebuild(&disk, &source).unwrap().len();
                assert!(disk.files() == intact.files(), "{name} at {offset}");
            }
        }
    }
    assert_eq!(rebuilt, 4 * 16 * 2, "batches, their sectors, and kinds of corruption");
}

#[test]
fn batch_without_heads_is_restored_from_its_neighbours() {
    let (intact, source) = (log(2), log(6));
    for (block, byte) in (1..7).flat_map(|block| [(block, 0), (block, 0xa5)]) {
        let disk = intact.copy();
        overwrite(&disk, FIRST, block * BLOCK, &[byte; BLOCK]);
        rebuild(&disk, &source).unwrap();
        assert!(disk.files() == intact.files(), "block {block} of {byte}");
    }
}

#[test]
fn logs_that_are_corrupt_in_different_entries_of_one_batch_restore_each_other() {
    let (intact, one, other) = (log(6), log(6), log(6));
    overwrite(&one, FIRST, BLOCK + SECTOR, &[0xa5; SECTOR]);
    overwrite(&other, FIRST, BLOCK + 6 * SECTOR, &[0xa5; SECTOR]);
    assert_eq!(last_readable(&one).unwrap(), entry(24).id);
    rebuild(&one, &other).unwrap();
    rebuild(&other, &one).unwrap();
    assert!(one.files() == intact.files() && other.files() == intact.files());
}

#[test]
fn wrong_entries_change_nothing() {
    // One with an intact entry table, and one without.
    for len in [2 * SECTOR, BLOCK] {
        let disk = log(2);
        overwrite(&disk, FIRST, 2 * BLOCK, &vec![0xa5; len]);
        let before = disk.files();
        let wrong = |index| Entry { payload: vec![0; 900].into(), ..entry(index) };
        assert!(rebuild_batches(&disk, &mut |_| (1..=24).map(wrong).collect()).unwrap().is_empty());
        assert!(disk.files() == before);
    }
}

#[test]
fn torn_batch_is_not_completed() {
    let (disk, newest) = (log(6), "0000000000000002.wal");
    overwrite(&disk, newest, BLOCK + SECTOR, &[0; SECTOR]);
    assert!(rebuild(&disk, &log(2)).unwrap().is_empty());
    assert_eq!(last_readable(&disk).unwrap(), entry(18).id);
}

/// With only its blank sector left to restore, the newest batch would be cut as torn.
#[test]
fn power_loss_during_a_rebuild_never_shortens_the_log() {
    let (corrupt, source, newest) = (log(6), log(2), "0000000000000002.wal");
    overwrite(&corrupt, newest, BLOCK + SECTOR, &[0xa5; SECTOR]);
    overwrite(&corrupt, newest, 2 * BLOCK + SECTOR, &[0; SECTOR]);
    for operations in 0.. {
        let disk = corrupt.copy();
        disk.schedule_fault(operations, Fault::PowerLoss);
        let is_done = rebuild(&disk, &source).is_ok();
        for kept in 0..=disk.unsynced() {
            let after = disk.after_power_loss(|number| number == kept);
            match Wal::open(after.copy(), options()) {
                Ok((_, found)) => assert_eq!(found.entry_ids.len(), 24),
                Err(error) => assert!(error.is_damage() && !is_done, "{error}"),
            }
            rebuild(&after, &source).unwrap();
            assert!(after.files() == log(6).files());
        }
        if is_done {
            break;
        }
    }
}
