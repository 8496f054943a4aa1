//! Promotes without the source in the middle of a second copy.

use crate::faults::Fault;
use crate::operators::Order;
use crate::source::RELEASES;
use crate::world::{Reached, World, run, seeds};
use std::cell::Cell;
use std::time::Duration;
use store::{Command, Op, Txn};
use tokio::time::timeout;

#[test]
fn takeover_during_a_second_copy_keeps_the_last_whole_state() {
    let mut reached = Reached::default();
    for seed in seeds(20) {
        run(seed, RELEASES[(seed % 3) as usize], &mut reached, async |world| {
            world.write_at_source(20);
            world.start_follower();
            world.until_current().await;
            world.inject(Fault::SourceRestart, 100);
            world.long_values.set(world.pick(&[0, 4, 10]));
            world.write_at_source(20);
            let is_large = seed % 20 == 1;
            if is_large {
                write_many_keys(world);
            }
            world.compact_source(world.below(3));
            world.write_at_source(world.below(10));
            let (entries, keys_min) = if is_large { (1, 5000) } else { (1 + world.below(3), 0) };
            until_copied(world, entries, keys_min).await;
            world.inject(Fault::SourceRestart, 30_000);
            world.inject(Fault::LeaderChange, 0);
            world.order(world.any_member(), Order::TakeOver).await.unwrap().unwrap();
            world.complete().await;
            // The undone changes must not reappear in a snapshot.
            world.go_back();
            world.inject(Fault::SourceRestart, 0);
            world.order(world.any_member(), Order::Resume).await.unwrap().unwrap();
            world.write_at_source(10);
            world.until_current().await;
            world.complete().await;
        });
    }
    reached.require(&["takeover during a second copy", "takeover needs several entries"]);
}

#[test]
fn fence_for_the_lost_source_that_arrives_after_following_resumed_is_lifted() {
    for seed in seeds(3) {
        run(seed, RELEASES[(seed % 3) as usize], &mut Reached::default(), async |world| {
            world.start_follower();
            world.until_current().await;
            world.inject(Fault::SourceRestart, 30_000);
            world.order(world.any_member(), Order::TakeOver).await.unwrap().unwrap();
            let fence = world.follower().following().next_attempt();
            world.go_back();
            world.inject(Fault::SourceRestart, 0);
            world.order(world.any_member(), Order::Resume).await.unwrap().unwrap();
            world.set_fence(fence, true);
            world.settle().await;
            assert!(world.source.borrow().fences().is_empty());
        });
    }
}

/// Waits until the second copy has so many entries and keys, or until the follower is current.
async fn until_copied(world: &World, entries_min: u64, keys_min: u64) {
    let (entries, last) = (Cell::new(0), world.source.borrow().machine.revision());
    let copied = world.follower().until(|following| {
        let own = world.follower().committed.borrow();
        entries.set(entries.get() + u64::from(following.partial().is_some()));
        entries.get() >= entries_min && own.store.as_view().keys() >= keys_min
            || following.partial().is_none() && own.revision() == last
    });
    timeout(Duration::from_secs(60), copied).await.expect("the follower copies the source");
}

/// Writes more changes than one entry undoes.
fn write_many_keys(world: &World) {
    let puts = (0..9000).map(|n| Op::Put(world.put(format!("many{n}").into()))).collect::<Vec<_>>();
    for success in puts.chunks(100).map(<[Op]>::to_vec) {
        let txn = Command::Txn(Txn { success, ..Txn::default() });
        world.command_source(txn);
    }
}
