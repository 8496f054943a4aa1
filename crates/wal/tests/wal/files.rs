//! The log on real files, with native and with portable system calls.

use bytes::Bytes;
use splitmix64::{SplitMix64, test_seed};
use std::io::ErrorKind;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use wal::{Batch, Entry, EntryId, FileDisk, HardState, Identity, Options, Reader, Wal, WalError};

const IDENTITY: Identity = Identity { cluster: 7, member: 8 };

fn options() -> Options {
    Options { segment_bytes: 64 << 10, ..Options::default() }
}

fn entry(term: u64, index: u64, payload: &str) -> Entry {
    let payload = Bytes::from(payload.to_owned());
    Entry { id: EntryId { term, index }, kind: 1, payload }
}

fn batch(entries: Vec<Entry>) -> Batch {
    Batch { entries, ..Batch::default() }
}

/// Runs a test twice, each time in a new directory: with this platform's system calls, and with the
/// portable ones.
fn with_each_disk(test: impl Fn(FileDisk)) {
    let native = |path: &Path| FileDisk::create(path.join("a/b"));
    let portable = |path: &Path| FileDisk::open_portable(path);
    for (name, open) in [("native", native as fn(&Path) -> _), ("portable", portable)] {
        println!("with the {name} system calls");
        // Not in /tmp, which is often a file system without direct writes.
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        test(open(directory.path()).unwrap());
    }
}

#[test]
fn appended_entries_are_found_again() {
    with_each_disk(|disk| {
        let hard_state = HardState { term: 2, vote: 8 };
        {
            let mut wal = Wal::create(disk.clone(), IDENTITY, options()).unwrap();
            wal.append(&batch(vec![entry(1, 1, "one"), entry(1, 2, "two")])).unwrap();
            let replacing = vec![entry(2, 2, "zwei"), entry(2, 3, "drei")];
            let hard_state = Some(hard_state);
            wal.append(&Batch { hard_state, entries: replacing, commit: 2 }).unwrap();
            assert_eq!(wal.read(1, 9, usize::MAX).unwrap().len(), 3);
        }
        let (wal, recovered) = Wal::open(disk, options()).unwrap();
        assert_eq!(recovered.identity, IDENTITY);
        assert_eq!(recovered.hard_state, hard_state);
        assert_eq!(recovered.commit, 2);
        assert_eq!(recovered.warnings, Vec::<String>::new());
        let ids: Vec<String> = recovered.entry_ids.iter().map(EntryId::to_string).collect();
        assert_eq!(ids, ["1@1", "2@2", "3@2"]);
        let entries = wal.read(2, 3, usize::MAX).unwrap();
        assert_eq!(entries, [entry(2, 2, "zwei"), entry(2, 3, "drei")]);
        let reader = wal.reader();
        let read = std::thread::spawn(move || reader.read(1, 1, 0).unwrap()).join().unwrap();
        assert_eq!(read, [entry(1, 1, "one")]);
    });
}

#[test]
fn lock_refuses_second_process() {
    with_each_disk(|disk| {
        let wal = Wal::create(disk.clone(), IDENTITY, options()).unwrap();
        let again = FileDisk::open(disk.path()).unwrap();
        assert!(matches!(Wal::open(again.clone(), options()), Err(WalError::Locked)));
        assert!(matches!(Wal::create(again.clone(), IDENTITY, options()), Err(WalError::Locked)));
        drop(wal);
        assert!(Wal::open(again, options()).is_ok());
    });
}

#[test]
fn create_refuses_existing_log() {
    with_each_disk(|disk| {
        assert!(matches!(Wal::open(disk.clone(), options()), Err(WalError::Missing)));
        drop(Wal::create(disk.clone(), IDENTITY, options()).unwrap());
        assert!(matches!(Wal::create(disk, IDENTITY, options()), Err(WalError::Exists)));
    });
}

/// Returns a payload that says whose it is, of a length that its place decides.
fn named(term: u64, index: u64) -> Entry {
    let len = [20, 200, 3000, 9000][(term * 7 + index * 3) as usize % 4];
    entry(term, index, &format!("{index}@{term} ").repeat(len / 5))
}

/// Lets readers end also when the writer panics.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Reads around the log's end, whatever stands there, until `done`. Returns how often it read, and
/// how often an append was under way or came in between.
fn read_along(
    reader: &Reader<FileDisk>,
    last: &AtomicU64,
    done: &AtomicBool,
    mut random: SplitMix64,
) -> (u64, u64) {
    let (mut reads, mut overtaken) = (0, 0);
    while !done.load(Ordering::Relaxed) {
        let before = last.load(Ordering::Relaxed);
        let from = before.saturating_sub(random.below(12)).max(1);
        match reader.read(from, from + random.below(20), 30_000) {
            Ok(entries) => {
                for (found, index) in entries.iter().zip(from..) {
                    assert!(*found == named(found.id.term, index), "{}", found.id);
                }
                let terms: Vec<u64> = entries.iter().map(|entry| entry.id.term).collect();
                assert!(terms.is_sorted(), "the log of one moment: {terms:?}");
                reads += 1;
            }
            // Cut off, or released.
            Err(error) => assert_eq!(error.kind(), ErrorKind::NotFound, "{error}"),
        }
        overtaken += u64::from(last.load(Ordering::Relaxed) != before);
    }
    (reads, overtaken)
}

/// Fetches for peers run while the log is appended to and cut. On a file system where writes go
/// past the page cache, this is also a test of that: readers go through it.
#[test]
fn readers_find_no_damage_while_the_log_is_written_and_replaced() {
    with_each_disk(|disk| {
        let mut random = SplitMix64::new(test_seed());
        let mut wal = Wal::create(disk, IDENTITY, options()).unwrap();
        let reader = wal.reader();
        let (mut end, mut released) = (0, 0);
        let (last, done) = (AtomicU64::new(0), AtomicBool::new(false));
        std::thread::scope(|scope| {
            let ends = SetOnDrop(&done);
            let readers = [random.next(), random.next()].map(|seed| {
                scope.spawn({
                    let (reader, last, done) = (&reader, &last, &done);
                    move || read_along(reader, last, done, SplitMix64::new(seed))
                })
            });
            for term in 1..=400 {
                let back = if random.below(3) == 0 { random.below(9) } else { 0 };
                let from = end - back.min(end - released) + 1;
                end = from + random.below(5);
                wal.append(&batch((from..=end).map(|index| named(term, index)).collect())).unwrap();
                last.store(end, Ordering::Relaxed);
                // Mostly the files of released segments are the next ones, while some are still read.
                if term % 3 == 0 {
                    released = released.max(end - 10.min(end));
                    wal.release(released).unwrap();
                }
                if term % 90 == 0 {
                    end = end - 5.min(end - released) + random.below(10);
                    released = end;
                    wal.restart_after(EntryId { term, index: end }).unwrap();
                    last.store(end, Ordering::Relaxed);
                }
            }
            drop(ends);
            for reader in readers {
                let (reads, overtaken) = reader.join().unwrap();
                println!("{reads} reads, {overtaken} overtaken by an append");
                assert!(reads > 0);
            }
        });
    });
}

#[test]
fn wiped_directory_stays_lost_until_its_own_lock_returns() {
    with_each_disk(|disk| {
        let _wal = Wal::create(disk.clone(), IDENTITY, options()).unwrap();
        let away = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        for file in std::fs::read_dir(disk.path()).unwrap().map(Result::unwrap) {
            std::fs::rename(file.path(), away.path().join(file.file_name())).unwrap();
        }
        assert!(disk.own_path().is_err());
        std::fs::copy(away.path().join("META.0"), disk.path().join("META.0")).unwrap();
        assert!(disk.own_path().is_err());
        std::fs::rename(away.path().join("LOCK"), disk.path().join("LOCK")).unwrap();
        assert!(disk.own_path().is_ok());
        std::fs::remove_file(disk.path().join("LOCK")).unwrap();
        assert!(disk.own_path().is_ok(), "LOCK alone may be removed");
    });
}

#[test]
fn probe_writes_although_the_lock_file_was_removed() {
    with_each_disk(|disk| {
        let directory = std::fs::File::open(disk.path()).unwrap();
        directory.set_modified(std::time::UNIX_EPOCH).unwrap();
        wal::Disk::probe(&disk).unwrap();
        assert!(directory.metadata().unwrap().modified().unwrap() > std::time::UNIX_EPOCH);
    });
}

#[test]
fn directory_stays_locked_when_its_lock_file_is_replaced() {
    with_each_disk(|disk| {
        let lock = || wal::Disk::lock(&wal::FileDisk::open(disk.path()).unwrap());
        let (held, path) = (lock().unwrap(), disk.path().join("LOCK"));
        std::fs::remove_file(&path).unwrap();
        std::fs::write(&path, "").unwrap();
        assert_eq!(lock().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
        drop(held);

        let of_other_program = std::fs::File::open(disk.path()).unwrap();
        of_other_program.lock().unwrap();
        lock().unwrap();
    });
}
