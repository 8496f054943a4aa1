//! Random drills on a cluster with all features on. A seed draws settings, faults and the manual's
//! procedures; the drill checks the data, and compares every health signal with the injected truth.
//! See "Drills" in `docs/internals/testing.md`.
//!
//! | variable | meaning |
//! |---|---|
//! | `RAFT_KV_SEED` | the first seed; it repeats the choices, but not the timing |
//! | `RAFT_KV_DRILLS` | number of consecutive seeds, 1 |
//! | `RAFT_KV_DRILLS_AT_ONCE` | number of seeds that run concurrently, 1 |
//! | `RAFT_KV_DRILL_ROUNDS` | the kinds of rounds that run, `mixed,slow,unreadable` |
//! | `RAFT_KV_DRILL_SLACK` | seconds added to each documented time, for a busy machine, 5 |
//! | `RAFT_KV_BINARY` | the program of members and commands, instead of this build's |

mod certificates;
mod commands;
mod data;
mod disasters;
mod drill;
mod faults;
mod gates;
mod idle_stall;
mod journal;
mod load;
mod locks;
mod observation;
mod procedures;
mod rounds;
mod settings;
mod signals;
mod site;
mod slow_disks;
mod truth;
mod unreadable_files;

use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use tokio::task::LocalSet;

use crate::support::{block_on, count_from_env, print_note, repeat, seed};

#[test]
#[ignore = "needs root, network namespaces, loop devices, and the tools of `.ci/nightly drills`"]
fn random_drills_lose_no_data_and_show_true_signals() {
    let (first, count) = (seed("drills"), count_from_env("RAFT_KV_DRILLS", 1));
    let seeds = Mutex::new((0..count).map(|n| first.wrapping_add(n)));
    let next_seed = || seeds.lock().unwrap().next();
    let outcomes: Vec<Outcome> = thread::scope(|scope| {
        let work = || std::iter::from_fn(next_seed).map(run).collect::<Vec<_>>();
        let at_once = count_from_env("RAFT_KV_DRILLS_AT_ONCE", 1);
        let workers: Vec<_> = (0..at_once).map(|_| scope.spawn(work)).collect();
        workers.into_iter().flat_map(|worker| worker.join().unwrap()).collect()
    });
    let total: Duration = outcomes.iter().map(|outcome| outcome.duration).sum();
    print_note(format!("drills: {} seeds, {} s in all", outcomes.len(), total.as_secs()));
    let failed = outcomes.iter().filter(|outcome| !outcome.has_passed);
    let commands: Vec<String> = failed.map(|outcome| repeat("drills", outcome.seed)).collect();
    assert!(commands.is_empty(), "drills failed; repeat them with:\n{}", commands.join("\n"));
}

struct Outcome {
    seed: u64,
    has_passed: bool,
    duration: Duration,
}

/// Runs one drill. It gets a new thread, because it moves that thread into its own network.
fn run(seed: u64) -> Outcome {
    let start = Instant::now();
    let thread = thread::Builder::new().name(format!("drill {seed}"));
    let drill = thread.spawn(move || block_on(LocalSet::new().run_until(rounds::run(seed))));
    let result = drill.unwrap().join();
    let duration = start.elapsed();
    let verdict = match &result {
        Ok(()) => "passed".to_owned(),
        Err(panic) => format!("FAILED: {}", panic.downcast_ref::<String>().map_or("", |it| it)),
    };
    print_note(format!("drill {seed}, after {} s: {verdict}", duration.as_secs()));
    Outcome { seed, has_passed: result.is_ok(), duration }
}
