//! A few runs of clusters, as a test; `cargo run --profile quick -p sim -- --minutes 4` runs many more.
//!
//! `SIM_RUNS` is the number of runs, and `RAFT_KV_SEED` is the seed of the first one.

use sim::{Failure, Overrides, Report};
use splitmix64::{count_from_env, sized, test_seeds};

fn run(seed: u64) -> Report {
    sim::run(seed, &Overrides::default(), false)
        .unwrap_or_else(|failure| panic!("{}", message(seed, &failure)))
}

fn message(seed: u64, failure: &Failure) -> String {
    format!(
        "seed {seed}, step {}: {}\nrepeat: cargo run --profile quick -p sim -- --seed {seed}",
        failure.step, failure.what
    )
}

#[test]
fn runs_break_no_rule() {
    sim::catch_panics();
    let runs = count_from_env("SIM_RUNS", 250);
    let (mut operations, mut deaths) = (0, 0);
    for seed in test_seeds(runs) {
        let report = run(seed);
        operations += report.totals.operations;
        deaths += report.totals.deaths;
    }
    println!("{runs} runs: {operations} operations, {deaths} deaths");
    assert!(operations > 0, "something was done");
}

#[test]
fn seeds_that_failed_once_do_not_fail_again() {
    sim::catch_panics();
    for kept in sim::regression_seeds().step_by(sized(5, 1)) {
        run(kept.seed);
    }
}

#[test]
fn a_seed_is_the_same_run_every_time_byte_for_byte() {
    for seed in 3..=sized(3, 5) {
        let traced = || sim::run(seed, &Overrides::default(), true).unwrap();
        let (first, second) = (traced(), traced());
        assert!(first.trace == second.trace, "seed {seed} gives two traces");
        let silent = run(seed);
        assert_eq!(first.digest, silent.digest, "seed {seed}: who looks on changes nothing");
        assert!(!first.trace.is_empty());
    }
    assert_ne!(run(3).digest, run(4).digest);
}

#[test]
fn what_is_left_out_does_not_happen() {
    let seed = (0..).find(|seed| run(*seed).totals.deaths > 5).unwrap();
    let all: Vec<sim::Fault> = sim::Fault::ALL.iter().map(|(fault, _)| *fault).collect();
    let no_faults = Overrides { without: all.iter().copied().collect(), ..Overrides::default() };
    let report = sim::run(seed, &no_faults, false).unwrap();
    let happened = all.into_iter().find(|fault| report.totals.faults.of(*fault) > 0);
    assert_eq!(happened, None, "seed {seed} without faults");
    let short = Overrides { fault_time: Some(100_000), clients: Some(1), ..Overrides::default() };
    let report = sim::run(seed, &short, false).unwrap();
    assert!(report.totals.operations < run(seed).totals.operations);
}
