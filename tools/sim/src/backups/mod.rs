//! A fourth, small simulation, in which an operator restores one backup repeatedly.
//!
//! Each time, a majority of the old members is gone. The restore runs on any of the machines and in any
//! order, beside crashes, partitions, the remains of earlier restores, and clocks that differ by less
//! than the time between two restores. The rules are:
//!
//! - of all clusters, at most one accepts writes between two restores, and never again afterwards;
//! - every revision of that cluster is above those that earlier clusters have served;
//! - no lease expires before its cluster serves;
//! - if nothing is left of earlier clusters, one cluster serves once the network has healed.

mod world;

use crate::marks::{Mark, Marks};
use crate::rng::{Rng, RngStream};
use crate::trace::Trace;
use world::World;

/// Runs the scenario of this seed; three seeds in four have none.
///
/// # Panics
/// If a rule is broken.
pub(crate) fn run(seed: u64, marks: &mut Marks, trace: &mut Trace) {
    let mut rng = Rng::new(seed, RngStream::Restores).fork(2);
    if rng.one_in(4) {
        marks.sometimes(Mark::RestoredMemberYields, restore_repeatedly(rng, trace));
    }
}

/// Returns whether a restored member has joined another.
fn restore_repeatedly(rng: Rng, trace: &mut Trace) -> bool {
    let mut world = World::new(rng, trace);
    for _ in 0..4 {
        world.lose_majority();
        operate(&mut world);
    }
    world.lose_all();
    operate(&mut world);
    world.check_recovery();
    world.has_yielded
}

/// Does the steps of one restore, with faults between them.
fn operate(world: &mut World<'_>) {
    for _ in 0..3 * world.size() {
        let place = world.rng.below(world.size() as u64) as usize;
        match world.rng.below(8) {
            0..=2 => world.restore(place),
            3 => world.stop(place),
            4 => world.partition(),
            _ => {}
        }
        for place in 0..world.size() {
            if world.rng.one_in(3) {
                world.start(place);
            }
        }
        let ticks = world.rng.pick(&[0, 1, 5, 25]);
        world.run(ticks);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_cluster_serves_and_reuses_no_revision() {
        let has_yielded = |seed: &u64| {
            println!("seed {seed}");
            restore_repeatedly(Rng::new(*seed, RngStream::Restores), &mut Trace::new(false))
        };
        let seeds = splitmix64::test_seeds(splitmix64::count_from_env("SIM_RUNS", 250));
        assert!(seeds.filter(has_yielded).count() > 0);
    }
}
