//! The files of checkpoints, beside the log.

mod block_files;
pub(crate) mod compression;
#[cfg(test)]
mod compression_tests;
mod copies;
#[cfg(test)]
mod crash_tests;
mod file_check;
mod fitting;
mod incoming;
mod inspect;
pub(crate) mod loader;
mod logged_values;
pub(crate) mod manifest;
pub(crate) mod names;
pub(crate) mod pieces;
pub(crate) mod reading;
mod rewriting;
pub(crate) mod salvage;
#[cfg(test)]
mod salvage_tests;
mod twins;
mod value_files;
mod write;

pub use file_check::FileCheck;
pub use fitting::memory_of_newest;
pub(crate) use incoming::read_chunk;
pub use inspect::{CorruptValues, corrupt_values, inspect_checkpoints};
pub use names::is_checkpoint_file;

use crate::checkpoint::digests::{Divergence, Verdict};
use crate::checkpoint::files::block_files::Purpose;
use crate::checkpoint::files::compression::plain_len;
use crate::checkpoint::files::incoming::Incoming;
use crate::checkpoint::files::loader::load;
use crate::checkpoint::files::names::{
    ARRIVING, DATA_SUFFIX, OBSOLETE, OUTVOTED, SET_ASIDE, UNFINISHED, data_name, data_names,
    is_numbered, is_set_aside,
};
use crate::checkpoint::files::value_files::{ValueFiles, check_blocks};
use crate::checkpoint::work::{CheckpointEvent, CheckpointWork, Pace, Progress, RestoredState};
use bytes::Bytes;
use prost::Message as _;
use raft::{Index, LogBase};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use store::Compression;
use wal::{Disk, is_damage, read_checked_file};
use wire::checkpoint::Manifest;

/// Number of checkpoints that are kept.
pub(crate) const KEPT: usize = 2;

/// Reads and writes the checkpoints in a member's directory.
pub struct CheckpointFiles<D: Disk> {
    disk: D,
    /// The id of the cluster: another one's checkpoints are of no use.
    cluster: u64,
    /// Length from which on a data file takes no further block, in uncompressed bytes: the same at all members.
    file_bytes: u64,
    compression: Option<Compression>,
    /// The checkpoints that are kept, oldest first.
    kept: Vec<Manifest>,
    /// The data files of each checkpoint that a peer is receiving.
    pinned: BTreeMap<Index, Vec<u64>>,
    /// The checkpoint of another member that is on its way here.
    incoming: Option<Incoming>,
    /// Checks the files of the log, once that is open.
    log_check: Option<FileCheck<D>>,
    /// Names of manifests that cannot be used.
    useless: Vec<String>,
    /// Whether the member was outvoted before this start: neither its checkpoints nor its entries may be used.
    pub(crate) is_outvoted: bool,
    /// Manifests that were to replace a kept one of the same index when the disk failed. Either may
    /// be in the directory, so the data files of both stay.
    rewritten: Vec<Manifest>,
    /// Whether the directory has the file [`OBSOLETE`].
    pub(crate) is_obsolete: bool,
    /// Whether the last checkpoint of a peer did not fit on the disk, so that the log was cut.
    lacked_space: bool,
    /// The size of the largest store that fits into memory, in bytes.
    store_bytes_max: u64,
    values: ValueFiles<D>,
    /// Whether a file stays for the compacted values that views need. A low disk ends that.
    spares_views: bool,
    /// The blocks whose values have moved since the last checkpoint that was reported.
    moved: Vec<u64>,
    /// The values that a received checkpoint lacks, and that this member had only in memory, by address.
    unwritten_lost: BTreeMap<u64, bytes::Bytes>,
    /// The address of the first record after each checkpoint that is within the log, by index.
    ends: BTreeMap<u64, u64>,
    /// Whether the search for other copies of values reads the second header of a file first.
    swaps_headers: Arc<AtomicBool>,
}

/// The checkpoints in a member's directory, what was made of the newest that can be read, and a line for each that cannot.
pub(crate) type Opened<D, T> = (CheckpointFiles<D>, Option<T>, Vec<String>);

impl<D: Disk> CheckpointFiles<D> {
    /// Reads the newest checkpoint that is intact, if there is one. Also returns a line for each that is not.
    ///
    /// # Errors
    /// When the directory cannot be listed, or a file cannot be read for another reason than damage.
    pub(crate) fn open(
        disk: D,
        cluster: u64,
        file_bytes: u64,
        progress: Progress<'_>,
    ) -> io::Result<Opened<D, RestoredState>> {
        CheckpointFiles::open_with(disk, cluster, file_bytes, |files, manifest, _| {
            load(&files.disk, &files.values, manifest, None, progress)
        })
    }

    /// Does the same without making a state. Returns of the checkpoint its place, and whether it is another member's.
    pub(crate) fn check(disk: D, cluster: u64) -> io::Result<Opened<D, (LogBase, bool)>> {
        CheckpointFiles::open_with(disk, cluster, 0, |files, manifest, buffer| {
            manifest.files.iter().try_for_each(|file| check_blocks(&files.disk, file, buffer))?;
            Ok((manifest::base(manifest), manifest.is_received))
        })
    }

    fn open_with<T>(
        disk: D,
        cluster: u64,
        file_bytes: u64,
        mut read_files: impl FnMut(&Self, &Manifest, &mut Vec<u8>) -> io::Result<T>,
    ) -> io::Result<Opened<D, T>> {
        let mut names = disk.names()?;
        let is_outvoted = names.iter().any(|name| name == OUTVOTED);
        let (kept, useless) = (Vec::new(), Vec::new());
        let mut files = CheckpointFiles {
            values: ValueFiles::new(disk.clone()),
            spares_views: true,
            moved: Vec::new(),
            unwritten_lost: BTreeMap::new(),
            ends: [(0, 0)].into(),
            swaps_headers: Arc::default(),
            disk,
            cluster,
            file_bytes,
            compression: Some(Compression::default()),
            kept,
            pinned: BTreeMap::new(),
            incoming: None,
            log_check: None,
            useless,
            is_outvoted,
            rewritten: Vec::new(),
            is_obsolete: names.iter().any(|name| name == OBSOLETE),
            lacked_space: false,
            store_bytes_max: u64::MAX,
        };
        names.retain(|name| manifest::is_name(name));
        names.sort_unstable();
        if is_outvoted {
            files.useless.append(&mut names);
        }
        let (mut restored, mut warnings, mut buffer) = (None, Vec::new(), Vec::new());
        for name in names.iter().rev() {
            let read = files.read_manifest(name, &mut buffer).and_then(|manifest| {
                if restored.is_none() {
                    restored = Some(read_files(&files, &manifest, &mut buffer)?);
                }
                Ok(manifest)
            });
            match read {
                Ok(manifest) => files.kept.insert(0, manifest),
                Err(error) if is_damage(&error) || error.kind() == io::ErrorKind::NotFound => {
                    warnings.push(format!("{name}: {error}; ignoring this checkpoint"));
                    files.useless.push(name.clone());
                }
                Err(error) => return Err(in_file(name, &error)),
            }
        }
        files.note_copies();
        Ok((files, restored, warnings))
    }

    /// Sets how new files are compressed, if at all. Tests stand in for other releases with it.
    pub fn set_compression(&mut self, compression: Option<Compression>) {
        self.compression = compression;
    }

    /// Returns the cache of the values in these files.
    pub(crate) fn cache(&self) -> &Arc<store::Cache> {
        &self.values.cache
    }

    /// Renames the manifests that cannot be used. Until the next checkpoint removes them,
    /// `raft-kv recover` can still complete them from other directories.
    pub(crate) fn set_useless_aside(&mut self) -> io::Result<()> {
        if !self.useless.is_empty() {
            for name in self.useless.drain(..) {
                match self.is_outvoted {
                    true => self.disk.remove(&name)?,
                    false => self.disk.rename(&name, &format!("{name}{SET_ASIDE}"))?,
                }
            }
            self.disk.sync_directory()?;
        }
        if std::mem::take(&mut self.is_outvoted) {
            self.disk.remove(OUTVOTED)?;
            self.disk.sync_directory()?;
        }
        self.end_obsolete()
    }

    /// Returns the uncompressed bytes of the data files of the kept checkpoints.
    pub(crate) fn data_bytes(&self) -> u64 {
        let files = self.kept.iter().flat_map(|manifest| &manifest.files);
        let lens: BTreeMap<u64, u64> = files.map(|file| (file.digest, plain_len(file))).collect();
        lens.into_values().fold(0, u64::saturating_add)
    }

    /// Carries out what the member asks for.
    ///
    /// # Errors
    /// The disk's, or that of `pace`. Then the checkpoints are as they were, and a later one may succeed.
    pub fn carry_out(
        &mut self,
        work: CheckpointWork,
        pace: Pace<'_>,
    ) -> io::Result<Option<CheckpointEvent>> {
        let newest = self.kept.last().map(manifest::position);
        let event = match work {
            // The files of a later one lack what has gone since.
            CheckpointWork::Write(state, _) if Some(state.at()) <= newest => {
                Ok(CheckpointEvent::GivenUp)
            }
            CheckpointWork::Repair(state, ..) | CheckpointWork::Reclaim(state, _)
                if Some(state.at()) < newest =>
            {
                Ok(CheckpointEvent::GivenUp)
            }
            CheckpointWork::Write(state, pinned) => {
                self.pin(&pinned);
                self.spares_views = true;
                self.write(state, (Purpose::Ordinary, &BTreeSet::new()), pace)
            }
            CheckpointWork::Reclaim(state, pinned) => {
                self.pin(&pinned);
                self.write(state, (Purpose::Reclaim, &BTreeSet::new()), pace)
            }
            CheckpointWork::Trim => {
                // The checkpoint that follows meets the same error, and reports it.
                let _ = self.trim();
                return Ok(None);
            }
            CheckpointWork::Tidy => {
                let _ = self.remove_unneeded(pace);
                return Ok(None);
            }
            CheckpointWork::Unpin(pinned) => {
                self.pin(&pinned);
                return self.carry_out(CheckpointWork::Tidy, pace);
            }
            CheckpointWork::Repair(state, _, files) => {
                self.write(state, (Purpose::Repair, &files), pace)
            }
            CheckpointWork::Receive(checkpoint, own) => Ok(self.receive(checkpoint, own)),
            CheckpointWork::Judge(divergence) => self.judge(divergence),
            CheckpointWork::Take(chunk) => {
                let taken = self.take_chunk(&chunk, pace);
                if taken.is_err() {
                    self.incoming = None;
                    // Room for the log, as after a failed write.
                    let _ = self.remove_unneeded(pace);
                }
                taken
            }
            CheckpointWork::Hurry | CheckpointWork::Discard(_) => return Ok(None),
        };
        event.map(Some)
    }

    /// Pins the data files of these checkpoints, and of no others. Under heavy overwrites they would be gone before
    /// a peer has them, and so would those of the next one.
    fn pin(&mut self, checkpoints: &[Index]) {
        self.pinned.retain(|index, _| checkpoints.contains(index));
        for kept in self.kept.iter().filter(|kept| checkpoints.contains(&Index(kept.index))) {
            let files = kept.files.iter().map(|file| file.digest);
            self.pinned.insert(Index(kept.index), files.collect());
        }
    }

    /// Removes the checkpoints of a state that a majority contradicts, durably. If only memory has changed they are
    /// sound, and may be the only copy.
    fn judge(&mut self, mut divergence: Divergence) -> io::Result<CheckpointEvent> {
        divergence.keys = divergence.files.first().and_then(|file| self.keys_of(*file));
        if divergence.verdict == Verdict::Outvoted {
            // An entry may have changed before it got its checksum: then the log makes the same state again.
            let _ = wal::with_reserve(&self.disk, 0, || self.disk.create(OUTVOTED))
                .and_then(|_| self.disk.sync_directory());
            // Earlier ones may have the same fault, and nobody may have noticed.
            self.incoming = None;
            self.kept.clear();
            self.pinned.clear();
            // Whatever the disk says, nobody may read from this state any more.
            let _ =
                self.remove_unneeded(&mut |_| Ok(true)).and_then(|()| self.disk.sync_directory());
        }
        Ok(CheckpointEvent::Diverged(divergence))
    }

    /// Returns the first and the last key in a data file, if it can be read.
    fn keys_of(&self, file: u64) -> Option<(Bytes, Bytes)> {
        let mut buffer = Vec::new();
        read_checked_file(&self.disk.open(&data_name(file)).ok()?, &mut buffer).ok()?;
        let mut files = self.kept.iter().flat_map(|kept| &kept.files);
        if let Some(file) = files.find(|it| it.digest == file && it.blocks_len > 0) {
            buffer.truncate(file.blocks_len as usize);
        }
        store::key_range(&buffer)
    }

    fn write_manifest(&mut self, manifest: &Manifest, purpose: Purpose) -> io::Result<()> {
        let [name, ..] = UNFINISHED;
        let mut writer = self.create(name, purpose)?;
        writer.write(&manifest.encode_to_vec())?;
        writer.finish()?;
        // The names of data files first: a manifest whose files are missing is of no use.
        self.disk.sync_directory()?;
        if self.kept.iter().any(|kept| kept.index == manifest.index) {
            self.rewritten.push(manifest.clone());
        }
        let final_name = manifest::name(manifest::position(manifest).index);
        self.change_name(purpose, || self.disk.rename(name, &final_name))?;
        self.disk.sync_directory()
    }

    /// Adds a checkpoint that is on disk to those that are kept. It need not be the newest: one that was frozen
    /// before another member's arrived may be written after that. Removes all but the newest, and data files
    /// that none of these names.
    fn keep(&mut self, manifest: Manifest, pace: Pace<'_>) -> io::Result<()> {
        let position = manifest::position(&manifest);
        self.kept.retain(|kept| manifest::position(kept) != position);
        let place = self.kept.partition_point(|kept| manifest::position(kept) < position);
        self.kept.insert(place, manifest);
        self.kept.drain(..self.kept.len().saturating_sub(KEPT));
        self.rewritten.retain(|other| manifest::position(other) != position);
        self.note_copies();
        self.end_obsolete()?;
        self.remove_unneeded(pace)
    }

    /// Removes data files that no checkpoint names and no view needs, manifests set aside, and unfinished files.
    fn remove_unneeded(&mut self, pace: Pace<'_>) -> io::Result<()> {
        self.rewritten.retain(|other| self.kept.iter().any(|kept| kept.index == other.index));
        let arriving = self.incoming.iter().filter_map(|incoming| incoming.manifest.as_ref());
        let names = self.disk.names()?;
        let mut needed: BTreeSet<String> =
            self.kept.iter().chain(&self.rewritten).chain(arriving).flat_map(data_names).collect();
        needed.extend(self.kept.iter().map(|kept| manifest::name(manifest::position(kept).index)));
        needed.extend(self.pinned.values().flatten().map(|digest| data_name(*digest)));
        needed.extend(self.incoming.iter().map(|_| ARRIVING.to_owned()));
        let origins = self.kept.iter().flat_map(manifest::origins);
        needed.extend(origins.map(|origin| data_name(origin.digest)));
        // A received checkpoint need not be installed, so the store may have all its values elsewhere.
        let is_received = self.kept.last().is_some_and(|newest| newest.is_received);
        // An obsolete store still needs its values, and fetches them from the peers like corrupt ones.
        if !self.is_obsolete {
            self.values.settle(&mut needed, self.spares_views || is_received);
        }
        for name in names {
            let is_ours = manifest::is_name(&name)
                || is_set_aside(&name)
                || is_numbered(&name, DATA_SUFFIX)
                || UNFINISHED.contains(&&*name);
            if is_ours && !needed.contains(&name) {
                // A file system that discards what is freed keeps the disk busy.
                self.disk.remove_in_steps(&name, &mut || pace(0))?;
            }
        }
        Ok(())
    }

    fn read_manifest(&self, name: &str, buffer: &mut Vec<u8>) -> io::Result<Manifest> {
        read_checked_file(&self.disk.open(name)?, buffer)?;
        let manifest = manifest::decode_own(buffer, self.cluster)?;
        let is_named_so = manifest::name(manifest::position(&manifest).index) == name;
        if is_named_so {
            Ok(manifest)
        } else {
            Err(damaged("the manifest's index does not match its file name"))
        }
    }
}

/// Adds the name of the file to an error, which says as before whether it is damage.
pub(crate) fn in_file(name: &str, error: &io::Error) -> io::Error {
    let kind = if is_damage(error) && !wal::is_inaccessible(error) {
        io::ErrorKind::InvalidData
    } else {
        error.kind()
    };
    let is_denied = kind == io::ErrorKind::PermissionDenied && error.raw_os_error().is_some();
    let advice = if is_denied { "; first check the file's owner and mode" } else { "" };
    io::Error::new(kind, format!("{name}: {error}{advice}"))
}

/// Returns the error for a required file that does not exist.
pub(crate) fn missing(what: &str) -> io::Error {
    damaged(&format!("{what} is missing"))
}

pub(crate) fn damaged(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

#[cfg(test)]
mod tests {
    use super::*;
    use wal::MemoryDisk;

    #[test]
    fn a_sector_that_the_disk_gives_no_more_is_damage_in_a_file_too() {
        let error = in_file("a file", &io::Error::from_raw_os_error(5));
        assert!(is_damage(&error) && error.to_string().starts_with("a file: "), "{error}");
    }

    #[test]
    fn files_with_similar_names_are_neither_read_nor_removed() {
        let disk = MemoryDisk::default();
        let names = ["my.checkpoint", "my.checkpoint.damaged", "my.data"];
        for name in names {
            disk.create(name).unwrap();
        }
        let (mut files, _, warnings) =
            CheckpointFiles::open(disk.clone(), 0, 1, &mut |_, _| {}).unwrap();
        assert_eq!(warnings, [""; 0]);
        files.set_useless_aside().unwrap();
        files.remove_unneeded(&mut |_| Ok(false)).unwrap();
        assert_eq!(disk.names().unwrap(), names);
    }

    #[test]
    fn unusable_checkpoint_is_set_aside_until_the_next_one() {
        let disk = MemoryDisk::default();
        for name in [manifest::name(Index(5)), data_name(7)] {
            disk.create(&name).unwrap();
        }
        let (mut files, ..) = CheckpointFiles::open(disk.clone(), 0, 1, &mut |_, _| {}).unwrap();
        files.set_useless_aside().unwrap();
        assert_eq!(disk.names().unwrap(), ["0000000000000005.checkpoint.damaged", &data_name(7)]);
        let manifest = Manifest { index: 3, ..Manifest::default() };
        files.write_manifest(&manifest, Purpose::Ordinary).unwrap();
        files.keep(manifest, &mut |_| Ok(false)).unwrap();
        assert_eq!(disk.names().unwrap(), [manifest::name(Index(3))]);
    }

    /// A cluster of one member has nobody to get them from.
    #[test]
    fn only_a_majority_takes_checkpoints_away() {
        let (mut files, ..) =
            CheckpointFiles::open(MemoryDisk::default(), 0, 1, &mut |_, _| {}).unwrap();
        let manifest = Manifest { index: 5, ..Manifest::default() };
        files.write_manifest(&manifest, Purpose::Ordinary).unwrap();
        files.keep(manifest, &mut |_| Ok(false)).unwrap();
        let checkpoint = Index(9);
        let kept = &*manifest::name(Index(5));
        for (verdict, left) in [
            (Verdict::Undecided, kept),
            (Verdict::MemoryChanged, kept),
            (Verdict::Outvoted, OUTVOTED),
        ] {
            let found = Divergence { checkpoint, verdict, files: Vec::new(), keys: None };
            files.carry_out(CheckpointWork::Judge(found), &mut |_| Ok(false)).unwrap();
            assert_eq!(files.disk.names().unwrap(), [left], "{verdict:?}");
        }
    }

    #[test]
    fn the_newest_checkpoints_are_kept_in_whatever_order_they_come() {
        let (mut files, ..) =
            CheckpointFiles::open(MemoryDisk::default(), 0, 1, &mut |_, _| {}).unwrap();
        let steps: [(u64, &[u64]); 5] =
            [(5, &[5]), (9, &[5, 9]), (7, &[7, 9]), (9, &[7, 9]), (6, &[7, 9])];
        for (index, expected) in steps {
            let manifest = Manifest { index, ..Manifest::default() };
            files.write_manifest(&manifest, Purpose::Ordinary).unwrap();
            files.keep(manifest, &mut |_| Ok(false)).unwrap();
            let kept: Vec<u64> = files.kept.iter().map(|kept| kept.index).collect();
            assert_eq!(kept, expected, "after {index}");
            let names = expected.iter().map(|index| manifest::name(Index(*index)));
            assert_eq!(files.disk.names().unwrap(), names.collect::<Vec<_>>());
        }
    }
}
