//! One run: both clusters, the random numbers, and the tasks on a paused clock.

use crate::cluster::{Cluster, SIDES, Side};
use crate::connection::Route;
use crate::faults::Trap;
use crate::life::Life;
use crate::rules::Rules;
use crate::source::{Release, Source};
use splitmix64::{SplitMix64, count_from_env};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::{JoinHandle, LocalSet};
use tokio::time::{Instant, sleep, sleep_until};

/// The simulated time in which an awaited condition must come to hold.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

/// The state that all tasks share. No borrow lasts across an await.
pub struct World {
    pub source: RefCell<Source>,
    pub source_changed: Notify,
    pub route: Cell<Route>,
    /// The record of the life of two clusters. Without it, only `B` runs, and follows `source`.
    pub life: RefCell<Option<Life>>,
    pub rules: RefCell<Rules>,
    pub trap: RefCell<Trap>,
    /// The share of requests that are delayed or lost.
    pub mishap_percent: Cell<u64>,
    /// The time at which all faults so far have ended, and all late requests have arrived.
    pub quiet_at: Cell<Instant>,
    /// The number of values that may still be long. Three of them fill an entry of a copy.
    pub long_values: Cell<u64>,
    /// Each running command of an operator holds a clone.
    pub orders: Rc<()>,
    clusters: [Cluster; 2],
    random: RefCell<SplitMix64>,
    reached: RefCell<Reached>,
    began: Instant,
    is_traced: bool,
    panicked: Rc<Notify>,
}

/// The number of times that runs have reached each state of interest.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Reached(BTreeMap<&'static str, u64>);

/// The end of a fault.
#[derive(Default)]
pub struct Timer(Cell<Option<Instant>>);

/// Fails the run if its task panics, which tokio would only report to the task's handle.
struct PanicGuard(Rc<Notify>);

/// Runs a scenario, and adds the states that it has reached.
pub fn run<T>(
    seed: u64,
    release: Release,
    reached: &mut Reached,
    scenario: impl AsyncFnOnce(&Rc<World>) -> T,
) -> T {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build().unwrap();
    LocalSet::new().block_on(&runtime, async {
        let world = Rc::new(World::new(seed, release, std::mem::take(reached)));
        let result = tokio::select! {
            biased;
            () = world.panicked.notified() => panic!("a task has panicked; see above"),
            result = scenario(&world) => result,
        };
        *reached = world.reached.take();
        result
    })
}

/// Returns the seeds of a test, and prints each when it is taken.
pub fn seeds(default_runs: u64) -> impl Iterator<Item = u64> {
    splitmix64::test_seeds(count_from_env("RAFT_KV_RUNS", default_runs))
        .inspect(|seed| println!("RAFT_KV_SEED={seed} RAFT_KV_RUNS=1"))
}

pub fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

impl World {
    /// Days pass for this clock in a few seconds, as they would between two disasters.
    pub fn clock_revision(&self) -> i64 {
        1_000_000_000_000 + self.began.elapsed().as_millis() as i64 * 10_000_000
    }

    fn new(seed: u64, release: Release, reached: Reached) -> World {
        World {
            source: RefCell::new(Source::new(release)),
            source_changed: Notify::new(),
            route: Cell::new(Route::Direct),
            life: RefCell::new(None),
            clusters: SIDES.map(Cluster::new),
            rules: RefCell::default(),
            trap: RefCell::default(),
            mishap_percent: Cell::new(0),
            quiet_at: Cell::new(Instant::now()),
            long_values: Cell::new(0),
            orders: Rc::new(()),
            random: RefCell::new(SplitMix64::new(seed)),
            reached: RefCell::new(reached),
            began: Instant::now(),
            is_traced: count_from_env("RAFT_KV_TRACE", 0) != 0,
            panicked: Rc::default(),
        }
    }

    pub fn cluster(&self, side: Side) -> &Cluster {
        &self.clusters[side as usize]
    }

    /// Returns the cluster that follows the modelled source.
    pub fn follower(&self) -> &Cluster {
        self.cluster(Side::B)
    }

    /// Returns whether both clusters run, and follow each other.
    pub fn has_pair(&self) -> bool {
        self.life.borrow().is_some()
    }

    pub fn below(&self, bound: u64) -> u64 {
        self.random.borrow_mut().below(bound)
    }

    pub fn one_in(&self, n: u64) -> bool {
        self.below(n) == 0
    }

    pub fn pick<T: Copy>(&self, items: &[T]) -> T {
        *self.random.borrow_mut().pick(items)
    }

    pub fn spawn<T: 'static>(&self, task: impl Future<Output = T> + 'static) -> JoinHandle<T> {
        let panicked = Rc::clone(&self.panicked);
        tokio::task::spawn_local(async move {
            let _guard = PanicGuard(panicked);
            task.await
        })
    }

    /// Notes a disturbance that lasts so long. Returns its end.
    pub fn disturb(&self, duration: Duration) -> Instant {
        let end = Instant::now() + duration;
        self.quiet_at.set(self.quiet_at.get().max(end));
        end
    }

    /// Waits for a condition, and fails the run if that takes too long.
    pub async fn eventually(&self, what: &str, holds: impl Fn() -> bool) {
        let began = Instant::now();
        while !holds() {
            let waited = began.elapsed();
            let states = || SIDES.map(|side| self.cluster(side).following());
            assert!(waited < WAIT_TIMEOUT, "not reached: {what}; {:?}", states());
            sleep(ms(10).max(waited / 4)).await;
        }
    }

    /// Counts a state of interest.
    pub fn reach(&self, state: &'static str) {
        self.trace(format_args!("reached: {state}"));
        *self.reached.borrow_mut().0.entry(state).or_default() += 1;
    }

    pub fn trace(&self, text: fmt::Arguments<'_>) {
        if self.is_traced {
            println!(
                "{:>7} ms  {text:.300}",
                self.began.elapsed().as_millis(),
                text = text.to_string()
            );
        }
    }
}

impl Timer {
    pub fn set(&self, end: Instant) {
        self.0.set(Some(end));
    }

    /// Runs until a time, unless it runs longer already.
    pub fn extend(&self, end: Instant) {
        self.0.set(self.0.get().max(Some(end)));
    }

    pub fn is_running(&self) -> bool {
        self.0.get().is_some_and(|end| Instant::now() < end)
    }

    pub async fn ended(&self) {
        while let Some(end) = self.0.get().filter(|_| self.is_running()) {
            sleep_until(end).await;
        }
    }
}

impl Reached {
    /// Prints the counts. With the default seeds, each of these states must have been reached.
    pub fn require(&self, states: &[&str]) {
        println!("{:#?}", self.0);
        if ["RAFT_KV_SEED", "RAFT_KV_RUNS"].iter().all(|name| std::env::var_os(name).is_none()) {
            let missed: Vec<_> = states.iter().filter(|it| !self.0.contains_key(**it)).collect();
            assert!(missed.is_empty(), "no run has reached {missed:?}");
        }
    }
}

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.notify_one();
        }
    }
}
