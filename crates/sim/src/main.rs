//! `sim`: runs whole clusters, from seeds. `docs/internals/testing.md` explains its output.

#![allow(clippy::disallowed_types, reason = "says how long it all took")]

use clap::Parser;
use sim::{Fault, FoundFailure, Mark, Overrides, Plan, SECOND, Scenario, Summary};
use std::process::ExitCode;
use std::time::Duration;

/// Runs whole clusters in simulated time, with faults, and checks everything they do.
///
/// Without a seed the seeds are those of the commit: other ones with each commit.
#[derive(Parser)]
struct Flags {
    /// The seed of the first run; those of further runs follow it.
    #[arg(long)]
    seed: Option<u64>,
    /// Number of runs [default: one, if a seed is given, or as many as fit the minutes].
    #[arg(long)]
    runs: Option<u64>,
    /// Minutes after which no run begins.
    #[arg(long)]
    minutes: Option<f64>,
    /// Runs all seeds that ever failed.
    #[arg(long, conflicts_with_all = ["seed", "runs", "minutes"])]
    regression_seeds: bool,
    /// Threads [default: all cores].
    #[arg(long)]
    threads: Option<usize>,
    /// Prints everything that happens in the run.
    #[arg(long, requires = "seed")]
    trace: bool,
    /// Shrinks a run that fails: looks for a smaller one that fails, too.
    #[arg(long, requires = "seed")]
    shrink: bool,
    /// Faults that do not happen, by name, separated by commas.
    #[arg(long, value_delimiter = ',')]
    without: Vec<Fault>,
    /// Largest number of clients.
    #[arg(long)]
    clients: Option<u32>,
    /// Simulated milliseconds after which no fault happens any more.
    #[arg(long)]
    fault_ms: Option<u64>,
    /// Longer runs with more faults, and more clients that act in bursts.
    #[arg(long)]
    heavy: bool,
    /// Fails if a rare state was not reached in any run.
    #[arg(long)]
    require_marks: bool,
}

fn main() -> ExitCode {
    let flags = Flags::parse();
    let commit = commit();
    sim::catch_panics();
    match flags.seed {
        Some(seed) => println!("commit {commit} seed {seed}"),
        None => println!("commit {commit} seeds of the commit"),
    }
    let overrides = Overrides {
        without: flags.without.iter().copied().collect(),
        clients: flags.clients,
        fault_time: flags.fault_ms.map(|ms| ms * 1000),
        is_heavy: flags.heavy,
    };
    match flags.seed {
        _ if flags.regression_seeds => run_regression_seeds(),
        Some(seed) if flags.shrink => shrink(seed, &overrides),
        Some(seed) if flags.runs.unwrap_or(1) == 1 && flags.minutes.is_none() => {
            one(seed, &overrides, flags.trace)
        }
        _ => many(&flags, overrides, &commit),
    }
}

/// Returns the commit this was built from, as far as the current directory tells; `+` if there are
/// changes.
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

/// Seeds that failed once must not fail again.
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

fn many(flags: &Flags, overrides: Overrides, commit: &str) -> ExitCode {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let base = flags.seed;
    let commit = commit.to_owned();
    let minutes = flags.minutes.unwrap_or(if flags.runs.is_some() { 1e6 } else { 1.0 });
    let plan = Plan {
        seed: Box::new(move |number| match base {
            Some(base) => base.wrapping_add(number),
            None => seed_of_commit(&commit, number),
        }),
        runs: flags.runs.unwrap_or(u64::MAX),
        time: Duration::from_secs_f64(minutes * 60.0),
        threads: flags.threads.unwrap_or(cores),
        overrides: overrides.clone(),
    };
    let start = std::time::Instant::now();
    let (summary, found) =
        sim::run_many(&plan, |summary, elapsed| println!("{}", line(summary, elapsed)));
    if let Some(found) = found {
        report_found(&found, &overrides);
        return ExitCode::FAILURE;
    }
    report(&summary, start.elapsed());
    // It gives up once in some ten thousand runs. If it did so often, it would check nothing.
    if summary.undecided > 2 + summary.runs / 1000 {
        println!("FAILED after {} runs: {} histories undecided", summary.runs, summary.undecided);
        return ExitCode::FAILURE;
    }
    let missing = summary.totals.marks.missing();
    if flags.require_marks && !missing.is_empty() {
        println!("FAILED after {} runs: never reached: {missing:?}", summary.runs);
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

/// Returns the n-th seed of a commit.
fn seed_of_commit(commit: &str, number: u64) -> u64 {
    sim::Digest::default().bytes(commit.as_bytes()).word(number).0 >> 16
}

fn line(summary: &Summary, elapsed: Duration) -> String {
    let seconds = elapsed.as_secs_f64().max(0.001);
    format!(
        "{seconds:6.1} s: {} runs, {:.0} a second; {:.1} simulated hours; {} operations, {} deaths",
        summary.runs,
        summary.runs as f64 / seconds,
        summary.totals.simulated as f64 / SECOND as f64 / 3600.0,
        summary.totals.operations,
        summary.totals.deaths
    )
}

fn report(summary: &Summary, elapsed: Duration) {
    println!("{}", line(summary, elapsed));
    println!("{} runs repeated, each the same byte for byte", summary.repeated);
    println!("{} histories on which the checker gave up", summary.undecided);
    println!("\nfaults:");
    for (fault, name) in Fault::ALL {
        println!("{:>12} {name}", summary.totals.faults.of(fault));
    }
    println!("\nruns that reached:");
    for mark in Mark::ALL {
        println!("{:>12} {mark:?}", summary.totals.marks.of(mark));
    }
}

fn report_found(found: &FoundFailure, overrides: &Overrides) {
    let FoundFailure { seed, after, failure } = found;
    let times = if *after == 1 { "run" } else { "runs" };
    println!("FAILED seed={seed} after {after} {times}: {}", first_line(&failure.what));
    println!("at step {}, {} us, noticed at {}", failure.step, failure.at, failure.place);
    for more in failure.what.lines().skip(1) {
        println!("{more}");
    }
    println!("repeat: cargo run --profile quick -p sim -- --seed {seed}{overrides}");
    println!("(--trace prints what happened, --shrink looks for a smaller run)");
}

fn first_line(text: &str) -> &str {
    text.lines().next().unwrap_or_default()
}
