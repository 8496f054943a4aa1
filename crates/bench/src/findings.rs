//! All results of a comparison.

use std::collections::BTreeMap;

use crate::load::LoadKind;
use crate::number_format::count;
use crate::proc::Device;
use crate::row::Row;
use crate::system::System;

/// Cores used by foreign processes that make a measurement noisy.
const FOREIGN_CORES_MAX: f64 = 0.15;

/// A result for each system, or the text of its failure.
pub type PerSystem<T> = Vec<(System, Result<T, String>)>;

pub struct Findings {
    /// Whether this is a full run.
    pub full: bool,
    pub machine: Machine,
    /// Cores that three idle members use, by system.
    pub idle: Vec<(System, f64)>,
    /// One entry for each round of each row; likewise in `scenarios`.
    pub rows: Vec<(Row, PerSystem<Measurement>)>,
    pub syncs: Vec<Syncs>,
    pub commits: Vec<Commits>,
    pub keys: Vec<(u64, PerSystem<AtKeys>)>,
    pub values: Vec<(u32, PerSystem<Measurement>)>,
    pub failover: Vec<(System, Vec<FailoverRound>)>,
    pub restarts: Vec<(System, Restarts)>,
    pub overwrites: PerSystem<Overwrites>,
    pub scenarios: Vec<ScenarioFindings>,
    /// Why the comparison ended early, if it did.
    pub incomplete: Option<String>,
}

/// Names and values that describe the machine and the programs, in the order in which they are
/// shown.
#[derive(Clone)]
pub struct Machine(pub Vec<(&'static str, String)>);

/// Results at a system that holds a certain number of keys.
#[derive(Clone, Debug)]
pub struct AtKeys {
    /// Resident memory of a member beyond that of an empty one, divided by the number of keys.
    pub bytes_per_key: f64,
    pub loads: Vec<(LoadKind, Measurement)>,
}

/// One kill of a leader.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct FailoverRound {
    /// Seconds from the signal to the first acknowledgement of a write that was sent after it.
    pub seconds: f64,
    /// Writes sent to the survivors, from half a second before the kill on.
    pub sent: u64,
    /// Writes that were answered with an error.
    pub refused: u64,
    /// Writes that were not answered in time.
    pub unanswered: u64,
}

/// Starts of a member that was killed.
#[derive(Clone, Debug, PartialEq)]
pub struct Restarts {
    /// Keys that the member has, with values of 256 bytes.
    pub keys: u64,
    /// Seconds from each start to the first linearizable read, ascending.
    pub seconds: Vec<f64>,
    /// Resident memory of a follower before the first kill.
    pub running_bytes: u64,
    /// The most resident memory of any start, until that read.
    pub peak_bytes: u64,
}

impl Restarts {
    /// Returns the median of the seconds.
    pub fn median(&self) -> f64 {
        self.seconds.get(self.seconds.len() / 2).copied().unwrap_or_default()
    }
}

/// A cluster whose keys were written again and again, and whose history was compacted meanwhile.
#[derive(Clone, Debug)]
pub struct Overwrites {
    /// Bytes of all keys and their newest values.
    pub live_bytes: u64,
    /// Bytes of the largest directory of a member, at each second.
    pub directory: Vec<u64>,
    /// Bytes that a member wrote for each byte of a key or value.
    pub written_each: f64,
    /// The latencies of the puts of all rounds together: in one round a single stall of the machine decides a percentile.
    pub latencies: Latencies,
    pub rounds: Vec<CatchUpRound>,
}

/// A steady load, during which a member leaves, returns and catches up.
#[derive(Clone, Debug)]
pub struct CatchUpRound {
    pub latencies: Latencies,
    /// Seconds from the return of that member until it had caught up.
    pub catch_up_seconds: f64,
    /// The 99th percentile of each second, in microseconds.
    pub by_second: Vec<u64>,
}

/// Latencies of puts beside a steady load. Each is the 99th percentile, in microseconds.
#[derive(Clone, Debug)]
pub struct Latencies {
    pub quiet: u64,
    /// While a member writes a checkpoint; 0 for a system that has none.
    pub beside_checkpoint: u64,
    /// While a member is down. Each put then waits for the slower of the two others, as it does beside a catch-up.
    pub with_member_down: u64,
    /// While a member that was paused catches up; 0 in a round in which it was killed.
    pub beside_catch_up: u64,
    /// While a member that was killed starts and catches up; 0 in a round in which it was paused.
    pub beside_start_and_catch_up: u64,
}

/// The results of a scenario.
pub struct ScenarioFindings {
    pub name: &'static str,
    /// A description with its sizes.
    pub title: String,
    pub found: PerSystem<ScenarioResult>,
}

/// The result of a scenario at one system.
#[derive(Clone, Debug)]
pub struct ScenarioResult {
    pub figures: Vec<Figure>,
    /// Resources that were used during all of it.
    pub usage: ResourceUsage,
}

/// One number of a scenario.
#[derive(Clone, Copy, Debug)]
pub struct Figure {
    pub name: &'static str,
    /// Infinite if what was measured did not end in time.
    pub value: f64,
    pub show: fn(f64) -> String,
    pub higher_is_better: bool,
}

impl Figure {
    /// Creates a cost, such as a time or a size: lower is better.
    pub fn new(name: &'static str, value: f64, show: fn(f64) -> String) -> Figure {
        Figure { name, value, show, higher_is_better: false }
    }

    /// Creates a throughput: higher is better.
    pub fn rate(name: &'static str, value: f64) -> Figure {
        Figure { name, value, show: count, higher_is_better: true }
    }
}

/// The result of one load at one system.
#[derive(Clone, Debug)]
pub struct Measurement {
    pub load_report: LoadReport,
    pub usage: ResourceUsage,
    /// Syncs of the log and commits of the database, as etcd counts them itself.
    pub own_syncs: Option<f64>,
}

impl Measurement {
    /// Divides a sum over the run by the number of requests.
    pub fn each(&self, sum: f64) -> f64 {
        sum / (self.load_report.requests + self.load_report.errors()).max(1) as f64
    }

    pub fn cpu_micros_each(&self) -> f64 {
        self.each(self.usage.cpu_micros)
    }

    pub fn is_noisy(&self) -> bool {
        self.usage.is_noisy()
    }
}

/// The load generator's results.
#[derive(Clone, Debug, Default)]
pub struct LoadReport {
    pub requests: u64,
    pub seconds: f64,
    pub per_second: f64,
    /// Microseconds at p50, p99 and p99.9.
    pub latency: [u64; 3],
    /// Number of errors by their text.
    pub errors: BTreeMap<String, u64>,
    /// CPU time of the load generator for each request, in microseconds.
    pub cpu_micros_per_request: Option<f64>,
}

impl LoadReport {
    pub fn errors(&self) -> u64 {
        self.errors.values().sum()
    }
}

/// Resources that were used between two samples.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ResourceUsage {
    pub seconds: f64,
    /// CPU time of all servers.
    pub cpu_micros: f64,
    /// Context switches of all servers' threads that existed at the end.
    pub switches: f64,
    /// Resident memory of a server at the end, on average.
    pub resident_bytes: f64,
    /// Cores used by processes that do not belong to the comparison.
    pub foreign_cores: f64,
    /// Cores that the host of a virtual machine kept for itself.
    pub stolen_cores: f64,
    /// Cores used by other clusters, which were idle meanwhile.
    pub other_cluster_cores: f64,
    /// Bytes that all servers had the kernel write to a disk.
    pub written_bytes: f64,
    /// Activity of the disk, whoever caused it.
    pub device: Option<Device>,
}

impl ResourceUsage {
    /// Returns the cores that others used of the machine.
    pub fn noisy_cores(&self) -> f64 {
        self.foreign_cores + self.stolen_cores
    }

    /// Whether others used so much of the machine that the results are unreliable.
    pub fn is_noisy(&self) -> bool {
        self.noisy_cores() > FOREIGN_CORES_MAX
    }
}

/// Speed of the disk's sync with several writers at once, each with a file of its own.
#[derive(Clone, Copy, Debug)]
pub struct Syncs {
    pub writers: usize,
    pub per_second: f64,
    /// Latency in microseconds.
    pub p50: u64,
    pub p99: u64,
    pub is_noisy: bool,
}

/// Speed of the bare log with a number of records in flight.
#[derive(Clone, Copy, Debug)]
pub struct Commits {
    pub in_flight: usize,
    pub per_second: f64,
    /// Latency in microseconds.
    pub p50: u64,
    pub p99: u64,
    /// CPU time of the three processes together, for each record.
    pub cpu_micros_each: f64,
    pub usage: ResourceUsage,
}

impl Commits {
    pub fn is_noisy(&self) -> bool {
        self.usage.is_noisy()
    }
}

impl Findings {
    pub fn new(full: bool, machine: Machine) -> Findings {
        Findings {
            full,
            machine,
            idle: Vec::new(),
            rows: Vec::new(),
            syncs: Vec::new(),
            commits: Vec::new(),
            keys: Vec::new(),
            values: Vec::new(),
            failover: Vec::new(),
            restarts: Vec::new(),
            overwrites: Vec::new(),
            scenarios: Vec::new(),
            incomplete: None,
        }
    }

    /// The result of a system in the row of this name.
    pub fn row(&self, name: &str, system: System) -> Option<&Measurement> {
        let (_, found) = self.rows.iter().find(|(row, _)| row.name() == name)?;
        of(found, system)
    }
}

/// The result of a system, if it has one.
pub fn of<T>(found: &PerSystem<T>, system: System) -> Option<&T> {
    found.iter().find(|(other, _)| *other == system)?.1.as_ref().ok()
}

/// Cores that foreign processes used during the noisiest measurement, if any was noisy.
pub fn noise(found: &PerSystem<Measurement>) -> Option<f64> {
    let measured = found.iter().filter_map(|(_, one)| one.as_ref().ok());
    let noise = measured.filter(|one| one.is_noisy()).map(|one| one.usage.noisy_cores());
    noise.reduce(f64::max)
}

/// The recovery time at this quantile, in seconds.
pub fn quantile_of(rounds: &[FailoverRound], quantile: f64) -> f64 {
    let mut seconds: Vec<f64> = rounds.iter().map(|round| round.seconds).collect();
    seconds.sort_by(f64::total_cmp);
    let last = seconds.len().saturating_sub(1);
    seconds.get((last as f64 * quantile).round() as usize).copied().unwrap_or(0.0)
}

/// Returns the median of the values that were measured, or NaN if there are none.
pub fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.into_iter().filter(|value| !value.is_nan()).collect();
    values.sort_by(f64::total_cmp);
    match values.len() {
        0 => f64::NAN,
        len => values[(len - 1) / 2].midpoint(values[len / 2]),
    }
}
