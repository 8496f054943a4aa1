//! Commands that are too costly for one step, and are applied in slices.
//!
//! The slices change a copy of the view, which replaces the store's view at the end. So readers
//! never see a part of the command, and a refusal only has to drop the copy.

mod revocation;

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::command::{Command, DeleteRange, Op, Range, Refusal, Revision, SortOrder, Txn};
use crate::command_values::CommandValues;
use crate::cost_limits::{BYTES_PER_KEY, CostLimits};
use crate::lazy::{LazyKeys, LazyOutcome};
use crate::outcome::{Outcome, RangeResult};
use crate::prefix_quotas::{Amount, Quota};
use crate::preflight::compared;
use crate::record::Record;
use crate::span::Span;
use crate::view::{View, has_filters, holds_for};
use crate::write_txn::WriteTxn;
use revocation::Revocation;

/// The outcome of a command that was applied in slices.
#[derive(Debug)]
pub enum LongOutcome {
    /// An outcome without keys.
    Whole(Outcome),
    /// An outcome whose keys are still to be read.
    Lazy(LazyOutcome),
}

/// A command of which some slices have been applied.
#[derive(Debug)]
pub(crate) struct LongCommand {
    /// The store with the changes so far, still at the revision before them.
    changed: View,
    changes: u64,
    values: CommandValues,
    /// The remaining work. The last step is the next one.
    steps: Vec<Step>,
    /// The outcomes so far of each unfinished transaction, outermost first.
    open: Vec<Vec<LazyOutcome>>,
    outcome: Option<LongOutcome>,
}

#[derive(Debug)]
enum Step {
    Op(Op),
    /// Evaluate the compare with this index; from this key on, if it has held for the earlier keys.
    Compare(Txn, usize, Option<Bytes>),
    /// Continue a delete that has removed so many keys, and has these previous versions.
    Delete(DeleteRange, i64, LazyKeys),
    /// End a transaction that has succeeded, or not.
    End(bool),
    Revoke(Revocation),
    /// Continue to count the keys of a new quota, from this key on.
    Count(Quota, Bytes, Amount),
}

impl View {
    /// Prepares the slices of a command, if it was refused only as too costly for one step.
    ///
    /// # Errors
    /// That refusal, or the one of [`LongCommand::new`].
    #[cold]
    pub(crate) fn long_command(
        &self,
        command: &Command,
        refusal: Refusal,
    ) -> Result<LongCommand, Refusal> {
        let is_costly =
            matches!(refusal, Refusal::TooManyKeys { .. } | Refusal::TooManyBytes { .. });
        // No limit ever refuses a revocation.
        let of_revocation = matches!(command, Command::LeaseRevoke(_)).then_some(0);
        let scans_max = self.cost_limits.scans_max.or(of_revocation).filter(|_| is_costly);
        LongCommand::new(self, command, scans_max.ok_or(refusal)?)
    }
}

impl LongCommand {
    /// Prepares a well-formed delete, transaction, revocation or quota. If it
    /// [needs values](Command::needs_values), it must be given them before its first slice.
    ///
    /// # Errors
    /// [`Refusal::TooManyKeys`] if it would scan the store more than `scans_max` times;
    /// [`Refusal::TooManyBytes`] beyond [`CostLimits::KEPT_BYTES_MAX`].
    pub(crate) fn new(view: &View, command: &Command, scans_max: u64) -> Result<Self, Refusal> {
        let step = match command {
            Command::DeleteRange(delete) => Step::Op(Op::DeleteRange(delete.clone())),
            Command::LeaseRevoke(revoke) => Step::Revoke(Revocation::new(revoke.id)),
            Command::SetQuota(quota) => {
                Step::Count(quota.clone(), quota.prefix.clone(), Amount::default())
            }
            Command::Txn(txn) => {
                let max = view.cost_limits.scanned_keys_max(scans_max, view.keys());
                if scanned_keys(view, txn) > max {
                    return Err(Refusal::TooManyKeys { max });
                }
                let max = CostLimits::KEPT_BYTES_MAX;
                if view.cost_limits.long_value_bytes_min.is_some() && view.kept_bytes(command) > max
                {
                    return Err(Refusal::TooManyBytes { max });
                }
                Step::Compare(txn.clone(), 0, None)
            }
            Command::Put(_) | Command::Compact(_) | Command::LeaseGrant(_) => {
                unreachable!("no limit of cost applies to these commands")
            }
        };
        let (changed, steps) = (view.clone(), vec![step]);
        let (values, open) = Default::default();
        Ok(LongCommand { changed, changes: 0, values, steps, open, outcome: None })
    }

    pub(crate) fn with_values(self, values: CommandValues) -> LongCommand {
        LongCommand { values, ..self }
    }

    /// Applies a slice. `before` is the view without any of the changes, which compares and checks
    /// see. Returns the outcome and the new view after the last slice.
    pub(crate) fn resume(&mut self, before: &View) -> Option<Result<(LongOutcome, View), Refusal>> {
        let mut work = before.cost_limits.slice_keys.max(1);
        while work > 0
            && let Some(step) = self.steps.pop()
        {
            let done = match step {
                Step::Op(op) => match self.begin(before, op) {
                    Ok(done) => done,
                    Err(refusal) => return Some(Err(refusal)),
                },
                Step::Compare(txn, index, from) => self.compare(before, (txn, index, from), work),
                Step::Delete(delete, deleted, prevs) => self.delete((delete, deleted, prevs), work),
                Step::End(succeeded) => {
                    let responses = self.open.pop().expect("a transaction ends once");
                    self.add(LazyOutcome::Txn(succeeded, responses));
                    0
                }
                Step::Revoke(revocation) => self.revoke(revocation, work),
                Step::Count(quota, from, used) => match self.count((quota, from, used), work) {
                    Ok(()) => work,
                    Err(refusal) => return Some(Err(refusal)),
                },
            };
            work = work.saturating_sub(done);
        }
        let outcome = self.outcome.take()?;
        let allowed = match outcome {
            LongOutcome::Lazy(_) => before.quotas.check(&self.changed.quotas, &before.cost_limits),
            // Revocations and quotas add no key.
            LongOutcome::Whole(_) => Ok(()),
        };
        Some(allowed.map(|()| (outcome, self.current())))
    }

    /// Starts an operation. Like the other steps, returns the work that it has done, in keys.
    fn begin(&mut self, before: &View, op: Op) -> Result<u64, Refusal> {
        let mut work = CostLimits::STEP_KEYS;
        match op {
            Op::Range(range) => {
                before.readable_in_txn(&range)?;
                let keys = self.current().lazy_keys(&range);
                self.add(LazyOutcome::Range(self.revision(), keys));
            }
            Op::Put(put) => {
                before.preflight_put(&put)?;
                let bytes = self.changed.history.bytes();
                let kvs = self.write(|write| write.put(&put)).into_iter().collect();
                work += (self.changed.history.bytes() - bytes) / BYTES_PER_KEY;
                let prev = LazyKeys::Read(RangeResult { kvs, ..RangeResult::default() });
                self.add(LazyOutcome::Put(self.revision(), prev));
            }
            Op::DeleteRange(delete) => {
                let DeleteRange { key, range_end, prev_kv } = delete.clone();
                let range = Range { key, range_end, ..Range::default() };
                let prevs = prev_kv.then(|| self.current().lazy_keys(&range));
                self.steps.push(Step::Delete(delete, 0, prevs.unwrap_or_default()));
            }
            Op::Txn(txn) => self.steps.push(Step::Compare(txn, 0, None)),
            // Refused by `check`.
            Op::Empty => {}
        }
        Ok(work)
    }

    fn compare(&mut self, before: &View, step: (Txn, usize, Option<Bytes>), work_max: u64) -> u64 {
        let (txn, index, from) = step;
        let Some(compare) = txn.compare.get(index) else {
            self.branch(true, txn.success);
            return 0;
        };
        let span = Span::new(from.as_ref().unwrap_or(&compare.key), &compare.range_end);
        let (mut work, mut holds, mut next) = (0, None, None);
        let mut holds_for = |record: Option<&Record<'_>>| {
            holds_for(compare, record, &mut self.values).expect("the values were read in advance")
        };
        before.scan_live(&span, &mut |record| {
            if work >= work_max {
                next = Some(record.share_key());
                return ControlFlow::Break(());
            }
            work += 1 + compared(compare, &record) / BYTES_PER_KEY;
            match *holds.insert(holds_for(Some(&record))) {
                true => ControlFlow::Continue(()),
                false => ControlFlow::Break(()),
            }
        });
        if holds.unwrap_or_else(|| holds_for(None)) {
            self.steps.push(Step::Compare(txn, index + usize::from(next.is_none()), next));
        } else {
            self.branch(false, txn.failure);
        }
        work + CostLimits::STEP_KEYS
    }

    fn branch(&mut self, succeeded: bool, ops: Vec<Op>) {
        self.open.push(Vec::new());
        self.steps.push(Step::End(succeeded));
        self.steps.extend(ops.into_iter().rev().map(Step::Op));
    }

    fn delete(&mut self, step: (DeleteRange, i64, LazyKeys), work_max: u64) -> u64 {
        let (delete, mut deleted, prevs) = step;
        // Deleted keys are skipped at no cost, so each slice starts at the beginning.
        let span = Span::new(&delete.key, &delete.range_end);
        let (mut work, mut end) = (0, None);
        self.changed.scan_live(&span, &mut |record| {
            if work >= work_max {
                end = Some(record.share_key());
                return ControlFlow::Break(());
            }
            work += 1 + record.key.len() as u64 / BYTES_PER_KEY;
            ControlFlow::Continue(())
        });
        let slice = end.as_ref().map_or(span, |end| Span::From(&delete.key, Some(end)));
        deleted += self.write(|write| write.delete_span(&slice));
        match end {
            Some(_) => self.steps.push(Step::Delete(delete, deleted, prevs)),
            None => self.add(LazyOutcome::DeleteRange(self.revision(), deleted, prevs)),
        }
        work
    }

    fn revoke(&mut self, mut revocation: Revocation, work: u64) -> u64 {
        let keys_max = work.div_ceil(CostLimits::REVOKED_KEYS) as usize;
        match revocation.next_keys(&mut self.changed, keys_max) {
            Some(keys) => {
                self.write(|write| write.delete_keys(&keys));
                self.steps.push(Step::Revoke(revocation));
            }
            None => {
                let deleted = self.changes.cast_signed();
                self.outcome = Some(LongOutcome::Whole(Outcome::LeaseRevoke { deleted }));
            }
        }
        work
    }

    fn count(&mut self, step: (Quota, Bytes, Amount), keys_max: u64) -> Result<(), Refusal> {
        let (quota, from, mut used) = step;
        let (end, until, mut next) = (quota.end(), used.keys.saturating_add(keys_max), None);
        if !quota.is_removal() {
            self.changed.scan_live(&Span::From(&from, end.as_deref()), &mut |record| {
                if used.keys == until {
                    next = Some(record.share_key());
                    return ControlFlow::Break(());
                }
                used = Amount { keys: used.keys + 1, bytes: used.bytes + record.payload_len() };
                ControlFlow::Continue(())
            });
        }
        match next {
            Some(next) => self.steps.push(Step::Count(quota, next, used)),
            None => {
                self.changed.quotas = self.changed.quotas.with(&quota, used)?;
                self.outcome = Some(LongOutcome::Whole(Outcome::SetQuota(used)));
            }
        }
        Ok(())
    }

    fn write<T>(&mut self, change: impl FnOnce(&mut WriteTxn<'_>) -> T) -> T {
        let mut write = WriteTxn::resume(&mut self.changed, &self.values, self.changes);
        let result = change(&mut write);
        self.changes = write.changes();
        result
    }

    /// Records the outcome of an operation, in its transaction or as that of the command.
    fn add(&mut self, outcome: LazyOutcome) {
        match self.open.last_mut() {
            Some(responses) => responses.push(outcome),
            None => self.outcome = Some(LongOutcome::Lazy(outcome)),
        }
    }

    fn revision(&self) -> Revision {
        Revision(self.changed.revision + i64::from(self.changes > 0))
    }

    /// Returns a view in which the changes so far are the current revision.
    fn current(&self) -> View {
        View { revision: self.revision().0, ..self.changed.clone() }
    }
}

/// Counts the existing keys in the ranges that a transaction compares, and that its more expensive
/// branch reads. Puts and deletes cannot multiply work, because they change a key only once.
fn scanned_keys(view: &View, txn: &Txn) -> u64 {
    let keys_in = |key: &Bytes, range_end: &Bytes| match range_end.is_empty() {
        true => 0,
        false => view.live_in(&Span::new(key, range_end)),
    };
    let of_op = |op: &Op| match op {
        Op::Range(range) if range.revision > 0 => keys_in(&range.key, &range.range_end),
        Op::Range(range) if range.count_only => 0,
        Op::Range(range) => {
            let is_cut =
                range.limit > 0 && range.sort_order == SortOrder::None && !has_filters(range);
            let limit = if is_cut { range.limit.cast_unsigned() } else { u64::MAX };
            keys_in(&range.key, &range.range_end).min(limit)
        }
        Op::Txn(txn) => scanned_keys(view, txn),
        Op::Put(_) | Op::DeleteRange(_) | Op::Empty => 0,
    };
    let compared: u64 = txn.compare.iter().map(|it| keys_in(&it.key, &it.range_end)).sum();
    compared + txn.success.iter().map(of_op).sum::<u64>().max(txn.failure.iter().map(of_op).sum())
}
