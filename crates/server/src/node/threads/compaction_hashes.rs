//! The hashes at the revisions of the last compactions, and the thread that computes them.
//!
//! A compaction changes the hash of its own revision, because the hash covers the history. Like etcd,
//! a member hashes the store as it was before, and responds to `HashKV` at that revision with the
//! result.

use crate::base::limits::COMPACTION_HASHES_MAX;
use crate::base::os::priority;
use crate::node::setup::Setup;
use arc_swap::ArcSwap;
use replica::{Compaction, KvHash, ReadState};
use std::collections::VecDeque;
use std::io;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use store::{Hold, View};
use tokio::sync::watch;

/// The hash at the revision of a compaction, from before that compaction.
#[derive(Clone, Copy, Debug)]
pub struct CompactionHash {
    /// The value of [`KvHash`].
    pub hash: u32,
    /// The revision of the previous compaction; -1 if there was none.
    pub compacted_before: i64,
}

/// A hash that may not be computed yet. The sender is dropped without one if the hash is abandoned.
type Pending = watch::Receiver<Option<CompactionHash>>;

/// The hashes of the last [`COMPACTION_HASHES_MAX`] compactions. The thread ends when this is dropped.
pub struct CompactionHashes {
    /// The revisions with their hashes, oldest first. No thread computes or awaits under the lock.
    recent: Mutex<VecDeque<(i64, Pending)>>,
    work: Sender<(Compaction, Hold, watch::Sender<Option<CompactionHash>>)>,
}

impl CompactionHashes {
    /// Starts the thread. It abandons a hash whose old view no longer fits into memory.
    ///
    /// # Errors
    /// When the system gives no thread.
    pub fn start(
        published: Arc<ArcSwap<ReadState>>,
        setup: Arc<Setup>,
    ) -> io::Result<CompactionHashes> {
        let (work, queue) = channel();
        let hashes = CompactionHashes { recent: Mutex::default(), work };
        tasks::spawn_thread("hash", move || {
            priority::lower_for_this_thread();
            for (Compaction { before, revision }, hold, result) in queue {
                let is_wanted = || {
                    !result.is_closed()
                        && setup.memory().affords_view(&hold, &published.load().view)
                };
                result.send_replace(hash_of(&before, revision, is_wanted));
            }
        })?;
        Ok(hashes)
    }

    /// Queues the hash of a compaction, and forgets the oldest one beyond the limit.
    pub fn record(&self, compaction: Compaction) {
        let (result, pending) = watch::channel(None);
        let mut recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        if recent.len() == COMPACTION_HASHES_MAX {
            recent.pop_front();
        }
        recent.push_back((compaction.revision, pending));
        let hold = Hold::default();
        compaction.before.charge_to(&hold);
        // The thread ends only after this sender is dropped.
        let _ = self.work.send((compaction, hold, result));
    }

    /// Forgets all hashes, because the store's revisions have begun again.
    pub fn clear(&self) {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }

    /// Waits for the hash of the compaction at a revision. Returns `None` if there is no such hash.
    pub async fn at(&self, revision: i64) -> Option<CompactionHash> {
        let mut pending = self.pending(revision)?;
        *pending.wait_for(Option::is_some).await.ok()?
    }

    fn pending(&self, revision: i64) -> Option<Pending> {
        let recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        recent.iter().find(|(at, _)| *at == revision).map(|(_, pending)| pending.clone())
    }
}

/// Hashes a view at a revision. Returns `None` once `is_wanted` turns false.
fn hash_of(view: &View, revision: i64, is_wanted: impl Fn() -> bool) -> Option<CompactionHash> {
    // Finding the first version reads all keys.
    let hash = is_wanted().then(|| KvHash::of_view(view, revision, &is_wanted))?.ok()??;
    Some(CompactionHash { hash, compacted_before: view.compacted() })
}
