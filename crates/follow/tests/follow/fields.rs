//! Changes one field of one version at the source. `verify` and the leader's sampling must each
//! notice every field.

use crate::differences::replace_store;
use crate::operators::Order;
use crate::source::Release;
use crate::world::{Reached, World, run};
use follow::Error;
use std::rc::Rc;
use store::{LeaseId, Store, Version};

type History = Vec<Version<'static>>;

/// The positions in [`history`] of both puts of the key `m`, and of the deletion of `c`.
const CREATION: usize = 4;
const UPDATE: usize = 8;
const DELETION: usize = 10;
const LAST_REVISION: i64 = 8;

#[test]
fn different_key_is_found() {
    for key in [b"l", b"n"] {
        require_found(|it| (it[CREATION].key, it[UPDATE].key) = (key, key));
    }
}

#[test]
fn different_value_is_found() {
    require_found(|it| it[UPDATE].value = b"other"[..].into());
}

#[test]
fn different_create_revision_is_found() {
    require_found(|it| it[UPDATE].create_revision -= 1);
}

#[test]
fn different_mod_revision_is_found() {
    require_found(|it| it[UPDATE].mod_revision += 1);
}

#[test]
fn different_version_is_found() {
    require_found(|it| it[UPDATE].version += 1);
}

#[test]
fn different_lease_is_found() {
    for lease in [0, 2] {
        require_found(|it| it[UPDATE].lease = lease);
    }
}

#[test]
fn key_that_only_the_source_has_is_found() {
    require_found(|it| it.insert(DELETION, put(b"zz", 7, 7, 1)));
}

#[test]
fn deletion_that_only_one_cluster_has_is_found() {
    require_found(|it| drop(it.remove(DELETION)));
    require_found(|it| it.insert(DELETION, deletion(b"d", 7)));
}

#[test]
fn deletion_of_a_different_key_is_found() {
    require_found(|it| it[DELETION].key = b"d");
}

#[test]
fn deletion_in_place_of_a_put_is_found() {
    require_found(|it| it[UPDATE] = deletion(b"m", 6));
    require_found(|it| it[DELETION] = put(b"c", 7, 2, 2));
}

#[test]
fn differences_that_only_the_history_shows_are_found_by_verify() {
    simulate(|it| it[DELETION].mod_revision += 1, false, verify);
    simulate(|it| it[CREATION].value = b"other"[..].into(), false, verify);
    simulate(|it| it.push(deletion(b"d", LAST_REVISION)), false, verify);
}

/// `verify` compares each change after the compacted revision, and only the resulting keys up to it.
fn require_found(edit: impl Fn(&mut History)) {
    simulate(&edit, false, verify);
    simulate(&edit, true, verify);
    simulate(&edit, false, async |world| {
        let is_found = || world.follower().following().difference().is_some();
        world.eventually("sampling finds the difference", is_found).await;
    });
}

/// Ends before the leader compares its first page, so that only `verify` can find the difference.
async fn verify(world: &Rc<World>) {
    let result = world.order(1, Order::Verify).await.unwrap();
    assert!(matches!(result, Err(Error::Difference(_))), "{result:?}");
}

fn simulate(edit: impl Fn(&mut History), is_compacted: bool, check: impl AsyncFnOnce(&Rc<World>)) {
    run(1, Release::Etcd37, &mut Reached::default(), async |world| {
        let mut versions = history();
        world.source.borrow_mut().restore(store_of(&versions, is_compacted), Default::default());
        world.start_follower();
        world.until_current().await;
        world.order(1, Order::Verify).await.unwrap().unwrap();
        edit(&mut versions);
        replace_store(world, store_of(&versions, is_compacted));
        check(world).await;
    });
}

/// No test changes the put of the last revision, because a new watch compares that too.
fn history() -> History {
    vec![
        put(b"a", 2, 2, 1),
        put(b"b", 2, 2, 1),
        put(b"c", 2, 2, 1),
        put(b"d", 2, 2, 1),
        put(b"m", 3, 3, 1),
        put(b"a", 4, 2, 2),
        put(b"a", 5, 2, 3),
        put(b"a", 6, 2, 4),
        Version { lease: 1, ..put(b"m", 6, 3, 2) },
        put(b"b", 7, 2, 2),
        deletion(b"c", 7),
        put(b"z", LAST_REVISION, LAST_REVISION, 1),
    ]
}

fn put(
    key: &'static [u8],
    mod_revision: i64,
    create_revision: i64,
    version: i64,
) -> Version<'static> {
    Version { value: b"value"[..].into(), create_revision, version, ..deletion(key, mod_revision) }
}

fn deletion(key: &'static [u8], mod_revision: i64) -> Version<'static> {
    Version { key, mod_revision, ..Version::default() }
}

fn store_of(versions: &History, is_compacted: bool) -> Store {
    let mut store = Store::new();
    [1, 2].into_iter().for_each(|id| store.set_lease(LeaseId(id), 60));
    for revision in versions.chunk_by(|one, next| one.mod_revision == next.mod_revision) {
        for (version, sub_revision) in revision.iter().zip(0..) {
            store.append(&Version { sub_revision, ..version.clone() }).unwrap();
        }
    }
    if is_compacted {
        store.compact_up_to(LAST_REVISION);
    }
    store
}
