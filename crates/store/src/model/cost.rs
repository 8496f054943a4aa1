//! The cost of a command, counted by evaluating it.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::Model;
use super::map::{find, holds, holds_for, size, within};
use crate::command::{
    CompareTarget, DeleteRange, Op, Operand, Range, Refusal, SortOrder, SortTarget, Txn,
};
use crate::cost_limits::CostLimits;
use crate::outcome::Change;
use crate::view::has_filters;

/// Counts what a command costs.
pub(super) struct Meter {
    cost_limits: CostLimits,
    keys: u64,
    bytes: usize,
    /// The keys put so far, and the bytes that each holds then.
    puts: BTreeMap<Bytes, usize>,
    /// Maximum number of keys deleted so far.
    deleted: u64,
}

impl Meter {
    fn keys(&mut self, keys: u64) -> Result<(), Refusal> {
        self.keys += keys;
        let max = self.cost_limits.keys_max;
        if self.keys > max { Err(Refusal::TooManyKeys { max }) } else { Ok(()) }
    }

    fn bytes(&mut self, bytes: usize) -> Result<(), Refusal> {
        self.bytes += bytes;
        let max = self.cost_limits.bytes_max;
        if self.bytes as u64 > max { Err(Refusal::TooManyBytes { max }) } else { Ok(()) }
    }

    fn puts_in(&self, first: &[u8], end: &[u8]) -> Vec<usize> {
        let within = self.puts.iter().filter(|(key, _)| within(key, first, end));
        within.map(|(_, bytes)| *bytes).collect()
    }
}

impl Model {
    pub(super) fn can_txn(&self, txn: &Txn, meter: &mut Meter) -> Result<(), Refusal> {
        for compare in &txn.compare {
            let found = find(self.now(), &compare.key, &compare.range_end);
            let decided = found.iter().position(|kv| !holds_for(kv, compare));
            let looked_at = &found[..decided.map_or(found.len(), |at| at + 1)];
            meter.keys(CostLimits::STEP_KEYS)?;
            for kv in looked_at {
                meter.keys(1)?;
                if let (CompareTarget::Value, Operand::Value(given)) =
                    (compare.target, &compare.operand)
                {
                    meter.bytes(given.len().min(kv.value.len()))?;
                }
            }
            if !holds(self.now(), compare) {
                break;
            }
        }
        self.branch(txn).1.iter().try_for_each(|op| match op {
            Op::Range(range) => {
                self.can_read(range)?;
                self.can_afford(range, meter)
            }
            Op::Put(put) => {
                self.can_put(put)?;
                meter.keys(CostLimits::STEP_KEYS)?;
                let prev = self.now().get(&put.key);
                let kept = prev.filter(|_| put.ignore_value).map_or(0, |kv| kv.value.len());
                meter.bytes(kept * CostLimits::KEPT_BYTES as usize)?;
                meter.bytes(prev.filter(|_| put.prev_kv).map_or(0, |kv| size(kv)))?;
                meter.puts.insert(put.key.clone(), put.key.len() + put.value.len() + kept);
                Ok(())
            }
            Op::Txn(txn) => self.can_txn(txn, meter),
            Op::DeleteRange(delete) => self.can_delete(delete, meter),
            Op::Empty => Ok(()),
        })
    }

    /// Runs the checks of a command that may scan so many keys; without the limits of one step, if
    /// it exceeds them and may be applied in slices.
    pub(super) fn can_afford_command(
        &self,
        scanned_keys: u64,
        check: impl Fn(&mut Meter) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        let meter = |cost_limits| Meter {
            cost_limits,
            keys: 0,
            bytes: 0,
            puts: BTreeMap::new(),
            deleted: 0,
        };
        let limits = self.cost_limits;
        match (check(&mut meter(limits)), limits.scans_max) {
            (Err(Refusal::TooManyKeys { .. } | Refusal::TooManyBytes { .. }), Some(scans)) => {
                let max = scans.saturating_mul(limits.keys_max.max(self.now().len() as u64));
                if scanned_keys > max {
                    return Err(Refusal::TooManyKeys { max });
                }
                check(&mut meter(CostLimits { keys_max: u64::MAX, bytes_max: u64::MAX, ..limits }))
            }
            (checked, _) => checked,
        }
    }

    pub(super) fn scanned_keys(&self, txn: &Txn) -> u64 {
        let keys = |key: &Bytes, end: &Bytes| {
            if end.is_empty() { 0 } else { find(self.now(), key, end).len() as u64 }
        };
        let of_op = |op: &Op| match op {
            Op::Range(range) => {
                let all = keys(&range.key, &range.range_end);
                let is_plain = range.sort_order == SortOrder::None && !has_filters(range);
                match range {
                    Range { revision: 1.., .. } => all,
                    Range { count_only: true, .. } => 0,
                    Range { limit: 1.., .. } if is_plain => all.min(range.limit as u64),
                    _ => all,
                }
            }
            Op::Txn(txn) => self.scanned_keys(txn),
            _ => 0,
        };
        let branches = [&txn.success, &txn.failure].map(|ops| ops.iter().map(of_op).sum::<u64>());
        let compares = txn.compare.iter().map(|compare| keys(&compare.key, &compare.range_end));
        compares.sum::<u64>() + branches[0].max(branches[1])
    }

    pub(super) fn can_delete(
        &self,
        delete: &DeleteRange,
        meter: &mut Meter,
    ) -> Result<(), Refusal> {
        let found = find(self.now(), &delete.key, &delete.range_end);
        let put: Vec<usize> = meter.puts_in(&delete.key, &delete.range_end);
        let keys = (found.len() + put.len()) as u64;
        let each = if delete.prev_kv { CostLimits::DELETE_PREV_KEYS } else { 1 };
        meter.keys(CostLimits::STEP_KEYS + keys * each)?;
        meter.deleted += keys;
        if delete.prev_kv {
            meter.bytes(put.iter().sum::<usize>() + found.iter().map(size).sum::<usize>())?;
        }
        Ok(())
    }

    /// Adds the cost of a range at most, whatever the transaction changes before it.
    pub(super) fn can_afford(&self, range: &Range, meter: &mut Meter) -> Result<(), Refusal> {
        let is_past = range.revision > 0;
        meter.keys(CostLimits::STEP_KEYS)?;
        if range.count_only && !is_past {
            return Ok(());
        }
        let filters = [
            range.min_mod_revision,
            range.max_mod_revision,
            range.min_create_revision,
            range.max_create_revision,
        ];
        let mut most = usize::MAX;
        if !is_past && range.sort_order == SortOrder::None && filters == [0; 4] && range.limit > 0 {
            most = (range.limit as usize).saturating_add(1).saturating_add(meter.deleted as usize);
        }
        let mut found = find(self.now(), &range.key, &range.range_end);
        let mut put = meter.puts_in(&range.key, &range.range_end);
        put.truncate(most);
        let mut keys = (found.len() + put.len()).min(most);
        if is_past {
            let later = self.states.iter().skip(range.revision as usize);
            let changes = later.flat_map(|state| &state.changes);
            let deletions = changes.filter(|change| matches!(change, Change::Delete { .. }));
            keys = found.len() + meter.puts.len() + deletions.count();
            let then = self.map_at(range.revision).unwrap_or(self.now());
            found = find(then, &range.key, &range.range_end);
            put.clear();
        }
        if range.range_end.is_empty() {
            keys = 1;
        }
        meter.keys(
            keys as u64 * if is_past { CostLimits::PAST_KEYS } else { CostLimits::RANGE_KEYS },
        )?;
        if range.count_only {
            return Ok(());
        }
        meter.bytes(put.iter().sum())?;
        let without_values = range.keys_only && range.sort_target != SortTarget::Value;
        for kv in found.iter().take(most) {
            meter.bytes(if without_values { kv.key.len() } else { size(kv) })?;
        }
        Ok(())
    }
}
