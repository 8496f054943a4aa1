//! The glue between consensus and disk: what a [`raft::Persist`] becomes in the log.

use crate::checkpoint::files::{CheckpointFiles, FileCheck, Opened};
use crate::checkpoint::work::{Progress, RestoredState};
pub(crate) use crate::disk::log_write::entry_id;
use crate::disk::log_write::{LogWrite, Persisted};
use crate::disk::release::Release;
use crate::state::machine::StateMachine;
use crate::state::unsupported::{Unsupported, check_stored_entry};
use raft::{
    Entry, EntryKind, HardState, Incarnation, Index, Lineage, LogBase, Mark, NodeId, Persist,
    Position, Term, decode_admission, decode_membership,
};
use std::fmt;
use std::io;
use std::sync::Arc;
use wal::{Batch, Disk, EntryId, Identity, Lockable, Options, Recovered, Wal, WalError};

/// The kinds of entries on disk that consensus starts from: no-ops with their marks, admissions and
/// memberships ([`EntryKind::number`]).
const KINDS_OF_CONSENSUS: &[u8] = &[NOOP, ADMISSION, 3];
const NOOP: u8 = 0;
const ADMISSION: u8 = 2;

/// Number of data files of a checkpoint that are as long as a segment of the log.
const DATA_FILES_PER_SEGMENT: u64 = 8;

/// A member's log. One thread owns it.
pub struct Storage<D: Disk> {
    wal: Wal<D>,
}

/// A disk that is ready, and what was on it.
pub struct Started<D: Disk> {
    /// The log.
    pub storage: Storage<D>,
    /// The checkpoints beside it.
    pub checkpoints: CheckpointFiles<D>,
    /// The state from which the member starts.
    pub restored: Restored,
    /// Whether the log was made just now.
    pub is_new: bool,
    /// One line for everything that was not as it should be and was put right.
    pub warnings: Vec<String>,
}

impl<D: Disk> Started<D> {
    /// Completes a start: lets the checkpoints check the log, and sets those aside that cannot be used.
    fn complete(mut self) -> Result<Started<D>, StorageError> {
        self.restored.on_disk = BytesOnDisk {
            data_files: self.checkpoints.data_bytes(),
            log_after_checkpoint: self.storage.wal.bytes_from(self.restored.log.applied.next().0),
        };
        self.restored.cache = Arc::clone(self.checkpoints.cache());
        self.checkpoints.check_log_with(self.storage.file_check());
        let what = || "setting corrupt checkpoints aside".to_owned();
        let done = self.checkpoints.set_useless_aside();
        done.map_err(|source| WalError::Io { what: what(), source })?;
        Ok(self)
    }
}

/// The state from which a member starts.
#[derive(Debug, Default)]
pub struct Restored {
    /// The state of consensus.
    pub log: raft::Restored,
    /// The state of the newest checkpoint, if there is one.
    pub(crate) state: Option<StateMachine>,
    pub(crate) on_disk: BytesOnDisk,
    /// The cache for the separate values in the checkpoints beside the log.
    pub(crate) cache: Arc<store::Cache>,
}

impl Restored {
    /// Returns the store of the newest checkpoint, if there is one.
    pub fn view(&self) -> Option<store::View> {
        self.state.as_ref().map(StateMachine::view)
    }
}

/// The bytes that a start finds, so that it does not postpone the next checkpoint.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BytesOnDisk {
    pub(crate) data_files: u64,
    pub(crate) log_after_checkpoint: u64,
}

/// A log that is ready, and what was in it.
pub struct OpenedLog<D: Disk> {
    /// The log.
    pub storage: Storage<D>,
    /// The state from which consensus starts.
    pub restored: raft::Restored,
    /// Whether the log was made just now.
    pub is_new: bool,
    /// One line for everything that was not as it should be and was put right.
    pub warnings: Vec<String>,
}

/// Why a member cannot start on this disk. `Display` is one line.
#[derive(Debug)]
pub enum StorageError {
    /// The log cannot be opened.
    Wal(WalError),
    /// The log is another member's, or of another cluster.
    Foreign {
        /// The owner that the log names.
        found: Identity,
        /// The member that was to use it.
        wanted: Identity,
    },
    /// The log itself admits a later incarnation of this member's log: what is here is an older copy.
    OlderCopy {
        /// The last incarnation that this copy knows.
        found: Incarnation,
        /// The one that is admitted.
        admitted: Incarnation,
    },
    /// An entry that should be an admission or a membership is none that this release can read.
    Unreadable(Position),
    /// The log begins after this entry, and no checkpoint that can be read has the state up to there.
    NoCheckpoint {
        /// The entry.
        after: Position,
        /// The faults of the checkpoints that are there.
        why: String,
    },
    /// There is a checkpoint of the state after this entry, and no log.
    LogMissing(Position),
    /// The log ends before a checkpoint that was made of it: the disk has lost what it had said to be synced.
    EntriesLost {
        /// The last entry of the log.
        last: Position,
        /// The last entry that the checkpoint has applied.
        checkpoint: Position,
    },
    /// The log holds another committed entry than this one, which the newest checkpoint ends with.
    OtherHistory(Position),
    /// A majority has contradicted the state that this log made.
    Outvoted,
    /// The member has removed its checkpoints to make space for a peer's, which did not arrive.
    Obsolete,
}

impl<D: Disk> Storage<D> {
    /// Opens a member's log, or makes it if there is none, and reads its newest checkpoint. Begins a new
    /// incarnation of the log if the last one was admitted, durably and under a name that is made of `draw`,
    /// a number nobody has drawn before.
    ///
    /// # Errors
    /// When there is a log that is damaged, locked, somebody else's, or an older copy.
    pub fn start(
        disk: impl Lockable<Disk = D>,
        identity: Identity,
        options: Options,
        draw: u64,
    ) -> Result<Started<D>, StorageError> {
        Storage::start_with_progress(disk, identity, options, draw, &mut |_, _| {})
    }

    /// Does the same, and tells how much of the checkpoint is read.
    ///
    /// # Errors
    /// Those of [`Storage::start`].
    pub fn start_with_progress(
        disk: impl Lockable<Disk = D>,
        identity: Identity,
        options: Options,
        draw: u64,
        progress: Progress<'_>,
    ) -> Result<Started<D>, StorageError> {
        let disk = disk.locked()?;
        let (checkpoints, restored, mut warnings) =
            open_checkpoints(disk.disk(), identity, &options, progress)?;
        if checkpoints.is_outvoted {
            return Err(StorageError::Outvoted);
        }
        let (base, state) = match restored {
            Some(RestoredState { is_received, base, state }) => ((base, is_received), Some(state)),
            None => Default::default(),
        };
        let opened = Storage::open_log(base, disk, identity, options, draw);
        let opened = opened.map_err(|error| match error {
            StorageError::NoCheckpoint { .. } if checkpoints.is_obsolete => StorageError::Obsolete,
            StorageError::NoCheckpoint { after, .. } => {
                StorageError::NoCheckpoint { after, why: warnings.join("; ") }
            }
            other => other,
        });
        let OpenedLog { storage, restored, is_new, warnings: more } = opened?;
        warnings.extend(more);
        let restored = Restored { log: restored, state, ..Restored::default() };
        let started = Started { storage, checkpoints, restored, is_new, warnings };
        started.complete()
    }

    /// Starts a member whose log, or whose checkpoints, are damaged: [`Storage::start`] failed with an error that
    /// [can be repaired](StorageError::can_be_repaired). It goes on from the newest checkpoint that can be read,
    /// or from nothing, and gets from its peers what followed. Meanwhile it keeps what it had promised; see
    /// [`raft::Restored::lost`].
    ///
    /// # Errors
    /// When the disk fails, or the log is somebody else's.
    pub fn start_over(
        disk: impl Lockable<Disk = D>,
        identity: Identity,
        options: Options,
        draw: u64,
    ) -> Result<Started<D>, StorageError> {
        let disk = disk.locked()?;
        let (checkpoints, restored, mut warnings) =
            open_checkpoints(disk.disk(), identity, &options, &mut |_, _| {})?;
        let (base, state) = match restored {
            Some(RestoredState { base, state, .. }) => (base, Some(state)),
            None => Default::default(),
        };
        let (wal, mut found) =
            Wal::start_over(entry_id(base.position), disk, identity, options, draw)?;
        warnings.append(&mut found.warnings);
        let restored = Restored { log: restored_log(found, base)?, state, ..Restored::default() };
        let storage = Storage { wal };
        let started = Started { storage, checkpoints, restored, is_new: false, warnings };
        started.complete()
    }

    /// Opens the log for a state machine that starts from a checkpoint at this place, which another member made
    /// if `is_received`. Then the log may not hold the entry there, and begins anew after it, durably: a crash
    /// came before it was given up (see [`raft::Node::install`]).
    ///
    /// # Errors
    /// Those of [`Storage::start`], and when the log cannot go on from the checkpoint.
    pub fn open_log(
        (checkpoint, is_received): (LogBase, bool),
        disk: impl Lockable<Disk = D>,
        identity: Identity,
        options: Options,
        draw: u64,
    ) -> Result<OpenedLog<D>, StorageError> {
        let options = options_after(checkpoint.position, options);
        let disk = disk.locked()?;
        let is_new = !Wal::exists(disk.disk())?;
        if is_new && checkpoint.position != Position::ORIGIN {
            return Err(StorageError::LogMissing(checkpoint.position));
        }
        let (wal, mut found) = if is_new {
            let wal = Wal::create(disk, identity, options)?;
            let incarnation = wal.incarnation();
            (wal, Recovered { identity, incarnation, ..Recovered::default() })
        } else {
            Wal::open(disk, options)?
        };
        if found.identity != identity {
            return Err(StorageError::Foreign { found: found.identity, wanted: identity });
        }
        let warnings = std::mem::take(&mut found.warnings);
        let mut storage = Storage { wal };
        storage.join_checkpoint(entry_id(checkpoint.position), is_received, &mut found)?;
        let mut restored = restored_log(found, checkpoint)?;
        storage.begin_incarnation(NodeId(identity.member), &mut restored, draw)?;
        Ok(OpenedLog { storage, restored, is_new, warnings })
    }

    /// Lets the log begin anew after the checkpoint, if it ends before that or holds another entry there.
    fn join_checkpoint(
        &mut self,
        checkpoint: EntryId,
        is_received: bool,
        found: &mut Recovered,
    ) -> Result<(), StorageError> {
        if goes_on_from(checkpoint, found)? {
            return Ok(());
        }
        if !is_received {
            // It was made when the log on this disk reached as far.
            let last = found.entry_ids.last().copied().unwrap_or(found.base);
            let (last, checkpoint) = (position(last), position(checkpoint));
            return Err(StorageError::EntriesLost { last, checkpoint });
        }
        if found.hard_state.term < checkpoint.term {
            found.hard_state = wal::HardState { term: checkpoint.term, vote: 0 };
        }
        self.restart_after(checkpoint, Some(found.hard_state)).map_err(|source| WalError::Io {
            what: format!("resetting the log to the checkpoint at {checkpoint}"),
            source,
        })?;
        (found.base, found.commit) = (checkpoint, checkpoint.index);
        found.entry_ids.clear();
        found.whole_entries.clear();
        Ok(())
    }

    /// Lets the log begin anew. Term and vote go first, for no log is newer than its term.
    fn restart_after(
        &mut self,
        base: EntryId,
        hard_state: Option<wal::HardState>,
    ) -> io::Result<()> {
        self.wal.append(&Batch { hard_state, ..Batch::default() })?;
        self.wal.restart_after(base)
    }

    /// Names this incarnation of the log before it promises anything, or goes on under the name of the last
    /// one, if nobody admitted that yet. So an older copy never gets beyond the incarnation after the one
    /// that it was made in.
    fn begin_incarnation(
        &mut self,
        own: NodeId,
        restored: &mut raft::Restored,
        draw: u64,
    ) -> Result<(), StorageError> {
        let found = restored.incarnation;
        let is_admitted = check_incarnation(own, restored)?;
        if is_admitted && restored.lost != Position::ORIGIN {
            self.end_repair()?;
            restored.lost = Position::ORIGIN;
        }
        if found == Incarnation::default() || is_admitted {
            let next = match found.start {
                0 => Incarnation::of_unnamed_log(draw),
                start => Incarnation { start: start + 1, id: draw },
            };
            let named =
                self.wal.begin_incarnation(wal::Incarnation { start: next.start, id: draw });
            named.map_err(|source| WalError::Io {
                what: "recording the new incarnation".to_owned(),
                source,
            })?;
            restored.incarnation = next;
        }
        Ok(())
    }

    /// Notes that the log holds again all that it had acknowledged before it was damaged.
    fn end_repair(&mut self) -> Result<(), WalError> {
        let what = || "removing the corrupt log".to_owned();
        self.wal.end_repair().map_err(|source| WalError::Io { what: what(), source })
    }

    /// Returns a handle that checks the files of the log and of the newest checkpoint.
    pub fn file_check(&self) -> FileCheck<D> {
        FileCheck::new(self.log_reader(), self.disk())
    }

    /// Returns a handle that reads the log while it is written.
    pub(crate) fn log_reader(&self) -> wal::Reader<D> {
        self.wal.reader()
    }

    /// Carries out all that is queued: one write, one sync.
    ///
    /// # Errors
    /// The first one ends the member: what is on the disk is not known any more.
    ///
    /// # Panics
    /// If nothing is queued.
    pub fn persist(&mut self, queued: impl IntoIterator<Item = Persist>) -> io::Result<Persisted> {
        let mut write = LogWrite::new(queued);
        self.write(&mut write)?;
        Ok(write.persisted)
    }

    /// Carries out a write. If the error is that the log [needs space](wal::needs_space), another
    /// call continues it.
    pub(crate) fn write(&mut self, write: &mut LogWrite) -> io::Result<()> {
        let batch = &mut write.batch;
        if let Some(base) = write.restart_after {
            self.restart_after(base, batch.hard_state.take())?;
            write.restart_after = None;
        }
        // Promises alone need no disk: what they claim was written before.
        if batch.hard_state.is_some() || !batch.entries.is_empty() {
            self.wal.append(batch)?;
        }
        if write.completes_log {
            self.wal.end_repair()?;
        }
        Ok(())
    }

    /// Gives up entries, as far as they fill segments.
    pub(crate) fn release(&mut self, release: Release) -> io::Result<()> {
        if release.ends_segment {
            self.wal.end_segment()?;
        }
        self.wal.release(release.up_to.0 + 1)?;
        if release.frees_spares {
            self.wal.remove_spares()?;
        }
        Ok(())
    }

    pub(crate) fn measure_space(&mut self) -> io::Result<wal::Space> {
        self.wal.measure_space()
    }

    pub(crate) fn disk(&self) -> D {
        self.wal.disk().clone()
    }

    /// Returns the numbers of the oldest segment of the log and of the one being written.
    pub fn segment_numbers(&self) -> (u64, u64) {
        self.wal.segment_numbers()
    }

    /// Returns whether the segment being written has the file of a released one.
    pub fn writes_to_reused_file(&self) -> bool {
        self.wal.writes_to_reused_file()
    }

    /// How often anything was synced since the start.
    pub fn syncs(&self) -> u64 {
        self.wal.syncs()
    }
}

/// Returns the options with which a log is read for a state that starts after this entry.
pub(crate) fn options_after(checkpoint: Position, options: Options) -> Options {
    Options {
        recover_kinds: KINDS_OF_CONSENSUS,
        check_entry: check_stored_entry,
        kept_elsewhere: checkpoint.index.0,
        ..options
    }
}

/// Checks what a start checks of a log that can be read, and changes nothing.
pub(crate) fn check_log(found: Recovered, checkpoint: LogBase) -> Result<(), StorageError> {
    if goes_on_from(entry_id(checkpoint.position), &found)? {
        check_incarnation(NodeId(found.identity.member), &restored_log(found, checkpoint)?)?;
    }
    Ok(())
}

/// Returns whether a log holds the last entry of a checkpoint, or begins after it.
fn goes_on_from(checkpoint: EntryId, found: &Recovered) -> Result<bool, StorageError> {
    let Some(behind_base) = checkpoint.index.checked_sub(found.base.index) else {
        return Ok(true);
    };
    let held = match behind_base.checked_sub(1) {
        None => Some(&found.base),
        Some(place) => found.entry_ids.get(place as usize),
    };
    if held != Some(&checkpoint) && checkpoint.index <= found.commit {
        return Err(StorageError::OtherHistory(position(checkpoint)));
    }
    Ok(held == Some(&checkpoint))
}

/// Checks that a log admits no later incarnation of itself. Returns whether it admits the one that it has.
fn check_incarnation(own: NodeId, restored: &raft::Restored) -> Result<bool, StorageError> {
    let (found, base) = (restored.incarnation, &restored.base);
    let before = std::iter::once((base.position.index, &base.admitted));
    let admissions = before.chain(restored.admissions.iter().map(|(at, it)| (*at, it)));
    let incarnations =
        || admissions.clone().filter_map(|(at, admission)| Some((at, *admission.get(&own)?)));
    // An admission that is not committed may yet be replaced.
    let committed =
        incarnations().filter(|(at, _)| *at <= restored.commit).map(|(_, incarnation)| incarnation);
    let counts =
        committed.reduce(|counts, next| if next.continues(counts) { next } else { counts });
    match counts.filter(|admitted| !found.continues(*admitted)) {
        Some(admitted) => Err(StorageError::OlderCopy { found, admitted }),
        None => Ok(incarnations().any(|(_, incarnation)| incarnation == found)),
    }
}

fn open_checkpoints<D: Disk>(
    disk: &D,
    identity: Identity,
    options: &Options,
    progress: Progress<'_>,
) -> Result<Opened<D, RestoredState>, WalError> {
    CheckpointFiles::open(disk.clone(), identity.cluster, data_file_bytes(options), progress)
        .map_err(of_checkpoints)
}

/// Returns the length from which on a data file takes no further block.
pub(crate) fn data_file_bytes(options: &Options) -> u64 {
    options.segment_bytes / DATA_FILES_PER_SEGMENT
}

/// Says of an error of the disk that it came while checkpoints were read.
pub(crate) fn of_checkpoints(source: io::Error) -> WalError {
    WalError::Io { what: "reading checkpoints".to_owned(), source }
}

/// Makes the state from which consensus starts out of the log and the place of the checkpoint from which
/// the state machine does.
fn restored_log(found: Recovered, checkpoint: LogBase) -> Result<raft::Restored, StorageError> {
    let applied = checkpoint.position.index;
    let base = position(found.base);
    if base.index > applied {
        return Err(StorageError::NoCheckpoint { after: base, why: String::new() });
    }
    let wal::HardState { term, vote } = found.hard_state;
    let (mut marks, mut admissions, mut memberships) = (Vec::new(), Vec::new(), Vec::new());
    for entry in found.whole_entries {
        let (at, payload) = (Index(entry.id.index), &entry.payload);
        let is_read = if entry.kind == NOOP {
            marks.extend(Mark::decode(payload).map(|mark| (at, mark)));
            Some(())
        } else if entry.kind == ADMISSION {
            decode_admission(payload).map(|admission| admissions.push((at, admission)))
        } else {
            decode_membership(payload).map(|membership| memberships.push((at, membership)))
        };
        is_read.ok_or(StorageError::Unreadable(position(entry.id)))?;
    }
    let lineage: Lineage = marks.into_iter().collect();
    if lineage.contradicts(&checkpoint.lineage, applied) {
        return Err(StorageError::OtherHistory(checkpoint.position));
    }
    Ok(raft::Restored {
        lineage,
        incarnation: incarnation(found.incarnation),
        hard_state: HardState { term: Term(term), vote: (vote != 0).then_some(NodeId(vote)) },
        // The checkpoint may be later than the base. Then the admissions and memberships between the two count
        // twice, which changes nothing: all are committed.
        base: LogBase { position: base, ..checkpoint },
        positions: found.entry_ids.into_iter().map(position).collect(),
        admissions,
        memberships,
        applied,
        commit: Index(found.commit).max(applied),
        lost: position(found.lost),
    })
}

fn incarnation(named: wal::Incarnation) -> Incarnation {
    Incarnation { start: named.start, id: named.id }
}

pub(crate) fn position(id: EntryId) -> Position {
    Position::new(Term(id.term), Index(id.index))
}

/// Converts an entry that was read back from the log.
pub(crate) fn from_wal(entry: wal::Entry) -> io::Result<Entry> {
    let at = position(entry.id);
    let kind = EntryKind::of_number(entry.kind).ok_or(Unsupported::EntryKind(entry.kind))?;
    Ok(Entry { at, kind, payload: entry.payload })
}

impl StorageError {
    /// Returns whether the cause is a full disk.
    pub fn is_full(&self) -> bool {
        matches!(self, StorageError::Wal(WalError::Io { source, .. }) if wal::is_full(source))
    }

    /// Returns whether other members can supply what is missing: see
    /// [`PieceRepair`](crate::PieceRepair).
    pub fn can_be_repaired(&self) -> bool {
        match self {
            StorageError::Wal(error) => error.is_damage(),
            StorageError::NoCheckpoint { .. }
            | StorageError::EntriesLost { .. }
            | StorageError::Outvoted
            | StorageError::Obsolete => true,
            _ => false,
        }
    }
}

impl From<WalError> for StorageError {
    fn from(error: WalError) -> StorageError {
        StorageError::Wal(error)
    }
}

impl fmt::Display for StorageError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StorageError::Wal(error) => error.fmt(f),
            StorageError::Foreign { found, wanted } if found.cluster != wanted.cluster => write!(
                f,
                "the data directory belongs to cluster {:x}, not {:x}: check --data-dir, \
                 --initial-cluster and --initial-cluster-token",
                found.cluster, wanted.cluster
            ),
            StorageError::Foreign { found, wanted } => write!(
                f,
                "the data directory belongs to member {:x}, not {:x}: check --data-dir and --name",
                found.member, wanted.member
            ),
            StorageError::OlderCopy { found, admitted } => write!(
                f,
                "this is a stale copy of the member's log: its metadata names incarnation {}, \
                 but its entries show that incarnation {} had started. It may lack acknowledged \
                 votes and writes. Put the current directory back, or start with an empty \
                 --data-dir and --join",
                found.start, admitted.start
            ),
            StorageError::NoCheckpoint { after, why } => write!(
                f,
                "the log begins after entry {after}, and no readable checkpoint covers the \
                 earlier entries: {}",
                if why.is_empty() { "there is no checkpoint" } else { why }
            ),
            StorageError::LogMissing(at) => write!(
                f,
                "the data directory has a checkpoint at entry {at} and no log: put the log files \
                 back (META.*, *.wal), or start with an empty --data-dir and --join"
            ),
            StorageError::EntriesLost { last, checkpoint } => write!(
                f,
                "the disk lost synced entries: the log ends at {last}, but a checkpoint was \
                 taken at {checkpoint}; check the disk and its write cache, and whether another \
                 data directory was copied over this one"
            ),
            StorageError::OtherHistory(at) => write!(
                f,
                "the newest checkpoint ends at entry {at}, but the log has a different entry \
                 there: files of two members were mixed; put the right ones back"
            ),
            StorageError::Outvoted => f.write_str(
                "this member's data differed from the majority's, so its log and checkpoints \
                 must be replaced",
            ),
            StorageError::Obsolete => f.write_str(
                "this member removed its obsolete checkpoints to make space for a peer's, and \
                 stopped before that arrived",
            ),
            StorageError::Unreadable(at) => write!(
                f,
                "cannot decode the membership or admission entry {at}: start the newer release \
                 that wrote it"
            ),
        }
    }
}

impl std::error::Error for StorageError {}
