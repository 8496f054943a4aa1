//! Reads: the store as it was when the view was taken, and all that history still holds.

mod compare;
mod scan;
mod size;

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use values::{Cache, Hold, ReadError, Unreadable};

use crate::command::{KeyValue, LeaseId, Limits, Op, Range, Refusal, Revision, Txn};
use crate::command_values::CommandValues;
use crate::cost_limits::CostLimits;
use crate::history::{History, Sizes};
use crate::leases::{Lease, Leases};
use crate::outcome::{Change, OpOutcome, RangeResult, TxnOutcome};
use crate::prefix_quotas::{Amount, Quota, Quotas};
use crate::record::{Address, Record};
use crate::selection::Selection;
use crate::span::Span;
use crate::tree::{Direction, Tree};

pub(crate) use compare::{holds_for, satisfies};
pub use size::{ChangeSize, Footprint, LEASE_OVERHEAD};

/// The store at one moment. It is cheap to take and to clone; later writes, compactions and sweeps do
/// not change it. It keeps alive what it shows, so keep it no longer than it is read.
#[derive(Clone, Debug)]
pub struct View {
    /// The index of all keys.
    pub(crate) tree: Tree,
    pub(crate) history: History,
    /// The sizes of the current versions of all keys that exist.
    pub(crate) live: Sizes,
    pub(crate) leases: Leases,
    pub(crate) quotas: Quotas,
    pub(crate) revision: i64,
    /// The oldest readable revision; -1 before the first compaction.
    pub(crate) compacted: i64,
    /// See [`View::bump_revision`].
    pub(crate) bump_revision: i64,
    /// The limits of a command's cost.
    pub(crate) cost_limits: CostLimits,
    pub(crate) tally: Tally,
}

/// Returns whether the client of a long read still waits for its result.
pub type IsWanted<'a> = &'a dyn Fn() -> bool;

/// The operations that a store has applied since it was created or loaded. Only for metrics: it is
/// not stored, and differs between members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Puts, also those in transactions.
    pub puts: u64,
    /// Deleted keys.
    pub deletes: u64,
    /// Transactions that went through the log.
    pub txns: u64,
    /// Granted leases.
    pub grants: u64,
    /// Revoked and expired leases.
    pub revocations: u64,
}

/// Records for which there is room at once if a range asks for as many.
const FOUND_AHEAD: usize = 128;

impl View {
    /// Returns the revision of the view.
    pub fn revision(&self) -> Revision {
        Revision(self.revision)
    }

    /// Returns the oldest revision that can be read; -1 if nothing was ever compacted.
    pub fn compacted(&self) -> i64 {
        self.compacted
    }

    /// Returns the operations that were applied.
    pub fn tally(&self) -> Tally {
        self.tally
    }

    /// Returns the number of keys that exist.
    pub fn keys(&self) -> u64 {
        self.tree.live()
    }

    /// Returns the cache of the long values.
    pub fn cache(&self) -> &Arc<Cache> {
        self.history.cache()
    }

    /// Returns the memory that sweeps have freed so far. An older view of the same store keeps at most
    /// the difference in memory.
    pub fn swept_bytes(&self) -> u64 {
        self.history.discarded_bytes()
    }

    /// Charges a reader for the memory that later sweeps release from this view.
    pub fn charge_to(&self, hold: &Hold) {
        self.cache().retention.register(hold, self.history.end().block());
    }

    /// Returns a lease, if it exists.
    pub fn lease(&self, id: LeaseId) -> Option<Lease> {
        self.leases.get(id)
    }

    /// Returns the number of leases.
    pub fn lease_count(&self) -> usize {
        self.leases.len()
    }

    /// Returns all leases, ascending by id.
    pub fn leases(&self) -> impl Iterator<Item = Lease> {
        self.leases.iter()
    }

    /// Returns the leases from an id on, ascending.
    pub fn leases_from(&self, first: LeaseId) -> impl Iterator<Item = Lease> {
        self.leases.from(first)
    }

    /// Yields all quotas with their usage, ascending by prefix.
    pub fn quotas(&self) -> impl Iterator<Item = (&Quota, Amount)> {
        self.quotas.iter()
    }

    /// Returns the innermost quota that covers a key, by its place among [`View::quotas`].
    pub fn quota_of(&self, key: &[u8]) -> Option<usize> {
        self.quotas.innermost(key)
    }

    /// Returns the keys of a lease, in order. Looks at no other key.
    pub fn lease_keys(&self, id: LeaseId) -> Vec<Bytes> {
        let keys = self.sorted_keys(self.leases.keys(id, Address::default()));
        keys.into_iter().map(|(key, _)| key).collect()
    }

    /// Yields the keys of a lease in the order in which they were last written, each with the
    /// address of that write, from the address `first` on.
    pub fn lease_keys_from(
        &self,
        id: LeaseId,
        first: Address,
    ) -> impl Iterator<Item = (Address, &[u8])> {
        let key = |at| (at, self.history.get(at).expect("the newest version is held").key);
        self.leases.keys(id, first).map(key)
    }

    /// Returns the keys of these versions in ascending order, each with its address.
    pub(crate) fn sorted_keys(
        &self,
        versions: impl Iterator<Item = Address>,
    ) -> Vec<(Bytes, Address)> {
        let key = |at| Some((self.history.share_key(at)?, at));
        crate::tree::sorted(versions.filter_map(key).collect())
    }

    /// Reads a range. In the order of keys or its reverse, it costs O(log n + response), count
    /// included. An older revision adds the later changes or the keys of the range, whichever are
    /// fewer. Filters and other orders may visit each key. Only an order by value may wait for the disk.
    ///
    /// # Errors
    /// What [`Range::check`] says, [`Refusal::Compacted`], [`Refusal::FutureRevision`] or
    /// [`Refusal::Unreadable`].
    pub fn range(&self, range: &Range) -> Result<RangeResult, Refusal> {
        range.check()?;
        self.check_readable(range.revision)?;
        Ok(self.read(range)?)
    }

    /// Checks that a revision can be read. One below 1 names the view's own.
    pub(crate) fn check_readable(&self, revision: i64) -> Result<(), Refusal> {
        if revision > self.revision {
            return Err(Refusal::FutureRevision);
        }
        if revision > 0 && revision < self.compacted {
            return Err(Refusal::Compacted);
        }
        Ok(())
    }

    /// Returns the first keys of a range that [`View::range`] accepts, in key order, until they are
    /// `keys_max` or their values have `bytes_max`. Ignores its limit, order and filters, and does not
    /// count the other keys.
    pub fn first_keys(&self, range: &Range, keys_max: usize, bytes_max: usize) -> Vec<KeyValue> {
        let (span, mut kvs, mut bytes) = (Span::new(&range.key, &range.range_end), Vec::new(), 0);
        let mut visit = |record: Record<'_>| {
            let kv = returned_key_value(&record, range);
            bytes += kv.value.len();
            kvs.push(kv);
            if kvs.len() < keys_max && bytes < bytes_max {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        };
        self.scan(&span, self.past_of(range), Direction::Forward, &mut visit);
        kvs
    }

    /// Responds to a transaction that only reads. Compares of values and orders by value may wait
    /// for the disk.
    ///
    /// # Errors
    /// What [`Txn::check`] says, whatever the number of operations; [`Refusal::Compacted`] or
    /// [`Refusal::FutureRevision`] for a step on the path taken; [`Refusal::KeyNotFound`] if the
    /// transaction is not read-only ([`Txn::is_read_only`]).
    pub fn txn(&self, txn: &Txn) -> Result<TxnOutcome, Refusal> {
        txn.check(&Limits { txn_ops_max: usize::MAX })?;
        self.txn_outcome(txn, &mut CommandValues::from_disk())
    }

    /// Does as [`View::txn`] for a transaction without an order by value, and never waits. Returns
    /// `None` if a compare needs a value that is not in memory.
    pub fn txn_in_memory(&self, txn: &Txn) -> Option<Result<TxnOutcome, Refusal>> {
        let checked = txn.check(&Limits { txn_ops_max: usize::MAX });
        Some(checked.and_then(|()| self.txn_outcome(txn, &mut CommandValues::default())))
            .filter(|outcome| !matches!(outcome, Err(Refusal::Unreadable(_))))
    }

    fn txn_outcome(&self, txn: &Txn, values: &mut CommandValues) -> Result<TxnOutcome, Refusal> {
        let succeeded = self.all_hold(&txn.compare, values)?;
        let steps = if succeeded { &txn.success } else { &txn.failure };
        let responses = steps.iter().map(|op| match op {
            Op::Range(range) => {
                self.readable_in_txn(range)?;
                Ok(OpOutcome::Range { revision: self.revision(), result: self.read(range)? })
            }
            Op::Txn(txn) => self.txn_outcome(txn, values).map(OpOutcome::Txn),
            Op::Put(_) | Op::DeleteRange(_) | Op::Empty => Err(Refusal::KeyNotFound),
        });
        Ok(TxnOutcome { succeeded, responses: responses.collect::<Result<_, _>>()? })
    }

    /// Returns all changes at or after a revision, in order.
    ///
    /// # Errors
    /// [`Refusal::Compacted`] if history does not reach back that far.
    pub fn changes(&self, from: Revision) -> Result<impl Iterator<Item = Change> + '_, Refusal> {
        if from.0 < self.compacted {
            return Err(Refusal::Compacted);
        }
        Ok(self.records(self.history.find(from.0)).map(|record| change(&record)))
    }

    /// Returns the records of all changes from one on, in order.
    pub(crate) fn records(&self, from: Address) -> impl Iterator<Item = Record<'_>> {
        let history = &self.history;
        let here = |at: Address| Some((at, history.get(at)?));
        let next = move |(at, _): &(Address, Record<'_>)| here(history.next(*at));
        std::iter::successors(here(from), next).map(|(_, record)| record)
    }

    /// Checks whether the revision of a range in a transaction can be read. Unlike in a range by
    /// itself, a negative one counts as a revision: etcd's difference, and its clients see it.
    pub(crate) fn readable_in_txn(&self, range: &Range) -> Result<(), Refusal> {
        match range.revision {
            0 => Ok(()),
            revision if revision > self.revision => Err(Refusal::FutureRevision),
            revision if revision < self.compacted => Err(Refusal::Compacted),
            _ => Ok(()),
        }
    }

    /// Returns the key as it is now, if it exists.
    pub(crate) fn live_version(&self, key: &[u8]) -> Option<Record<'_>> {
        let newest = self.tree.get(&self.history, key).filter(|newest| newest.is_live())?;
        self.history.get(newest.at())
    }

    /// Returns the response to a well-formed range at a readable revision.
    pub(crate) fn read(&self, range: &Range) -> Result<RangeResult, Unreadable> {
        if range.is_selective() {
            let Selection { versions, more, count } = self.select_readable(range, &|| true)?;
            let kvs = versions.into_iter().map(|at| self.selected(at, range)).collect();
            return Ok(RangeResult { kvs, more, count });
        }
        let span = Span::new(&range.key, &range.range_end);
        let limit = usize::try_from(range.limit).ok().filter(|&limit| limit > 0);
        let wanted = limit.map_or(usize::MAX, |limit| limit.saturating_add(1));
        let wanted = if range.count_only { 0 } else { wanted };
        let (mut found, count) = self.fetch(&span, self.past_of(range), wanted);
        let more = !range.count_only && limit.is_some_and(|limit| found.len() > limit);
        if let Some(limit) = limit {
            found.truncate(limit);
        }
        let kvs = found.iter().map(|record| returned_key_value(record, range)).collect();
        Ok(RangeResult { kvs, more, count })
    }

    /// Returns the first records of a span, and the number of all.
    fn fetch(&self, span: &Span<'_>, past: Option<i64>, wanted: usize) -> (Vec<Record<'_>>, i64) {
        let is_limited = wanted < usize::MAX;
        let mut found = Vec::with_capacity(if is_limited { wanted.min(FOUND_AHEAD) } else { 0 });
        if wanted > 0 {
            self.scan(span, past, Direction::Forward, &mut |record| {
                found.push(record);
                if found.len() < wanted {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            });
        }
        // A scan that came to its own end has counted already.
        let count = if found.len() < wanted { found.len() as u64 } else { self.count(span, past) };
        (found, count as i64)
    }

    /// Returns the revision of a range, unless that is the view's own.
    pub(crate) fn past_of(&self, range: &Range) -> Option<i64> {
        (range.revision > 0 && range.revision < self.revision).then_some(range.revision)
    }
}

/// Ends a long read at this record if its client has left.
pub(crate) fn check_wanted(record: &Record<'_>, is_wanted: IsWanted<'_>) -> Result<(), Unreadable> {
    let cancelled = || Unreadable { key: record.share_key(), error: ReadError::Cancelled };
    is_wanted().then_some(()).ok_or_else(cancelled)
}

pub(crate) fn has_filters(range: &Range) -> bool {
    range.min_mod_revision != 0
        || range.max_mod_revision != 0
        || range.min_create_revision != 0
        || range.max_create_revision != 0
}

pub(crate) fn returned_key_value(record: &Record<'_>, range: &Range) -> KeyValue {
    if range.keys_only { record.without_value() } else { record.key_value() }
}

pub(crate) fn change(record: &Record<'_>) -> Change {
    if record.is_tombstone() {
        Change::Delete { key: record.share_key(), revision: Revision(record.mod_revision) }
    } else {
        Change::Put(record.key_value())
    }
}
