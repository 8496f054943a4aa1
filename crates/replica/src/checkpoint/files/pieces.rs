//! Checkpoint files as pieces: reading them for another member, and
//! completing a checkpoint with them.
//!
//! Members that compress differently have *twins*: files with equal blocks and values, and different
//! digests. A twin replaces a corrupt file that no source has.

use crate::checkpoint::files::incoming::CHUNK_BYTES_MAX;
use crate::checkpoint::files::manifest;
use crate::checkpoint::files::names::{ARRIVING, OBSOLETE, OUTVOTED, SET_ASIDE, data_name};
use crate::checkpoint::files::reading::check_file;
use crate::checkpoint::files::value_files::{check_blocks, read_blocks, stored_versions};
use crate::disk::pieces::source::{Report, Source};
use crate::state::feature_level::FeatureLevel;
use prost::Message as _;
use raft::{Index, LogBase};
use std::collections::BTreeMap;
use std::io;
use store::Purpose;
use wal::{
    CheckedWriter, ContentId, Disk, DiskFile, MemoryDisk, read_checked_file, read_checked_part,
};
use wire::checkpoint::{DataFile, Manifest};
use wire::peer::{Chunk, ChunkRequest, PieceRequest};

/// Bytes of a file that share one checksum.
const CHECKED_BYTES: usize = 64 << 10;
/// Maximum length of a file that a source may send: the limit of a protobuf message.
const FILE_BYTES_MAX: u64 = 2 << 30;

/// Returns whether a majority has contradicted the state in this directory.
pub(crate) fn is_outvoted<D: Disk>(disk: &D) -> bool {
    disk.open(OUTVOTED).is_ok()
}

/// Returns whether the member has removed its checkpoints to make space for a peer's.
pub(crate) fn is_obsolete<D: Disk>(disk: &D) -> bool {
    disk.open(OBSOLETE).is_ok()
}

/// Returns the indexes of a directory's manifests, including corrupt ones and those set aside.
pub(crate) fn manifest_indexes<D: Disk>(disk: &D) -> io::Result<Vec<u64>> {
    let index = |name: &String| manifest::index_of(name.strip_suffix(SET_ASIDE).unwrap_or(name));
    Ok(disk.names()?.iter().filter_map(index).map(|index| index.0).collect())
}

/// Reads a chunk if it is intact, or else its first 64 KiB if those are.
pub(crate) fn read_intact_chunk<D: Disk>(disk: &D, request: ChunkRequest) -> Option<Chunk> {
    let file = match request.file {
        Some(digest) => disk.open(&data_name(digest)).ok()?,
        None => {
            let name = manifest::name(Index(request.checkpoint));
            disk.open(&name).or_else(|_| disk.open(&(name + SET_ASIDE))).ok()?
        }
    };
    let read = |len| read_checked_part(&file, request.offset, len).ok();
    let bytes = read(CHUNK_BYTES_MAX).or_else(|| read(CHECKED_BYTES))?;
    Some(Chunk { request: Some(request), len: file.len().ok()?, bytes })
}

/// A readable manifest, whose data files may be corrupt or missing.
pub(crate) struct Candidate {
    pub(crate) base: LogBase,
    pub(crate) manifest: Manifest,
}

impl Candidate {
    fn decode(content: &[u8], cluster: u64, index: u64) -> Option<Candidate> {
        let manifest = manifest::decode_own(content, cluster).ok()?;
        (manifest.index == index).then(|| Candidate { base: manifest::base(&manifest), manifest })
    }

    /// Reads the manifests that a start would try, newest first.
    pub(crate) fn read_own<D: Disk>(disk: &D, cluster: u64) -> io::Result<Vec<Candidate>> {
        let read = |name: &String| {
            let (index, mut content) = (manifest::index_of(name)?, Vec::new());
            check_file(disk, name, &mut content).ok()?;
            Candidate::decode(&content, cluster, index.0)
        };
        let mut names = disk.names()?;
        names.sort_unstable();
        Ok(names.iter().rev().filter_map(read).collect())
    }

    /// Fetches a manifest from one source. Members may have different ones for the same index.
    pub(crate) fn fetch(source: Source<'_>, cluster: u64, index: u64) -> Option<Candidate> {
        let (_, content) = fetch_file(&[source], index, None)?;
        Candidate::decode(&content, cluster, index)
    }
}

/// Completes checkpoints in a directory with data files from sources.
pub(crate) struct DataFileFetcher<'a, D: Disk> {
    disk: &'a D,
    sources: &'a [Source<'a>],
    /// Whether each data file that was examined is now intact in the directory.
    is_intact: BTreeMap<u64, bool>,
    /// The twins that were fetched, by the digest of the file that each replaces.
    twins: BTreeMap<u64, DataFile>,
    /// The sources' files with separate values, by the digests of their blocks and their own, once
    /// a twin was needed.
    offered: Option<BTreeMap<(u64, u64), DataFile>>,
    /// Whether a file is also fetched if only its separate values are corrupt.
    checks_values: bool,
}

impl<'a, D: Disk> DataFileFetcher<'a, D> {
    pub(crate) fn new(disk: &'a D, sources: &'a [Source<'a>], checks_values: bool) -> Self {
        let (is_intact, twins, offered) = Default::default();
        DataFileFetcher { disk, sources, is_intact, twins, offered, checks_values }
    }

    /// Fetches the corrupt and missing data files of a checkpoint, durably. Returns whether it is
    /// complete. Continues after a file that no source has, because other sources may come later.
    /// The manifest then names the twins in place of their files.
    pub(crate) fn complete(
        &mut self,
        manifest: &mut Manifest,
        report: Report<'_>,
    ) -> io::Result<bool> {
        let mut buffer = Vec::new();
        for file in &manifest.files {
            if !self.is_intact.contains_key(&file.digest) {
                let is_usable = check_blocks(self.disk, file, &mut buffer).is_ok();
                let is_whole = is_usable
                    && (file.blocks_len == 0
                        || !self.checks_values
                        || check_file(self.disk, &data_name(file.digest), &mut buffer).is_ok());
                let is_whole = is_whole || self.fetch(file, report)?;
                if !is_whole {
                    self.fetch_twin(file, manifest.cluster_id, report)?;
                }
                self.is_intact.insert(file.digest, is_whole || is_usable);
            }
        }
        // Values that this member has lost may be intact in a source's copy of their old file.
        for origin in manifest::origins(manifest) {
            if self.checks_values
                && check_file(self.disk, &data_name(origin.digest), &mut buffer).is_err()
                && !self.fetch(origin, report)?
            {
                self.fetch_twin(origin, manifest.cluster_id, report)?;
            }
        }
        let level = FeatureLevel(manifest.feature_level);
        if level < FeatureLevel::COMPRESSED_VALUES {
            for file in manifest.files.iter().chain(manifest::origins(manifest)) {
                self.decompress_twin(file, report)?;
            }
        }
        self.name_twins(&mut manifest.files, level);
        manifest.store.iter_mut().for_each(|store| self.name_twins(&mut store.origins, level));
        Ok(manifest.files.iter().all(|file| self.is_intact[&file.digest]))
    }

    /// Does the same for one of the directory's manifests, and rewrites that if it names twins.
    pub(crate) fn complete_own(&mut self, own: &Manifest, report: Report<'_>) -> io::Result<bool> {
        let mut manifest = own.clone();
        let is_complete = self.complete(&mut manifest, report)?;
        if manifest != *own {
            self.store_manifest(&manifest, report)?;
        }
        Ok(is_complete)
    }

    /// Stores another member's manifest, durably. Its checkpoint must be [complete](Self::complete).
    pub(crate) fn adopt(&self, manifest: Manifest, report: Report<'_>) -> io::Result<()> {
        self.store_manifest(&Manifest { is_received: true, ..manifest }, report)
    }

    fn store_manifest(&self, manifest: &Manifest, report: Report<'_>) -> io::Result<()> {
        let name = manifest::name(Index(manifest.index));
        // A file from an interrupted transfer may have a name that is not durable yet.
        self.disk.sync_directory()?;
        self.store(&name, &manifest.encode_to_vec())?;
        report(name);
        Ok(())
    }

    fn fetch(&self, file: &DataFile, report: Report<'_>) -> io::Result<bool> {
        let expected = ContentId { digest: file.digest, len: file.len };
        // One source may have other content under this name, which would spoil the combination.
        let mut attempts = [self.sources].into_iter().chain(self.sources.chunks(1));
        let fetch = |sources| fetch_file(sources, 0, Some(file.digest));
        let found = attempts.find_map(|sources| fetch(sources).filter(|(id, _)| *id == expected));
        let Some((_, content)) = found else { return Ok(false) };
        self.store(&data_name(file.digest), &content)?;
        report(data_name(file.digest));
        Ok(true)
    }

    /// Fetches a twin of a file, if a source has one with all values.
    fn fetch_twin(&mut self, file: &DataFile, cluster: u64, report: Report<'_>) -> io::Result<()> {
        if file.blocks_len == 0 {
            return Ok(());
        }
        let offered = self.offered.get_or_insert_with(|| value_files_of(self.sources, cluster));
        let alike = offered.range((file.blocks_digest, 0)..=(file.blocks_digest, u64::MAX));
        let twins =
            alike.map(|it| it.1).filter(|it| it.digest != file.digest && it.lost.is_empty());
        for twin in Vec::from_iter(twins.cloned()) {
            let is_here = check_file(self.disk, &data_name(twin.digest), &mut Vec::new()).is_ok();
            // A manifest does not list the lost values that its own store no longer needs.
            if (is_here || self.fetch(&twin, report)?)
                && let Ok(all) =
                    stored_versions(self.disk, &twin, &vec![u64::MAX; file.blocks.len()])
                && all.iter().all(|(value, _)| value.read(Purpose::Rewrite).is_ok())
            {
                self.is_intact.insert(twin.digest, true);
                self.twins.insert(file.digest, twin);
                break;
            }
        }
        Ok(())
    }

    /// Restores an uncompressed file from its compressed twin, if one was fetched. A manifest from
    /// before compression may not name that twin.
    fn decompress_twin(&mut self, file: &DataFile, report: Report<'_>) -> io::Result<()> {
        let Some(twin) = self.twins.get(&file.digest).filter(|it| it.compressed.is_some()) else {
            return Ok(());
        };
        let mut writer = CheckedWriter::new(self.disk.create(ARRIVING)?);
        writer.write(read_blocks(self.disk, twin, &mut Vec::new())?)?;
        for (value, _) in stored_versions(self.disk, twin, &vec![u64::MAX; file.blocks.len()])? {
            writer.write(&value.read(Purpose::Rewrite)?)?;
        }
        // The digest differs if the file has zeros for lost values.
        if writer.finish()?.digest != file.digest {
            return self.disk.remove(ARRIVING);
        }
        self.disk.rename(ARRIVING, &data_name(file.digest))?;
        self.disk.sync_directory()?;
        self.twins.remove(&file.digest);
        self.is_intact.insert(file.digest, true);
        report(data_name(file.digest));
        Ok(())
    }

    /// Replaces files and origins by their twins, as far as a manifest of this level may name those.
    fn name_twins(&self, files: &mut [DataFile], level: FeatureLevel) {
        for file in files {
            self.name_twins(&mut file.origins, level);
            if let Some(twin) = self.twins.get(&file.digest)
                && (twin.compressed.is_none() || level >= FeatureLevel::COMPRESSED_VALUES)
            {
                *file = DataFile { reachable: std::mem::take(&mut file.reachable), ..twin.clone() };
            }
        }
    }

    fn store(&self, name: &str, content: &[u8]) -> io::Result<()> {
        let mut writer = CheckedWriter::new(self.disk.create(ARRIVING)?);
        writer.write(content)?;
        writer.finish()?;
        self.disk.rename(ARRIVING, name)?;
        self.disk.sync_directory()
    }
}

/// Lists the files with separate values in all checkpoints of the sources.
fn value_files_of(sources: &[Source<'_>], cluster: u64) -> BTreeMap<(u64, u64), DataFile> {
    let mut all = BTreeMap::new();
    for source in sources {
        for index in source(&PieceRequest::default()).unwrap_or_default().checkpoints {
            let Some(offered) = Candidate::fetch(*source, cluster, index) else { continue };
            for file in offered.manifest.files.into_iter().filter(|file| file.blocks_len > 0) {
                all.insert((file.blocks_digest, file.digest), file);
            }
        }
    }
    all
}

/// Fetches a file and verifies its checksums. Each chunk comes from the first source that has it
/// intact, so the file may be corrupt at all of them.
fn fetch_file(
    sources: &[Source<'_>],
    checkpoint: u64,
    file: Option<u64>,
) -> Option<(ContentId, Vec<u8>)> {
    let mut bytes = Vec::new();
    loop {
        let chunk = ChunkRequest { checkpoint, file, offset: bytes.len() as u64 };
        let request = PieceRequest { chunk: Some(chunk), ..PieceRequest::default() };
        let is_valid = |chunk: &Chunk| !chunk.bytes.is_empty() && chunk.len <= FILE_BYTES_MAX;
        let chunk = sources.iter().find_map(|source| source(&request)?.chunk.filter(is_valid))?;
        bytes.extend_from_slice(&chunk.bytes);
        if bytes.len() as u64 >= chunk.len {
            break;
        }
    }
    // Verified in memory, so that nothing corrupt reaches the directory.
    let (memory, mut content) = (MemoryDisk::default(), Vec::new());
    memory.put(ARRIVING, bytes);
    let id = read_checked_file(&memory.open(ARRIVING).ok()?, &mut content).ok()?;
    Some((id, content))
}
