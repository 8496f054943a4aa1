//! The disk's loops: what is written as one batch, and what is read back meanwhile.
//!
//! There are two, and neither waits for the other: a read that is slow, or hangs, delays the peer
//! that it is for, and no commit. A driver gives each a thread, or a place in its queue of events, of its
//! own. They share the log: a [`DiskWriter`] appends to it, a [`DiskReader`] reads what is durable.
//!
//! No order is needed between them. What is read is checked by the consensus core against what its
//! log holds by then, so an answer that comes late, or was read before its entries were replaced,
//! is ignored.

use crate::checkpoint::chunk::{Chunk, ChunkId};
use crate::checkpoint::files::read_chunk;
use crate::disk::log_write::{LogWrite, Persisted};
use crate::disk::release::Release;
use crate::disk::storage::{Storage, from_wal};
use crate::input::Input;
use raft::{Fetch, FetchFor, Index, NodeId, Persist};
use std::collections::VecDeque;
use std::io;
use wal::Disk;

/// The loop that writes: whatever is asked for during one sync is the next batch.
pub struct DiskWriter<D: Disk> {
    storage: Storage<D>,
    /// Asked for and not begun, in order. Bounded by what the member admits, not here.
    waiting: Vec<Persist>,
    /// Each was asked for after so many of these writes.
    releases: VecDeque<(usize, Release)>,
    /// The batch under way: these writes, and then this release.
    batch: Vec<Persist>,
    batch_release: Option<Release>,
    /// The writes of the batch, if the log had no space for them.
    blocked: Option<LogWrite>,
    is_blocked: bool,
    /// The newest segment at the last measurement of the space; `None` after a release.
    measured_segment: Option<u64>,
}

impl<D: Disk> DiskWriter<D> {
    /// A writer to this log with nothing to do.
    pub fn new(storage: Storage<D>) -> DiskWriter<D> {
        DiskWriter {
            storage,
            waiting: Vec::new(),
            releases: VecDeque::new(),
            batch: Vec::new(),
            batch_release: None,
            blocked: None,
            is_blocked: false,
            measured_segment: None,
        }
    }

    /// Asks for a write. Writes take effect in the order in which they are asked for.
    pub fn push(&mut self, persist: Persist) {
        self.waiting.push(persist);
    }

    /// Lets the log give up entries, after the writes that were asked for before.
    pub fn release(&mut self, release: Release) {
        let writes = self.waiting.len();
        match self.releases.back_mut() {
            // A segment that ends must not get what was asked for later.
            Some((after, before)) if *after == writes || !before.ends_segment => {
                (*after, *before) = (writes, before.and(release));
            }
            _ => self.releases.push_back((writes, release)),
        }
    }

    /// Begins the next batch with all that waits. False if nothing waits, or a batch is under way.
    pub fn begin(&mut self) -> bool {
        if self.is_busy() || self.waiting.is_empty() && self.releases.is_empty() {
            return false;
        }
        match self.releases.pop_front() {
            None => std::mem::swap(&mut self.batch, &mut self.waiting),
            Some((count, release)) => {
                self.batch.extend(self.waiting.drain(..count));
                self.batch_release = Some(release);
                self.releases.iter_mut().for_each(|(after, _)| *after -= count);
            }
        }
        true
    }

    /// Returns whether a batch is under way.
    pub fn is_busy(&self) -> bool {
        !self.batch.is_empty() || self.batch_release.is_some() || self.is_blocked
    }

    /// Returns how many writes the batch under way has.
    pub fn batch_len(&self) -> usize {
        self.batch.len()
    }

    /// Carries out the batch that was begun: one write and one sync, unless it only gives up entries.
    /// If the writer [is blocked](DiskWriter::is_blocked) afterwards, call this again later.
    ///
    /// # Errors
    /// The first one ends the member: what is on the disk is not known any more.
    ///
    /// # Panics
    /// If no batch was begun.
    pub fn finish(&mut self) -> io::Result<Option<Persisted>> {
        assert!(self.is_busy(), "a batch was begun");
        let has_writes = !self.batch.is_empty();
        let mut write =
            self.blocked.take().or_else(|| has_writes.then(|| LogWrite::new(self.batch.drain(..))));
        if let Some(pending) = &mut write {
            self.is_blocked = lacks_space(self.storage.write(pending))?;
            if self.is_blocked {
                self.blocked = write;
                return self.release_early().map(|()| None);
            }
        }
        if let Some(release) = self.batch_release {
            self.measured_segment = None;
            self.is_blocked = lacks_space(self.storage.release(release))?;
            if self.is_blocked {
                self.release_early()?;
            } else {
                self.batch_release = None;
            }
        }
        Ok(write.map(|write| write.persisted))
    }

    /// Returns whether the batch waits for disk space. Nothing is lost meanwhile.
    pub fn is_blocked(&self) -> bool {
        self.is_blocked
    }

    /// Returns whether the log has taken or freed space since the last measurement.
    pub fn has_changed_space(&self) -> bool {
        self.measured_segment != Some(self.storage.segment_numbers().1)
    }

    /// Measures the disk's space for the member. A driver does this whenever the log has changed it,
    /// and several times a second, because other programs change it too.
    ///
    /// # Errors
    /// The disk's. It ends the member.
    pub fn measure_space(&mut self) -> io::Result<Input> {
        self.measured_segment = Some(self.storage.segment_numbers().1);
        let none = wal::Space { free_bytes: 0, spare_bytes: 0, reserved_bytes: 0 };
        Ok(Input::DiskSpace(if self.is_blocked { none } else { self.storage.measure_space()? }))
    }

    /// Makes the disk complete a write that changes no data. A driver does this when the member asks
    /// for it. If the disk hangs, the measurements of its space stop, and the member notices.
    ///
    /// # Errors
    /// The disk's. It ends the member.
    pub fn probe(&self) -> io::Result<()> {
        self.storage.disk().probe()
    }

    /// Checks that the next start would find the log. A driver writes nothing while it would not.
    ///
    /// # Errors
    /// What has become of the directory.
    pub fn check_place(&self) -> io::Result<()> {
        self.storage.disk().check_place()
    }

    /// Carries out the releases that are queued behind a blocked write, as far as no pending write
    /// replaces their entries. They may free the space that it waits for.
    fn release_early(&mut self) -> io::Result<()> {
        let blocked = self.blocked.iter().filter_map(|write| write.batch.entries.first());
        let waiting = self.waiting.iter().filter_map(|persist| persist.entries.first());
        let first = blocked
            .map(|entry| Index(entry.id.index))
            .chain(waiting.map(|entry| entry.at.index))
            .min();
        let queued = self.releases.iter().map(|(_, release)| release).chain(&self.batch_release);
        let up_to = queued.map(|release| release.up_to).max().unwrap_or_default();
        let up_to = first.map_or(up_to, |first| up_to.min(first.prev()));
        self.storage.release(Release { up_to, frees_spares: true, ..Release::default() })
    }

    /// The log that is written to.
    pub fn storage(&self) -> &Storage<D> {
        &self.storage
    }
}

/// Returns whether a call of the log must be retried once there is space.
fn lacks_space(done: io::Result<()>) -> io::Result<bool> {
    match done {
        Err(error) if wal::needs_space(&error) => Ok(true),
        done => done.map(|()| false),
    }
}

/// The loop that reads entries back, one request after the other.
///
/// At most one request for each purpose waits here, whatever is asked for: of two for the same peer
/// the core wants the later one, for it starts anew with a peer whose connection broke, and takes
/// no answer to what it asked before.
pub struct DiskReader<D: Disk> {
    log: wal::Reader<D>,
    disk: D,
    waiting: VecDeque<Fetch>,
}

impl<D: Disk> DiskReader<D> {
    /// Creates a reader of this log with nothing to do.
    pub fn new(storage: &Storage<D>) -> DiskReader<D> {
        DiskReader { log: storage.log_reader(), disk: storage.disk(), waiting: VecDeque::new() }
    }

    /// Asks for entries, in place of what waits for the same purpose.
    pub fn push(&mut self, fetch: Fetch) {
        match self.waiting.iter_mut().find(|waiting| waiting.purpose == fetch.purpose) {
            Some(waiting) => *waiting = fetch,
            None => self.waiting.push_back(fetch),
        }
    }

    /// Returns whether nothing waits.
    pub fn is_idle(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Takes the request that has waited longest; [`fetch`](DiskReader::fetch) carries it out.
    pub fn begin(&mut self) -> Option<Fetch> {
        self.waiting.pop_front()
    }

    /// Reads entries back. Returns what the member is told. Those for a peer may have been cut off since
    /// they were asked for, when a new leader's log is shorter; then there are none. The same if the log
    /// begins later by now, because a checkpoint took their place, or if they are damaged: the member has
    /// in memory what they made.
    ///
    /// # Errors
    /// When the disk has failed, or entries are damaged that this member has yet to apply. It ends the member.
    pub fn fetch(&self, fetch: Fetch) -> io::Result<Vec<Input>> {
        let Fetch { purpose, from, to, bytes_max } = fetch;
        let is_for_peer = purpose != FetchFor::Apply;
        let may_be_gone = || is_for_peer || from.0 < self.log.first_index();
        match self.log.read(from.0, to.0, bytes_max) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && may_be_gone() => {
                Ok(vec![Input::Fetched(fetch, Vec::new())])
            }
            Err(error) if is_for_peer && wal::is_damage(&error) => {
                Ok(vec![Input::Damaged(error.to_string()), Input::Fetched(fetch, Vec::new())])
            }
            read => {
                let entries = read?.into_iter().map(from_wal).collect::<io::Result<_>>()?;
                Ok(vec![Input::Fetched(fetch, entries)])
            }
        }
    }

    /// Reads a chunk of a checkpoint for a peer. Returns what the member is told. The chunk is empty if the file
    /// is gone, or damaged.
    pub fn read_chunk(&self, peer: NodeId, id: ChunkId) -> Vec<Input> {
        match read_chunk(&self.disk, id) {
            Ok(chunk) => vec![Input::ChunkRead(peer, chunk)],
            Err(error) => {
                let is_damage = wal::is_damage(&error);
                let damaged = is_damage.then(|| Input::Damaged(error.to_string()));
                damaged.into_iter().chain([Input::ChunkRead(peer, Chunk::missing(id))]).collect()
            }
        }
    }

    /// Whether a write has failed. Then nothing can be read, and the writer knows why.
    pub fn log_has_failed(&self) -> bool {
        self.log.has_failed()
    }
}
