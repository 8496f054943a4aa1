//! The version that each peer has sent in its last handshake. It is only displayed: the protocol
//! version and the feature level decide what peers may do.

use raft::NodeId;
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

/// Maximum number of characters that are kept of a peer's version.
const CHARS_MAX: usize = 64;

/// The versions of the peers. The lock is taken for one insertion or lookup.
#[derive(Default)]
pub struct Releases(Mutex<BTreeMap<NodeId, String>>);

impl Releases {
    /// Records the version of a peer whose handshake was accepted.
    pub(super) fn note(&self, peer: NodeId, release: &str) {
        let release = release.chars().take(CHARS_MAX).collect();
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(peer, release);
    }

    /// Returns the version of a peer; empty if it is not known.
    pub fn of(&self, peer: NodeId) -> String {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .get(&peer)
            .cloned()
            .unwrap_or_default()
    }
}
