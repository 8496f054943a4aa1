//! The leader's records of the time: one entry for each second in which anything was applied.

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
}

impl Replica {
    /// Records the state as that of a second which has just begun, if this member leads and has
    /// applied anything since its last record.
    pub(super) fn record_time(&mut self, second: u64) {
        let (context, records) = (&mut self.context, &mut self.time_records);
        let applied = context.state.applied();
        if applied.index <= records.covered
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
