//! Many runs, on all cores.

#![allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "runs are spread over threads, until the time is up"
)]

use crate::failure::Failure;
use crate::runner::run::{Report, run};
use crate::runner::totals::Totals;
use crate::scenario::Overrides;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// One in so many seeds is run twice: both runs must be the same.
const TWICE_ONE_IN: u64 = 50;

/// The seeds to run, and limits.
pub struct Plan {
    /// The seed of the first run. Each further run uses the next number.
    pub first_seed: u64,
    /// The most runs.
    pub runs: u64,
    /// The time after which no run begins.
    pub time: Duration,
    /// While a mark is missing, runs continue beyond `time` until there are this many.
    pub runs_for_marks: u64,
    /// Threads.
    pub threads: usize,
    /// Changes to all scenarios.
    pub overrides: Overrides,
}

/// Totals of many runs.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// The number of runs.
    pub runs: u64,
    /// Runs that were repeated, and were the same.
    pub repeated: u64,
    /// Runs whose clients' history the checker gave up on.
    pub undecided: u64,
    /// Sums of their counts.
    pub totals: Totals,
}

/// A run that broke a rule, and how many runs there had been.
pub struct FoundFailure {
    /// The seed.
    pub seed: u64,
    /// Runs, this one included.
    pub after: u64,
    /// The failure.
    pub failure: Box<Failure>,
}

struct Shared<'a> {
    plan: &'a Plan,
    next: AtomicU64,
    stop: AtomicBool,
    start: Instant,
    /// Taken after each run, for a moment.
    summary: Mutex<(Summary, Option<FoundFailure>)>,
}

/// Runs until the plan is done or a rule is broken. `progress` hears of it about once in five
/// seconds.
pub fn run_many(
    plan: &Plan,
    progress: impl Fn(&Summary, Duration),
) -> (Summary, Option<FoundFailure>) {
    let shared = Shared {
        plan,
        next: AtomicU64::new(0),
        stop: AtomicBool::new(false),
        start: Instant::now(),
        summary: Mutex::default(),
    };
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..plan.threads).map(|_| scope.spawn(|| work(&shared))).collect();
        let mut next = Duration::from_secs(5);
        while workers.iter().any(|worker| !worker.is_finished()) {
            std::thread::sleep(Duration::from_millis(20));
            if shared.start.elapsed() > next {
                next += Duration::from_secs(5);
                progress(&shared.lock().0, shared.start.elapsed());
            }
        }
    });
    shared.summary.into_inner().unwrap_or_else(std::sync::PoisonError::into_inner)
}

impl Shared<'_> {
    fn lock(&self) -> std::sync::MutexGuard<'_, (Summary, Option<FoundFailure>)> {
        self.summary.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    fn has_time(&self) -> bool {
        let needs_marks = |summary: &Summary| {
            summary.runs < self.plan.runs_for_marks && !summary.totals.marks.missing().is_empty()
        };
        self.start.elapsed() < self.plan.time || needs_marks(&self.lock().0)
    }
}

fn work(shared: &Shared<'_>) {
    while !shared.stop.load(Ordering::Relaxed) && shared.has_time() {
        let number = shared.next.fetch_add(1, Ordering::Relaxed);
        if number >= shared.plan.runs {
            return;
        }
        let seed = shared.plan.first_seed.wrapping_add(number);
        let twice = number % TWICE_ONE_IN == TWICE_ONE_IN - 1;
        let result = run_checked(seed, &shared.plan.overrides, twice);
        let (summary, found) = &mut *shared.lock();
        summary.runs += 1;
        match result {
            Ok(report) => summary.add(&report, twice),
            Err(failure) => {
                shared.stop.store(true, Ordering::Relaxed);
                let after = summary.runs;
                found.get_or_insert(FoundFailure { seed, after, failure });
            }
        }
    }
}

/// Runs a seed, and a second time if the two are to be compared.
fn run_checked(seed: u64, overrides: &Overrides, twice: bool) -> Result<Report, Box<Failure>> {
    let report = run(seed, overrides, false)?;
    if twice {
        let again = run(seed, overrides, false)?;
        if again.digest != report.digest {
            return Err(Box::new(Failure {
                step: again.totals.steps,
                at: again.totals.simulated,
                what: format!(
                    "the same seed gave two runs: {} and {}",
                    report.digest.0, again.digest.0
                ),
                place: String::new(),
                trace: Vec::new(),
            }));
        }
    }
    Ok(report)
}

impl Summary {
    fn add(&mut self, report: &Report, repeated: bool) {
        self.repeated += u64::from(repeated);
        self.undecided += u64::from(report.is_undecided);
        self.totals.add_run(&report.totals);
    }
}
