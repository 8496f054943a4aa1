//! The memory that a store says it takes, beside what the allocator gave it.
#![allow(clippy::unwrap_used)] // helpers of tests are tests

use std::alloc::System;
use std::sync::Mutex;

use stats_alloc::{Region, StatsAlloc};
use store::{Command, Compact, Put, Store};

#[global_allocator]
static ALLOCATOR: StatsAlloc<System> = StatsAlloc::new(System);

/// The allocator counts for the whole process, so one test runs at a time.
static ALONE: Mutex<()> = Mutex::new(());

const KEYS: u64 = 20_000;

fn put(store: &mut Store, n: u64, value_bytes: usize) {
    let (key, value) = (format!("{n:08}").into(), vec![b'v'; value_bytes].into());
    store.apply(&Command::Put(Put { key, value, ..Put::default() })).unwrap();
}

/// Returns some number below `KEYS` for each, all of them once.
fn scattered(n: u64) -> u64 {
    n * 7919 % KEYS
}

#[test]
fn a_store_knows_about_how_much_memory_it_takes() {
    let _alone = ALONE.lock();
    // What is left in blocks that lost most of their records costs most besides.
    for value_bytes in [0, 100, 3000] {
        for (what, versions, is_compacted) in
            [("new keys", 1, false), ("old versions", 10, false), ("compacted ones", 10, true)]
        {
            for is_in_order in [true, false] {
                let region = Region::new(&ALLOCATOR);
                let mut store = Store::new();
                for n in (0..KEYS / versions).flat_map(|n| (0..versions).map(move |_| n)) {
                    put(&mut store, if is_in_order { n } else { scattered(n) }, value_bytes);
                }
                if is_compacted {
                    let revision = store.revision().0;
                    store.apply(&Command::Compact(Compact { revision })).unwrap();
                    while store.sweep(usize::MAX) {}
                }
                let change = region.change();
                let held = (change.bytes_allocated - change.bytes_deallocated) as u64;
                let said = store.memory() + store.view().cache().usage().unwritten;
                assert!(
                    (held / 2..=held / 4 * 5).contains(&said),
                    "{what} with values of {value_bytes} bytes, in order {is_in_order}: {said}, not {held}"
                );
            }
        }
    }
}

#[test]
fn values_that_overflow_a_block_take_little_more_than_their_size() {
    let _alone = ALONE.lock();
    for sizes in [&[16_384][..], &[16_375], &[3000, 3000, 11_000], &[100, 40_000]] {
        let region = Region::new(&ALLOCATOR);
        let (mut store, mut payload) = (Store::new(), 0);
        for (n, &value_bytes) in (0..2000).zip(sizes.iter().cycle()) {
            put(&mut store, n, value_bytes);
            payload += value_bytes;
        }
        let change = region.change();
        let held = change.bytes_allocated - change.bytes_deallocated;
        assert!(held < payload / 10 * 11, "values of {sizes:?} bytes: {held} for {payload}");
    }
}

#[test]
fn keys_that_outlive_the_versions_around_them_count_their_blocks_and_pages() {
    let _alone = ALONE.lock();
    for (keys, overwrites) in [(4000, 64), (500, 1100)] {
        let region = Region::new(&ALLOCATOR);
        let mut store = Store::new();
        for n in 1..=keys {
            put(&mut store, n, 10);
            (0..overwrites).for_each(|_| put(&mut store, 0, 10));
            store.apply(&Command::Compact(Compact { revision: store.revision().0 })).unwrap();
            while store.sweep(usize::MAX) {}
        }
        let change = region.change();
        let (held, said) =
            ((change.bytes_allocated - change.bytes_deallocated) as u64, store.memory());
        assert!(
            (held / 5 * 3..=held).contains(&said),
            "{overwrites} overwrites: {said}, not {held}"
        );
    }
}
