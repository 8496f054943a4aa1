//! The diagnosis of a member's disk: what a start would find there, told beforehand.

use crate::checkpoint::CheckpointFiles;
use crate::storage::{StorageError, entry_id};
use raft::{Index, Position, Term};
use wal::{Disk, EntryId, Outlook, Wal, WalError, examine};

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
}

/// Reads everything that a member has on its disk, and changes nothing.
///
/// # Errors
/// When the member cannot start, and others cannot help.
pub fn diagnose<D: Disk>(disk: &D) -> Result<Diagnosis, StorageError> {
    let Outlook { identity, base, last, held, damage, damaged_copies } = examine(disk)?;
    let found = CheckpointFiles::open(disk.clone(), identity.cluster, 0, &mut |_, _| {});
    let (files, checkpoint, mut damages) =
        found.map_err(|source| WalError::Io { what: "reading checkpoints".to_owned(), source })?;
    damages.extend(damage);
    let of_copy = |name| format!("{name}: it is missing, damaged or older than the other copies");
    damages.extend(damaged_copies.into_iter().map(of_copy));
    let position = |id: EntryId| Position::new(Term(id.term), Index(id.index));
    let starts_after = checkpoint.map_or(Position::ORIGIN, |state| state.at());
    let (base, last, held) = (position(base), position(last), position(held));
    let is_cut_short = last.index < starts_after.index;
    if files.is_outvoted {
        damages.push(StorageError::Outvoted.to_string());
    } else if base.index > starts_after.index {
        let why = damages.join("; ");
        damages.push(StorageError::NoCheckpoint { after: base, why }.to_string());
    } else if is_cut_short && held == last {
        damages.push(StorageError::EntriesLost { last, checkpoint: starts_after }.to_string());
    }
    let needs_others =
        files.is_outvoted || base.index > starts_after.index || is_cut_short || held > last;
    let has = position(Wal::intact_after(entry_id(starts_after), disk)?.0);
    Ok(Diagnosis { damages, starts_after, has, held, needs_others })
}
