//! Runs in which a seed chooses the source's release, the faults and the operators' commands.

use crate::connection::Route;
use crate::faults::Fault;
use crate::operators::Order;
use crate::source::RELEASES;
use crate::world::{Reached, World, ms, run, seeds};
use std::rc::Rc;
use tokio::time::sleep;

const EPISODES: usize = 25;

#[test]
fn random_faults_break_no_rule() {
    let mut reached = Reached::default();
    seeds(60).for_each(|seed| simulate(seed, &mut reached));
    reached.require(&[
        "partial events",
        "stale batch is void",
        "copied again",
        "copy interrupted",
        "watch omits a deletion",
        "verified",
        "promoted",
        "promotion is undone",
        "change of users undoes a promotion",
        "fence is lifted by hand",
        "taken over",
        "resumed",
    ]);
}

#[test]
fn seed_determines_the_run() {
    let [mut one, mut other] = [Reached::default(), Reached::default()];
    simulate(7, &mut one);
    simulate(7, &mut other);
    assert_eq!(one, other);
}

fn simulate(seed: u64, reached: &mut Reached) {
    run(seed, RELEASES[(seed % 3) as usize], reached, async |world| {
        world.long_values.set(world.pick(&[0, 0, 0, 6]));
        world.route.set(world.pick(&[
            Route::Direct,
            Route::Direct,
            Route::RoundRobin(0),
            Route::Random,
        ]));
        world.write_at_source(world.pick(&[0, 5, 30]));
        if world.one_in(2) {
            world.compact_source(world.below(3));
        }
        world.start_follower();
        let clients = [(); 2].map(|()| world.start_client(world.pick(&[300, 2000]), true));
        for _ in 0..EPISODES {
            world.mishap_percent.set(world.pick(&[0, 0, 0, 2, 10]));
            episode(world).await;
            sleep(ms(world.below(world.pick(&[20, 1500, 3000])))).await;
        }
        clients.iter().for_each(|client| client.abort());
        world.settle().await;
        world.complete().await;
    });
}

async fn episode(world: &Rc<World>) {
    let (following, member) = (world.follower().following(), world.any_member());
    let fault = world.pick(&World::faults_at(&[world.any_member()]));
    if following.is_primary() && following.source != 0 && world.one_in(2) {
        world.go_back();
    }
    if world.follower().following().is_fenced() {
        let _ = world.order(member, Order::Resume).await;
        return;
    }
    if world.one_in(4) {
        world.inject(Fault::SourceLag(world.any_member()), world.fault_duration());
    }
    match world.below(16) {
        0..4 => world.inject(fault, world.fault_duration()),
        4..6 => world.compact_source(world.pick(&[0, 0, 1, 5])),
        6..9 => outage(world).await,
        9..11 => drop(world.order(member, world.pick(&[Order::Verify, Order::DryRun]))),
        11 => drop(world.order(member, world.pick(&[Order::Resume, Order::TakeOver]))),
        12 if world.one_in(2) => {
            world.inject(Fault::SourceRestart, 6000);
            drop(world.order(member, Order::TakeOver));
        }
        _ => {
            world.set_trap((world.below(20), fault, world.fault_duration()), true);
            drop(world.order(member, Order::Promote));
            if world.one_in(4) {
                drop(world.order(world.any_member(), Order::Promote));
            }
            cutover_traffic(world).await;
        }
    }
}

/// Lets the source compact past the follower, and perhaps interrupts the copy that this forces.
async fn outage(world: &Rc<World>) {
    world.inject(Fault::SourceRestart, 100);
    world.long_values.set(world.pick(&[0, 0, 0, 0, 0, 4]));
    world.write_at_source(world.below(12));
    world.compact_source(world.pick(&[0, 0, 1, 3]));
    if world.one_in(2) && world.until_partial(ms(3000)).await {
        let leader = world.follower().leader().unwrap_or_default();
        let faults = [Fault::Crash(leader), Fault::Isolation(leader), Fault::LeaderChange];
        world.inject(world.pick(&faults), 500);
        if world.one_in(6) {
            world.inject(Fault::SourceRestart, 6000);
            drop(world.order(world.any_member(), Order::TakeOver));
        }
        world.write_at_source(world.below(4));
        if world.one_in(2) {
            world.compact_source(world.pick(&[0, 1]));
        }
    }
}

/// Sends many requests during a promotion, which takes less time than a client's usual pause.
async fn cutover_traffic(world: &Rc<World>) {
    let client = world.start_client(40, world.one_in(2));
    sleep(ms(250)).await;
    client.abort();
}
