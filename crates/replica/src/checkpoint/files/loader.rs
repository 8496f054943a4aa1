//! Makes the state of a checkpoint from its manifest and the contents of its data files.

use crate::checkpoint::files::names::data_name;
use crate::checkpoint::files::value_files::{ValueFiles, read_blocks};
use crate::checkpoint::files::{damaged, in_file, manifest};
use crate::checkpoint::work::{Progress, RestoredState};
use crate::state::cluster::ClusterState;
use crate::state::machine::StateMachine;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use store::{Cache, DecodedBlocks, Malformed, Restore, RunJobs, ValueSection, View, map_as_jobs};
use wal::Disk;
use wire::checkpoint::{DataFile, Manifest};

/// Number of files that are read between two reports of progress.
const FILES_PER_STEP: usize = 32;

/// Reads the blocks of a checkpoint, several files at once, and makes its state, which shares memory
/// with the store `beside` it.
pub(super) fn load<D: Disk>(
    disk: &D,
    values: &ValueFiles<D>,
    manifest: &Manifest,
    beside: Option<&View>,
    progress: Progress<'_>,
) -> io::Result<RestoredState> {
    let (mut loader, run): (_, RunJobs<'_>) =
        (Loader::new(manifest, beside, &values.cache)?, &|jobs| disk.run_jobs(jobs));
    // The buffers that no job uses. Taken for one push or pop.
    let buffers = Mutex::new(Vec::new());
    let spare = || buffers.lock().unwrap_or_else(PoisonError::into_inner);
    let named = |file: &DataFile, error| in_file(&data_name(file.digest), &error);
    let mut read = 0;
    progress(read, manifest.files.len());
    for files in manifest.files.chunks(FILES_PER_STEP) {
        let decoded = map_as_jobs(run, files, |file| {
            let mut buffer = spare().pop().unwrap_or_default();
            let content = read_blocks(disk, file, &mut buffer)?;
            let blocks = loader
                .decode(file, content, values.section(file))
                .map_err(|error| named(file, error));
            spare().push(buffer);
            blocks
        });
        for (file, blocks) in files.iter().zip(decoded) {
            loader.add(blocks?).map_err(|error| named(file, error))?;
            read += 1;
            progress(read, manifest.files.len());
        }
    }
    drop(buffers);
    loader.finish(manifest, run)
}

/// A checkpoint whose data files are being read.
#[derive(Debug)]
pub(crate) struct Loader {
    restore: Restore,
    digest: u64,
}

impl Loader {
    /// Begins with a manifest. The state will share memory with the store `beside` it.
    pub(crate) fn new(
        manifest: &Manifest,
        beside: Option<&View>,
        cache: &Arc<Cache>,
    ) -> io::Result<Loader> {
        let kept =
            manifest.store.as_ref().ok_or_else(|| damaged("the manifest describes no store"))?;
        let mut restore = Restore::new(&manifest::remainder(kept), cache).map_err(malformed)?;
        if let Some(view) = beside {
            restore.share_with(view);
        }
        Ok(Loader { restore, digest: kept.digest })
    }

    /// Decodes the blocks of one of the manifest's files. Several threads may do this at once.
    pub(crate) fn decode(
        &self,
        file: &DataFile,
        mut blocks: &[u8],
        values: Option<ValueSection>,
    ) -> io::Result<DecodedBlocks> {
        self.restore.decode(&mut blocks, &file.reachable, values).map_err(malformed)
    }

    /// Adds the decoded content of a file.
    pub(crate) fn add(&mut self, blocks: DecodedBlocks) -> io::Result<()> {
        self.restore.add(blocks).map_err(malformed)
    }

    /// Returns the state, if it has the manifest's digest.
    pub(crate) fn finish(self, manifest: &Manifest, run: RunJobs<'_>) -> io::Result<RestoredState> {
        let (store, base) =
            (self.restore.finish_with(run).map_err(malformed)?, manifest::base(manifest));
        let (cluster, schedule) = (ClusterState::decode(manifest), manifest::schedule(manifest));
        let state = StateMachine::restore(base.position, store, cluster, schedule);
        if state.store_digest() != self.digest {
            return Err(damaged("the restored data does not match the manifest's digest"));
        }
        Ok(RestoredState { is_received: manifest.is_received, state, base })
    }
}

pub(super) fn malformed(error: Malformed) -> io::Error {
    damaged(&error.to_string())
}
