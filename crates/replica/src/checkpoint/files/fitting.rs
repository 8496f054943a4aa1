//! Makes another member's checkpoint fit on the disk and into memory, or finds that it cannot.

use crate::checkpoint::files::names::{OBSOLETE, data_name};
use crate::checkpoint::files::reading::newest_readable_manifest;
use crate::checkpoint::files::{CheckpointFiles, manifest};
use crate::checkpoint::work::Misfit;
use std::collections::BTreeSet;
use std::io;
use wal::{ContentId, Disk};
use wire::checkpoint::Manifest;

/// Returns the memory that the store of a directory's newest checkpoint takes, in bytes; 0 if there
/// is none.
///
/// # Errors
/// When the directory cannot be listed.
pub fn memory_of_newest<D: Disk>(disk: &D, cluster: u64) -> io::Result<u64> {
    let newest = newest_readable_manifest(disk, cluster)?;
    Ok(newest.map_or(0, |(_, manifest)| manifest::memory_bytes(&manifest)))
}

impl<D: Disk> CheckpointFiles<D> {
    /// Sets the size of the largest store that fits into memory. A larger one is not received.
    pub fn limit_memory(&mut self, store_bytes_max: u64) {
        self.store_bytes_max = store_bytes_max;
    }

    /// Removes all checkpoints but the newest, and the compacted values that only views need.
    pub(super) fn trim(&mut self) -> io::Result<()> {
        self.spares_views = false;
        self.kept.drain(..self.kept.len().saturating_sub(1));
        self.pinned.clear();
        self.remove_unneeded(&mut |_| Ok(true))
    }

    /// Frees the disk space that the `arriving` checkpoint needs. The member's newest checkpoint goes
    /// last, and only if that is enough: after a crash the member then has no data.
    pub(super) fn make_space_for(&mut self, arriving: &Manifest) -> io::Result<Option<Misfit>> {
        let store_bytes = manifest::memory_bytes(arriving);
        if store_bytes > self.store_bytes_max {
            return Ok(Some(Misfit::Memory { store_bytes }));
        }
        let present: BTreeSet<String> = self.disk.names()?.into_iter().collect();
        let missing =
            arriving.files.iter().filter(|file| !present.contains(&data_name(file.digest)));
        let lens = missing.map(|file| ContentId { digest: file.digest, len: file.len }.file_len());
        // The surplus is for the manifest and a segment of the new log.
        let needed = lens.fold(self.file_bytes, u64::saturating_add);
        if needed > self.disk.free_bytes() {
            self.trim()?;
        }
        let lacking = needed.saturating_sub(self.disk.free_bytes());
        let was_cut = std::mem::replace(&mut self.lacked_space, lacking > 0);
        let shared: BTreeSet<u64> = arriving.files.iter().map(|file| file.digest).collect();
        let own = self.kept.iter().flat_map(|kept| &kept.files);
        let own: u64 = own.filter(|file| !shared.contains(&file.digest)).map(|file| file.len).sum();
        match lacking {
            0 => Ok(None),
            _ if !was_cut => Ok(Some(Misfit::DiskBeforeCut)),
            _ if lacking > own => Ok(Some(Misfit::Disk { lacking: lacking - own })),
            _ => self.remove_own().map(|()| None),
        }
    }

    /// Returns whether a received store fits into memory beside the one in use. A quarter is left
    /// for requests. Beside a small store, a restart would gain nothing.
    pub(super) fn fits_beside(&self, arriving: &Manifest, own_bytes: u64) -> bool {
        let both = own_bytes.saturating_add(manifest::memory_bytes(arriving));
        both <= self.store_bytes_max / 4 * 3 || own_bytes <= self.store_bytes_max / 8
    }

    /// Removes the marker once the directory has a checkpoint again, or a log that needs none.
    pub(super) fn end_obsolete(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.is_obsolete) {
            self.disk.remove(OBSOLETE).or_else(|error| match error.kind() {
                io::ErrorKind::NotFound => Ok(()),
                _ => Err(error),
            })?;
        }
        Ok(())
    }

    /// Removes the member's own checkpoints. The marker tells a start that this is no corruption.
    fn remove_own(&mut self) -> io::Result<()> {
        wal::with_reserve(&self.disk, 0, || self.disk.create(OBSOLETE))?;
        self.is_obsolete = true;
        self.disk.sync_directory()?;
        // Manifests first, so that none names a missing file after a crash.
        for kept in std::mem::take(&mut self.kept) {
            self.disk.remove(&manifest::name(manifest::position(&kept).index))?;
        }
        self.disk.sync_directory()?;
        self.remove_unneeded(&mut |_| Ok(true))
    }
}
