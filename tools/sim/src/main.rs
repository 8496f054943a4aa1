//! `sim`: runs whole clusters, from seeds. `docs/internals/testing.md` explains its output.

#![allow(clippy::disallowed_types, reason = "draws a fresh seed and measures the elapsed time")]

use clap::Parser;
use sim::{Fault, FoundFailure, Mark, Overrides, Plan, SECOND, Scenario, Summary};
use std::hash::{BuildHasher as _, RandomState};
use std::process::ExitCode;
use std::time::Duration;

/// The allocator of the `raft-kv` binary. With the system's, a run spends an eighth of its time there.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The command that starts this program, for the `repeat:` lines.
const COMMAND: &str = "cargo run --profile quick -p sim --";

/// The number of runs that is enough to reach the rarest mark.
const RUNS_FOR_MARKS: u64 = 15_000;

/// Runs whole clusters in simulated time, injects faults, and checks safety and liveness rules.
///
/// At a given commit, the same seed always produces the same run.
#[derive(Parser)]
struct Flags {
    /// Seed of the first run; each further run uses the next number [default: a random seed].
    #[arg(long)]
    seed: Option<u64>,
    /// Number of runs [default: 1 with only --seed, otherwise as many as fit in --minutes].
    #[arg(long)]
    runs: Option<u64>,
    /// Start no new run after this many minutes [default: 1 without --seed and --runs].
    #[arg(long)]
    minutes: Option<f64>,
    /// Run the seeds in seeds.txt, each of which failed in the past.
    #[arg(long, conflicts_with_all = ["seed", "runs", "minutes"])]
    regression_seeds: bool,
    /// Number of threads [default: one per core].
    #[arg(long)]
    threads: Option<usize>,
    /// Print every event of the run.
    #[arg(long, requires = "seed")]
    trace: bool,
    /// Search for a smaller version of a failing run that also fails.
    #[arg(long, requires = "seed")]
    shrink: bool,
    /// Comma-separated names of faults to disable.
    #[arg(long, value_delimiter = ',')]
    without: Vec<Fault>,
    /// Maximum number of clients.
    #[arg(long)]
    clients: Option<u32>,
    /// Stop injecting faults after this many simulated milliseconds.
    #[arg(long)]
    fault_ms: Option<u64>,
    /// Use longer runs, more faults, and more clients that send requests in bursts.
    #[arg(long)]
    heavy: bool,
    /// Give every run faults that last, as one in eight has by default.
    #[arg(long)]
    lasting: bool,
    /// Fail if any rare state (mark) was reached by no run. Continues beyond --minutes to find it.
    #[arg(long)]
    require_marks: bool,
}

fn main() -> ExitCode {
    let flags = Flags::parse();
    sim::catch_panics();
    let overrides = Overrides {
        without: flags.without.iter().copied().collect(),
        clients: flags.clients,
        fault_time: flags.fault_ms.map(|ms| ms * 1000),
        is_heavy: flags.heavy,
        is_lasting: flags.lasting,
    };
    if flags.regression_seeds {
        println!("commit {}, seeds of seeds.txt", commit());
        return run_regression_seeds();
    }
    let seed = flags.seed.unwrap_or_else(fresh_seed);
    println!("commit {} seed {seed}", commit());
    if flags.shrink {
        shrink(seed, &overrides)
    } else if flags.seed.is_some() && flags.runs.unwrap_or(1) == 1 && flags.minutes.is_none() {
        one(seed, &overrides, flags.trace)
    } else {
        many(&flags, seed, &overrides)
    }
}

/// Returns a random 48-bit seed. The standard library keys `RandomState` from the operating system.
fn fresh_seed() -> u64 {
    RandomState::new().hash_one(()) >> 16
}

/// Returns the commit of the current directory, followed by `+` if there are uncommitted changes.
fn commit() -> String {
    let git = |arguments: &[&str]| {
        let output = std::process::Command::new("git").args(arguments).output().ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    let Some(head) = git(&["rev-parse", "--short=12", "HEAD"]) else { return "unknown".into() };
    let changed = git(&["status", "--porcelain"]).is_some_and(|changes| !changes.is_empty());
    head + if changed { "+" } else { "" }
}

fn one(seed: u64, overrides: &Overrides, trace: bool) -> ExitCode {
    println!("{}", Scenario::of(seed, overrides));
    match sim::run(seed, overrides, trace) {
        Ok(report) => {
            report.trace.iter().for_each(|line| println!("{line}"));
            println!(
                "ok: {:.1} simulated seconds, {} steps, {} operations, {} deaths, digest {:016x}",
                report.totals.simulated as f64 / SECOND as f64,
                report.totals.steps,
                report.totals.operations,
                report.totals.deaths,
                report.digest.0
            );
            ExitCode::SUCCESS
        }
        Err(failure) => {
            failure.trace.iter().for_each(|line| println!("{line}"));
            report_found(&FoundFailure { seed, after: 1, failure }, overrides);
            ExitCode::FAILURE
        }
    }
}

fn shrink(seed: u64, overrides: &Overrides) -> ExitCode {
    let say = |overrides: &Overrides, failure: &sim::Failure| {
        println!("  fails at {} us with{overrides}: {}", failure.at, first_line(&failure.what));
    };
    let Some((overrides, failure)) = sim::shrink(seed, overrides, say) else {
        println!("the run does not fail");
        return ExitCode::SUCCESS;
    };
    println!("{}", Scenario::of(seed, &overrides));
    report_found(&FoundFailure { seed, after: 1, failure }, &overrides);
    ExitCode::FAILURE
}

fn run_regression_seeds() -> ExitCode {
    for kept in sim::regression_seeds() {
        match sim::run(kept.seed, &Overrides::default(), false) {
            Ok(_) => println!("ok {} ({})", kept.seed, kept.why),
            Err(failure) => {
                let found = FoundFailure { seed: kept.seed, after: 1, failure };
                report_found(&found, &Overrides::default());
                return ExitCode::FAILURE;
            }
        }
    }
    ExitCode::SUCCESS
}

fn many(flags: &Flags, first_seed: u64, overrides: &Overrides) -> ExitCode {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let minutes = flags.minutes.unwrap_or(if flags.runs.is_some() { 1e6 } else { 1.0 });
    let plan = Plan {
        first_seed,
        runs: flags.runs.unwrap_or(u64::MAX),
        time: Duration::from_secs_f64(minutes * 60.0),
        runs_for_marks: if flags.require_marks { RUNS_FOR_MARKS } else { 0 },
        threads: flags.threads.unwrap_or(cores),
        overrides: overrides.clone(),
    };
    let start = std::time::Instant::now();
    let (summary, found) =
        sim::run_many(&plan, |summary, elapsed| println!("{}", line(summary, elapsed)));
    if let Some(found) = found {
        report_found(&found, overrides);
        return ExitCode::FAILURE;
    }
    report(&summary, start.elapsed());
    let Summary { runs, undecided, .. } = summary;
    let require_marks = if flags.require_marks { " --require-marks" } else { "" };
    println!("\nrepeat: {COMMAND} --seed {first_seed} --runs {runs}{overrides}{require_marks}");
    // About one history in ten thousand is undecided. If many were, the checker would prove little.
    if undecided > 2 + runs / 1000 {
        println!("FAILED after {runs} runs: {undecided} histories undecided");
        return ExitCode::FAILURE;
    }
    let missing = summary.totals.marks.missing();
    if flags.require_marks && !missing.is_empty() {
        println!("FAILED after {runs} runs: marks never reached: {missing:?}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn line(summary: &Summary, elapsed: Duration) -> String {
    let seconds = elapsed.as_secs_f64().max(0.001);
    format!(
        "{seconds:6.1} s: {} runs, {:.0} per second; {:.1} simulated hours; {} operations, {} deaths",
        summary.runs,
        summary.runs as f64 / seconds,
        summary.totals.simulated as f64 / SECOND as f64 / 3600.0,
        summary.totals.operations,
        summary.totals.deaths
    )
}

fn report(summary: &Summary, elapsed: Duration) {
    println!("{}", line(summary, elapsed));
    println!("{} runs were executed twice, with identical results", summary.repeated);
    println!("{} histories left undecided by the linearizability checker", summary.undecided);
    println!("\nfaults injected:");
    for (fault, name) in Fault::ALL {
        println!("{:>12} {name}", summary.totals.faults.of(fault));
    }
    println!("\nruns that reached each mark:");
    for mark in Mark::ALL {
        println!("{:>12} {mark:?}", summary.totals.marks.of(mark));
    }
}

fn report_found(found: &FoundFailure, overrides: &Overrides) {
    let FoundFailure { seed, after, failure } = found;
    let times = if *after == 1 { "run" } else { "runs" };
    println!("FAILED seed={seed} after {after} {times}: {}", first_line(&failure.what));
    println!("at step {}, {} us, detected at {}", failure.step, failure.at, failure.place);
    for more in failure.what.lines().skip(1) {
        println!("{more}");
    }
    println!("repeat: {COMMAND} --seed {seed}{overrides}");
    println!("(add --trace to print every event, or --shrink to search for a smaller failing run)");
}

fn first_line(text: &str) -> &str {
    text.lines().next().unwrap_or_default()
}
