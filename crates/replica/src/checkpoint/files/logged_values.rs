//! Finds a separate value in the entry that wrote it, by its key, length and checksum.

use crate::state::entry::Header;
use bytes::Bytes;
use hash64::Hasher;
use std::sync::OnceLock;
use store::{Stub, ValueRef};
use wal::{Disk, Reader};
use wire::log::follow_change::Step;

/// Bytes of the log that are read at once.
const READ_BYTES: usize = 1 << 20;

/// The values in the log up to a checkpoint. Those of later entries are in memory.
pub(super) struct LoggedValues<D: Disk> {
    log: Reader<D>,
    last: u64,
    /// The sorted puts for each power of two of a value's length, so that short ones take no memory.
    /// The first search for such a length reads the whole log.
    puts: [OnceLock<Vec<Logged>>; u32::BITS as usize],
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Logged {
    stub: Stub,
    value_hash: u64,
    key_hash: u64,
    index: u64,
}

impl<D: Disk> LoggedValues<D> {
    pub(super) fn new(log: Reader<D>, last: u64) -> LoggedValues<D> {
        LoggedValues { log, last, puts: Default::default() }
    }

    /// Returns a value, unless the log lacks it or its checksum may stand for other bytes too.
    pub(super) fn find(&self, ValueRef { stub, key, .. }: &ValueRef) -> Option<Bytes> {
        let class = stub.len.checked_ilog2().filter(|_| stub.is_distinctive())?;
        let puts = self.puts[class as usize].get_or_init(|| self.scan(class));
        let equal = &puts[puts.partition_point(|it| it.stub < *stub)
            ..puts.partition_point(|it| it.stub <= *stub)];
        if equal.first()?.value_hash != equal.last()?.value_hash {
            return None;
        }
        let key_hash = hash(key);
        let of_key = equal[equal.partition_point(|it| it.key_hash < key_hash)..]
            .iter()
            .take_while(|it| it.key_hash == key_hash);
        let entries =
            of_key.flat_map(|it| self.log.read(it.index, it.index, READ_BYTES).unwrap_or_default());
        let (_, value) =
            entries.flat_map(|it| puts_of(&it)).find(|it| it.0 == key && stub.matches(&it.1))?;
        // A copy, because it shares the buffer of a whole batch.
        Some(Bytes::copy_from_slice(&value))
    }

    fn scan(&self, class: u32) -> Vec<Logged> {
        let (mut puts, mut next) = (Vec::new(), self.log.first_index());
        while next <= self.last.min(self.log.last_index()) {
            // The intact entries before and after a corrupt one still count.
            let entries = self
                .log
                .read(next, self.last, READ_BYTES)
                .or_else(|_| self.log.read(next, next, READ_BYTES));
            next += 1;
            for entry in entries.unwrap_or_default() {
                let index = entry.id.index;
                next = index + 1;
                let of_class = puts_of(&entry)
                    .into_iter()
                    .filter(|it| it.1.len().checked_ilog2() == Some(class));
                puts.extend(of_class.map(|(key, value)| Logged {
                    stub: Stub::of(&value),
                    value_hash: hash(&value),
                    key_hash: hash(&key),
                    index,
                }));
            }
        }
        puts.sort_unstable();
        puts
    }
}

/// Returns the keys and values that an entry may have written.
fn puts_of(entry: &wal::Entry) -> Vec<(Bytes, Bytes)> {
    let Ok((Header { kind, .. }, body)) = Header::decode(&entry.payload) else { return Vec::new() };
    match (kind.decode_command(body.clone()), kind.decode_for_following(body)) {
        (Ok(command), _) => command.puts().map(|it| (it.key.clone(), it.value.clone())).collect(),
        (_, Ok(Step::Copy(batch))) => {
            batch.versions.into_iter().map(|it| (it.key, it.value)).collect()
        }
        _ => Vec::new(),
    }
}

fn hash(bytes: &[u8]) -> u64 {
    Hasher::new(bytes.len() as u64).bytes(bytes).finish()
}
