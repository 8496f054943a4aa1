//! The leader's records of the time: one entry for each second in which anything was applied. They
//! also carry the end of the archive.

use super::Replica;
use crate::space::disk::DiskLevel;
use crate::state::entry::Proposal;
use crate::state::feature_level::FeatureLevel;
use crate::state::kind::RequestKind;
use raft::{Index, Position, ReadId, Term};
use std::collections::VecDeque;
use wire::log::TimeRecord;

/// Maximum number of records that wait to be proposed. A further record replaces the newest.
const DUE_MAX: usize = 64;

/// The part of time records that is not replicated.
#[derive(Debug, Default)]
pub(super) struct TimeRecords {
    /// The last applied or proposed entry that needs no further record from this member.
    covered: Position,
    /// This member's records after that entry.
    proposed: VecDeque<Position>,
    /// Seconds that have begun, and whose last entry is not applied.
    begun: VecDeque<Begun>,
    /// Whether [`TimeRecords::READ`] is in flight.
    is_reading: bool,
    /// Records that wait for disk space or for a transfer of leadership to fail, with their terms.
    due: VecDeque<(Term, TimeRecord)>,
    /// See [`crate::ReadState::dated`].
    pub(super) dated: TimeRecord,
}

#[derive(Debug)]
struct Begun {
    second: u64,
    /// The last entry that a follower may have applied by then.
    at: Position,
    /// Whether the read in flight was requested after the second began.
    is_before_read: bool,
}

impl TimeRecords {
    /// The id of the read that shows how far the followers' disks have come.
    pub(super) const READ: ReadId = ReadId(u64::MAX);

    /// Covers the entries up to this one, and the records that follow it directly. A record does not
    /// call for another one, or an idle cluster would write forever.
    fn cover(&mut self, at: Position) {
        self.covered = self.covered.max(at);
        while let Some(record) = self
            .proposed
            .pop_front_if(|it| *it <= Position::new(self.covered.term, self.covered.index.next()))
        {
            self.covered = self.covered.max(record);
        }
    }

    pub(super) fn on_read_lost(&mut self) {
        self.is_reading = false;
    }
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
        // The read may still lower the entries of the seconds before it.
        let last = records.begun.back().filter(|_| !records.is_reading);
        if at <= last.map_or(records.covered, |it| it.at.max(records.covered)) && !has_begun_backup
            || !context.leads(at.term)
            || context.state.feature_level() < FeatureLevel::TIMES
        {
            return;
        }
        let second = self.health.agreed_second(second);
        records.begun.push_back(Begun { second, at, is_before_read: false });
        self.request_time_bound();
        self.complete_time_records();
    }

    /// Begins a read if the last second has had none, and its entry may never be committed.
    fn request_time_bound(&mut self) {
        let (context, records) = (&mut self.context, &mut self.time_records);
        let is_open = |it: &Begun| {
            !it.is_before_read && it.at.index > context.status().commit && context.leads(it.at.term)
        };
        if !records.is_reading && records.begun.back().is_some_and(is_open) {
            records.is_reading = context.node.read(TimeRecords::READ).is_ok();
            records.begun.iter_mut().for_each(|it| it.is_before_read = true);
        }
    }

    /// Takes the index of the read. No member had applied a later entry when the seconds before it
    /// began, and such an entry may not be committed for long.
    pub(super) fn bound_time_records(&mut self, index: Index) {
        let (applied, records) = (self.context.state.applied(), &mut self.time_records);
        let (bound, mut covered) = (index.max(applied.index), records.covered);
        records.is_reading = false;
        records.begun.retain_mut(|it| {
            if it.is_before_read {
                it.at.index = it.at.index.min(bound);
            }
            let is_new = it.at > covered;
            covered = covered.max(it.at);
            is_new
        });
        self.request_time_bound();
        self.complete_time_records();
    }

    /// Completes the records of the seconds whose last entry has just been applied.
    pub(super) fn complete_time_records(&mut self) {
        let (state, records) = (&self.context.state, &mut self.time_records);
        while let Some(Begun { second, at, .. }) =
            records.begun.pop_front_if(|it| it.at <= state.applied())
        {
            while records.begun.pop_front_if(|it| it.at == at).is_some() {}
            records.cover(at);
            let (revision, archived) = (state.revision().0, self.archiving.archived.0);
            let record = TimeRecord { second, revision, index: at.index.0, archived };
            if at == state.applied() {
                records.due.truncate(DUE_MAX - 1);
                records.due.push_back((at.term, record));
            }
        }
    }

    /// Proposes the complete records of this leader's term.
    pub(super) fn propose_time_records(&mut self) {
        let (context, records) = (&mut self.context, &mut self.time_records);
        while let Some((term, record)) = records.due.front() {
            if context.leads(*term) {
                if self.space.disk.level() == DiskLevel::Exhausted {
                    return;
                }
                let entry = Proposal::new(RequestKind::TimeRecord, record);
                let entries = vec![entry.encode(context.proposals.next_origin())];
                let Ok(at) = context.node.propose(entries) else { return };
                records.proposed.push_back(at);
                records.cover(records.covered);
            }
            records.due.pop_front();
        }
    }
}
