//! Hashes a store that was read from a file or an archive.

use replica::KvHash;
use store::{Refusal, View};

/// Returns the hash that `endpoint hashkv --rev=REVISION` would print for a member with this store.
///
/// # Errors
/// The revision is compacted, or in the future.
pub fn kv_hash(view: &View, revision: i64) -> Result<u32, Refusal> {
    Ok(KvHash::of_view(view, revision, &|| true)?.expect("the hash is always wanted"))
}
