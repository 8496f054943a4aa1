//! Makes the state of a checkpoint from its manifest and the contents of its data files.

use crate::checkpoint::files::{damaged, manifest};
use crate::checkpoint::work::RestoredState;
use crate::state::cluster::ClusterState;
use crate::state::machine::StateMachine;
use std::io;
use store::{Malformed, Restore, View};
use wire::checkpoint::{DataFile, Manifest};

/// A checkpoint whose data files are being read.
#[derive(Debug)]
pub(crate) struct Loader {
    restore: Restore,
    digest: u64,
}

impl Loader {
    /// Begins with a manifest. The state will share memory with the store `beside` it.
    pub(crate) fn new(manifest: &Manifest, beside: Option<&View>) -> io::Result<Loader> {
        let kept =
            manifest.store.as_ref().ok_or_else(|| damaged("the manifest describes no store"))?;
        let mut restore = Restore::new(&manifest::remainder(kept)).map_err(malformed)?;
        if let Some(view) = beside {
            restore.share_with(view);
        }
        Ok(Loader { restore, digest: kept.digest })
    }

    /// Adds the content of one of the manifest's files.
    pub(crate) fn add(&mut self, file: &DataFile, mut content: &[u8]) -> io::Result<()> {
        let take = |reachable: &u64| self.restore.take_block(&mut content, *reachable);
        file.reachable.iter().try_for_each(take).map_err(malformed)
    }

    /// Returns the state, if it has the manifest's digest.
    pub(crate) fn finish(self, manifest: &Manifest) -> io::Result<RestoredState> {
        let (store, base) = (self.restore.finish().map_err(malformed)?, manifest::base(manifest));
        let (cluster, schedule) = (ClusterState::decode(manifest), manifest::schedule(manifest));
        let state = StateMachine::restore(base.position, store, cluster, schedule);
        if state.store_digest() != self.digest {
            return Err(damaged("the restored data does not match the manifest's digest"));
        }
        Ok(RestoredState { is_received: manifest.is_received, state, base })
    }
}

fn malformed(error: Malformed) -> io::Error {
    damaged(&error.to_string())
}
