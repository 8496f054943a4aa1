//! The contents of a model at one revision, and what reads find there.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::command::{
    Compare, CompareResult, CompareTarget, KeyValue, Operand, Range, SortOrder, SortTarget,
};
use crate::outcome::RangeResult;

pub(super) type Map = BTreeMap<Bytes, Arc<KeyValue>>;

pub(super) fn within(key: &[u8], first: &[u8], end: &[u8]) -> bool {
    if end.is_empty() {
        key == first
    } else if end == [0] {
        key >= first
    } else {
        key >= first && key < end
    }
}

pub(super) fn find(map: &Map, first: &[u8], end: &[u8]) -> Vec<KeyValue> {
    let found = map.values().filter(|kv| within(&kv.key, first, end));
    found.map(|kv| KeyValue::clone(kv)).collect()
}

pub(super) fn read(map: &Map, range: &Range) -> RangeResult {
    let mut kvs = find(map, &range.key, &range.range_end);
    let count = kvs.len() as i64;
    if range.count_only {
        return RangeResult { kvs: vec![], more: false, count };
    }
    let limit = if range.limit <= 0 { usize::MAX } else { range.limit as usize };
    let filters = [
        range.min_mod_revision,
        range.max_mod_revision,
        range.min_create_revision,
        range.max_create_revision,
    ];
    if range.sort_order == SortOrder::None && filters == [0; 4] && limit < kvs.len() {
        kvs.truncate(limit + 1);
    }
    let [min_mod, max_mod, min_create, max_create] = filters;
    kvs.retain(|kv| min_mod == 0 || kv.mod_revision.0 >= min_mod);
    kvs.retain(|kv| max_mod == 0 || kv.mod_revision.0 <= max_mod);
    kvs.retain(|kv| min_create == 0 || kv.create_revision.0 >= min_create);
    kvs.retain(|kv| max_create == 0 || kv.create_revision.0 <= max_create);
    kvs.sort_by(|a, b| {
        let order = match range.sort_target {
            SortTarget::Key => a.key.cmp(&b.key),
            SortTarget::Version => a.version.cmp(&b.version),
            SortTarget::Create => a.create_revision.cmp(&b.create_revision),
            SortTarget::Mod => a.mod_revision.cmp(&b.mod_revision),
            SortTarget::Value => a.value.clone().into_bytes().cmp(&b.value.clone().into_bytes()),
            SortTarget::Unknown(_) => unreachable!("it is refused before"),
        };
        let order = if range.sort_order == SortOrder::Descend { order.reverse() } else { order };
        order.then_with(|| a.key.cmp(&b.key))
    });
    let more = kvs.len() > limit;
    kvs.truncate(limit);
    if range.keys_only {
        for kv in &mut kvs {
            kv.value = Bytes::new().into();
        }
    }
    RangeResult { kvs, more, count }
}

pub(super) fn size(kv: &KeyValue) -> usize {
    kv.key.len() + kv.value.len()
}

pub(super) fn holds(map: &Map, compare: &Compare) -> bool {
    let mut found = find(map, &compare.key, &compare.range_end);
    if found.is_empty() {
        if compare.target == CompareTarget::Value {
            return false;
        }
        found.push(KeyValue::default());
    }
    found.iter().all(|kv| holds_for(kv, compare))
}

pub(super) fn holds_for(kv: &KeyValue, compare: &Compare) -> bool {
    let operand = &compare.operand;
    let order = match compare.target {
        CompareTarget::Value => kv.value.clone().into_bytes()[..].cmp(match operand {
            Operand::Value(value) => &value[..],
            _ => &[],
        }),
        CompareTarget::Version => kv.version.cmp(match operand {
            Operand::Version(n) => n,
            _ => &0,
        }),
        CompareTarget::Create => kv.create_revision.0.cmp(match operand {
            Operand::Create(n) => n,
            _ => &0,
        }),
        CompareTarget::Mod => kv.mod_revision.0.cmp(match operand {
            Operand::Mod(n) => n,
            _ => &0,
        }),
        CompareTarget::Lease => kv.lease.0.cmp(match operand {
            Operand::Lease(n) => n,
            _ => &0,
        }),
        CompareTarget::Unknown(_) => std::cmp::Ordering::Equal,
    };
    match compare.result {
        CompareResult::Equal => order.is_eq(),
        CompareResult::NotEqual => order.is_ne(),
        CompareResult::Greater => order.is_gt(),
        CompareResult::Less => order.is_lt(),
        CompareResult::Unknown(_) => true,
    }
}
