//! Looking at a log without changing it, damaged or not.

use std::fmt;
use std::io;
use std::path::Path;

use crate::batch::{Chain, Head};
use crate::batch_decoder::{self, DecodedBatch};
use crate::disk::{Disk, DiskFile};
use crate::error::{WalError, io_context};
use crate::file_disk::FileDisk;
use crate::last_held::last_held;
use crate::meta::{self, COPIES, Copy, Meta};
use crate::recovery::{Recovery, TailScan};
use crate::sector::{BLOCK, SECTOR, Salt, Sector};
use crate::segment;
use crate::segment_header::SegmentHeader;
use crate::wal::recover;
use crate::{EntryId, Identity, Options, Recovered};

/// One thing that is found in a log's directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Kind of the finding: a copy of `meta`, a `segment`, a `batch` or an `entry` of it, `space`
    /// that is left in it, a `released` segment, whose file is kept for the next one, a `temporary` file, a `note`,
    /// `damage`, or at the end the whole `log`.
    pub what: &'static str,
    /// Properties, in the order in which they read well.
    pub facts: Vec<(&'static str, Fact)>,
}

/// A property's value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fact {
    /// A count, a size, an offset or a place.
    Number(u64),
    /// An identity, written in hexadecimal.
    Id(u64),
    /// The kind of an entry. Only who wrote the log knows what the numbers mean.
    Kind(u8),
    /// Anything else.
    Text(String),
}

/// Result of an inspection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// [`Wal::open`](crate::Wal::open) would take it as it is, apart from what it puts right by itself.
    Sound,
    /// Something is damaged or missing.
    Damaged,
    /// The directory holds no file of a log.
    NoLog,
}

/// The contents of a log as the next open would find them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outlook {
    /// The entry that the log begins after.
    pub base: EntryId,
    /// The last entry that can be read, with all before it.
    pub last: EntryId,
    /// The last entry that the log may have held.
    pub held: EntryId,
    /// The damage that [`Wal::open`](crate::Wal::open) would refuse, or do without, in one line.
    pub damage: Option<String>,
    /// The contents that it would find; nothing if it would refuse.
    pub recovered: Option<Recovered>,
    /// Copies of META that an open would write anew.
    pub damaged_copies: Vec<String>,
}

/// Reads whose log this is.
///
/// # Errors
/// When no copy of META can be read.
pub fn owner<D: Disk>(disk: &D) -> Result<Identity, WalError> {
    Ok(meta::newest(&meta::read_copies(disk)?)?.identity)
}

/// Reads the incarnation of a log.
///
/// # Errors
/// When no copy of META can be read.
pub fn incarnation<D: Disk>(disk: &D) -> Result<crate::Incarnation, WalError> {
    Ok(meta::newest(&meta::read_copies(disk)?)?.incarnation)
}

/// Reads a log as [`Wal::open`](crate::Wal::open) does, and changes nothing.
///
/// # Errors
/// When it cannot be opened for another reason than damage of its segments.
pub fn examine<D: Disk>(disk: &D, options: &Options) -> Result<Outlook, WalError> {
    let copies = meta::read_copies(disk)?;
    let meta = meta::newest(&copies)?;
    let is_damaged = |copy: &usize| copies[*copy] != Copy::Whole(meta);
    let damaged_copies = (0..COPIES).filter(is_damaged).map(Meta::name).collect();
    let names = io_context(|| "listing the data directory".into(), disk.names())?;
    let (base, last, held, damage, recovered) = match recover(disk, meta, &names, options) {
        Ok((later, mut recovery)) => {
            let (last, damage) = (recovery.chain.last, recovery.skipped_damage.clone());
            (later.base.last, last, last, damage, Some(recovery.take_recovered()))
        }
        Err(error) if error.is_damage() => {
            let held = last_held(disk, &meta, &names).last;
            (meta.base.last, meta.base.last, held, Some(error.to_string()), None)
        }
        Err(error) => return Err(error),
    };
    Ok(Outlook { base, last, held: held.max(meta.lost), damage, recovered, damaged_copies })
}

/// Reports META, segments, batches and entries of the log in `dir`, and what is damaged.
///
/// Opens files for reading only and takes no lock: of a running member it may see a batch half
/// written. Damage is reported, not returned; an error means that the directory or `report`
/// failed.
pub fn inspect(
    dir: &Path,
    mut report: impl FnMut(Finding) -> io::Result<()>,
) -> io::Result<Verdict> {
    inspect_disk(&FileDisk::open_read_only(dir)?, &mut report)
}

/// Receives the findings.
type Report<'a> = &'a mut dyn FnMut(Finding) -> io::Result<()>;

fn finding(what: &'static str, facts: impl Into<Vec<(&'static str, Fact)>>) -> Finding {
    Finding { what, facts: facts.into() }
}

fn number(value: usize) -> Fact {
    Fact::Number(value as u64)
}

fn text(value: impl fmt::Display) -> Fact {
    Fact::Text(value.to_string())
}

fn inspect_disk<D: Disk>(disk: &D, report: Report<'_>) -> io::Result<Verdict> {
    let mut names = disk.names()?;
    names.sort_unstable();
    let is_meta = |name: &str| (0..COPIES).any(|copy| Meta::name(copy) == name);
    let is_ours = |name: &String| {
        is_meta(name) || segment::number(name).is_some() || segment::is_temporary(name)
    };
    if !names.iter().any(is_ours) {
        return Ok(Verdict::NoLog);
    }
    let mut copies = Vec::new();
    for number in 0..COPIES {
        let copy = meta::read_copy(disk, number).unwrap_or(Copy::Damaged);
        report(of_copy(number, &copy))?;
        copies.push(copy);
    }
    let meta = meta::newest(&copies);
    for name in &names {
        let Some(number) = segment::number(name) else { continue };
        if let Err(error) = report_segment(disk, number, meta.as_ref().ok(), report) {
            report(finding("damage", [("file", text(name)), ("why", text(error))]))?;
        }
    }
    for name in names.iter().filter(|name| segment::is_temporary(name)) {
        report(finding("temporary", [("file", text(name))]))?;
    }
    let recovery =
        match meta.and_then(|meta| Recovery::run(disk, meta, &names, &Options::default())) {
            Ok(recovery) => recovery,
            Err(error) => {
                report(finding("damage", [("why", text(error))]))?;
                return Ok(Verdict::Damaged);
            }
        };
    for warning in &recovery.warnings {
        report(finding("note", [("text", text(warning))]))?;
    }
    let facts = [
        ("entries", number(recovery.entry_ids.len())),
        ("last", text(recovery.chain.last)),
        ("term", Fact::Number(recovery.hard_state.term)),
        ("vote", Fact::Id(recovery.hard_state.vote)),
        ("committed", Fact::Number(recovery.commit)),
    ];
    report(finding("log", facts))?;
    let is_whole = copies.iter().all(|copy| matches!(copy, Copy::Whole(_)));
    Ok(if is_whole { Verdict::Sound } else { Verdict::Damaged })
}

fn of_copy(number: usize, copy: &Copy) -> Finding {
    let file = ("file", text(Meta::name(number)));
    let meta = match copy {
        Copy::Missing => return finding("damage", [file, ("why", text("missing"))]),
        Copy::Damaged => return finding("damage", [file, ("why", text("cannot be read"))]),
        Copy::Version(version) => {
            let why = format!("written by a newer release, in format version {version}");
            return finding("damage", [file, ("why", text(why))]);
        }
        Copy::Whole(meta) => meta,
    };
    let facts = [
        file,
        ("sequence", Fact::Number(meta.sequence)),
        ("cluster", Fact::Id(meta.identity.cluster)),
        ("member", Fact::Id(meta.identity.member)),
        ("log", Fact::Id(meta.wal_id)),
        ("incarnation", text(meta.incarnation)),
        ("term", Fact::Number(meta.hard_state.term)),
        ("vote", Fact::Id(meta.hard_state.vote)),
        ("commit", Fact::Number(meta.commit)),
        ("first_segment", Fact::Number(meta.first_segment)),
        ("newest_segment", Fact::Number(meta.newest_segment)),
        ("synced_batch", Fact::Number(meta.synced.batch)),
        ("synced_entry", text(meta.synced.last)),
    ];
    let mut facts = facts.to_vec();
    if meta.lacks_entries() {
        facts.push(("lacks_some_up_to", text(meta.lost)));
    }
    finding("meta", facts)
}

fn report_segment<D: Disk>(
    disk: &D,
    segment: u64,
    meta: Option<&Meta>,
    report: Report<'_>,
) -> io::Result<()> {
    let name = segment::name(segment);
    let file = disk.open(&name)?;
    let len = file.len()?;
    if meta.is_some_and(|meta| segment < meta.first_segment && !meta.lacks_entries()) {
        return report(finding("released", [("file", text(&name)), ("bytes", Fact::Number(len))]));
    }
    let mut bytes = vec![0; len as usize / BLOCK * BLOCK];
    file.read_at(&mut bytes, 0)?;
    let header = SegmentHeader::find(&bytes).map(|(header, _)| header);
    let mut facts = vec![("file", text(&name)), ("bytes", Fact::Number(len))];
    let Some(wal_id) = meta.map(|meta| meta.wal_id).or(header.map(|header| header.salt.wal_id))
    else {
        facts.push((
            "why",
            text("the log id is unknown, because META and the segment header are unreadable"),
        ));
        return report(finding("damage", facts));
    };
    match header {
        Some(header) => facts.extend([
            ("log", Fact::Id(header.salt.wal_id)),
            ("segment", Fact::Number(header.salt.segment)),
            ("after_batch", Fact::Number(header.previous.batch)),
            ("after_entry", text(header.previous.last)),
        ]),
        None => facts.push(("header", text("none that is intact"))),
    }
    let salt = match (meta, header) {
        (Some(meta), _) => meta.salt(segment, &bytes),
        (None, Some(header)) => header.salt_of(segment),
        (None, None) => Salt::of_written(wal_id, segment),
    };
    if salt.earlier > 0 {
        facts.push(("file_of", text(segment::name(salt.earlier))));
    }
    report(finding("segment", facts))?;
    let previous = header.filter(|header| header.salt.segment == segment);
    report_batches(&bytes, salt, previous.map(|header| header.previous), &name, report)
}

/// Reports every batch that can be read, going on after those that cannot.
fn report_batches(
    bytes: &[u8],
    salt: Salt,
    previous: Option<Chain>,
    name: &str,
    report: Report<'_>,
) -> io::Result<()> {
    let mut chain = previous;
    let mut slot = 0;
    loop {
        match batch_decoder::find(bytes, salt, slot) {
            Ok(found) => {
                report_batch(&found, chain, report)?;
                slot = found.end;
                let last = found
                    .rows
                    .last()
                    .map(|row| EntryId { term: row.term, index: found.head.last_index() });
                let last = last.unwrap_or(found.head.previous_last);
                chain = Some(found.head.chain(last));
            }
            Err(error) => {
                let expected = chain.map_or(1, |chain| chain.batch + 1);
                let scan = TailScan::of(bytes, salt, slot, expected);
                if !scan.rotted.is_empty() {
                    let count = scan.rotted.len();
                    let why = format!("corruption in {count} unused sectors");
                    report(finding("note", [("file", text(name)), ("text", text(why))]))?;
                }
                if scan.is_blank() {
                    return report(finding("space", [("bytes", number(bytes.len() - slot))]));
                }
                let at = scan.bad.unwrap_or(slot);
                let why = format!("batch {expected} is corrupt or torn: {error:?}");
                let facts = [("file", text(name)), ("at", number(at)), ("why", text(why))];
                report(finding("damage", facts))?;
                match resume(bytes, salt, slot) {
                    Some(next) => slot = next,
                    None => return Ok(()),
                }
                chain = None;
            }
        }
    }
}

/// Returns the next place after `slot` where the first sector of a batch stands.
fn resume(bytes: &[u8], salt: Salt, slot: usize) -> Option<usize> {
    let blocks = (slot + BLOCK..bytes.len()).step_by(BLOCK).filter(|at| *at > BLOCK);
    let mut blocks = blocks.filter(|at| {
        matches!(Sector::at(bytes, *at, salt), Sector::Intact { position: 0, .. })
            && Head::of_first(&bytes[*at..*at + SECTOR]).is_some()
    });
    blocks.next()
}

fn report_batch(found: &DecodedBatch, chain: Option<Chain>, report: Report<'_>) -> io::Result<()> {
    let head = &found.head;
    let mut facts = vec![
        ("number", Fact::Number(head.batch)),
        ("at", number(found.start)),
        ("bytes", number(found.end - found.start)),
        ("entries", Fact::Number(head.count.into())),
        ("term", Fact::Number(head.hard_state.term)),
        ("vote", Fact::Id(head.hard_state.vote)),
        ("commit", Fact::Number(head.commit)),
    ];
    if chain.is_some_and(|chain| chain != head.previous()) {
        facts.push(("damaged", text("does not follow the batch before")));
    }
    report(finding("batch", facts))?;
    for (row, index) in found.rows.iter().zip(head.first_index..) {
        let id = EntryId { term: row.term, index };
        let bytes = ("bytes", Fact::Number(row.len.into()));
        report(finding("entry", [("at", text(id)), ("kind", Fact::Kind(row.kind)), bytes]))?;
    }
    Ok(())
}

/// `batch number 1 at 4096 bytes 4096`
impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.what)?;
        self.facts.iter().try_for_each(|(name, fact)| write!(f, " {name} {fact}"))
    }
}

impl fmt::Display for Fact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fact::Number(number) => write!(f, "{number}"),
            Fact::Id(id) => write!(f, "{id:x}"),
            Fact::Kind(number) => write!(f, "{number}"),
            Fact::Text(text) => f.write_str(text),
        }
    }
}
