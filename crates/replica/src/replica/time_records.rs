//! The leader's records of the time: one entry for each second in which anything was applied. They
//! also carry the end of the archive.

use super::Replica;
use crate::space::disk::DiskLevel;
use crate::state::entry::Proposal;
use crate::state::feature_level::FeatureLevel;
use crate::state::kind::RequestKind;
use raft::{Index, Term};
use wire::log::TimeRecord;

/// The part of time records that is not replicated.
#[derive(Debug, Default)]
pub(super) struct TimeRecords {
    /// The last entry that needs no further record from this member.
    covered: Index,
    /// A record that could not be proposed, as during a transfer of leadership, and its term.
    refused: Option<(Term, TimeRecord)>,
    /// See [`crate::ReadState::dated`].
    pub(super) dated: TimeRecord,
}

impl Replica {
    /// Takes the second of Unix time that begins next.
    pub fn set_next_second(&mut self, second: u64) {
        self.context.next_second = second;
    }

    /// Notes the time of the entries that this round has applied. Only their leader does, because
    /// any other member may apply them much later.
    pub(super) fn date_applied(&mut self) {
        let (applied, records) = (self.context.state.applied(), &mut self.time_records);
        if applied.index.0 > records.dated.index && self.context.leads(applied.term) {
            let second = self.health.agreed_second(self.context.next_second);
            let revision = self.context.state.revision().0;
            records.dated = TimeRecord { second, revision, index: applied.index.0, archived: 0 };
        }
    }

    /// Records the state as that of a second which has just begun, if this member leads and has
    /// applied anything since its last record.
    pub(super) fn record_time(&mut self, second: u64) {
        let (context, records) = (&mut self.context, &mut self.time_records);
        let (applied, archived) = (context.state.applied(), self.archiving.archived);
        // The other members check their archive once they know of the first upload.
        let has_begun_backup = archived > Index(0) && context.state.cluster().archived == Index(0);
        if applied.index <= records.covered && !has_begun_backup
            || !context.leads(applied.term)
            || context.state.feature_level() < FeatureLevel::TIMES
            || self.space.disk.level() == DiskLevel::Exhausted
        {
            return;
        }
        let record = TimeRecord {
            second: self.health.agreed_second(second),
            revision: context.state.revision().0,
            index: applied.index.0,
            archived: archived.0,
        };
        // The writes of a refused record keep its second.
        let refused = records.refused.take().filter(|(term, _)| *term == applied.term);
        let record = refused.map_or(record, |(_, it)| it);
        let entry = Proposal::new(RequestKind::TimeRecord, &record);
        if context.node.propose(vec![entry.encode(context.proposals.next_origin())]).is_err() {
            records.refused = Some((applied.term, record));
        } else if record.index < applied.index.0 {
            self.record_time(second);
        } else {
            // A record does not call for another one, or an idle cluster would write forever.
            let last = context.node.status().last.index;
            records.covered = if last == applied.index.next() { last } else { applied.index };
        }
    }
}
