//! Tests of export followed by import.

use proptest::prelude::*;

use super::*;
use crate::checkpoint::Restore;
use crate::command::{LeaseRevoke, Revision};
use crate::model::Model;
use crate::outcome::Change;
use crate::store::tests::same;

/// Exports the versions and leases of a view, and imports them with this compacted revision.
fn copy(view: &View, compacted: i64) -> Store {
    let (mut export, mut import) = (view.export(), Import::default());
    while let Some(version) = export.next_version().unwrap() {
        import.add_version(&version).unwrap();
    }
    view.leases().for_each(|lease| import.add_lease(lease.id, lease.ttl).unwrap());
    let Imported { store, missing_leases } = import.finish(0, compacted).unwrap();
    assert_eq!(missing_leases, []);
    store
}

fn digest(store: &Store) -> u64 {
    store.freeze().checkpoint().digest()
}

fn through_checkpoint(store: &Store) -> Store {
    let checkpoint = store.freeze().checkpoint();
    let mut restore = Restore::new(&checkpoint.remainder(), &Default::default()).unwrap();
    for block in checkpoint.blocks() {
        let mut bytes = Vec::new();
        block.encode(&mut bytes);
        restore.take_block(&mut &bytes[..], block.reachable()).unwrap();
    }
    restore.finish().unwrap()
}

/// Returns the changes after the compacted revision, each with the previous value of its key.
fn events(view: &View) -> Vec<(Change, Option<crate::KeyValue>)> {
    let first = view.change(view.address(Revision(view.compacted + 1)));
    let changes = std::iter::successors(first, |change| view.change(change.next()));
    changes.map(|change| (change.change(), change.prev())).collect()
}

fn assert_equal(copy: &View, original: &View, model: &Model) {
    assert_eq!((copy.revision, copy.compacted), (original.revision, original.compacted));
    same(copy, model);
    let from = Revision(original.compacted);
    assert!(copy.changes(from).unwrap().eq(original.changes(from).unwrap()));
    assert_eq!(events(copy), events(original));
    assert_eq!(copy.live, original.live);
    let leases = |view: &View| -> Vec<_> {
        view.leases().map(|lease| (lease, view.lease_keys(lease.id))).collect()
    };
    assert_eq!(leases(copy), leases(original));
}

/// Draws a command of those whose effect an export holds.
fn command() -> impl Strategy<Value = Command> {
    crate::store::tests::command().prop_filter("no quota", |it| !matches!(it, Command::SetQuota(_)))
}

proptest! {
    #![proptest_config(crate::seeded_cases(200))]
    #[test]
    fn imported_export_behaves_like_the_original(
        steps in prop::collection::vec((command(), 0u8..12, any::<prop::sample::Index>()), 0..80),
        later in prop::collection::vec(command(), 0..20),
    ) {
        let (mut store, mut uncompacted, mut model) = (Store::new(), Store::new(), Model::new());
        for (command, what, pick) in &steps {
            prop_assert_eq!(store.apply(command), model.apply(command));
            _ = uncompacted.apply(command);
            if *what == 0 {
                let revision = pick.index(store.revision().0 as usize + 1) as i64;
                let compact = Command::Compact(Compact { revision });
                prop_assert_eq!(store.apply(&compact), model.apply(&compact));
            } else if *what < 5 {
                store.sweep(1);
            }
        }
        let compacted = store.compacted();
        let first = copy(store.as_view(), compacted);
        while store.sweep(1) {}
        prop_assert_eq!(digest(&copy(store.as_view(), compacted)), digest(&first));
        let restored = through_checkpoint(&first);
        prop_assert_eq!(digest(&restored), digest(&first));
        // The last one is a file whose compaction was scheduled but had not begun.
        let mut copies = [first, restored, copy(uncompacted.as_view(), compacted)];
        for copy in &mut copies {
            let bytes = copy.as_view().history.bytes();
            prop_assert_eq!(bytes, store.as_view().history.bytes(), "an import is fully swept");
            assert_equal(copy.as_view(), store.as_view(), &model);
        }
        for command in &later {
            let outcome = model.apply(command);
            for store in copies.iter_mut().chain([&mut store]) {
                prop_assert_eq!(&store.apply(command), &outcome);
            }
        }
        copies.iter().for_each(|copy| assert_equal(copy.as_view(), store.as_view(), &model));
        prop_assert_eq!(digest(&copies[0]), digest(&copies[1]));
    }
}

fn put(mod_revision: i64) -> Version<'static> {
    Version { key: b"k", mod_revision, create_revision: 2, version: 3, ..Version::default() }
}

#[test]
fn impossible_input_is_refused() {
    let mut import = Import::default();
    import.add_version(&put(5)).unwrap();
    assert_eq!(import.add_version(&put(5)), Err(ImportError::OutOfOrder(5)));
    for invalid in [
        Version { key: b"", ..put(6) },
        Version { version: -1, ..put(6) },
        Version { version: 0, ..put(6) },
        Version { create_revision: 7, ..put(6) },
        put(i64::MAX),
    ] {
        let refusal = ImportError::InvalidVersion(invalid.mod_revision);
        assert_eq!(import.add_version(&invalid), Err(refusal));
    }
    import.add_lease(LeaseId(1), -5).unwrap();
    for id in [0, 1].map(LeaseId) {
        assert_eq!(import.add_lease(id, 5), Err(ImportError::InvalidLease(id)));
    }
    assert_eq!(import.finish(0, -2).unwrap_err(), ImportError::InvalidRevision(-2));
}

#[test]
fn key_whose_lease_is_missing_is_kept_and_can_be_revoked() {
    let mut import = Import::default();
    import.add_version(&Version { lease: 8, ..put(4) }).unwrap();
    import.add_version(&Version { lease: 9, ..put(5) }).unwrap();
    let imported = import.finish(0, -1).unwrap();
    assert_eq!(imported.missing_leases, [LeaseId(9)]);
    let mut store = through_checkpoint(&imported.store);
    assert_eq!(store.lease(LeaseId(9)).unwrap().ttl, LeaseGrant::TTL_MAX);
    store.apply(&Command::LeaseRevoke(LeaseRevoke { id: LeaseId(9) })).unwrap();
    assert_eq!(store.view().keys(), 0);
}

#[test]
fn compaction_beyond_the_last_version_sets_the_revision() {
    let mut import = Import::default();
    import.add_version(&Version { key: b"gone", mod_revision: 4, ..Version::default() }).unwrap();
    import.add_version(&put(5)).unwrap();
    let store = through_checkpoint(&import.finish(0, 1000).unwrap().store);
    for store in [copy(store.as_view(), 1000), store] {
        assert_eq!((store.revision().0, store.compacted(), store.view().keys()), (1000, 1000, 1));
        assert_eq!(store.view().changes(Revision(1000)).unwrap().count(), 0);
    }
}
