//! Follows and promotes through a balancer of single calls, while a member of the source lags.

use crate::cluster::MEMBERS;
use crate::connection::Route;
use crate::faults::Fault;
use crate::machine::Operation;
use crate::operators::Order;
use crate::source::{RELEASES, Release};
use crate::world::{Reached, World, ms, run, seeds};
use std::rc::Rc;
use store::{Command, LeaseGrant, LeaseId};
use tokio::time::sleep;

const LAG_LAST_MEMBER: Fault = Fault::SourceLag(MEMBERS - 1);

#[test]
fn promotion_through_a_balancer_keeps_all_leases_and_users() {
    for seed in seeds(30) {
        simulate(seed, RELEASES[(seed % 3) as usize], async |world| {
            world.route.set(world.pick(&[Route::Random, Route::RoundRobin(world.any_member())]));
            // The member that serves a linearizable read catches up.
            (0..MEMBERS).for_each(|member| world.inject(Fault::SourceLag(member), 60_000));
            grant(world, 7);
            let user = world.request(Operation::AddUser);
            let revision = world.execute_at_source(&user).unwrap();
            world.check_acknowledgement(&user, revision, Default::default());
            // The rules of every promotion compare the leases and the users.
            world.complete().await;
        });
    }
}

#[test]
fn promotion_is_refused_if_leases_are_listed_by_a_member_that_serves_no_reads() {
    simulate(1, Release::Etcd37, async |world| {
        world.route.set(Route::Pinned("LeaseLeases"));
        world.inject(LAG_LAST_MEMBER, 60_000);
        grant(world, 7);
        world.order(1, Order::Verify).await.unwrap().unwrap();
        for order in [Order::Promote, Order::DryRun] {
            let refusal = world.order(1, order).await.unwrap().unwrap_err();
            assert!(refusal.to_string().contains("balancer"), "{refusal}");
        }
        assert_eq!(world.follower().following().attempts, 0, "the source was not fenced");
    });
}

#[test]
fn lease_stays_if_only_a_lagging_member_lacks_it() {
    simulate(1, Release::Etcd37, async |world| {
        world.route.set(Route::Pinned("Snapshot"));
        world.inject(LAG_LAST_MEMBER, 60_000);
        grant(world, 7);
        let has_lease = || world.follower().committed.borrow().store.lease(LeaseId(7)).is_some();
        world.eventually("the lease is copied", has_lease).await;
        world.route.set(Route::Pinned("LeaseLeases"));
        sleep(ms(5000)).await;
        assert!(has_lease());
    });
}

#[test]
fn verify_refuses_a_snapshot_that_lacks_earlier_keys_or_users() {
    for adds_user in [false, true] {
        simulate(1, Release::Etcd37, async |world| {
            world.route.set(Route::Pinned("Snapshot"));
            world.inject(LAG_LAST_MEMBER, 60_000);
            let put = Operation::Write(Command::Put(world.put("late".into())));
            let request = world.request(if adds_user { Operation::AddUser } else { put });
            world.execute_at_source(&request).unwrap();
            let refusal = world.order(1, Order::Verify).await.unwrap().unwrap_err();
            assert!(refusal.to_string().contains("balancer"), "{refusal}");
        });
    }
}

/// Runs a scenario that begins with a current follower.
fn simulate(seed: u64, release: Release, scenario: impl AsyncFnOnce(&Rc<World>)) {
    run(seed, release, &mut Reached::default(), async |world| {
        world.write_at_source(10);
        world.start_follower();
        world.until_current().await;
        scenario(world).await;
    });
}

fn grant(world: &World, id: i64) {
    world.command_source(Command::LeaseGrant(LeaseGrant { id: LeaseId(id), ttl: 600 }));
}
