use proptest::prelude::*;

use super::*;
use crate::store::tests::command;
use crate::{Command, Compact, CostLimits, KeyValue, Purpose, Range, Restore};

fn new_store() -> Store {
    Store::with_cost_limits(CostLimits { long_value_bytes_min: Some(8), ..CostLimits::default() })
}

fn keys(store: &Store) -> Vec<KeyValue> {
    let all = Range { key: "\0".into(), range_end: "\0".into(), ..Range::default() };
    let read = |kv: KeyValue| {
        let value = bytes::Bytes::copy_from_slice(&kv.value.read(Purpose::Scan).unwrap());
        KeyValue { value: value.into(), ..kv }
    };
    store.view().range(&all).unwrap().kvs.into_iter().map(read).collect()
}

fn leased_keys(store: &Store) -> Vec<(LeaseId, Vec<bytes::Bytes>)> {
    let leases = store.as_view().leases().filter(|lease| lease.keys > 0);
    leases.map(|lease| (lease.id, store.as_view().lease_keys(lease.id))).collect()
}

fn copy_changes(source: &Store, copy: &mut Store) {
    let (mut export, first) = (source.view().export(), copy.revision().0 + 1);
    while let Some(version) = export.next_version().unwrap() {
        if version.mod_revision >= first {
            assert!(copy.as_view().is_next_version(&version), "{version:?}");
            copy.append(&version).unwrap();
        }
    }
}

fn through_checkpoint(store: &Store) -> Store {
    let checkpoint = store.freeze().checkpoint();
    let mut restore = Restore::new(&checkpoint.remainder(), &Default::default()).unwrap();
    for block in checkpoint.blocks() {
        let mut bytes = Vec::new();
        block.encode(&mut bytes);
        block.read_values().unwrap().into_iter().for_each(|(_, it)| bytes.extend(it.unwrap()));
        restore.take_block(&mut &bytes[..], block.reachable()).unwrap();
    }
    restore.finish().unwrap()
}

proptest! {
    #![proptest_config(crate::seeded_cases(300))]
    #[test]
    fn copy_equals_its_source_and_is_undone_across_checkpoints(
        kept in prop::collection::vec(command(), 0..40),
        undone in prop::collection::vec(command(), 0..40),
        compacted: prop::sample::Index,
        step in 1usize..9,
    ) {
        let (mut source, mut copy) = (new_store(), new_store());
        kept.iter().for_each(|command| drop(source.apply(command)));
        copy_changes(&source, &mut copy);
        copy.compact_up_to(compacted.index(copy.revision().0 as usize + 1) as i64);
        let (before, mut next) = ((keys(&source), leased_keys(&source)), Some(copy.view().end()));
        undone.iter().for_each(|command| drop(source.apply(command)));
        copy_changes(&source, &mut copy);
        prop_assert_eq!((keys(&copy), leased_keys(&copy)), (keys(&source), leased_keys(&source)));

        let mut restarted = through_checkpoint(&copy);
        while let Some(at) = next {
            next = copy.undo_from(at, step);
            restarted.undo_from(at, step);
            copy.sweep(1);
        }
        for store in [&mut copy, &mut restarted] {
            store.compact_up_to(source.revision().0 + 1);
            let mut export = store.view().export();
            let exported = std::iter::from_fn(|| export.next_version().unwrap().map(drop)).count();
            prop_assert_eq!(exported, before.0.len());
            let restored = through_checkpoint(store);
            prop_assert_eq!(store.as_view().live, restored.as_view().live);
            prop_assert_eq!(&(keys(&restored), leased_keys(&restored)), &before);
            prop_assert_eq!(&(keys(store), leased_keys(store)), &before);
        }
        prop_assert_eq!(copy.freeze().checkpoint().digest(), restarted.freeze().checkpoint().digest());
    }
}

#[test]
fn earlier_compacted_and_invalid_versions_are_refused() {
    let put = |mod_revision| Version {
        key: b"k",
        mod_revision,
        create_revision: 2,
        version: 1,
        ..Version::default()
    };
    let mut store = new_store();
    store.append(&put(5)).unwrap();
    assert_eq!(store.append(&put(4)), Err(ImportError::OutOfOrder(4)));
    assert_eq!(store.append(&Version { key: b"", ..put(6) }), Err(ImportError::InvalidVersion(6)));
    store.apply(&Command::Compact(Compact { revision: 5 })).unwrap();
    assert_eq!(store.append(&put(5)), Err(ImportError::OutOfOrder(5)));
}
