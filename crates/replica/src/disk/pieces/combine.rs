//! Repairs a directory from the directories of stopped members, for `raft-kv recover`.

use crate::checkpoint::files::pieces::manifest_indexes;
use crate::checkpoint::files::salvage::Directories;
use crate::disk::pieces::fetch::fetch_pieces;
use crate::disk::pieces::serve::serve_pieces;
use crate::disk::pieces::source::{Report, Source};
use crate::disk::storage::{StorageError, of_checkpoints, position};
use crate::state::cluster::members::Member;
use raft::{Index, Position};
use std::collections::BTreeSet;
use wal::Disk;
use wire::peer::PieceRequest;

/// Restores every corrupt or missing piece and value of `disk` that is intact in it or in the
/// `others`, and discards nothing. `founders` are the members with which its log begins. The caller
/// holds the directory's lock, or passes a [`wal::OverlayDisk`].
///
/// # Errors
/// When META cannot be read, or the disk fails.
pub fn combine<D: Disk>(
    disk: &D,
    others: &[D],
    founders: &[Member],
    report: Report<'_>,
) -> Result<(), StorageError> {
    let disks = &[std::slice::from_ref(disk), others].concat();
    restore(disk, others, &Directories { disks, founders }, report)
}

/// Restores only the pieces that a starting member would get from itself and from these `peers`.
///
/// # Errors
/// Those of [`combine`].
pub fn repair_like_a_start<D: Disk>(
    disk: &D,
    peers: &[D],
    report: Report<'_>,
) -> Result<(), StorageError> {
    restore(disk, peers, &Directories::default(), report)
}

fn restore<D: Disk>(
    disk: &D,
    others: &[D],
    directories: &Directories<'_, D>,
    report: Report<'_>,
) -> Result<(), StorageError> {
    let source = |other| move |request: &PieceRequest| Some(serve_pieces(other, None, request));
    let sources: Vec<_> = others.iter().map(source).collect();
    let sources: Vec<Source<'_>> = sources.iter().map(|source| source as Source<'_>).collect();
    let mut restored = BTreeSet::new();
    // A rebuilt batch can identify the entries of its neighbour.
    loop {
        let before = restored.len();
        restored.extend(fetch_pieces(disk, &sources, directories, report)?.batches);
        if restored.len() == before {
            return Ok(());
        }
    }
}

/// Returns the highest index that an intact entry or a checkpoint in a directory has, if that is
/// later than `kept`. A corrupt checkpoint counts, because most of its files are readable.
///
/// # Errors
/// When META cannot be read, or the disk fails.
pub fn readable_after<D: Disk>(disk: &D, kept: Position) -> Result<Option<Index>, StorageError> {
    let entry = Some(position(wal::last_readable(disk)?)).filter(|last| *last > kept);
    let checkpoints = manifest_indexes(disk).map_err(of_checkpoints)?.into_iter().map(Index);
    Ok(checkpoints.filter(|index| *index > kept.index).chain(entry.map(|at| at.index)).max())
}
