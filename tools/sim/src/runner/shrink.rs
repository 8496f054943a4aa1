//! Makes a failing run smaller: fewer kinds of faults, fewer clients, a shorter time of faults.

use crate::failure::Failure;
use crate::runner::run::run;
use crate::scenario::{Overrides, SECOND, Scenario};

/// Leaves out whatever a failure does not need. `say` hears of each step. `None` if the run does not
/// fail.
pub fn shrink(
    seed: u64,
    overrides: &Overrides,
    say: impl Fn(&Overrides, &Failure),
) -> Option<(Overrides, Box<Failure>)> {
    let failure = run(seed, overrides, false).err()?;
    let mut best = (overrides.clone(), failure);
    loop {
        let smaller = candidates(seed, &best.0, best.1.at).into_iter().find_map(|overrides| {
            let failure = run(seed, &overrides, false).err()?;
            Some((overrides, failure))
        });
        match smaller {
            Some(smaller) => best = smaller,
            None => return Some(best),
        }
        say(&best.0, &best.1);
    }
}

/// Everything that is a little smaller, boldest first.
fn candidates(seed: u64, overrides: &Overrides, failed_at: u64) -> Vec<Overrides> {
    let scenario = Scenario::of(seed, overrides);
    let mut smaller = Vec::new();
    for fault_time in [failed_at, scenario.fault_time / 2, scenario.fault_time * 9 / 10] {
        if fault_time < scenario.fault_time && fault_time > SECOND / 100 {
            smaller.push(Overrides { fault_time: Some(fault_time), ..overrides.clone() });
        }
    }
    for fault in scenario.faults() {
        let mut without = overrides.without.clone();
        without.insert(fault);
        smaller.push(Overrides { without, ..overrides.clone() });
    }
    let clients = scenario.load.clients;
    for fewer in [1, clients / 2, clients.saturating_sub(1)] {
        if fewer > 0 && fewer < clients {
            smaller.push(Overrides { clients: Some(fewer), ..overrides.clone() });
        }
    }
    smaller
}
