//! The log's use of disk space: new segments on a disk that fills, and what the log can give back.

use std::fmt;
use std::io;
use std::sync::Arc;

use super::{ActiveSegment, Wal, segment_len};
use crate::Options;
use crate::disk::Disk;
use crate::entry_index::EntryIndex;
use crate::error::{WalError, is_full};
use crate::reserve::{self, release_reserve};
use crate::segment;
use crate::spare_segments::Spare;

/// A new segment takes at most the free space divided by this, so that checkpoints have room too.
const PART_OF_FREE: u64 = 8;

/// The shortest segment on a disk that fills is a full one divided by this.
const SHORTEST_PART: u64 = 256;

/// The reserve grows with the log by at most this multiple of its own length.
const EXTRA_RESERVES_MAX: u64 = 16;

/// The disk space that a log has or can get, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// Free on the disk, beyond a full reserve; `u64::MAX` if that is unknown.
    pub free_bytes: u64,
    /// In the files of released segments, which [`Wal::remove_spares`] frees.
    pub spare_bytes: u64,
    /// In the reserve and the rest of the segment being written.
    pub reserved_bytes: u64,
}

/// The cause of the error of a call that could not create a segment, or a copy of META.
#[derive(Debug)]
struct NoSpace(io::Error);

/// Returns whether a call of a [`Wal`] failed only because the disk has no space for a new file.
/// The log is then intact, and the same call may be retried.
pub fn needs_space(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|cause| cause.is::<NoSpace>())
}

impl<D: Disk> Wal<D> {
    /// Rewrites the copies of META that are corrupt or missing. Uses the reserve if the disk is full.
    pub(super) fn repair_meta(&mut self) -> io::Result<()> {
        loop {
            match self.meta_files.repair(&self.disk, &self.meta, &mut self.syncs) {
                Err(WalError::Io { source, .. }) if is_full(&source) => {
                    if !release_reserve(&self.disk) {
                        return Err(io::Error::new(source.kind(), NoSpace(source)));
                    }
                }
                done => return done.map_err(io::Error::other),
            }
        }
    }

    /// Restores the [reserve](Options::reserve_bytes) as far as there is space, and returns the
    /// space that the log has.
    ///
    /// The reserve also has room for a copy of the entries from `unsaved` on. No checkpoint has them
    /// yet, and only a new one can free the files of the old one.
    ///
    /// # Errors
    /// The disk's, unless it is full.
    pub fn measure_space(&mut self, unsaved: u64) -> io::Result<Space> {
        self.reader.with(EntryIndex::check)?;
        let (bytes, log_bytes) = (self.options.reserve_bytes, self.bytes_from(unsaved));
        // A quarter more, because a checkpoint leaves a part of the space to others. The steps
        // spare the file system a change at each measurement.
        let steps = (log_bytes + log_bytes / 4).checked_div(bytes / 2).unwrap_or(0);
        let extra_bytes = (steps * (bytes / 2)).min(bytes * EXTRA_RESERVES_MAX);
        let reserve = reserve::restore(&self.disk, bytes, extra_bytes)?;
        let free_bytes = self.disk.free_bytes();
        // Space that the reserve has released is not for ordinary use.
        let owed = bytes.saturating_sub(reserve).min(free_bytes);
        Ok(Space {
            free_bytes: free_bytes - owed,
            spare_bytes: self.spares.bytes(),
            reserved_bytes: reserve + owed + self.active.len - self.active.at,
        })
    }

    /// Returns the bytes that the entries from `index` on take on the disk, with their padding.
    pub fn bytes_from(&self, index: u64) -> u64 {
        let Some((first, offset)) = self.reader.with(|rows| rows.place_of(index)) else { return 0 };
        let full =
            self.segments.iter().filter(|it| (first..self.active.number).contains(&it.number));
        (full.map(|segment| segment.end).sum::<u64>() + self.active.at).saturating_sub(offset)
    }

    /// Frees the files that were kept for the next segments.
    ///
    /// Fails as [`append`](Wal::append) does.
    pub fn remove_spares(&mut self) -> io::Result<()> {
        self.reader.with(EntryIndex::check)?;
        let spares = self.spares.take_all();
        if spares.is_empty() {
            return Ok(());
        }
        let remove = |Spare { number, .. }| match self.disk.remove(&segment::name(number)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        };
        let done =
            spares.into_iter().try_for_each(remove).and_then(|()| self.disk.sync_directory());
        self.syncs += 1;
        self.latch(done)
    }

    /// Makes the next segment, with room for a batch of `len` bytes. It is not yet in use.
    pub(super) fn make_segment(&mut self, len: u64) -> io::Result<ActiveSegment<D::File>> {
        let (number, full_len) =
            (self.active.number + 1, segment_len(self.options.segment_bytes, len));
        if let Some(spare) = self.spares.take(&self.disk, number, full_len, &mut self.syncs)? {
            return Ok(ActiveSegment::new((number, spare.number), spare.file, full_len, 0));
        }
        self.syncs += 2;
        create_segment(&self.disk, &self.options, number, len)
    }
}

/// Creates a segment with room for a batch of `len` bytes. Uses the reserve if the disk is full.
pub(super) fn create_segment<D: Disk>(
    disk: &D,
    options: &Options,
    number: u64,
    len: u64,
) -> io::Result<ActiveSegment<D::File>> {
    let shortest = options.segment_bytes / SHORTEST_PART;
    let create = |bytes| {
        let len = segment_len(bytes, len);
        let file = Arc::new(segment::make(disk, number, len)?);
        Ok(ActiveSegment::new((number, 0), file, len, 0))
    };
    let is_refused = |made: &io::Result<_>| made.as_ref().is_err_and(is_full);
    let mut made =
        create((disk.free_bytes() / PART_OF_FREE).clamp(shortest, options.segment_bytes));
    if is_refused(&made) {
        // A disk quota is not part of the free space.
        made = create(shortest);
    }
    if is_refused(&made) && reserve::reserve_len(disk) > 0 {
        let bytes = shortest.max(options.reserve_bytes / reserve::STEPS).min(options.segment_bytes);
        made = reserve::with_reserve(disk, segment_len(bytes, len), || create(bytes));
        if is_refused(&made) {
            // More than the shortest, because another user of the disk may take the rest at once.
            made = create((disk.free_bytes() / 2).clamp(shortest, options.segment_bytes));
        }
    }
    made.map_err(|error| match is_full(&error) {
        true => io::Error::new(error.kind(), NoSpace(error)),
        false => error,
    })
}

impl fmt::Display for NoSpace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl std::error::Error for NoSpace {}
