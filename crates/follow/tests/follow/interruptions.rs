//! Injects each kind of fault at each interaction of a promotion.

use crate::faults::Fault;
use crate::operators::Order;
use crate::source::Release;
use crate::world::{Reached, World, ms, run, seeds};
use splitmix64::SplitMix64;
use std::rc::Rc;
use tokio::time::sleep;

#[test]
fn promotion_from_etcd_3_7_survives_a_fault_at_every_step() {
    interrupt_everywhere(Release::Etcd37);
}

#[test]
fn promotion_from_etcd_3_4_survives_a_fault_at_every_step() {
    interrupt_everywhere(Release::Etcd34);
}

#[test]
fn promotion_from_raft_kv_survives_a_fault_at_every_step() {
    interrupt_everywhere(Release::RaftKv);
}

fn interrupt_everywhere(release: Release) {
    let mut reached = Reached::default();
    for seed in seeds(1) {
        let mut random = SplitMix64::new(seed);
        // Member 0 leads, and member 1 promotes.
        for fault in World::faults_at(&[0, 1]) {
            let run_seed = random.next();
            for step in 0.. {
                let milliseconds = *random.pick(&[20, 600, 3500]);
                println!("{fault:?} for {milliseconds} ms at step {step}");
                let trap = (step, fault, milliseconds);
                if !run(run_seed, release, &mut reached, async |it| interrupt(it, trap).await) {
                    assert!(step > 30, "the trap counts the interactions of a promotion");
                    break;
                }
            }
        }
    }
    reached.require(&[
        "promoted in spite of the fault",
        "promotion is undone",
        "abort loses to the promotion",
        "late promotion is void",
        "fence arrives after its abort",
        "fence is lifted by hand",
        "refused write succeeds locally",
        "refused write succeeds at the source",
    ]);
}

/// Runs a promotion into a trap, and then completes it. Returns false if the trap was not reached.
async fn interrupt(world: &Rc<World>, trap: (u64, Fault, u64)) -> bool {
    world.write_at_source(8);
    world.start_follower();
    world.until_current().await;
    world.set_trap(trap, false);
    let promotion = world.order(1, Order::Promote);
    let client = world.start_client(100, false);
    // The requests that are in flight by then continue.
    sleep(ms(150)).await;
    client.abort();
    let result = promotion.await;
    let has_struck = world.trap.borrow().armed.is_none();
    assert!(has_struck || matches!(result, Ok(Ok(_))), "without a fault it succeeds: {result:?}");
    world.settle().await;
    if has_struck && world.follower().following().is_primary() {
        world.reach("promoted in spite of the fault");
    }
    world.complete().await;
    has_struck
}
