//! Makes the source differ from the follower, which must then be noticed.

use crate::faults::Fault;
use crate::machine::Operation;
use crate::operators::Order;
use crate::rules::keys;
use crate::source::{RELEASES, Release, rebuilt};
use crate::world::{Reached, World, ms, run, seeds};
use follow::Error;
use std::rc::Rc;
use std::sync::Arc;
use store::{Command, DeleteRange, Store};
use tokio::time::{sleep, timeout};

#[test]
fn verify_finds_a_restored_source() {
    simulate(async |world| {
        let backup = world.source.borrow().machine.store.copy();
        put_some(world, 3);
        world.until_current().await;
        if world.one_in(2) {
            world.compact_source(0);
            sleep(ms(1500)).await;
        }
        replace_store(world, backup);
        // The source ends before, at or after the follower's revision.
        put_some(world, world.below(6));
        require_difference(world).await;
    });
}

#[test]
fn verify_finds_a_changed_value() {
    simulate(async |world| {
        change_a_value(world);
        require_difference(world).await;
    });
}

#[test]
fn leader_finds_a_changed_value_without_verify() {
    simulate(async |world| {
        change_a_value(world);
        let is_found = || world.follower().following().difference().is_some();
        world.eventually("the difference is found", is_found).await;
    });
}

#[test]
fn promotion_takes_the_users_of_a_restored_etcd_with_the_same_auth_revision() {
    run(0, Release::Etcd37, &mut Reached::default(), async |world| {
        restore_with_other_users(world).await;
        world.complete().await;
        assert_same_users(world);
    });
}

#[test]
fn restored_source_that_compacts_reused_revisions_deletes_no_key() {
    // Entries without a revision hide a restore of etcd from the index, but not from the term.
    for (elections, idle_entries) in [(0, 0), (1, 50)] {
        for release in RELEASES {
            run(0, release, &mut Reached::default(), async |world| {
                let put = |key: &'static str| {
                    world.command_source(Command::Put(world.put(key.into())));
                };
                put_some(world, 3);
                let backup = world.source.borrow().machine.store.copy();
                put("lost");
                world.start_follower();
                world.until_current().await;
                (0..elections).for_each(|_| world.inject(Fault::SourceRestart, 100));
                sleep(ms(10_000)).await;
                replace_store(world, backup);
                for _ in 0..idle_entries {
                    world.execute_at_source(&world.request(Operation::Read)).unwrap();
                }
                ["new"; 3].into_iter().for_each(put);
                world.compact_source(0);
                sleep(ms(10_000)).await;
                let own = world.follower().committed.borrow();
                assert!(
                    keys(own.store.as_view(), 0).iter().any(|it| it.key == "lost"),
                    "{release:?}"
                );
                assert!(
                    own.following.difference().unwrap().contains("restored source"),
                    "{release:?}"
                );
            });
        }
    }
}

#[test]
fn stopped_standby_starts_only_if_its_restored_source_has_lost_nothing() {
    for (has_loss, new_puts) in [(true, 0), (true, 3), (false, 3)] {
        for release in RELEASES {
            run(0, release, &mut Reached::default(), async |world| {
                let put = |key: &'static str| {
                    world.command_source(Command::Put(world.put(key.into())));
                };
                let order = async |order| world.order(world.any_member(), order).await.unwrap();
                put_some(world, 3);
                let backup = world.source.borrow().machine.store.copy();
                if has_loss {
                    put("lost");
                }
                world.start_follower();
                world.until_current().await;
                sleep(ms(10_000)).await;
                order(Order::Stop).await.unwrap();
                replace_store(world, backup);
                (0..new_puts).for_each(|_| put("new"));
                world.compact_source(0);
                sleep(ms(10_000)).await;
                match order(Order::Start).await {
                    Err(Error::Difference(text)) if has_loss => {
                        assert!(text.contains("restart") && text.contains("--force"), "{text}");
                        order(Order::ForcedTakeOver).await.unwrap();
                        let own = world.follower().committed.borrow();
                        assert!(keys(own.store.as_view(), 0).iter().any(|it| it.key == "lost"));
                    }
                    Ok(_) if !has_loss => world.until_current().await,
                    other => panic!("{release:?}, {new_puts} puts: {other:?}"),
                }
            });
        }
    }
}

#[test]
fn keys_that_the_source_loses_without_a_sign_are_saved_in_spite_of_interruptions() {
    for release in RELEASES {
        run(0, release, &mut Reached::default(), async |world| {
            let put = |key: String| world.command_source(Command::Put(world.put(key.into())));
            put("kept".to_owned());
            let backup = world.source.borrow().machine.store.copy();
            // Their deletions take several entries.
            let lost = Vec::from_iter((10..40).map(|it| it.to_string().repeat(32 << 10)));
            lost.iter().cloned().for_each(put);
            world.start_follower();
            world.until_current().await;
            let (term, index, marks) = {
                let source = world.source.borrow();
                (source.term, source.index, source.marks.clone())
            };
            let users = Arc::clone(&world.source.borrow().machine.auth);
            replace_store(world, backup);
            {
                let mut source = world.source.borrow_mut();
                (source.term, source.index, source.marks) = (term, index, marks);
                source.machine.auth = users;
            }
            (0..40).for_each(|_| put("new".to_owned()));
            world.compact_source(0);
            let has_first = || {
                let own = world.follower().committed.borrow();
                keys(own.store.as_view(), 0).iter().any(|it| it.key == lost[0])
            };
            let deleted = timeout(ms(60_000), world.follower().until(|_| !has_first()));
            deleted.await.expect("nothing shows the loss");
            // This refuses the last entry, which has a put. The retry must keep the first file.
            world.inject(Fault::NoSpace, 600);
            world.until_current().await;
            let files = world.follower().saved.borrow();
            assert!(files.values().all(|saved| *saved == lost), "{release:?}");
            assert!(files.len() > 1, "{release:?}: the copy was interrupted");
        });
    }
}

#[test]
fn restored_source_with_a_deletion_at_the_standbys_revision_adds_no_event() {
    run(0, Release::RaftKv, &mut Reached::default(), async |world| {
        let put = |key: &'static str| world.command_source(Command::Put(world.put(key.into())));
        put("old");
        let backup = world.source.borrow().machine.store.copy();
        put("lost");
        world.start_follower();
        world.until_current().await;
        sleep(ms(10_000)).await;
        let revision = world.follower().committed.borrow().revision();
        replace_store(world, backup);
        let delete = DeleteRange { key: "old".into(), ..DeleteRange::default() };
        world.command_source(Command::DeleteRange(delete));
        put("new");
        sleep(ms(10_000)).await;
        assert_eq!(world.follower().committed.borrow().revision(), revision);
        assert!(world.follower().following().difference().is_some());
    });
}

#[test]
fn wiped_source_with_the_same_term_deletes_no_key_or_user() {
    run(0, Release::RaftKv, &mut Reached::default(), async |world| {
        let put = |key: &'static str| world.command_source(Command::Put(world.put(key.into())));
        let (empty, no_users, term) = {
            let source = world.source.borrow();
            (source.machine.store.copy(), source.machine.auth.clone(), source.term)
        };
        put("lost");
        world.execute_at_source(&world.request(Operation::AddUser)).unwrap();
        let users = world.source.borrow().machine.auth.to_etcd();
        world.start_follower();
        world.until_current().await;
        sleep(ms(10_000)).await;
        world.rules.borrow_mut().expects_difference = true;
        world.source.borrow_mut().restore(empty, no_users);
        world.source.borrow_mut().term = term;
        // As release 0.2.0, so that only the users show the wipe.
        world.source.borrow_mut().marks.clear();
        world.source_changed.notify_waiters();
        ["new"; 4].into_iter().for_each(put);
        world.compact_source(0);
        sleep(ms(10_000)).await;
        let own = world.follower().committed.borrow();
        assert!(keys(own.store.as_view(), 0).iter().any(|it| it.key == "lost"));
        assert!(own.auth.to_etcd() == users);
        assert!(own.following.difference().unwrap().contains("restored source"));
    });
}

#[test]
fn marks_outrank_the_term_as_the_sign_of_a_restore() {
    let cases =
        [(Some(true), 5000, false), (Some(false), 0, true), (None, 5000, true), (None, 1, false)];
    for (has_same_mark, terms, is_restore) in cases {
        run(0, Release::RaftKv, &mut Reached::default(), async |world| {
            world.command_source(Command::Put(world.put("gone".into())));
            world.start_follower();
            world.until_current().await;
            world.rules.borrow_mut().expects_difference = is_restore;
            world.inject(Fault::SourceRestart, 2000);
            sleep(ms(1000)).await;
            world.source.borrow_mut().term += terms;
            match has_same_mark {
                Some(true) => {}
                Some(false) => world.source.borrow_mut().marks[0].1 = u64::MAX,
                None => world.source.borrow_mut().marks.clear(),
            }
            let delete = DeleteRange { key: "gone".into(), ..DeleteRange::default() };
            world.command_source(Command::DeleteRange(delete));
            put_some(world, 3);
            world.compact_source(0);
            sleep(ms(20_000)).await;
            let own = world.follower().committed.borrow();
            let is_kept = keys(own.store.as_view(), 0).iter().any(|it| it.key == "gone");
            assert_eq!(is_kept, is_restore, "{has_same_mark:?}, {terms} terms");
        });
    }
}

#[test]
fn standby_takes_the_users_of_a_restored_source_with_the_same_auth_revision() {
    for release in [Release::Etcd37, Release::RaftKv] {
        run(0, release, &mut Reached::default(), async |world| {
            restore_with_other_users(world).await;
            assert_same_users(world);
        });
    }
}

#[test]
fn promotion_passes_the_raised_revision_of_a_source_that_it_has_not_seen() {
    run(0, Release::RaftKv, &mut Reached::default(), async |world| {
        put_some(world, 1);
        world.start_follower();
        world.until_current().await;
        world.order(0, Order::Stop).await.unwrap().unwrap();
        let backup = world.source.borrow().machine.store.copy();
        replace_store(world, backup.bumped(1_000_000_000).unwrap());
        put_some(world, 3);
        world.inject(Fault::SourceRestart, 30_000);
        world.order(0, Order::ForcedTakeOver).await.unwrap().unwrap();
        let own = world.follower().committed.borrow().revision();
        assert!(own > world.source.borrow().machine.revision());
    });
}

/// Gives the source of a current follower other users, with the same keys and auth revision.
async fn restore_with_other_users(world: &Rc<World>) {
    let add_user = || world.execute_at_source(&world.request(Operation::AddUser)).unwrap();
    let earlier = world.source.borrow().machine.auth.clone();
    put_some(world, 1);
    add_user();
    world.start_follower();
    world.until_current().await;
    let store = world.source.borrow().machine.store.copy();
    world.source.borrow_mut().restore(store, earlier);
    world.source_changed.notify_waiters();
    add_user();
    // Long enough for a new session, which verifies the keys.
    sleep(ms(20_000)).await;
}

fn assert_same_users(world: &World) {
    let users = world.follower().committed.borrow().auth.to_etcd();
    assert!(users == world.source.borrow().machine.auth.to_etcd());
}

/// Runs a scenario that begins with a current follower.
fn simulate(scenario: impl AsyncFn(&Rc<World>)) {
    for seed in seeds(15) {
        run(seed, RELEASES[(seed % 3) as usize], &mut Reached::default(), async |world| {
            world.write_at_source(20);
            put_some(world, 1);
            if world.one_in(2) {
                world.compact_source(world.below(5));
            }
            world.start_follower();
            world.until_current().await;
            scenario(world).await;
        });
    }
}

fn put_some(world: &World, count: u64) {
    for _ in 0..count {
        let put = Command::Put(world.put(format!("k{}", world.below(8)).into()));
        world.command_source(put);
    }
}

fn change_a_value(world: &World) {
    let view = world.source.borrow().machine.store.view();
    let live = keys(&view, 0);
    let victim = &live[world.below(live.len() as u64) as usize];
    let changed = rebuilt(&view, |version| {
        if (version.key, version.mod_revision) == (&victim.key[..], victim.mod_revision.0) {
            version.value.to_mut()[0] ^= 1;
        }
        true
    });
    replace_store(world, changed);
}

/// Gives the source other data, with the same cluster id and users.
pub fn replace_store(world: &World, store: Store) {
    world.rules.borrow_mut().expects_difference = true;
    let auth = world.source.borrow().machine.auth.clone();
    world.source.borrow_mut().restore(store, auth);
    world.source_changed.notify_waiters();
}

/// Requires that the first verification finds the difference, and that it prevents a promotion.
async fn require_difference(world: &Rc<World>) {
    sleep(ms(world.pick(&[0, 0, 60, 4000]))).await;
    for order in [Order::Verify, Order::Promote] {
        let result = world.order(world.any_member(), order).await.unwrap();
        assert!(matches!(result, Err(Error::Difference(_))), "{order:?}: {result:?}");
    }
}
