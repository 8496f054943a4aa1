//! Files of a log with arbitrary contents.

use crate::input::Input;
use crate::log_format::{self, BLOCK, Place};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::LazyLock;
use wal::{Batch, Entry, EntryId, HardState, Identity, MemoryDisk, Options, Wal};

const OPTIONS: Options = Options {
    segment_bytes: 32 << 10,
    reserve_bytes: 0,
    recover_kinds: &[1],
    kept_elsewhere: 0,
    check_entry: |_, _| Ok(()),
};

/// A log as a member left it: files by name, and where their batches are.
struct WrittenLog {
    files: BTreeMap<String, Vec<u8>>,
    batches: Vec<(String, Place)>,
    wal_id: u64,
}

static LOG: LazyLock<WrittenLog> = LazyLock::new(|| {
    let disk = MemoryDisk::new(7);
    let identity = Identity { cluster: 1, member: 2 };
    let mut wal = Wal::create(disk.clone(), identity, OPTIONS).expect("a sound disk");
    for (first, count, term) in
        [(1, 1, 1), (2, 3, 1), (4, 1, 2), (4, 9, 3), (13, 40, 3), (53, 1, 4)]
    {
        let entry = |index| Entry {
            id: EntryId { term, index },
            kind: (index % 3) as u8,
            payload: Bytes::from(vec![index as u8; index as usize * 7]),
        };
        let batch = Batch {
            hard_state: Some(HardState { term, vote: 2 }),
            entries: (first..first + count).map(entry).collect(),
            commit: first - 1,
        };
        wal.append(&batch).expect("a sound disk");
    }
    let files = disk.files();
    let mut batches = Vec::new();
    for (name, bytes) in &files {
        let Some(number) = name.strip_suffix(".wal") else { continue };
        let number = u64::from_str_radix(number, 16).expect("the number of a segment");
        let places = log_format::batches(number, bytes);
        batches.extend(places.into_iter().map(|place| (name.clone(), place)));
    }
    let wal_id = files["META.0"][32..40].try_into().map(u64::from_le_bytes).expect("its id");
    WrittenLog { files, batches, wal_id }
});

/// Opens a log of which some bytes are others, with right checksums or wrong ones.
///
/// It is refused, or it holds a row of entries that can all be read, takes one more, and holds the same
/// when it is opened again.
pub fn log_recovery(input: &[u8]) {
    let disk = disk(&mut Input::new(input));
    let Ok((mut wal, recovered)) = Wal::open(disk.clone(), OPTIONS) else { return };
    let ids = &recovered.entry_ids;
    assert!(ids.windows(2).all(|ids| ids[0].index + 1 == ids[1].index), "entries have no gaps");
    let (first, last) = match ids[..] {
        [first, .., last] | [first @ last] => (first, last),
        [] => return,
    };
    let entries =
        wal.read(first.index, last.index, usize::MAX).expect("what was recovered is read");
    assert!(entries.iter().map(|entry| entry.id).eq(ids.iter().copied()), "others are read");
    let id = EntryId { term: last.term, index: last.index + 1 };
    let entry = Entry { id, kind: 0, payload: Bytes::new() };
    wal.append(&Batch { entries: vec![entry], ..Batch::default() }).expect("a sound disk");
    drop(wal);
    let (_, again) = Wal::open(disk, OPTIONS).expect("what was recovered once is again");
    assert_eq!(again.entry_ids.len(), ids.len() + 1, "nothing is lost");
    assert_eq!(again.warnings, Vec::<String>::new(), "what was wrong was put right");
}

/// The disk that an input describes: the log with some changes.
fn disk(input: &mut Input<'_>) -> MemoryDisk {
    let mut files = LOG.files.clone();
    let mut streams: Vec<Vec<u8>> = Vec::new();
    for (name, place) in &LOG.batches {
        streams.push(log_format::stream(&files[name][place.start..place.end]));
    }
    let mut damages = Vec::new();
    while !input.is_empty() {
        match input.byte() % 8 {
            // Whatever checksums say.
            0 => damages.push((input.byte(), input.short(), input.string())),
            1 | 2 => {
                let metas = files.values_mut().filter(|bytes| bytes.len() == BLOCK);
                let copies = input.byte();
                let (at, change) = (usize::from(input.byte()), input.string());
                for (_, meta) in metas.enumerate().filter(|(copy, _)| copies >> copy & 1 == 0) {
                    overwrite(meta, at, change);
                }
            }
            3 => {
                let number = usize::from(input.byte()) % files.len().max(1);
                let name = files.keys().nth(number).cloned();
                name.and_then(|name| files.remove(&name));
            }
            _ => {
                let stream = usize::from(input.byte()) % streams.len();
                overwrite(&mut streams[stream], input.short().into(), input.string());
            }
        }
    }
    files
        .values_mut()
        .filter(|bytes| bytes.len() == BLOCK)
        .for_each(|m| log_format::complete_meta(m));
    // The hash of the batch before the first is that of a log without batches.
    let mut previous = u64::from_le_bytes(streams[0][24..32].try_into().expect("eight bytes"));
    for ((name, place), stream) in LOG.batches.iter().zip(&mut streams) {
        previous = log_format::complete_batch(stream, previous);
        if let Some(bytes) = files.get_mut(name) {
            log_format::put_stream(bytes, *place, LOG.wal_id, stream);
        }
    }
    for (file, at, change) in damages {
        let number = usize::from(file) % files.len().max(1);
        if let Some(bytes) = files.values_mut().nth(number) {
            overwrite(bytes, at.into(), change);
        }
    }
    let disk = MemoryDisk::new(8);
    files.into_iter().for_each(|(name, bytes)| disk.put(&name, bytes));
    disk
}

/// Replaces bytes from `at` on, as far as there are some.
fn overwrite(bytes: &mut [u8], at: usize, change: &[u8]) {
    let at = at % bytes.len().max(1);
    let len = change.len().min(bytes.len() - at);
    bytes[at..at + len].copy_from_slice(&change[..len]);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_without_changes_is_what_a_member_wrote() {
        assert!(LOG.batches.len() > 5);
        assert_eq!(disk(&mut Input::new(&[])).files(), LOG.files);
    }

    #[test]
    fn a_change_gets_past_all_checksums() {
        // Another term for the last entry.
        let at = 104u16.to_le_bytes();
        let input = [4, LOG.batches.len() as u8 - 1, at[0], at[1], 1, 9];
        let (_, recovered) = Wal::open(disk(&mut Input::new(&input)), OPTIONS).unwrap();
        assert_eq!(recovered.entry_ids.last(), Some(&EntryId { term: 9, index: 53 }));
    }
}
