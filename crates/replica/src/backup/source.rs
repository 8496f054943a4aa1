//! Reads a running member's checkpoints and log for the backup archive.

use crate::checkpoint::files::manifest;
use crate::checkpoint::files::reading::{read_data_file, read_unless_removed};
use crate::disk::storage::{Storage, from_wal};
use crate::state::feature_level::FeatureLevel;
use crate::state::unsupported::Unsupported;
use bytes::Bytes;
use raft::{Entry, Index, Mark};
use std::io;
use store::Revision;
use wal::{Disk, read_checked_file};
use wire::checkpoint::{DataFile, Manifest};

/// A member's files, which other threads write and remove meanwhile.
pub trait BackupFiles {
    /// Returns whether the log still has the entries after this one.
    fn has_entries_after(&self, index: Index) -> bool;

    /// Reads entries that are committed and durable, from `first` up to `last` or `bytes_max`.
    ///
    /// # Errors
    /// `NotFound` if the log was cut beyond `first`; else the disk's.
    fn entries(&self, first: Index, last: Index, bytes_max: usize) -> io::Result<Vec<Entry>>;

    /// Returns the index of the newest checkpoint, if there is one.
    ///
    /// # Errors
    /// When the directory cannot be listed.
    fn newest_checkpoint(&self) -> io::Result<Option<Index>>;

    /// Reads the manifest of a checkpoint.
    ///
    /// # Errors
    /// `NotFound` if later checkpoints have replaced it; else the disk's.
    fn manifest(&self, checkpoint: Index) -> io::Result<CheckpointManifest>;

    /// Reads and verifies the content of a data file.
    ///
    /// # Errors
    /// `NotFound` if no checkpoint needs it any more; else the disk's.
    fn data_file(&self, file: &DataFile) -> io::Result<Bytes>;
}

/// The [`BackupFiles`] on one kind of disk.
pub struct BackupSource<D: Disk> {
    log: wal::Reader<D>,
    disk: D,
}

/// The manifest of a checkpoint.
#[derive(Clone, Debug)]
pub struct CheckpointManifest {
    encoded: Bytes,
    pub(super) decoded: Manifest,
}

impl<D: Disk> BackupSource<D> {
    /// Creates a reader of this log and of the checkpoints beside it.
    pub fn new(storage: &Storage<D>) -> BackupSource<D> {
        BackupSource { log: storage.log_reader(), disk: storage.disk() }
    }
}

impl<D: Disk> BackupFiles for BackupSource<D> {
    fn has_entries_after(&self, index: Index) -> bool {
        self.log.first_index() <= index.next().0
    }

    fn entries(&self, first: Index, last: Index, bytes_max: usize) -> io::Result<Vec<Entry>> {
        self.log.read(first.0, last.0, bytes_max)?.into_iter().map(from_wal).collect()
    }

    fn newest_checkpoint(&self) -> io::Result<Option<Index>> {
        Ok(self.disk.names()?.iter().filter_map(|name| manifest::index_of(name)).max())
    }

    fn manifest(&self, checkpoint: Index) -> io::Result<CheckpointManifest> {
        let (name, mut content) = (manifest::name(checkpoint), Vec::new());
        read_unless_removed(&self.disk, &name, |file| read_checked_file(file, &mut content))?;
        CheckpointManifest::decode(content.into())
    }

    fn data_file(&self, file: &DataFile) -> io::Result<Bytes> {
        let mut buffer = Vec::new();
        let content = read_data_file(&self.disk, file, &mut buffer)?.as_ptr_range();
        let start = content.start.addr() - buffer.as_ptr().addr();
        Ok(Bytes::from(buffer).slice(start..start + (content.end.addr() - content.start.addr())))
    }
}

impl CheckpointManifest {
    /// Reads a manifest.
    ///
    /// # Errors
    /// When it is malformed, or of a feature level that this release does not support.
    pub fn decode(encoded: Bytes) -> io::Result<CheckpointManifest> {
        let decoded = manifest::decode(&encoded)?;
        Unsupported::check_level(FeatureLevel(decoded.feature_level), FeatureLevel::LATEST)?;
        Ok(CheckpointManifest { encoded, decoded })
    }

    /// Returns the manifest as it is stored.
    pub fn encoded(&self) -> &Bytes {
        &self.encoded
    }

    /// Returns the index of the last entry that the checkpoint has applied.
    pub fn index(&self) -> Index {
        Index(self.decoded.index)
    }

    /// Returns the mark in force at that entry, if it is known.
    pub fn mark(&self) -> Option<Mark> {
        manifest::base(&self.decoded).lineage.at(self.index())
    }

    /// Returns the store's revision.
    pub fn revision(&self) -> Revision {
        Revision(self.decoded.store.as_ref().map_or(0, |store| store.revision))
    }

    /// Returns whether a standby has taken the checkpoint during its first copy.
    pub fn is_in_first_copy(&self) -> bool {
        let partial = self.decoded.following.as_ref().and_then(|it| it.partial);
        partial.is_some_and(|it| it.whole_revision == 0)
    }

    /// Returns the timeline of the data, and the members that had ever started.
    pub fn authors(&self) -> (crate::Ancestry, Vec<crate::Member>) {
        let started = self.decoded.members.iter().filter(|it| !it.name.is_empty());
        (self.decoded.ancestry.clone().into(), started.map(crate::Member::from).collect())
    }

    /// Returns the users and roles.
    pub fn auth(&self) -> crate::Auth {
        self.decoded.auth.as_ref().map(crate::Auth::decode).unwrap_or_default()
    }

    /// Iterates over the addresses of the values that the checkpoint lacks.
    pub fn lost(&self) -> impl Iterator<Item = u64> {
        manifest::lost(&self.decoded)
    }

    /// Returns the data files.
    pub fn files(&self) -> &[DataFile] {
        &self.decoded.files
    }
}
