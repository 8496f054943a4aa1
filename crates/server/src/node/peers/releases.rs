//! The version that each peer has sent in its last handshake. It is only displayed: the protocol
//! version and the feature level decide what peers may do.

use raft::NodeId;
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

/// The version of this program.
pub const OWN: &str = env!("CARGO_PKG_VERSION");
/// Maximum number of characters that are kept of a peer's version.
const CHARS_MAX: usize = 64;

/// Taken for one insertion or lookup.
static RELEASES: Mutex<BTreeMap<NodeId, String>> = Mutex::new(BTreeMap::new());

/// Records the version of a peer whose handshake was accepted.
pub(super) fn note(peer: NodeId, release: &str) {
    let release = release.chars().take(CHARS_MAX).collect();
    RELEASES.lock().unwrap_or_else(PoisonError::into_inner).insert(peer, release);
}

/// Returns the version of a peer; empty if it is not known.
pub fn of(peer: NodeId) -> String {
    RELEASES.lock().unwrap_or_else(PoisonError::into_inner).get(&peer).cloned().unwrap_or_default()
}
