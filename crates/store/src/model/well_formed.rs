//! Whether a request makes sense by itself, in a form that is slow and plain.

use bytes::Bytes;

use super::map::within;
use crate::check::DEPTH_MAX;
use crate::command::{Op, Put, Range, Refusal, SortOrder, SortTarget, Txn};

pub(super) fn provided(key: &Bytes) -> Result<(), Refusal> {
    if key.is_empty() { Err(Refusal::KeyNotProvided) } else { Ok(()) }
}

pub(super) fn well_formed_range(range: &Range) -> Result<(), Refusal> {
    provided(&range.key)?;
    if matches!(range.sort_order, SortOrder::Unknown(_))
        || matches!(range.sort_target, SortTarget::Unknown(_))
    {
        return Err(Refusal::InvalidSortOption);
    }
    Ok(())
}

pub(super) fn well_formed_put(put: &Put) -> Result<(), Refusal> {
    provided(&put.key)?;
    if put.ignore_value && !put.value.is_empty() {
        return Err(Refusal::ValueProvided);
    }
    if put.ignore_lease && put.lease.0 != 0 {
        return Err(Refusal::LeaseProvided);
    }
    Ok(())
}

pub(super) fn well_formed_txn(txn: &Txn) -> Result<(), Refusal> {
    well_formed_ops(txn, 0)?;
    no_double(&txn.success)?;
    no_double(&txn.failure)?;
    Ok(())
}

fn well_formed_ops(txn: &Txn, depth: usize) -> Result<(), Refusal> {
    if depth > DEPTH_MAX {
        return Err(Refusal::TooManyOps);
    }
    txn.compare.iter().try_for_each(|compare| provided(&compare.key))?;
    txn.success.iter().chain(&txn.failure).try_for_each(|op| match op {
        Op::Range(range) => well_formed_range(range),
        Op::Put(put) => well_formed_put(put),
        Op::DeleteRange(delete) => provided(&delete.key),
        Op::Txn(txn) => well_formed_ops(txn, depth + 1),
        Op::Empty => Err(Refusal::KeyNotFound),
    })
}

/// The keys put and the ranges deleted by a list.
type Written = (Vec<Bytes>, Vec<(Bytes, Bytes)>);

/// Returns the writes of a list, or refuses a key that is written twice.
pub(super) fn no_double(ops: &[Op]) -> Result<Written, Refusal> {
    let (mut puts, mut deletes): Written = Default::default();
    let clash = |(puts, deletes): (&[Bytes], &[(Bytes, Bytes)]), key: &Bytes| {
        puts.contains(key) || deletes.iter().any(|(first, end)| within(key, first, end))
    };
    for op in ops {
        if let Op::DeleteRange(delete) = op {
            deletes.push((delete.key.clone(), delete.range_end.clone()));
        }
    }
    for op in ops {
        if let Op::Txn(txn) = op {
            let (then, then_deletes) = no_double(&txn.success)?;
            let (other, other_deletes) = no_double(&txn.failure)?;
            if then.iter().chain(&other).any(|key| clash((&puts, &deletes), key)) {
                return Err(Refusal::DuplicateKey);
            }
            puts.extend(then);
            puts.extend(other);
            deletes.extend(then_deletes);
            deletes.extend(other_deletes);
        }
    }
    for op in ops {
        if let Op::Put(put) = op {
            if clash((&puts, &deletes), &put.key) {
                return Err(Refusal::DuplicateKey);
            }
            puts.push(put.key.clone());
        }
    }
    Ok((puts, deletes))
}
