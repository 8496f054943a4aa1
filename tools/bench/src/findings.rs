//! All results of a comparison.

use std::collections::BTreeMap;

use crate::number_format::{count, short};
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
    /// One entry for each round of each row; likewise in the next three fields.
    pub rows: Vec<(Row, PerSystem<Measurement>)>,
    pub syncs: Vec<Syncs>,
    pub commits: Vec<Commits>,
    pub scenarios: Vec<ScenarioFindings>,
    /// Why the comparison ended early, if it did.
    pub incomplete: Option<String>,
}

/// Names and values that describe the machine and the programs, in the order in which they are
/// shown.
#[derive(Clone)]
pub struct Machine(pub Vec<(&'static str, String)>);

impl Machine {
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(other, _)| *other == name).map(|(_, value)| value.as_str())
    }

    /// Whether the measured `raft-kv` is profile-guided, as the binary of the packages is.
    pub fn has_packaged_binary(&self) -> bool {
        self.get("raft-kv").is_some_and(|version| version.contains("profile-guided"))
    }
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
#[derive(Clone, Debug)]
pub struct Figure {
    pub name: String,
    /// NaN if it was not measured, and infinite if it timed out.
    pub value: f64,
    pub show: fn(f64) -> String,
    pub higher_is_better: bool,
    /// Whether the value is a quotient for which 1 means no difference.
    pub is_relative: bool,
    /// Whether summaries, and thus the documents, leave the figure out.
    pub is_detail: bool,
    /// The values that `value` summarizes, in its unit and in the order of time; often none.
    pub series: Vec<f64>,
}

impl Figure {
    /// Creates a cost, such as a time or a size: lower is better.
    pub fn new(name: impl Into<String>, value: f64, show: fn(f64) -> String) -> Figure {
        let (name, series) = (name.into(), Vec::new());
        Figure {
            name,
            value,
            show,
            higher_is_better: false,
            is_relative: false,
            is_detail: false,
            series,
        }
    }

    /// Creates a throughput: higher is better.
    pub fn rate(name: &str, value: f64) -> Figure {
        Figure { higher_is_better: true, ..Figure::new(name, value, count) }
    }

    /// Creates a cost with a feature, divided by the cost without it.
    pub fn relative(name: &str, value: f64) -> Figure {
        Figure { is_relative: true, ..Figure::new(name, value, short) }
    }

    pub fn detail(self) -> Figure {
        Figure { is_detail: true, ..self }
    }

    pub fn with_series(self, series: Vec<f64>) -> Figure {
        Figure { series, ..self }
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
            scenarios: Vec::new(),
            incomplete: None,
        }
    }

    /// Returns the number of rounds, including failed ones. Rounds of one row must be adjacent.
    pub fn rounds(&self) -> usize {
        let rows = self.rows.chunk_by(|one, next| one.0 == next.0).map(<[_]>::len);
        let scenarios =
            self.scenarios.chunk_by(|one, next| one.name == next.name && one.title == next.title);
        rows.chain(scenarios.map(<[_]>::len)).max().unwrap_or(1)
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

/// Returns the value at a quantile from 0 to 1, without interpolation, or NaN if there are none.
pub fn quantile(values: &[f64], at: f64) -> f64 {
    let mut values = values.to_vec();
    values.sort_by(f64::total_cmp);
    let at = (values.len() as f64 * at) as usize;
    values.get(at).or(values.last()).copied().unwrap_or(f64::NAN)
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
