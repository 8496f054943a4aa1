//! The diagnosis of a member's disk: what a start would find there, told beforehand.

use crate::checkpoint::files::CheckpointFiles;
use crate::disk::storage::{
    StorageError, check_log, entry_id, of_checkpoints, options_after, position,
};
use raft::{Index, LogBase, Position};
use std::fmt;
use wal::{Disk, Options, Outlook, UNKNOWN_END, Wal, examine, owner};

/// The state of a member's files, and what the next start makes of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnosis {
    /// One line for everything that is damaged.
    pub damages: Vec<String>,
    /// The last entry that the state has from which the member would start.
    pub starts_after: Position,
    /// The last entry that can be read, with all that the state needs before it.
    pub has: Position,
    /// The last entry that the log may have held.
    pub held: Position,
    /// Whether other members have to supply the entries between the two.
    pub needs_others: bool,
    /// The line with which a start is refused, though the log can be read.
    pub refusal: Option<String>,
}

impl Diagnosis {
    /// Returns whether the member starts with all that it has acknowledged.
    pub fn is_whole(&self) -> bool {
        !self.needs_others && self.refusal.is_none()
    }
}

/// Entries that a log may have held, and cannot give any more. `Display` names them: `entries 5 to 9`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LostEntries {
    first: Index,
    /// `None` if the damage hides how far the log reached.
    last: Option<Index>,
}

impl LostEntries {
    /// Returns those after the last one that a log `has`, up to the last one that it may have `held`, if there are any.
    pub fn between(has: Index, held: Index) -> Option<LostEntries> {
        let last = Some(held).filter(|held| held.0 != UNKNOWN_END);
        (has < held).then(|| LostEntries { first: has.next(), last })
    }
}

impl fmt::Display for LostEntries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.last {
            Some(last) => write!(f, "entries {} to {last}", self.first),
            None => write!(f, "entries from {} on", self.first),
        }
    }
}

/// Reads everything that a start would read on a member's disk, and changes nothing.
///
/// # Errors
/// When the member cannot start, and others cannot help.
pub fn diagnose<D: Disk>(disk: &D) -> Result<Diagnosis, StorageError> {
    let found = CheckpointFiles::open(disk.clone(), owner(disk)?.cluster, 0, &mut |_, _| {});
    let (files, checkpoint, damages) = found.map_err(of_checkpoints)?;
    diagnose_log(disk, &files, checkpoint.map(|state| (state.base, state.is_received)), damages)
}

/// Does the same in little memory: it takes a checkpoint for usable if its checksums are right, and does not make its state.
///
/// # Errors
/// Those of [`diagnose`].
pub fn diagnose_by_checksums<D: Disk>(disk: &D) -> Result<Diagnosis, StorageError> {
    let found = CheckpointFiles::check(disk.clone(), owner(disk)?.cluster);
    let (files, checkpoint, damages) = found.map_err(of_checkpoints)?;
    diagnose_log(disk, &files, checkpoint, damages)
}

/// Reads the log for a start from a checkpoint at this place, which may be another member's.
fn diagnose_log<D: Disk>(
    disk: &D,
    files: &CheckpointFiles<D>,
    checkpoint: Option<(LogBase, bool)>,
    mut damages: Vec<String>,
) -> Result<Diagnosis, StorageError> {
    let (checkpoint, is_received) = checkpoint.unwrap_or_default();
    let starts_after = checkpoint.position;
    let Outlook { base, last, held, damage, recovered, damaged_copies } =
        examine(disk, &options_after(starts_after, Options::default()))?;
    let is_refused = recovered.is_none();
    damages.extend(damage);
    let of_copy = |name| format!("{name}: this copy is missing, corrupt or stale");
    damages.extend(damaged_copies.into_iter().map(of_copy));
    let (base, last, held) = (position(base), position(last), position(held));
    let lacks_checkpoint = base.index > starts_after.index;
    // The log begins anew after another member's checkpoint, and a crash may have come before that.
    let is_cut_short = last.index < starts_after.index && !is_received;
    if files.is_outvoted {
        damages.push(StorageError::Outvoted.to_string());
    } else if lacks_checkpoint && files.is_obsolete {
        damages.push(StorageError::Obsolete.to_string());
    } else if lacks_checkpoint {
        let why = damages.join("; ");
        damages.push(StorageError::NoCheckpoint { after: base, why }.to_string());
    } else if is_cut_short && !is_refused {
        damages.push(StorageError::EntriesLost { last, checkpoint: starts_after }.to_string());
    } else if held > last && !is_refused {
        damages.push("an earlier start found corruption, and the repair is incomplete".to_owned());
    }
    let needs_others =
        files.is_outvoted || is_refused || lacks_checkpoint || is_cut_short || held > last;
    let usable = recovered.filter(|_| !files.is_outvoted && !lacks_checkpoint);
    let refusal = usable.and_then(|found| check_log(found, (checkpoint, is_received)).err());
    let refusal = refusal.map(|error| error.to_string());
    damages.extend(refusal.clone());
    let has = position(Wal::intact_after(entry_id(starts_after), disk)?.0);
    // Nobody can tell how much a disk has lost that loses what it had synced.
    let is_end_lost = needs_others && held < has;
    let held =
        if is_end_lost { Position::new(has.term, Index(UNKNOWN_END)) } else { held.max(has) };
    Ok(Diagnosis { damages, starts_after, has, held, needs_others, refusal })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_entries_are_named_as_far_as_they_are_known() {
        let named = |held| LostEntries::between(Index(4), Index(held)).map(|lost| lost.to_string());
        assert_eq!(named(4), None);
        assert_eq!(named(9).unwrap(), "entries 5 to 9");
        assert_eq!(named(UNKNOWN_END).unwrap(), "entries from 5 on");
    }
}
