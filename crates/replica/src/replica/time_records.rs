//! The leader's records of the time: one entry for each second in which anything was applied. They
//! also carry the end of the archive.

use super::Replica;
use crate::space::disk::DiskLevel;
use crate::state::entry::Proposal;
use crate::state::feature_level::FeatureLevel;
use crate::state::kind::RequestKind;
use raft::{Index, Position, Term};
use std::collections::VecDeque;
use wire::log::TimeRecord;

/// The part of time records that is not replicated.
#[derive(Debug, Default)]
pub(super) struct TimeRecords {
    /// The last entry that needs no further record from this member.
    covered: Position,
    /// Seconds that have begun, each with the last entry that a follower may have applied by then.
    begun: VecDeque<(Position, u64)>,
    /// Records that are not proposed yet, as during a transfer of leadership, each with its term.
    due: VecDeque<(Term, TimeRecord)>,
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

    /// Notes that a second has just begun, if this member leads and anything was written since its last
    /// record. The state of that second includes every write that a follower may have acknowledged.
    pub(super) fn record_time(&mut self, second: u64) {
        let (context, records) = (&self.context, &mut self.time_records);
        let at = Position::new(context.state.applied().term, context.node.read_index());
        // The other members check their archive once they know of the first upload.
        let has_begun_backup =
            self.archiving.archived > Index(0) && context.state.cluster().archived == Index(0);
        if at <= records.covered && !has_begun_backup
            || !context.leads(at.term)
            || context.state.feature_level() < FeatureLevel::TIMES
            || self.space.disk.level() == DiskLevel::Exhausted
        {
            return;
        }
        records.covered = at;
        records.begun.push_back((at, self.health.agreed_second(second)));
        self.complete_time_records();
    }

    /// Completes the records of the seconds whose last entry has just been applied.
    pub(super) fn complete_time_records(&mut self) {
        let (state, records) = (&self.context.state, &mut self.time_records);
        while let Some((at, second)) = records.begun.pop_front_if(|(at, _)| *at <= state.applied())
        {
            let (revision, archived) = (state.revision().0, self.archiving.archived.0);
            let record = TimeRecord { second, revision, index: at.index.0, archived };
            records.due.extend((at == state.applied()).then_some((at.term, record)));
        }
    }

    /// Proposes the complete records of this leader's term.
    pub(super) fn propose_time_records(&mut self) {
        let (context, records) = (&mut self.context, &mut self.time_records);
        while let Some((term, record)) = records.due.front() {
            if context.leads(*term) {
                let entry = Proposal::new(RequestKind::TimeRecord, record);
                let entries = vec![entry.encode(context.proposals.next_origin())];
                let Ok(at) = context.node.propose(entries) else { return };
                // A record does not call for another one, or an idle cluster would write forever.
                if at.index == records.covered.index.next() {
                    records.covered = at;
                }
            }
            records.due.pop_front();
        }
    }
}
