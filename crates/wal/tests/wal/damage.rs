//! Rot, lost files, foreign files and errors of the disk: reported or harmless, never silent.

use bytes::Bytes;
use splitmix64::sized;
use wal::{
    Batch, Disk, DiskFile, Entry, EntryId, Fault, FileDisk, HardState, Identity, Incarnation,
    MemoryDisk, Options, Recovered, Verdict, Wal, WalError,
};

const IDENTITY: Identity = Identity { cluster: 1, member: 2 };
const OPTIONS: Options = Options {
    segment_bytes: 3 * 4096,
    reserve_bytes: 0,
    recover_kinds: &[],
    kept_elsewhere: 0,
    check_entry: |_, _| Ok(()),
};

fn batch(term: u64, indexes: std::ops::RangeInclusive<u64>, len: usize) -> Batch {
    let entry =
        |index| Entry { id: EntryId { term, index }, kind: 1, payload: Bytes::from(vec![0; len]) };
    Batch { entries: indexes.map(entry).collect(), ..Batch::default() }
}

/// Two segments with three batches.
fn small_log() -> MemoryDisk {
    let disk = MemoryDisk::default();
    let mut wal = Wal::create(disk.clone(), IDENTITY, OPTIONS).unwrap();
    let hard_state = Some(HardState { term: 1, vote: 2 });
    wal.append(&Batch { hard_state, ..batch(1, 1..=2, 40) }).unwrap();
    wal.append(&batch(1, 3..=3, 3000)).unwrap();
    wal.append(&batch(1, 4..=4, 3000)).unwrap();
    disk.copy()
}

fn open(disk: &MemoryDisk) -> Result<(Wal<MemoryDisk>, Recovered), WalError> {
    Wal::open(disk.clone(), OPTIONS)
}

fn contents(disk: &MemoryDisk) -> Result<(HardState, Vec<Entry>, Vec<String>), WalError> {
    let (wal, recovered) = open(disk)?;
    let last = recovered.entry_ids.last().unwrap().index;
    let entries = wal.read(1, last, usize::MAX).unwrap();
    Ok((recovered.hard_state, entries, recovered.warnings))
}

fn refused(disk: &MemoryDisk) -> WalError {
    let before = disk.files();
    let error = open(disk).err().expect("the log is refused");
    assert!(!error.to_string().contains('\n'), "{error}");
    assert!(disk.files() == before, "nothing was changed: {error}");
    error
}

#[test]
fn flipped_bits_are_harmless_or_reported() {
    let log = small_log();
    let (hard_state, entries, warnings) = contents(&log.copy()).unwrap();
    assert_eq!((entries.len(), warnings), (4, vec![]));
    let mut reported = 0;
    let mut put_right = 0;
    let mut harmless = 0;
    let bits_per_byte: usize = sized(1, 8);
    for (name, bytes) in log.files() {
        for bit in (0..bytes.len() * 8).filter(|bit| (bit + bit / 8) % 8 < bits_per_byte) {
            let mut rotten = bytes.clone();
            rotten[bit / 8] ^= 1 << (bit % 8);
            let disk = log.copy();
            disk.put(&name, rotten);
            match contents(&disk) {
                Err(error) => {
                    assert!(matches!(error, WalError::Damaged { .. }), "{name} {bit}: {error}");
                    assert!(error.to_string().starts_with(&name), "{name} {bit}: {error}");
                    reported += 1;
                }
                Ok((found_hard_state, found, warnings)) => {
                    assert_eq!(found_hard_state, hard_state, "{name} bit {bit}");
                    assert!(found == entries, "{name} bit {bit}");
                    *(if warnings.is_empty() { &mut harmless } else { &mut put_right }) += 1;
                    assert!(!name.starts_with("META") || !warnings.is_empty(), "{name} {bit}");
                }
            }
        }
    }
    println!("{reported} reported, {put_right} put right with a warning, {harmless} harmless");
    assert_eq!(reported, 3 * 4096 * bits_per_byte, "every bit of the three batches matters");
    assert_eq!(
        put_right,
        (4 * 4096 + 4096) * bits_per_byte,
        "META's copies and the room never written"
    );
}

#[test]
fn flipped_bits_are_found_by_reads() {
    let log = small_log();
    let (wal, _) = open(&log).unwrap();
    let whole = wal.read(3, 3, 0).unwrap();
    let name = format!("{:016x}.wal", 1);
    let bytes = log.files()[&name].clone();
    drop(wal);
    // The second batch: the first segment's third block.
    for bit in (2 * 4096 * 8..3 * 4096 * 8).step_by(7) {
        let disk = log.copy();
        let (wal, _) = open(&disk).unwrap();
        let file = wal::Disk::open(&disk, &name).unwrap();
        let mut rotten = bytes.clone();
        rotten[bit / 8] ^= 1 << (bit % 8);
        wal::DiskFile::write_at(&file, &rotten, 0).unwrap();
        match wal.read(3, 3, 0) {
            Ok(found) => assert!(found == whole, "bit {bit}"),
            Err(error) => assert_eq!(error.kind(), std::io::ErrorKind::InvalidData, "{error}"),
        }
    }
}

#[test]
fn damage_in_the_middle_names_file_offset_and_indexes() {
    let disk = small_log();
    let name = format!("{:016x}.wal", 1);
    let mut bytes = disk.take(&name).unwrap();
    // All of the first batch's second half, zeroed: like a torn batch, but others follow.
    bytes[4096 + 2048..8192].fill(0);
    disk.put(&name, bytes);
    let line = refused(&disk).to_string();
    assert!(line.starts_with("0000000000000001.wal at offset "), "{line}");
    assert!(line.contains("index 1 to 2: a synced batch is corrupt"), "{line}");
}

#[test]
fn garbage_at_the_end_is_not_taken_for_a_torn_batch() {
    let disk = small_log();
    let name = format!("{:016x}.wal", 2);
    let mut bytes = disk.take(&name).unwrap();
    bytes[4096..4608].fill(0);
    bytes[4608..5120].fill(0xa5);
    disk.put(&name, bytes);
    let line = refused(&disk).to_string();
    assert!(line.contains("the last batch is corrupt and may have been acknowledged"), "{line}");
}

#[test]
fn lost_and_foreign_files_are_refused() {
    let [one, two, three] = [1, 2, 3].map(|number| format!("{number:016x}.wal"));
    for name in [&one, &two] {
        let disk = small_log();
        disk.take(name);
        let error = refused(&disk);
        assert!(matches!(&error, WalError::SegmentMissing { file, .. } if file == name), "{error}");
    }
    let disk = small_log();
    let bytes = disk.take(&two).unwrap();
    disk.put(&three, bytes);
    let error = refused(&disk);
    assert!(matches!(&error, WalError::Foreign { file, .. } if *file == three), "{error}");

    let disk = small_log();
    for name in [&one, &two] {
        let bytes = disk.take(name).unwrap();
        disk.put(name, bytes[..4096].to_vec());
        assert!(matches!(refused(&disk), WalError::Damaged { .. }));
    }
    let disk = small_log();
    for copy in 0..4 {
        disk.take(&format!("META.{copy}"));
    }
    assert!(matches!(refused(&disk), WalError::MetaLost { .. }));
}

/// Entries 1 and 2, 3 and 4, 4 and 5 (which replace one), 6 and 7: a segment each.
fn long_log() -> MemoryDisk {
    let disk = MemoryDisk::default();
    let mut wal = Wal::create(disk.clone(), IDENTITY, OPTIONS).unwrap();
    for entries in [batch(1, 1..=2, 3000), batch(1, 3..=4, 3000)] {
        wal.append(&entries).unwrap();
    }
    for entries in [batch(2, 4..=5, 3000), batch(2, 6..=7, 3000)] {
        wal.append(&entries).unwrap();
    }
    disk.copy()
}

/// Segments before those that a start needs may be damaged, or lost.
#[test]
fn log_does_without_damaged_segments_that_are_kept_elsewhere() {
    let options = |kept_elsewhere| Options { kept_elsewhere, ..OPTIONS };
    let last = |found: &Recovered| found.entry_ids.last().map(|id| id.index);
    // The number of the damaged segment, what is kept elsewhere, and what the log then begins after.
    for (number, kept, base) in [
        (1, 1, None),
        (1, 2, Some(2)),
        (1, 4, Some(2)),
        (1, 5, Some(5)),
        (2, 4, None),
        (2, 5, Some(5)),
        (3, 5, Some(5)),
        (4, 7, None),
    ] {
        let name = format!("{number:016x}.wal");
        let damage = |disk: &MemoryDisk, is_lost: bool| {
            let mut bytes = disk.take(&name).unwrap();
            bytes[4096 + 700] ^= 1;
            if !is_lost {
                disk.put(&name, bytes);
            }
        };
        for is_lost in [false, true] {
            let damaged = long_log();
            damage(&damaged, is_lost);
            let Some(base) = base else {
                let before = damaged.files();
                let opened = Wal::open(damaged.clone(), options(kept));
                assert!(opened.is_err_and(|error| error.is_damage()), "{name}, {kept}");
                assert!(damaged.files() == before, "nothing was changed");
                continue;
            };
            let whole = damaged.copy();
            let (_, found) = Wal::open(whole.clone(), options(kept)).unwrap();
            assert_eq!((found.base.index, last(&found)), (base, Some(7)), "{name}, {kept}");
            assert!(found.warnings[0].contains("a checkpoint covers"), "{:?}", found.warnings);
            assert_eq!(contents_from(&whole, base + 1), Vec::<String>::new());
            for at in 0..whole.operations() {
                let disk = damaged.copy();
                disk.schedule_fault(at, Fault::PowerLoss);
                let _ = Wal::open(disk.clone(), options(kept));
                disk.lose_power(|_| at % 2 == 0);
                let (_, found) = Wal::open(disk.clone(), options(kept)).unwrap();
                assert_eq!((found.base.index, last(&found)), (base, Some(7)), "{name} at {at}");
            }
        }
    }
}

/// Opens a sound log and reads it. Returns the warnings.
fn contents_from(disk: &MemoryDisk, first: u64) -> Vec<String> {
    let (wal, found) = open(disk).unwrap();
    assert_eq!(wal.read(first, 7, usize::MAX).unwrap().len() as u64, 8 - first);
    found.warnings
}

/// Damage that the next start would refuse is found while the log is in use.
#[test]
fn scan_finds_damage_in_all_batches() {
    let log = long_log();
    let pass = |disk: &MemoryDisk, change: &dyn Fn()| {
        let (wal, _) = open(disk).unwrap();
        change();
        let mut scan = wal.reader().scan();
        let mut bytes = 0;
        while let Some(more) = scan.step()? {
            bytes += more;
        }
        Ok::<u64, std::io::Error>(bytes)
    };
    assert_eq!(pass(&log.copy(), &|| ()).unwrap(), 4 * 8192);
    for (name, bytes) in log.files().into_iter().filter(|(name, _)| name.ends_with(".wal")) {
        for at in (4096..12288).step_by(97) {
            let disk = log.copy();
            let flip = || {
                let sector = at / 512 * 512;
                let mut rotten = bytes[sector..sector + 512].to_vec();
                rotten[at - sector] ^= 16;
                disk.open(&name).unwrap().write_at(&rotten, sector as u64).unwrap();
            };
            let why = pass(&disk, &flip).unwrap_err();
            assert!(wal::is_damage(&why), "{why}");
            assert!(why.to_string().starts_with(&name), "{why}");
        }
    }
}

/// Opens a log, which may have to begin anew after `base`. Returns whether it had to.
fn open_or_start_over(disk: &MemoryDisk, base: EntryId) -> (bool, Wal<MemoryDisk>, Recovered) {
    match open(disk) {
        Ok((wal, found)) => (false, wal, found),
        Err(error) => {
            assert!(error.is_damage(), "{error}");
            let opened = Wal::start_over(base, disk.clone(), IDENTITY, OPTIONS, 77);
            let (wal, found) = opened.unwrap();
            (true, wal, found)
        }
    }
}

#[test]
fn damaged_log_begins_anew_and_remembers_how_far_it_had_reached() {
    let log = small_log();
    let [one, two] = [1, 2].map(|number| format!("{number:016x}.wal"));
    let last = EntryId { term: 1, index: 4 };
    let (mut exact, mut all) = (0, 0);
    for (name, bytes) in log.files().into_iter().filter(|(name, _)| name.ends_with(".wal")) {
        let written = bytes.iter().rposition(|byte| *byte != 0).unwrap() / 4096 * 4096 + 4096;
        for bit in (4096 * 8..written * 8).step_by(977) {
            let (disk, mut rotten) = (log.copy(), bytes.clone());
            rotten[bit / 8] ^= 1 << (bit % 8);
            disk.put(&name, rotten);
            let (begins_anew, _, found) = open_or_start_over(&disk, EntryId::default());
            assert!(begins_anew, "{name} bit {bit}");
            // A sector may look as if it were of a later batch, in the wrong place.
            assert!(found.lost >= last, "{name} bit {bit}: {}", found.lost);
            (exact, all) = (exact + u32::from(found.lost == last), all + 1);
            assert_eq!(found.entry_ids.len(), 0);
            assert_eq!(found.hard_state, HardState { term: 1, vote: 2 });
            assert_eq!(found.incarnation, Incarnation { start: 2, id: 77 });
        }
    }
    assert!(exact > all * 9 / 10, "{exact} of {all} are exact");
    // Where the newest batch cannot be told, no entry of the term stands behind what is remembered.
    for len in [None, Some(0), Some(4096), Some(8192)] {
        for name in [&one, &two] {
            let disk = log.copy();
            let bytes = disk.take(name).unwrap();
            if let Some(len) = len {
                disk.put(name, bytes[..len].to_vec());
            }
            let (begins_anew, _, found) = open_or_start_over(&disk, EntryId::default());
            assert!(begins_anew && found.lost >= last, "{name} of {len:?}: {}", found.lost);
            let is_certain = found.lost < EntryId { index: 1 << 60, ..last };
            assert_eq!(is_certain, name == &one, "{name} of {len:?}: {}", found.lost);
        }
    }
    // So it is if the log ends before a checkpoint that was made of it.
    let opened = Wal::start_over(EntryId { term: 1, index: 9 }, log.copy(), IDENTITY, OPTIONS, 7);
    assert!(opened.unwrap().1.lost.index > 1 << 60);
}

/// Damaged segments stay on the disk until nothing is missing any more, whenever power is lost.
#[test]
fn repair_of_a_log_survives_every_crash() {
    let base = EntryId { term: 1, index: 2 };
    let damaged = small_log();
    damaged.take(&format!("{:016x}.wal", 1));
    let old = format!("{:016x}.wal", 2);
    let repair = |disk: &MemoryDisk| -> std::io::Result<()> {
        let opened = match open(disk) {
            Err(error) if error.is_damage() => {
                Wal::start_over(base, disk.clone(), IDENTITY, OPTIONS, 77)
            }
            opened => opened,
        };
        let (mut wal, found) = opened.map_err(std::io::Error::other)?;
        assert_eq!((found.base, found.lost), (base, EntryId { term: 1, index: 4 }));
        assert!(disk.names()?.contains(&old));
        let first = found.entry_ids.len() as u64 + 3;
        wal.append(&batch(1, first..=first, 10))?;
        wal.end_repair()
    };
    let whole = damaged.copy();
    repair(&whole).unwrap();
    let operations = whole.operations();
    assert!(operations > 20, "{operations}");
    for at in 0..operations {
        for kept in [true, false] {
            let disk = damaged.copy();
            disk.schedule_fault(at, Fault::PowerLoss);
            assert!(repair(&disk).is_err());
            disk.lose_power(|_| kept);
            let (begins_anew, wal, found) = open_or_start_over(&disk, base);
            let is_done = found.lost == EntryId::default();
            assert!(!(begins_anew && is_done), "at {at}");
            assert!(is_done || disk.names().unwrap().contains(&old), "at {at}");
            drop(wal);
            if !is_done {
                repair(&disk).unwrap();
            }
            let (_, found) = open(&disk).unwrap();
            assert_eq!((found.base, found.lost), (base, EntryId::default()));
            assert!(!found.entry_ids.is_empty(), "at {at}");
            assert!(!disk.names().unwrap().contains(&old), "at {at}");
        }
    }
}

/// A segment may be taken into use by the log that makes it, or by the recovery that finds it.
#[test]
fn lost_segment_is_missed_after_any_crash() {
    let run = |disk: &MemoryDisk| -> std::io::Result<()> {
        let create = || Wal::create(disk.clone(), IDENTITY, OPTIONS);
        let mut wal = create().map_err(std::io::Error::other)?;
        // Segments of two such batches; META is written again in the second and the last.
        for index in 1..=7 {
            let hard_state = (index > 2).then_some(HardState { term: 1 + index / 7, vote: 2 });
            wal.append(&Batch { hard_state, ..batch(1, index..=index, 3000) })?;
        }
        wal.release(3)
    };
    let whole = MemoryDisk::default();
    run(&whole).unwrap();
    let mut lost = 0;
    for at in 0..=whole.operations() {
        for (fault, kept) in [
            (Fault::PowerLoss, true),
            (Fault::PowerLoss, false),
            (Fault::Error, true),
            (Fault::Error, false),
        ] {
            let disk = MemoryDisk::default();
            disk.schedule_fault(at, fault);
            assert_eq!(run(&disk).is_ok(), at == whole.operations());
            disk.process_died();
            if fault == Fault::PowerLoss {
                disk.lose_power(|_| kept);
            }
            if !Wal::exists(&disk).unwrap() {
                continue;
            }
            // What is lost may be all that was appended since, or stand between others.
            for appended in 1..=4 {
                let disk = disk.copy();
                let (mut wal, found) = open(&disk).unwrap();
                let last = found.entry_ids.last().map_or(0, |last| last.index);
                for index in last + 1..=last + appended {
                    wal.append(&batch(found.hard_state.term.max(1), index..=index, 3000)).unwrap();
                }
                drop(wal);
                if !kept {
                    disk.lose_power(|_| false);
                }
                for (name, bytes) in disk.files() {
                    if name.ends_with(".wal") && bytes.iter().any(|byte| *byte != 0) {
                        let disk = disk.copy();
                        disk.take(&name);
                        let opened = open(&disk).map(|(_, found)| found.entry_ids);
                        let context = format!("{fault:?} at {at}, {appended} appended, no {name}");
                        assert!(opened.is_err(), "{context}: found {opened:?}");
                        lost += 1;
                    }
                }
            }
        }
    }
    println!("{lost} segments were missed");
}

#[test]
fn meta_needs_one_copy_and_newest_wins() {
    let disk = small_log();
    let old = disk.files();
    let (mut wal, _) = open(&disk).unwrap();
    let hard_state = HardState { term: 9, vote: 0 };
    wal.append(&Batch { hard_state: Some(hard_state), ..Batch::default() }).unwrap();
    drop(wal);
    for newest in 0..4 {
        let disk = disk.copy();
        for copy in (0..4).filter(|copy| *copy != newest) {
            let name = format!("META.{copy}");
            disk.put(&name, old[&name].clone());
        }
        let (_, recovered) = open(&disk).unwrap();
        assert_eq!(recovered.hard_state, hard_state);
        assert_eq!(recovered.warnings.len(), 3);
        assert!(contents(&disk).unwrap().2.is_empty(), "all copies are equal again");
    }
}

#[test]
fn incarnation_is_in_every_copy_of_meta() {
    let disk = small_log();
    let (mut wal, recovered) = open(&disk).unwrap();
    let first = recovered.incarnation;
    assert_eq!((first, first.start), (wal.incarnation(), 1));
    let old = disk.files();
    let second = Incarnation { start: 2, id: 77 };
    let syncs = wal.syncs();
    wal.begin_incarnation(second).unwrap();
    assert_eq!(wal.syncs(), syncs + 4, "one for each copy of META");
    let operations = disk.operations();
    for late in [first, second, Incarnation { start: 2, id: 78 }, Incarnation::default()] {
        let error = wal.begin_incarnation(late).unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::InvalidInput);
    }
    assert_eq!((disk.operations(), wal.incarnation()), (operations, second));
    // What META is written for besides keeps it.
    let hard_state = Some(HardState { term: 2, vote: 7 });
    wal.append(&Batch { hard_state, ..batch(2, 5..=5, 9000) }).unwrap();
    wal.release(5).unwrap();
    drop(wal);
    for newest in 0..4 {
        let disk = disk.copy();
        for copy in (0..4).filter(|copy| *copy != newest) {
            let name = format!("META.{copy}");
            disk.put(&name, if copy == 1 { vec![0; 4096] } else { old[&name].clone() });
        }
        assert_eq!(open(&disk).unwrap().1.incarnation, second);
    }
    let other = MemoryDisk::new(5);
    let wal = Wal::create(other, IDENTITY, OPTIONS).unwrap();
    assert_ne!(wal.incarnation().id, first.id, "drawn for each log");
}

/// META as releases before incarnations wrote it; words that are not given are zeros.
const META_OF_VERSION_1: [(usize, u64); 15] = [
    (0, u64::from_le_bytes(*b"RKV-META")),
    (1, 1),
    (2, 7),
    (3, 8),
    (4, 0x1234),
    (5, 3),
    (6, 3),
    (7, 8),
    (9, 1),
    (11, 0x4150_e1fd_4a96_cb54),
    (14, 1),
    (15, 0x3000),
    (17, 0x4150_e1fd_4a96_cb54),
    (510, 0x95f1_af2f_034c_1e04),
    (511, 0x23cd_36c9_0000_0000),
];

#[test]
fn meta_version_1_opens_without_incarnation() {
    let mut meta = vec![0; 4096];
    for (number, word) in META_OF_VERSION_1 {
        meta[number * 8..][..8].copy_from_slice(&word.to_le_bytes());
    }
    let disk = MemoryDisk::default();
    for copy in 0..4 {
        disk.put(&format!("META.{copy}"), meta.clone());
    }
    disk.put(&format!("{:016x}.wal", 1), vec![0; 0x3000]);
    let (mut wal, found) = open(&disk).unwrap();
    assert_eq!(found.identity, Identity { cluster: 7, member: 8 });
    assert_eq!(found.hard_state, HardState { term: 3, vote: 8 });
    assert_eq!((found.incarnation, found.warnings), (Incarnation::default(), vec![]));
    let first = Incarnation { start: 1, id: 9 };
    wal.begin_incarnation(first).unwrap();
    wal.append(&batch(3, 1..=1, 40)).unwrap();
    drop(wal);
    for (name, bytes) in disk.files() {
        let is_meta = name.starts_with("META");
        assert!(!is_meta || bytes[8] == 2, "a release of before must refuse {name}");
    }
    let (_, found) = open(&disk).unwrap();
    assert_eq!((found.incarnation, found.entry_ids.len()), (first, 1));
}

#[test]
fn unknown_versions_are_refused() {
    for (version, name) in [(0, "META.0"), (5, "META.2"), (u32::MAX, "META.1")] {
        let disk = small_log();
        let mut bytes = disk.take(name).unwrap();
        bytes[8..12].copy_from_slice(&version.to_le_bytes());
        let crc = crc32c::crc32c(&bytes[..4092]);
        bytes[4092..].copy_from_slice(&crc.to_le_bytes());
        disk.put(name, bytes);
        let error = refused(&disk);
        let line = error.to_string();
        assert!(matches!(error, WalError::Version { known: 4, .. }), "{line}");
        assert!(line.starts_with(name) && line.contains(&version.to_string()), "{line}");
    }
}

#[test]
fn failed_operation_is_the_last() {
    let reference = MemoryDisk::default();
    let run = |disk: &MemoryDisk| -> std::io::Result<()> {
        let mut wal =
            Wal::create(disk.clone(), IDENTITY, OPTIONS).map_err(std::io::Error::other)?;
        for index in 1..=4 {
            let hard_state = Some(HardState { term: index, vote: 0 });
            let result = wal.append(&Batch { hard_state, ..batch(index, index..=index, 3000) });
            if let Err(error) = result {
                let operations = disk.operations();
                let last = index - 1;
                assert!(wal.append(&batch(index, index..=index, 1)).is_err(), "{error}");
                assert!(wal.release(1).is_err(), "{error}");
                let second = Incarnation { start: 2, id: 1 };
                assert!(wal.begin_incarnation(second).is_err(), "{error}");
                assert!(wal.read(1, last.max(1), 0).is_err(), "{error}");
                assert_eq!(disk.operations(), operations, "nothing is tried again");
                return Err(error);
            }
        }
        wal.release(3)?;
        let begun = wal.begin_incarnation(Incarnation { start: 2, id: 1 });
        if begun.is_err() {
            assert!(wal.begin_incarnation(Incarnation { start: 3, id: 1 }).is_err());
            assert!(wal.append(&batch(4, 5..=5, 1)).is_err());
        }
        begun
    };
    run(&reference).unwrap();
    for at in 0..reference.operations() {
        let disk = MemoryDisk::default();
        disk.schedule_fault(at, Fault::Error);
        assert!(run(&disk).is_err(), "operation {at}");
    }
}

/// Bytes that a failed sync did not write can be read as long as power lasts, and no later sync writes it.
#[test]
fn recovery_after_failed_sync_survives_power_loss() {
    let reference = MemoryDisk::default();
    let run = |disk: &MemoryDisk| -> std::io::Result<()> {
        let mut wal =
            Wal::create(disk.clone(), IDENTITY, OPTIONS).map_err(std::io::Error::other)?;
        for index in 1..=3 {
            let hard_state = Some(HardState { term: index, vote: 7 });
            wal.append(&Batch { hard_state, ..batch(index, index..=index, 3000) })?;
        }
        Ok(())
    };
    run(&reference).unwrap();
    for at in 0..reference.operations() {
        let disk = MemoryDisk::default();
        disk.schedule_fault(at, Fault::Error);
        assert!(run(&disk).is_err(), "operation {at}");
        disk.process_died();
        let Ok((_, found)) = open(&disk) else { continue };
        let after = disk.after_power_loss(|_| false);
        let (_, again) = open(&after).unwrap_or_else(|error| panic!("operation {at}: {error}"));
        assert_eq!(again.entry_ids, found.entry_ids, "operation {at}");
        assert_eq!(again.hard_state, found.hard_state, "operation {at}");
    }
}

/// A recovery whose own write fails leaves remains of a torn batch behind.
#[test]
fn torn_batch_remains_are_cleared_later() {
    append_after_failed_recovery(40);
}

#[test]
fn torn_batch_remains_are_ignored_if_the_next_batch_began_a_segment() {
    append_after_failed_recovery(7 * 4096);
}

fn append_after_failed_recovery(value_bytes: usize) {
    let disk = MemoryDisk::default();
    let mut wal =
        Wal::create(disk.clone(), IDENTITY, Options { segment_bytes: 8 * 4096, ..OPTIONS })
            .unwrap();
    wal.append(&batch(1, 1..=1, 40)).unwrap();
    disk.schedule_fault(0, Fault::PowerLoss);
    wal.append(&batch(1, 2..=2, 9000)).unwrap_err();
    drop(wal);
    // All sectors but one of the long batch are there.
    let kept = disk.unsynced() - 3;
    disk.lose_power(|thing| thing != kept);
    // Recovery reads, writes META four times and the newest batch once, clears and syncs in vain.
    let torn = disk.copy();
    let probe = disk.copy();
    open(&probe).unwrap();
    for at in 0..probe.operations() {
        let disk = torn.copy();
        disk.schedule_fault(at, Fault::Error);
        assert!(open(&disk).is_err(), "operation {at}");
        disk.process_died();
        let (mut wal, found) = open(&disk).unwrap();
        assert_eq!(found.entry_ids.len(), 1, "operation {at}");
        wal.append(&batch(2, 2..=2, value_bytes)).unwrap();
        drop(wal);
        disk.lose_power(|_| false);
        let (mut wal, found) =
            open(&disk).unwrap_or_else(|error| panic!("operation {at}: {error}"));
        assert_eq!(found.entry_ids.len(), 2, "operation {at}");
        wal.append(&batch(2, 3..=3, 5000)).unwrap();
        drop(wal);
        let (_, found) = open(&disk).unwrap();
        assert_eq!(found.entry_ids.len(), 3, "operation {at}");
        // Only the newest segment is cleared.
        let is_harmless =
            |it: &String| value_bytes > 4096 && it.ends_with("no entries are affected");
        assert!(found.warnings.iter().all(is_harmless), "operation {at}: {:?}", found.warnings);
    }
}

#[test]
fn append_costs_one_sync() {
    let disk = MemoryDisk::default();
    let options = Options { segment_bytes: 1 << 20, ..OPTIONS };
    let mut wal = Wal::create(disk.clone(), IDENTITY, options).unwrap();
    let hard_state = Some(HardState { term: 1, vote: 2 });
    wal.append(&Batch { hard_state, ..Batch::default() }).unwrap();
    for index in 0..20 {
        let before = (disk.syncs(), wal.syncs(), disk.operations());
        let entries = batch(1, index * 50 + 1..=index * 50 + 50, 30).entries;
        wal.append(&Batch { hard_state, entries, commit: index * 50 }).unwrap();
        let after = (disk.syncs(), wal.syncs(), disk.operations());
        assert_eq!(after, (before.0 + 1, before.1 + 1, before.2 + 2), "one write, one sync");
    }
    let before = disk.operations();
    wal.append(&Batch { commit: 900, ..Batch::default() }).unwrap();
    assert_eq!(disk.operations(), before, "a commit index alone is not worth a sync");
    let before = wal.syncs();
    let hard_state = Some(HardState { term: 2, vote: 2 });
    wal.append(&Batch { hard_state, ..Batch::default() }).unwrap();
    assert_eq!(wal.syncs(), before + 4, "one for each copy of META");
}

#[test]
fn append_refuses_invalid_batches() {
    let disk = MemoryDisk::default();
    let mut wal = Wal::create(disk.clone(), IDENTITY, OPTIONS).unwrap();
    let hard_state = Some(HardState { term: 2, vote: 0 });
    wal.append(&Batch { hard_state, ..batch(1, 1..=3, 1) }).unwrap();
    let before = disk.operations();
    let mut holes = batch(1, 4..=6, 1);
    holes.entries.remove(1);
    let older = Batch { hard_state: Some(HardState { term: 1, vote: 0 }), ..batch(1, 4..=4, 1) };
    for nonsense in [batch(1, 5..=5, 1), batch(1, 0..=0, 1), holes, older] {
        let error = wal.append(&nonsense).unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::InvalidInput);
    }
    assert_eq!(disk.operations(), before);
    wal.append(&batch(2, 4..=4, 1)).unwrap();
}

#[test]
fn inspect_prints_sound_and_damaged_logs() {
    let directory = tempfile::tempdir().unwrap();
    let inspect = || {
        let mut text = String::new();
        let note = |finding| {
            text += &format!("{finding}\n");
            Ok(())
        };
        let verdict = wal::inspect(directory.path(), note).unwrap();
        (verdict, text)
    };
    assert_eq!(inspect(), (Verdict::NoLog, String::new()));
    for (name, bytes) in small_log().files() {
        std::fs::write(directory.path().join(name), bytes).unwrap();
    }
    let (verdict, text) = inspect();
    assert_eq!(verdict, Verdict::Sound, "{text}");
    assert!(text.contains("\nentry at 3@1 kind 1 bytes 3000\n"), "{text}");
    assert!(text.contains(" incarnation 1:9e3779b97f4a7c15 term 1 vote 2 "), "{text}");
    let path = directory.path().join(format!("{:016x}.wal", 1));
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[4100] ^= 1;
    std::fs::write(&path, bytes).unwrap();
    let (verdict, text) = inspect();
    assert_eq!(verdict, Verdict::Damaged, "{text}");
    assert!(text.contains("\ndamage ") && text.contains("\nentry at 3@1 kind 1"), "{text}");
    let names = std::fs::read_dir(directory.path()).unwrap().count();
    assert_eq!(names, 6, "nothing was created, not even a lock");
    assert!(Wal::open(FileDisk::open(directory.path()).unwrap(), OPTIONS).is_err());
}
