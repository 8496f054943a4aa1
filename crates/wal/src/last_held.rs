//! The end of a log that cannot be read any more.

use crate::batch::Head;
use crate::batch_decoder;
use crate::disk::{Disk, DiskFile};
use crate::entry_index::ids;
use crate::error::{WalError, io_context};
use crate::meta::{self, Meta};
use crate::sector::{BLOCK, SECTOR, Salt, Sector};
use crate::segment;
use crate::segment_header::SegmentHeader;
use crate::{EntryId, HardState};

/// The index that stands for the end of a damaged log of which nobody can tell how far it reached.
pub const UNKNOWN_END: u64 = u64::MAX / 2;

/// The end of a log as far as it can be told: what was acknowledged is not behind it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LastHeld {
    /// The last entry, or a later position.
    pub(crate) last: EntryId,
    /// The newest term and vote that META or a batch knows.
    pub(crate) hard_state: HardState,
}

impl LastHeld {
    /// Returns [`Recovered::lost`](crate::Recovered::lost) for a log that restarts after `base`.
    pub(crate) fn lost_after(&self, base: EntryId, meta: &Meta) -> EntryId {
        // A checkpoint waits for the log, so a log that ends before it has lost an unknown tail.
        let last = if self.last < base { behind(self.hard_state) } else { self.last };
        last.max(meta.lost)
    }
}

/// Returns the [`Recovered::lost`](crate::Recovered::lost) that
/// [`Wal::start_over`](crate::Wal::start_over) would record for this `base`. Changes nothing.
///
/// # Errors
/// When META cannot be read, or the directory cannot be listed.
pub fn lost_by_starting_over<D: Disk>(disk: &D, base: EntryId) -> Result<EntryId, WalError> {
    let meta = meta::newest(&meta::read_copies(disk)?)?;
    let names = io_context(|| "listing the data directory".into(), disk.names())?;
    Ok(last_held(disk, &meta, &names).lost_after(base, &meta))
}

/// Returns whether a log has [started over](crate::Wal::start_over), and its repair has not ended.
///
/// # Errors
/// When META cannot be read.
pub fn lacks_entries<D: Disk>(disk: &D) -> Result<bool, WalError> {
    Ok(meta::newest(&meta::read_copies(disk)?)?.lacks_entries())
}

/// The newest batch of which a segment has an intact sector.
struct NewestBatch {
    number: u64,
    /// Offset in the segment at which its write began.
    start: usize,
    /// Offset of its last sector that is intact.
    last: usize,
    /// One of its two heads, if either can be read.
    head: Option<Head>,
}

impl NewestBatch {
    /// Returns the offset of its first sector, behind the header of the segment.
    fn first(&self) -> usize {
        if self.start == 0 { BLOCK } else { self.start }
    }

    /// Notes an intact sector. A payload may look like a head, but stands elsewhere.
    fn take(&mut self, offset: usize, sector: &[u8]) {
        self.last = offset;
        let head = match Head::of_trailer(sector) {
            Some(head) if self.first() + head.sectors as usize * SECTOR == offset + SECTOR => head,
            _ => match Head::of_first(sector) {
                Some(head) if self.first() == offset => head,
                _ => return,
            },
        };
        if head.batch == self.number {
            self.head = Some(head);
        }
    }
}

/// The contents of one segment that matter here.
#[derive(Default)]
struct SegmentEnd {
    newest: Option<NewestBatch>,
    /// The last sector that is neither intact nor blank.
    last_bad: Option<usize>,
    /// The highest number of a batch that a bad sector claims to be of. It may have been written to the wrong
    /// place, so that nothing is left in the right one.
    stray: u64,
}

/// The last entry cannot be told.
struct Unknown;

/// Returns the end of a log that is damaged.
pub(crate) fn last_held<D: Disk>(disk: &D, meta: &Meta, names: &[String]) -> LastHeld {
    let newest = names.iter().filter_map(|name| segment::number(name)).max().unwrap_or(0);
    let newest = newest.max(meta.newest_segment);
    let mut hard_state = meta.hard_state;
    // Of each segment, from the oldest on: its last entry, with the number of its last batch.
    let mut last = Ok((meta.base.batch, meta.base.last));
    let mut stray = 0;
    for number in meta.first_segment..=newest {
        let Some(bytes) = read(disk, meta, number) else {
            last = Err(Unknown);
            continue;
        };
        let salt = meta.salt(number, &bytes);
        let end = SegmentEnd::of(&bytes, salt);
        stray = stray.max(end.stray);
        if let Some(head) = end.newest.as_ref().and_then(|newest| newest.head) {
            hard_state = newer(hard_state, head.hard_state);
        }
        match end.last(&bytes, salt) {
            // Taken into use, and never written to.
            Ok(None) => {}
            Ok(Some(found)) => last = Ok(found),
            Err(Unknown) => last = Err(Unknown),
        }
    }
    let last = match last {
        Ok((batch, last)) if batch >= meta.synced.batch.max(stray) => last,
        _ => behind(hard_state),
    };
    LastHeld { last, hard_state }
}

/// Returns a position behind all entries that a log can hold in this term.
fn behind(hard_state: HardState) -> EntryId {
    EntryId { term: hard_state.term, index: UNKNOWN_END }
}

/// Returns the later one of two states: a newer term, and a vote where none is known, are always safe to adopt.
fn newer(one: HardState, other: HardState) -> HardState {
    let has_vote = one.term == other.term && one.vote == 0;
    if other.term > one.term || has_vote { other } else { one }
}

/// Reads a segment, if it is there with the length that it was made with.
fn read<D: Disk>(disk: &D, meta: &Meta, number: u64) -> Option<Vec<u8>> {
    let file = disk.open(&segment::name(number)).ok()?;
    let len = file.len().ok()?;
    let mut bytes = vec![0; len as usize / BLOCK * BLOCK];
    file.read_at(&mut bytes, 0).ok()?;
    let of_meta = (number == meta.newest_segment).then_some(meta.newest_len);
    let made_with = SegmentHeader::find(&bytes).map(|(header, _)| header.len).or(of_meta);
    made_with.is_none_or(|made_with| made_with == len).then_some(bytes)
}

impl SegmentEnd {
    fn of(bytes: &[u8], salt: Salt) -> SegmentEnd {
        let mut end = SegmentEnd::default();
        for offset in (0..bytes.len()).step_by(SECTOR) {
            let sector = &bytes[offset..offset + SECTOR];
            let (number, position) = match Sector::at(bytes, offset, salt) {
                Sector::Blank { .. } | Sector::Earlier => continue,
                Sector::Intact { batch, position } => (batch, position as usize),
                Sector::Bad => {
                    end.last_bad = Some(offset);
                    end.stray = end.stray.max(Sector::claimed_batch(sector).unwrap_or(0));
                    continue;
                }
            };
            let start = offset.saturating_sub(position * SECTOR);
            if end.newest.as_ref().is_none_or(|newest| newest.number < number) {
                end.newest = Some(NewestBatch { number, start, last: offset, head: None });
            }
            if let Some(newest) = end.newest.as_mut().filter(|newest| newest.number == number) {
                newest.take(offset, sector);
            }
        }
        end
    }

    /// Returns the number of the last batch and its last entry; `None` if nothing was ever written here.
    fn last(&self, bytes: &[u8], salt: Salt) -> Result<Option<(u64, EntryId)>, Unknown> {
        let Some(newest) = &self.newest else {
            return if self.last_bad.is_none() { Ok(None) } else { Err(Unknown) };
        };
        let head = newest.head.ok_or(Unknown)?;
        let end = newest.first() + head.sectors as usize * SECTOR;
        // A later batch may have stood where nothing can be read.
        if newest.last.max(self.last_bad.unwrap_or(0)) >= end {
            return Err(Unknown);
        }
        let found = batch_decoder::find(bytes, salt, newest.start);
        let last = found.ok().and_then(|found| ids(&found).last());
        // Of a damaged batch the term is known of the member at that time, and no entry was newer.
        let last = last.unwrap_or(EntryId { term: head.hard_state.term, index: head.last_index() });
        Ok(Some((newest.number, last)))
    }
}
