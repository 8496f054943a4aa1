//! A member whose disk work completes at once, and the copies of its data directory.

use crate::node::machine::identity;
use bytes::Bytes;
use hash64::Hasher;
use raft::{EntryKind, Fetch, FetchFor, Index, NodeId};
use replica::{
    Config, Exclusion, Founding, Header, Input, Member, Members, MemoryMember, Outbox, Storage,
    StorageError,
};
use store::{Command, Range};
use wal::MemoryDisk;

/// A data directory, and the process that runs on it.
#[derive(Default)]
pub(crate) struct Machine {
    pub(super) disk: MemoryDisk,
    /// The file `MEMBERS`.
    pub(crate) members: Members,
    /// The marker file `EXCLUDED.*`.
    pub(super) excluded: Option<Exclusion>,
    pub(super) copies: Vec<(MemoryDisk, Members)>,
    pub(crate) process: Option<MemoryMember>,
    /// The founders that the process has met.
    pub(super) founding: Founding,
}

impl Machine {
    /// Returns a machine with these files, on which no process runs.
    pub(crate) fn with(disk: MemoryDisk, members: Members) -> Machine {
        Machine { disk, members, ..Machine::default() }
    }

    /// Kills the process, if there is one.
    pub(crate) fn stop(&mut self) {
        self.process = None;
        self.disk.process_died();
    }

    /// Puts one of the copies back, if there is any.
    pub(super) fn restore(&mut self, number: usize) {
        if let Some((disk, members)) = self.copies.get(number % self.copies.len().max(1)) {
            (self.disk, self.members, self.excluded) = (disk.copy(), members.clone(), None);
        }
    }

    pub(super) fn replace_disk(&mut self, disk: MemoryDisk) {
        (self.disk, self.members, self.excluded) = (disk, Members::default(), None);
    }

    /// Starts the member, unless its own log shows that it is a stale copy.
    pub(crate) fn start(&mut self, id: NodeId, founders: Vec<Member>, draw: u64) {
        self.start_with(MemoryMember::config(id, founders, draw));
    }

    pub(crate) fn start_with(&mut self, config: Config) {
        let (id, draw) = (config.raft.id, config.boot_id);
        let started = match Storage::start(self.disk.clone(), identity(id), options(), draw) {
            Err(StorageError::OlderCopy { .. }) => return,
            started => started.unwrap_or_else(|error| panic!("n{id} does not start: {error}")),
        };
        let config = Config { known_members: self.members.clone(), ..config };
        self.process = Some(MemoryMember::new(config, started));
    }
}

/// Handles an input and the disk work that follows from it, and returns the other effects.
pub(crate) fn handle(process: &mut MemoryMember, input: Input) -> Outbox {
    let (mut inputs, mut outbox) = (vec![input], Outbox::default());
    while !inputs.is_empty() && process.published.exclusion.is_none() {
        process.round(inputs, &mut outbox);
        inputs = process.do_disk_work(&mut outbox).expect("the disk is sound");
    }
    outbox
}

/// Returns for each revision a hash of the keys that were written up to it. Each key is written
/// by one request only, so this identifies the timeline without relying on marks.
pub(super) fn timeline(process: &MemoryMember) -> Vec<u64> {
    let all = Range { key: "\0".into(), range_end: "\0".into(), ..Range::default() };
    let mut kvs = process.published.view.range(&all).expect("nothing is compacted").kvs;
    kvs.sort_by_key(|kv| kv.create_revision);
    kvs.into_iter().map(|kv| kv.key).scan(0, extend).collect()
}

/// Returns the further hashes that a member's timeline will have if its log is applied up to `to`.
pub(super) fn timeline_up_to(process: &mut MemoryMember, to: Index) -> Vec<u64> {
    let (mut from, mut keys) = (process.published.status.applied.next(), Vec::new());
    while from <= to {
        let fetch = Fetch { purpose: FetchFor::Apply, from, to, bytes_max: usize::MAX };
        let read = process.reader.fetch(fetch).expect("the disk is sound");
        let [Input::Fetched(_, entries)] = &read[..] else { panic!("one fetch has one result") };
        from = entries.last().expect("the log holds what it announces").at.index.next();
        let commands = entries.iter().filter(|entry| entry.kind == EntryKind::Command);
        for (header, body) in commands.filter_map(|entry| Header::decode(&entry.payload).ok()) {
            if let Ok(Command::Put(put)) = header.kind.decode_command(body) {
                keys.push(put.key);
            }
        }
    }
    keys.into_iter().scan(timeline(process).pop().unwrap_or(0), extend).collect()
}

fn extend(hash: &mut u64, key: Bytes) -> Option<u64> {
    *hash = Hasher::new(*hash).bytes(&key).finish();
    Some(*hash)
}

pub(crate) fn options() -> wal::Options {
    wal::Options { segment_bytes: 32 << 10, ..wal::Options::default() }
}
