//! Collects the source's versions into entries.

use crate::error::Error;
use crate::state::{Member, commit};
use bytes::Bytes;
use store::Version;
use wire::log::follow_change::Step;
use wire::log::{CopiedVersion, CopyBatch};

/// The bytes from which a batch is full. A version counts as 128 bytes besides its key and value, so
/// a batch takes a few milliseconds to apply.
const BATCH_BYTES: usize = 512 << 10;
const VERSION_BYTES: usize = 128;

/// The next entry of a session.
pub(crate) struct Batch {
    pub(crate) message: CopyBatch,
    bytes: usize,
}

impl Batch {
    /// Begins with events, or with the versions of a snapshot that has this compacted revision.
    pub(crate) fn new(session: u64, snapshot_compacted: Option<i64>) -> Batch {
        Batch { message: CopyBatch { session, snapshot_compacted, ..Default::default() }, bytes: 0 }
    }

    pub(crate) fn push(&mut self, version: CopiedVersion) {
        self.bytes += version.key.len() + version.value.len() + VERSION_BYTES;
        self.message.versions.push(version);
    }

    pub(crate) fn is_full(&self) -> bool {
        self.bytes >= BATCH_BYTES
    }

    /// Commits the entry, and begins the next one.
    pub(crate) async fn commit(
        &mut self,
        member: &impl Member,
        is_last: bool,
    ) -> Result<(), Error> {
        let next = Batch::new(self.message.session, self.message.snapshot_compacted);
        let message = std::mem::replace(self, next).message;
        commit(member, Step::Copy(CopyBatch { is_last, ..message })).await
    }
}

pub(crate) fn copied(version: &Version<'_>) -> CopiedVersion {
    let Version { mod_revision, sub_revision, create_revision, version: number, lease, .. } =
        *version;
    let (key, value) =
        (Bytes::copy_from_slice(version.key), Bytes::copy_from_slice(&version.value));
    CopiedVersion {
        key,
        create_revision,
        mod_revision,
        version: number,
        value,
        lease,
        sub_revision,
    }
}
