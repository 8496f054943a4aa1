//! Recovery: what a log holds when it is opened.
//!
//! Batches are followed from the base that META names, each checked against the hash and the last
//! id of the one before. Where that ends, the rest of the segment decides what it was: nothing
//! (never written), a batch cut short by a crash, or damage. `docs/internals/formats.md` has the table and
//! argues why a torn batch was never acknowledged.

use std::io;
use std::sync::Arc;

use crate::batch::{Chain, Head};
use crate::batch_decoder::{self, BatchError, DecodedBatch};
use crate::disk::{Disk, DiskFile};
use crate::entry_index::{BatchLocation, EntryIndex, ids};
use crate::error::{WalError, io_context, is_damage};
use crate::meta::Meta;
use crate::sector::{BLOCK, SECTOR, Salt, Sector};
use crate::segment;
use crate::segment_header::{SEGMENT_VERSION, SegmentHeader};
use crate::segment_window::SegmentWindow;
use crate::{Entry, EntryId, HardState, Options, Recovered};

/// A segment that recovery has read.
pub(crate) struct ScannedSegment<F> {
    pub(crate) salt: Salt,
    pub(crate) file: Arc<F>,
    pub(crate) len: u64,
    /// Offset behind the last batch.
    pub(crate) end: u64,
    /// The end of the log before the segment.
    pub(crate) base: Chain,
}

/// The recovery of a log, and what it finds in the segments.
pub(crate) struct Recovery<'a, D: Disk> {
    disk: &'a D,
    meta: Meta,
    pub(crate) chain: Chain,
    pub(crate) hard_state: HardState,
    pub(crate) commit: u64,
    pub(crate) entry_ids: Vec<EntryId>,
    options: Options,
    /// The first entry that [`Options::check_entry`] refuses: its index, and the reason.
    refused: Option<(u64, String)>,
    /// The entries of the kinds in [`Options::recover_kinds`].
    pub(crate) whole_entries: Vec<Entry>,
    pub(crate) index: EntryIndex<D::File>,
    pub(crate) segments: Vec<ScannedSegment<D::File>>,
    /// Offsets of sectors of the last segment that must be zeros before the next batch is written.
    pub(crate) clear: Vec<usize>,
    /// The range of the last write to the last segment.
    pub(crate) newest: std::ops::Range<usize>,
    pub(crate) warnings: Vec<String>,
    /// The damage in older segments, because of which the log begins later than META says.
    pub(crate) skipped_damage: Option<String>,
}

/// The sectors behind the last intact batch of a segment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TailScan {
    /// Intact sectors of the batch expected there.
    pub(crate) own: Vec<usize>,
    /// The first sector that is neither intact nor blank, and may be of an acknowledged batch.
    pub(crate) bad: Option<usize>,
    /// Damaged sectors where this segment has not written yet.
    pub(crate) rotted: Vec<usize>,
    /// Intact sectors of batches that end before: remains of a longer one that had the same number,
    /// was torn, and was cleared by a recovery whose own writes failed.
    pub(crate) remains: Vec<usize>,
    /// The first intact sector of a later batch.
    pub(crate) later: Option<usize>,
    /// The head in the batch's trailer.
    pub(crate) trailer: Option<Head>,
}

impl TailScan {
    /// Classifies all sectors from `slot` on, where batch number `expected` would begin; but for the
    /// segment's header block, which is no part of a batch.
    pub(crate) fn of(bytes: &[u8], salt: Salt, slot: usize, expected: u64) -> TailScan {
        let mut scan = TailScan::default();
        let start = slot.max(BLOCK);
        let (mut is_unwritten, mut damaged) = (false, Vec::new());
        for offset in (start..bytes.len()).step_by(SECTOR) {
            match Sector::at(bytes, offset, salt) {
                Sector::Blank { rotted: false } => {}
                Sector::Earlier => is_unwritten |= offset < start + BLOCK,
                Sector::Bad => damaged.push(offset),
                Sector::Blank { rotted: true } => scan.rotted.push(offset),
                Sector::Intact { batch, position }
                    if batch == expected && position as usize == (offset - slot) / SECTOR =>
                {
                    scan.own.push(offset);
                    let trailer = Head::of_trailer(&bytes[offset..offset + SECTOR]);
                    scan.trailer = trailer.filter(|head| head.batch == batch);
                }
                Sector::Intact { batch, .. } if batch > expected => {
                    scan.later.get_or_insert(offset);
                }
                Sector::Intact { batch, .. } if batch < expected => scan.remains.push(offset),
                Sector::Intact { .. } => {
                    scan.bad.get_or_insert(offset);
                }
            }
        }
        // Batches fill whole blocks. As long as the first one holds a sector of the earlier segment, the batch
        // that would begin there was not acknowledged, and none behind it. But a sector of it that stands
        // elsewhere shows a disk that misplaced a write, and may have said that it is done.
        let is_misplaced = |offset: &usize| {
            let sector = &bytes[*offset..*offset + SECTOR];
            let position = Sector::claimed_position(sector);
            let place = slot as u64 + u64::from(position) * SECTOR as u64;
            Sector::classify(sector, place, salt) == Sector::Intact { batch: expected, position }
        };
        if is_unwritten && !damaged.iter().any(is_misplaced) {
            scan.rotted.append(&mut damaged);
        }
        scan.bad = scan.bad.into_iter().chain(damaged.first().copied()).min();
        scan
    }

    pub(crate) fn is_blank(&self) -> bool {
        self.own.is_empty() && self.bad.is_none() && self.later.is_none()
    }
}

impl<'a, D: Disk> Recovery<'a, D> {
    /// Reads all segments, and changes nothing.
    pub(crate) fn run(
        disk: &'a D,
        meta: Meta,
        names: &[String],
        options: &Options,
    ) -> Result<Self, WalError> {
        let mut recovery = Recovery::new(disk, meta, options.clone());
        let numbers = recovery.numbers(names);
        numbers.iter().try_for_each(|number| recovery.check_header(*number))?;
        let scanned = recovery.scan_all(&numbers);
        // Before any corruption is reported, because a repair would discard the log.
        match recovery.refused.take() {
            Some((index, why)) => Err(WalError::Refused { index, why }),
            None => scanned.map(|()| recovery),
        }
    }

    /// Reads the segments up to the first damage.
    pub(crate) fn until_damage(
        disk: &'a D,
        meta: Meta,
        names: &[String],
    ) -> Result<Self, WalError> {
        let mut recovery = Recovery::new(disk, meta, Options::default());
        let unless_damage = |read: Result<(), WalError>| match read {
            Err(error) if error.is_damage() => Ok(()),
            read => read,
        };
        let numbers = recovery.numbers(names);
        // A file of another length has batches all the same, and so have those before it.
        numbers.iter().try_for_each(|number| unless_damage(recovery.check_header(*number)))?;
        unless_damage(recovery.scan_all(&numbers))?;
        Ok(recovery)
    }

    fn new(disk: &'a D, meta: Meta, options: Options) -> Self {
        Recovery {
            disk,
            meta,
            chain: meta.base,
            hard_state: meta.hard_state,
            commit: meta.commit,
            entry_ids: Vec::new(),
            options,
            refused: None,
            whole_entries: Vec::new(),
            index: EntryIndex::new(meta.base.last.index),
            segments: Vec::new(),
            clear: Vec::new(),
            newest: 0..0,
            warnings: Vec::new(),
            skipped_damage: None,
        }
    }

    /// Takes out what the owner of the log is told.
    pub(crate) fn take_recovered(&mut self) -> Recovered {
        let Meta { identity, incarnation, base, lost, .. } = self.meta;
        Recovered {
            identity,
            incarnation,
            hard_state: self.hard_state,
            base: base.last,
            entry_ids: std::mem::take(&mut self.entry_ids),
            whole_entries: std::mem::take(&mut self.whole_entries),
            commit: self.commit,
            lost,
            warnings: self.warnings.drain(..).chain(self.skipped_damage.take()).collect(),
        }
    }

    /// Returns the numbers of the log's segments among these files, in order.
    fn numbers(&self, names: &[String]) -> Vec<u64> {
        let mut numbers = segment::numbers(names);
        numbers.retain(|number| *number >= self.meta.first_segment);
        numbers
    }

    fn scan_all(&mut self, numbers: &[u64]) -> Result<(), WalError> {
        let meta = self.meta;
        let newest = numbers.last().copied().unwrap_or(0).max(meta.newest_segment);
        for number in meta.first_segment..=newest {
            let Ok(at) = numbers.binary_search(&number) else {
                let after = self.chain.last.index;
                return Err(WalError::SegmentMissing { file: segment::name(number), after });
            };
            self.scan(number, &numbers[at + 1..])?;
        }
        self.check_synced()?;
        self.commit = self.commit.min(self.chain.last.index);
        Ok(())
    }

    fn check_synced(&self) -> Result<(), WalError> {
        let expected = self.meta.synced;
        if self.chain.batch >= expected.batch {
            return Ok(());
        }
        let last = self.segments.last();
        Err(WalError::TailLost {
            file: segment::name(last.map_or(1, |last| last.salt.segment)),
            offset: last.map_or(0, |last| last.end),
            last: self.chain.last.index,
            expected: expected.last.index,
        })
    }

    /// Converts the error of a read. A disk that detects corruption itself fails the read.
    fn checked<T>(&self, name: &str, read: io::Result<T>) -> Result<T, WalError> {
        match read {
            Err(error) if is_damage(&error) => Err(WalError::Damaged {
                file: name.to_owned(),
                offset: 0,
                first: self.chain.last.index + 1,
                last: None,
                synced: true,
                detail: format!("read failed: {error}"),
            }),
            read => io_context(|| format!("reading {name}"), read),
        }
    }

    /// Returns the file of a segment and its length.
    fn open(&self, name: &str) -> Result<(D::File, u64), WalError> {
        let file = match self.disk.open(name) {
            // No log is given up for a wrong owner.
            Err(source) if source.kind() == io::ErrorKind::PermissionDenied => {
                return Err(WalError::Io { what: format!("opening {name}"), source });
            }
            opened => self.checked(name, opened)?,
        };
        let len = io_context(|| format!("reading the length of {name}"), file.len())?;
        Ok((file, len))
    }

    fn scan(&mut self, number: u64, later: &[u64]) -> Result<(), WalError> {
        let name = segment::name(number);
        let (file, file_len) = self.open(&name)?;
        let (file, base) = (Arc::new(file), self.chain);
        let mut window = SegmentWindow::new(&*file, file_len);
        let salt = self.meta.salt(number, self.checked(&name, window.read(0..BLOCK))?);
        self.index.add_file(number, file.clone(), file_len, base.batch);
        let mut slot = 0;
        self.newest = 0..0;
        let error = loop {
            match self.checked(&name, window.find(salt, slot))? {
                Ok(found) => {
                    let sectors = self.checked(&name, window.read(found.start..found.end))?;
                    self.take_batch(sectors, &found, salt)?;
                    self.newest = slot..found.end;
                    slot = found.end;
                }
                Err(error) => break error,
            }
        };
        let (len, end) = (window.len() as u64, slot as u64);
        self.segments.push(ScannedSegment { salt, file: file.clone(), len, end, base });
        if !self.checked(&name, window.is_unused_from(salt, slot))? {
            let bytes = self.checked(&name, window.read(0..usize::MAX))?;
            self.classify_tail(bytes, salt, slot, error, later)?;
        }
        // The newest batch may be in the system's memory alone, until it is written again.
        if number < self.meta.newest_segment {
            file.forget_cached();
        }
        Ok(())
    }

    /// Adds an intact batch to the log, if it follows the one before.
    fn take_batch(
        &mut self,
        sectors: &[u8],
        found: &DecodedBatch,
        salt: Salt,
    ) -> Result<(), WalError> {
        let head = &found.head;
        let joins = self.meta.base.last.index + 1..=self.chain.last.index + 1;
        if head.previous() != self.chain || head.count > 0 && !joins.contains(&head.first_index) {
            let gap = head.batch > self.chain.batch + 1;
            let first = head.previous_last.index.min(self.chain.last.index) + 1;
            return Err(WalError::Damaged {
                file: segment::name(salt.segment),
                offset: found.start as u64,
                first,
                last: gap.then_some(head.previous_last.index.max(first)),
                synced: true,
                detail: format!(
                    "batch {} is not the successor of batch {}",
                    head.batch, self.chain.batch
                ),
            });
        }
        if head.count > 0 {
            let first = self.meta.base.last.index + 1;
            self.entry_ids.truncate((head.first_index - first) as usize);
            self.entry_ids.extend(ids(found));
            let kept =
                self.whole_entries.partition_point(|entry| entry.id.index < head.first_index);
            self.whole_entries.truncate(kept);
            let Options { recover_kinds, check_entry, .. } = self.options;
            self.whole_entries.extend(batch_decoder::entries_of_kinds(
                sectors,
                found,
                recover_kinds,
            ));
            let earlier = self.refused.take().filter(|(index, _)| *index < head.first_index);
            self.refused =
                earlier.or_else(|| batch_decoder::first_refused(sectors, found, check_entry));
        }
        let last = ids(found).last().unwrap_or(self.chain.last);
        self.chain = head.chain(last);
        self.index.push(BatchLocation::of(head, salt.segment, found.start as u64));
        self.commit = self.commit.max(head.commit);
        self.adopt_hard_state(found, salt);
        Ok(())
    }

    /// Takes term and vote from a batch if they are newer than those of META.
    fn adopt_hard_state(&mut self, found: &DecodedBatch, salt: Salt) {
        let head = &found.head;
        // META was synced before any batch that repeats it; if it knows less, its newest copies
        // are gone. A newer term, and a vote where none is known, are always safe to adopt.
        let copy = head.hard_state;
        let newer = copy.term > self.hard_state.term
            || (copy.term == self.hard_state.term && self.hard_state.vote == 0 && copy.vote != 0);
        if newer {
            self.warnings.push(format!(
                "{}: batch {} records term {} and vote {:x}, which META lacks; restored them from \
                 the batch",
                segment::name(salt.segment),
                head.batch,
                copy.term,
                copy.vote
            ));
            self.hard_state = copy;
        }
    }

    /// Decides whether the log ends at `slot`, or a torn batch, or damage.
    fn classify_tail(
        &mut self,
        bytes: &[u8],
        salt: Salt,
        slot: usize,
        error: BatchError,
        later: &[u64],
    ) -> Result<(), WalError> {
        let scan = TailScan::of(bytes, salt, slot, self.chain.batch + 1);
        let name = segment::name(salt.segment);
        if scan.is_blank() {
            if later.is_empty() {
                self.clear_unused(&name, scan);
            }
            return Ok(());
        }
        // Sectors of the next batch are then those of a torn one, whose zeroing has failed.
        if scan.later.is_none() && self.continues(later)? {
            self.warnings.push(format!(
                "{name} at offset {}: ignoring garbage after the segment's last batch; no entries \
                 are affected",
                scan.bad.unwrap_or(slot)
            ));
            return Ok(());
        }
        let known = intact_head(bytes, salt, slot, self.chain.batch + 1).or(scan.trailer);
        let synced = scan.later.is_some()
            || self.meta.synced.batch > self.chain.batch
            // A segment is begun only when the one before is synced.
            || !later.is_empty();
        // Remains of an earlier batch, and damage where nothing was written, stand for blanks.
        if !synced && scan.bad.is_none() && error != BatchError::Inconsistent {
            self.discard_torn_batch(&name, slot, known, scan);
            return Ok(());
        }
        Err(WalError::Damaged {
            file: name,
            offset: scan.bad.unwrap_or(slot) as u64,
            first: known.map_or(self.chain.last.index + 1, |head| head.first_index),
            last: known.map(|head| head.last_index()),
            synced: synced || (scan.bad.is_none() && error != BatchError::Blank),
            detail: match (error, scan.bad) {
                (_, Some(_)) => "a sector fails its integrity check".into(),
                (BatchError::Inconsistent, None) => {
                    "its sectors have valid checksums but inconsistent contents".into()
                }
                _ => "some of its sectors are blank".into(),
            },
        })
    }

    /// Has sectors cleared that hold nothing which anybody needs.
    fn clear_unused(&mut self, name: &str, scan: TailScan) {
        let what = [
            (&scan.rotted, "corruption in unused space"),
            (&scan.remains, "remains of a torn batch"),
        ];
        for (sectors, what) in what {
            if let Some(first) = sectors.first() {
                self.warnings.push(format!(
                    "{name} at offset {first}: cleared {what}; no entries are affected"
                ));
            }
        }
        self.clear = scan.rotted;
        self.clear.extend(scan.remains);
    }

    /// Has a torn batch cleared: it was never acknowledged.
    fn discard_torn_batch(&mut self, name: &str, slot: usize, known: Option<Head>, scan: TailScan) {
        let what = known.map_or_else(
            || format!("after index {}", self.chain.last.index),
            |head| format!("with entries {} to {}", head.first_index, head.last_index()),
        );
        self.warnings.push(format!(
            "{name} at offset {slot}: discarded a torn batch {what}; a crash interrupted the \
             write before it was acknowledged"
        ));
        self.clear = scan.own;
        self.clear.extend(scan.rotted);
        self.clear.extend(scan.remains);
    }

    /// Returns whether the next segment begins at the present end of the log.
    fn continues(&self, later: &[u64]) -> Result<bool, WalError> {
        let Some(next) = later.first() else { return Ok(false) };
        let name = segment::name(*next);
        let (file, len) = self.open(&name)?;
        let mut window = SegmentWindow::new(&file, len);
        let block = self.checked(&name, window.read(0..BLOCK))?;
        let salt = self.meta.salt(*next, block);
        let header = SegmentHeader::find(block).map(|(header, _)| header);
        let batch = self.checked(&name, window.find(salt, 0))?.ok();
        Ok(header.is_some_and(|header| header.salt == salt && header.previous == self.chain)
            || batch.is_some_and(|found| found.head.previous() == self.chain))
    }

    /// Refuses a segment whose header is intact and speaks of another one, or whose file has
    /// another length than it was made with.
    fn check_header(&self, number: u64) -> Result<(), WalError> {
        let file = segment::name(number);
        let (opened, len) = self.open(&file)?;
        let mut block = vec![0; (BLOCK as u64).min(len) as usize];
        self.checked(&file, opened.read_at(&mut block, 0))?;
        let mut made_with = (number == self.meta.newest_segment).then_some(self.meta.newest_len);
        if let Some((header, version)) = SegmentHeader::find(&block) {
            if !(1..=SEGMENT_VERSION).contains(&version) {
                let known = SEGMENT_VERSION;
                return Err(WalError::Version { file, version, known });
            }
            let Salt { wal_id, segment, .. } = header.salt;
            if wal_id != self.meta.wal_id {
                let ours = self.meta.wal_id;
                let detail =
                    format!("belongs to log {wal_id:x}, but this directory holds log {ours:x}");
                return Err(WalError::Foreign { file, detail });
            }
            if segment != number && !self.meta.may_reuse(number, segment) {
                let detail = format!("has the header of segment {}", segment::name(segment));
                return Err(WalError::Foreign { file, detail });
            }
            made_with = Some(header.len);
        }
        match made_with.filter(|made_with| *made_with != len) {
            None => Ok(()),
            Some(made_with) => Err(WalError::Damaged {
                file,
                offset: len,
                first: self.chain.last.index + 1,
                last: None,
                synced: true,
                detail: format!("the file has {len} bytes, but was created with {made_with}"),
            }),
        }
    }
}

/// Returns the head of the batch at `slot`, if its sector is intact, whatever the rest is like.
fn intact_head(bytes: &[u8], salt: Salt, slot: usize, expected: u64) -> Option<Head> {
    let start = if slot == 0 { BLOCK } else { slot };
    if start >= bytes.len() {
        return None;
    }
    let Sector::Intact { batch, .. } = Sector::at(bytes, start, salt) else { return None };
    let head = Head::of_first(&bytes[start..start + SECTOR])?;
    (batch == expected && head.batch == expected).then_some(head)
}
