//! A checkpoint of another member on its way here: which of its files are missing, and what becomes of
//! what arrives.
//!
//! The manifest comes first. Then follow the data files that it names and that are not here, one after the
//! other. Each is checked when it is whole, and then has its name; so what is here already is never sent
//! again, whatever broke in between. The last step reads the blocks of all files back.

use crate::checkpoint::chunk::{Chunk, ChunkId};
use crate::checkpoint::files::block_files::Purpose;
use crate::checkpoint::files::file_check::content_id;
use crate::checkpoint::files::loader::load;
use crate::checkpoint::files::names::{ARRIVING, data_name};
use crate::checkpoint::files::reading::{newest_files, read_unless_removed};
use crate::checkpoint::files::value_files::check_blocks;
use crate::checkpoint::files::{CheckpointFiles, damaged, in_file, manifest};
use crate::checkpoint::work::{CheckpointEvent, Misfit, Pace};
use raft::Index;
use std::collections::{BTreeSet, VecDeque};
use std::io;
use store::View;
use wal::{
    ContentId, Disk, DiskFile, check_file_bytes, is_damage, read_checked_once, read_checked_part,
    write_checked_part,
};
use wire::checkpoint::Manifest;

/// Bytes of a chunk. It costs some milliseconds whatever its length.
pub(crate) const CHUNK_BYTES_MAX: usize = 1 << 20;
/// Chunks that are requested beyond the next one, so that the sender reads while this member writes.
/// All must fit into the smallest queue of a peer.
const CHUNKS_AHEAD: usize = 2;
/// Maximum length of a manifest. It takes about 18 bytes for each lease and 12 for each block of the
/// store, so this is beyond what fits into memory. The announced length reserves nothing: chunks go
/// to the disk as they arrive, and memory is allocated once the file's checksum table is verified.
const MANIFEST_BYTES_MAX: u64 = 4 << 30;
/// Chunks begin at multiples of this in their file, and end there.
const ALIGNMENT: usize = 4096;
/// A checkpoint that is on its way here.
pub(super) struct Incoming {
    pub(super) checkpoint: Index,
    pub(super) manifest: Option<Manifest>,
    /// The data file that is arriving; the manifest, if none.
    file: Option<ContentId>,
    /// Bytes of the file that have arrived.
    arrived: u64,
    /// The content that has arrived of a data file. It is checked here, which saves a read.
    bytes: Vec<u8>,
    /// Bytes of the data files that are not here yet.
    missing: u64,
    /// The missing data files that follow the arriving one.
    following: VecDeque<ContentId>,
    /// Data files that are here and damaged. They stay until others take their places.
    damaged: BTreeSet<u64>,
    /// The store that the member has meanwhile.
    own: View,
}

impl Incoming {
    /// Returns the chunk that comes next.
    fn next(&self) -> ChunkId {
        ChunkId {
            checkpoint: self.checkpoint,
            file: self.file.map(|id| id.digest),
            offset: self.arrived,
        }
    }

    /// Returns the greatest length that a peer may announce for the file that is arriving. The
    /// manifest gives the length of a data file.
    fn file_len_max(&self) -> u64 {
        self.file.map_or(MANIFEST_BYTES_MAX, ContentId::file_len)
    }

    fn wants(&self, is_damaged: bool) -> CheckpointEvent {
        let (checkpoint, chunk) = (self.checkpoint, self.next());
        let chunks = move |file, from: u64, len: u64| {
            (from..len).step_by(CHUNK_BYTES_MAX).map(move |offset| ChunkId {
                checkpoint,
                file,
                offset,
            })
        };
        // The length of a manifest is not known.
        let rest = chunks(chunk.file, self.arrived, self.file.map_or(0, ContentId::file_len));
        let later = self.following.iter().flat_map(|id| chunks(Some(id.digest), 0, id.file_len()));
        let ahead = rest.skip(1).chain(later).take(CHUNKS_AHEAD).collect();
        CheckpointEvent::Wants { chunk, is_damaged, ahead }
    }
}

impl<D: Disk> CheckpointFiles<D> {
    /// Begins to receive the checkpoint after this entry. Of an earlier one that did not arrive whole only the
    /// whole files are of use.
    pub(super) fn receive(&mut self, checkpoint: Index, own: View) -> CheckpointEvent {
        let (manifest, file, damaged) = (None, None, BTreeSet::new());
        let (arrived, bytes, missing, following) = Default::default();
        let incoming = Incoming {
            checkpoint,
            manifest,
            file,
            arrived,
            bytes,
            missing,
            following,
            damaged,
            own,
        };
        self.incoming.insert(incoming).wants(false)
    }

    /// Returns the bytes that are still to come of the checkpoint that is being received; 0 if none is.
    pub fn missing_bytes(&self) -> u64 {
        self.incoming.as_ref().map_or(0, |it| it.missing.saturating_sub(it.arrived))
    }

    /// Returns the memory that the checkpoint which is being received will take; 0 if that is unknown.
    pub fn arriving_bytes(&self) -> u64 {
        self.incoming.as_ref().and_then(|it| it.manifest.as_ref()).map_or(0, manifest::memory_bytes)
    }

    /// Takes a chunk.
    ///
    /// # Errors
    /// The disk's.
    pub(super) fn take_chunk(
        &mut self,
        chunk: &Chunk,
        pace: Pace<'_>,
    ) -> io::Result<CheckpointEvent> {
        let Some(incoming) = &mut self.incoming else { return Ok(CheckpointEvent::GivenUp) };
        let (offset, len) = (chunk.id.offset, chunk.bytes.len());
        let is_wanted = incoming.next() == chunk.id;
        let is_possible = (1..=CHUNK_BYTES_MAX).contains(&len)
            && len.is_multiple_of(ALIGNMENT)
            && (len == CHUNK_BYTES_MAX || offset.saturating_add(len as u64) == chunk.len)
            && offset.saturating_add(len as u64) <= chunk.len
            && chunk.len <= incoming.file_len_max();
        if !is_wanted || !is_possible {
            return Ok(incoming.wants(is_wanted));
        }
        let file = if offset == 0 { self.disk.create(ARRIVING) } else { self.disk.open(ARRIVING) }?;
        // One sync of a whole file would hold up the logs that are on this disk.
        write_checked_part(&file, &chunk.bytes, offset)?;
        if incoming.file.is_some() {
            incoming.bytes.truncate(offset as usize);
            incoming.bytes.extend_from_slice(&chunk.bytes);
        }
        incoming.arrived += len as u64;
        if incoming.arrived < chunk.len {
            return Ok(incoming.wants(false));
        }
        incoming.arrived = 0;
        match self.take_file(&file, pace) {
            Err(error) if is_damage(&error) => {
                Ok(self.incoming.as_ref().map_or(CheckpointEvent::GivenUp, |it| it.wants(true)))
            }
            done => done,
        }
    }

    /// Takes a file that has arrived.
    fn take_file(&mut self, file: &D::File, pace: Pace<'_>) -> io::Result<CheckpointEvent> {
        let Some(incoming) = &mut self.incoming else { return Ok(CheckpointEvent::GivenUp) };
        file.forget_cached();
        match incoming.file {
            Some(ContentId { digest, len })
                if check_file_bytes(&incoming.bytes)?.digest == digest =>
            {
                incoming.missing = incoming.missing.saturating_sub(len);
                self.disk.rename(ARRIVING, &data_name(digest))?;
                incoming.damaged.remove(&digest);
            }
            Some(_) => return Err(damaged("the received file has the wrong digest")),
            None => {
                let mut buffer = Vec::new();
                let (_, content) = read_checked_once(file, &mut buffer)?;
                let manifest = manifest::decode_own(content, self.cluster)?;
                if manifest::position(&manifest).index != incoming.checkpoint {
                    return Err(damaged("the received manifest is for another checkpoint"));
                }
                incoming.manifest = Some(manifest.clone());
                // A member that is too slow for one checkpoint after the other must not keep the files of all.
                self.remove_unneeded(pace)?;
                if let Some(misfit) = self.make_space_for(&manifest)? {
                    // A manifest can be large, and the next attempt fetches it again.
                    self.disk.remove(ARRIVING)?;
                    return Ok(CheckpointEvent::Misfit(misfit));
                }
            }
        }
        self.next_file(pace)
    }

    /// Asks for the next file that is missing, or puts the checkpoint into use.
    fn next_file(&mut self, pace: Pace<'_>) -> io::Result<CheckpointEvent> {
        let Some(incoming) = &mut self.incoming else { return Ok(CheckpointEvent::GivenUp) };
        if incoming.following.is_empty() {
            let names: BTreeSet<String> = self.disk.names()?.into_iter().collect();
            let files = incoming.manifest.iter().flat_map(|manifest| &manifest.files);
            let is_here =
                |digest| names.contains(&data_name(digest)) && !incoming.damaged.contains(&digest);
            incoming.following = files.filter(|it| !is_here(it.digest)).map(content_id).collect();
            incoming.missing =
                incoming.following.iter().fold(0, |sum, it| it.len.saturating_add(sum));
        }
        if let Some(file) = incoming.following.pop_front() {
            incoming.file = Some(file);
            return Ok(incoming.wants(false));
        }
        let Some(manifest) = incoming.manifest.clone() else { return Ok(CheckpointEvent::GivenUp) };
        let own = incoming.own.clone();
        incoming.bytes = Vec::new();
        // Durable before its state is made, beside the one in use: a member that has not enough memory for both
        // starts again from this one.
        let mut manifest = Manifest { is_received: true, ..manifest };
        self.keep_lost_values(&mut manifest, &own);
        self.write_manifest(&manifest, Purpose::Ordinary)?;
        if !self.fits_beside(&manifest, own.memory()) {
            return Ok(CheckpointEvent::Misfit(Misfit::MemoryForBoth));
        }
        match load(&self.disk, &self.values, &manifest, Some(&own), &mut |_, _| {}) {
            Ok(restored) => {
                self.incoming = None;
                self.keep(manifest, pace)?;
                Ok(CheckpointEvent::Received(Box::new(restored)))
            }
            Err(error) => {
                self.disk.remove(&manifest::name(manifest::position(&manifest).index))?;
                self.disk.sync_directory()?;
                if is_damage(&error) && self.note_damaged(&manifest)? {
                    self.next_file(pace)
                } else {
                    Err(error)
                }
            }
        }
    }

    /// Looks for data files that were here and are damaged. Returns whether there are any.
    fn note_damaged(&mut self, manifest: &Manifest) -> io::Result<bool> {
        let Some(incoming) = &mut self.incoming else { return Ok(false) };
        let mut buffer = Vec::new();
        for file in &manifest.files {
            if check_blocks(&self.disk, file, &mut buffer).is_err() {
                incoming.damaged.insert(file.digest);
            }
        }
        Ok(!incoming.damaged.is_empty())
    }
}

/// Reads a chunk for a peer. It is checked: a peer that gets damage would ask for it again and again.
///
/// # Errors
/// When the file is gone, or damaged.
pub(crate) fn read_chunk<D: Disk>(disk: &D, id: ChunkId) -> io::Result<Chunk> {
    let name = match id.file {
        Some(digest) => data_name(digest),
        None => manifest::name(id.checkpoint),
    };
    let read = |file: &D::File| {
        let bytes = read_checked_part(file, id.offset, CHUNK_BYTES_MAX)?;
        let len = file.len()?;
        if id.offset + bytes.len() as u64 == len {
            file.forget_cached();
        }
        Ok(Chunk { id, len, bytes })
    };
    read_unless_removed(disk, &name, read).map_err(|error| {
        // A checkpoint may have been completed just now: so the file is looked for again.
        let is_lost = error.kind() == io::ErrorKind::NotFound
            && newest_files(disk, 1).is_ok_and(|files| files.contains(&name))
            && disk.open(&name).is_err();
        in_file(&name, &if is_lost { damaged("the file is missing") } else { error })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use wal::MemoryDisk;

    /// Returns whether a first chunk is accepted that announces a file of `len` bytes: the manifest,
    /// or a data file for which the manifest gives `content_len`.
    fn is_accepted(len: u64, content_len: Option<u64>) -> bool {
        let (mut files, ..) =
            CheckpointFiles::open(MemoryDisk::default(), 0, 1, &mut |_, _| {}).unwrap();
        files.receive(Index(5), store::Store::new().view());
        let incoming = files.incoming.as_mut().unwrap();
        if let Some(len) = content_len {
            incoming.file = Some(ContentId { digest: 7, len });
        }
        let chunk = Chunk { id: incoming.next(), len, bytes: vec![0; CHUNK_BYTES_MAX].into() };
        match files.take_chunk(&chunk, &mut |_| Ok(false)).unwrap() {
            CheckpointEvent::Wants { chunk, is_damaged, .. } => !is_damaged && chunk.offset > 0,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn manifest_above_128_mib_is_accepted_up_to_the_limit() {
        assert!(is_accepted(200 << 20, None));
        assert!(is_accepted(MANIFEST_BYTES_MAX, None));
        assert!(!is_accepted(MANIFEST_BYTES_MAX + 4096, None));
    }

    #[test]
    fn data_file_longer_than_its_manifest_says_is_refused() {
        assert!(is_accepted((8 << 20) + 4096, Some(8 << 20)));
        assert!(!is_accepted((8 << 20) + 8192, Some(8 << 20)));
    }
}
