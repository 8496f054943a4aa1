//! The leader's records of the time: one entry for each second in which anything was applied. They
//! also carry the end of the archive.

use super::Replica;
use crate::space::disk::DiskLevel;
use crate::state::entry::Proposal;
use crate::state::feature_level::FeatureLevel;
use crate::state::kind::RequestKind;
use raft::Index;
use wire::log::TimeRecord;

/// The part of time records that is not replicated.
#[derive(Debug, Default)]
pub(super) struct TimeRecords {
    /// The last entry that needs no further record from this member.
    covered: Index,
    /// The last entry that this member has uploaded to the backup archive, or found there.
    pub(super) archived: Index,
    /// See [`crate::ReadState::repair_waits_for_archive`].
    pub(super) repair_waits: bool,
    /// The second of Unix time that begins next; 0 if it is unknown.
    next_second: u64,
    /// See [`crate::ReadState::dated`].
    pub(super) dated: TimeRecord,
}

impl Replica {
    /// Takes the second of Unix time that begins next.
    pub fn set_next_second(&mut self, second: u64) {
        self.time_records.next_second = second;
    }

    /// Returns the archive's last entry, unless this member is in no position to upload more.
    pub(super) fn uploaded(&self) -> Option<Index> {
        let uploads = self.status().leader == Some(self.context.id) && !self.health.is_stopping;
        uploads.then_some(self.time_records.archived)
    }

    /// Runs at each tick. Before a repair discards entries that the archive lacks, the uploader is
    /// told, and another member takes over with its own log.
    pub(super) fn tend_archive(&mut self) {
        let waits = self.checkpoints.waits_for_archive(&self.context, self.uploaded());
        if std::mem::replace(&mut self.time_records.repair_waits, waits) != waits {
            self.published = None;
        }
        if waits && self.transfer.is_none() {
            let _ = self.context.node.transfer(self.preferred_successor());
        }
    }

    /// Notes the time of the entries that this round has applied. Only their leader does, because
    /// any other member may apply them much later.
    pub(super) fn date_applied(&mut self) {
        let (applied, records) = (self.context.state.applied(), &mut self.time_records);
        if applied.index.0 > records.dated.index && self.context.leads(applied.term) {
            let (second, revision) = (records.next_second, self.context.state.revision().0);
            records.dated = TimeRecord { second, revision, index: applied.index.0, archived: 0 };
        }
    }

    /// Records the state as that of a second which has just begun, if this member leads and has
    /// applied anything since its last record.
    pub(super) fn record_time(&mut self, second: u64) {
        let (context, records) = (&mut self.context, &mut self.time_records);
        let applied = context.state.applied();
        // The other members check their archive once they know of the first upload.
        let has_begun_backup =
            records.archived > Index(0) && context.state.cluster().archived == Index(0);
        if applied.index <= records.covered && !has_begun_backup
            || !context.leads(applied.term)
            || context.state.feature_level() < FeatureLevel::TIMES
            || self.space.disk.level() == DiskLevel::Exhausted
        {
            return;
        }
        let record = TimeRecord {
            second,
            revision: context.state.revision().0,
            index: applied.index.0,
            archived: records.archived.0,
        };
        let entry = Proposal::new(RequestKind::TimeRecord, &record);
        if context.node.propose(vec![entry.encode(context.proposals.next_origin())]).is_ok() {
            // A record does not call for another one, or an idle cluster would write forever.
            let last = context.node.status().last.index;
            records.covered = if last == applied.index.next() { last } else { applied.index };
        }
    }
}
