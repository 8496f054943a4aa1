//! This member's uploads to the backup archive, and the repair that waits for them.

use super::Replica;
use raft::Index;

/// The progress of this member's uploader.
#[derive(Debug, Default)]
pub(super) struct Archiving {
    /// The last entry that this member has uploaded to the backup archive, or found there.
    pub(super) archived: Index,
    /// See [`crate::ReadState::repair_waits_for_archive`].
    pub(super) repair_waits: bool,
}

impl Replica {
    /// Returns the archive's last entry, unless this member is in no position to upload more.
    pub(super) fn uploaded(&self) -> Option<Index> {
        let uploads = self.status().leader == Some(self.context.id) && !self.health.is_stopping();
        uploads.then_some(self.archiving.archived)
    }

    /// Runs at each tick. Before a repair discards entries that the archive lacks, the uploader is
    /// told, and another member takes over with its own log.
    pub(super) fn tend_archive(&mut self) {
        let waits = self.checkpoints.waits_for_archive(&self.context, self.uploaded());
        if std::mem::replace(&mut self.archiving.repair_waits, waits) != waits {
            self.context.has_news = true;
        }
        if waits && self.transfer.is_none() {
            let _ = self.context.node.transfer(self.health.preferred_successor(&self.context));
        }
    }
}
