//! Evaluates the compares of a transaction.

use super::{IsWanted, View, check_wanted};
use crate::command::{Compare, CompareResult, CompareTarget, Operand};
use crate::command_values::CommandValues;
use crate::record::Record;
use crate::span::Span;
use std::cmp::Ordering;
use std::ops::ControlFlow;
use values::Unreadable;

impl View {
    /// Returns whether all conditions are true.
    pub(crate) fn all_hold(
        &self,
        compares: &[Compare],
        values: &mut CommandValues,
    ) -> Result<bool, Unreadable> {
        self.all_hold_while(compares, values, &|| true)
    }

    /// Does the same, and fails once the result is no longer wanted.
    pub(crate) fn all_hold_while(
        &self,
        compares: &[Compare],
        values: &mut CommandValues,
        is_wanted: IsWanted<'_>,
    ) -> Result<bool, Unreadable> {
        for compare in compares {
            let mut last = None;
            self.scan_live(&Span::new(&compare.key, &compare.range_end), &mut |record| {
                let wanted = check_wanted(&record, is_wanted);
                match last.insert(wanted.and_then(|()| holds_for(compare, Some(&record), values))) {
                    Ok(true) => ControlFlow::Continue(()),
                    _ => ControlFlow::Break(()),
                }
            });
            if !last.unwrap_or_else(|| holds_for(compare, None, values))? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Returns whether a comparison is true of a key, or of the absence of any.
pub(crate) fn holds_for<'a>(
    compare: &Compare,
    record: Option<&Record<'a>>,
    values: &mut CommandValues,
) -> Result<bool, Unreadable> {
    let number = |stored: fn(&Record<'a>) -> i64, given: Option<i64>| {
        record.map_or(0, stored).cmp(&given.unwrap_or(0))
    };
    let order = match compare.target {
        CompareTarget::Value => match (record, &compare.operand) {
            // No value is unequal to nothing, too.
            (None, _) => return Ok(false),
            (Some(record), Operand::Value(given)) => match record.inline_value() {
                Some(value) => value.cmp(given),
                None => return values.compare(record, compare.result, given),
            },
            (Some(record), _) => record.value_len().cmp(&0),
        },
        CompareTarget::Version => number(
            |record| record.version,
            match compare.operand {
                Operand::Version(given) => Some(given),
                _ => None,
            },
        ),
        CompareTarget::Create => number(
            |record| record.create_revision,
            match compare.operand {
                Operand::Create(given) => Some(given),
                _ => None,
            },
        ),
        CompareTarget::Mod => number(
            |record| record.mod_revision,
            match compare.operand {
                Operand::Mod(given) => Some(given),
                _ => None,
            },
        ),
        CompareTarget::Lease => number(
            |record| record.lease,
            match compare.operand {
                Operand::Lease(given) => Some(given),
                _ => None,
            },
        ),
        CompareTarget::Unknown(_) => Ordering::Equal,
    };
    Ok(satisfies(order, compare.result))
}

pub(crate) fn satisfies(order: Ordering, result: CompareResult) -> bool {
    match result {
        CompareResult::Equal => order.is_eq(),
        CompareResult::Greater => order.is_gt(),
        CompareResult::Less => order.is_lt(),
        CompareResult::NotEqual => order.is_ne(),
        CompareResult::Unknown(_) => true,
    }
}
