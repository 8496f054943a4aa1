//! The columns that the tables of measurements share.

use crate::findings::{Figure, Measurement, PerSystem, ScenarioResult, of};
use crate::number_format::{bytes, count, micros, ratio, short};
use crate::system::System;

/// Heading, value and format of a column.
pub type Column = (&'static str, fn(&Measurement) -> Option<f64>, fn(f64) -> String);

pub const REQUESTS: Column = ("requests/s", |one| Some(one.load_report.per_second), count);
pub const P50: Column = ("p50", |one| Some(one.load_report.latency[0] as f64), micros);
pub const P99: Column = ("p99", |one| Some(one.load_report.latency[1] as f64), micros);
const P99_9: Column = ("p99.9", |one| Some(one.load_report.latency[2] as f64), micros);
pub const CPU: Column = ("CPU µs", |one| Some(one.cpu_micros_each()), short);
pub const BYTES_WRITTEN: Column =
    ("bytes written", |one| Some(one.each(one.usage.device?.bytes_written as f64)), count);
pub const MEMORY: Column = ("memory of a member", |one| Some(one.usage.resident_bytes), bytes);

/// Speed of a load, and the CPU time of all servers for each request.
pub const SPEED: [Column; 5] = [REQUESTS, P50, P99, P99_9, CPU];

/// Resources used for each request, and memory.
pub const RESOURCES: [Column; 6] = [
    ("context switches", |one| Some(one.each(one.usage.switches)), short),
    ("disk flushes", |one| Some(one.each(one.usage.device?.flushes as f64)), short),
    ("disk writes", |one| Some(one.each(one.usage.device?.writes as f64)), short),
    BYTES_WRITTEN,
    MEMORY,
    ("load's CPU µs", |one| one.load_report.cpu_micros_per_request, short),
];

/// Returns the figures of a scenario: their names, and ours, theirs, and the ratio.
pub fn figures(found: &PerSystem<ScenarioResult>) -> Vec<(&'static str, [String; 3])> {
    let figures = |system| of(found, system).map_or(&[][..], |one| &one.figures);
    let (ours, theirs) = (figures(System::RaftKv), figures(System::Etcd));
    let value = |figures: &[Figure], n: usize| figures.get(n).map_or(f64::NAN, |one| one.value);
    let lines = (0..ours.len().max(theirs.len())).map(|n| {
        let Figure { name, show, .. } = ours.get(n).unwrap_or_else(|| &theirs[n]);
        let shown = |value| figure_text(value, *show);
        let (ours, theirs) = (value(ours, n), value(theirs, n));
        let ratio = if theirs.is_finite() { ratio(ours, theirs) } else { "–".to_owned() };
        (*name, [shown(ours), shown(theirs), ratio])
    });
    lines.collect()
}

/// Formats a figure. NaN means that it was not measured, and infinity that it timed out.
pub fn figure_text(value: f64, show: fn(f64) -> String) -> String {
    match value {
        _ if value.is_finite() => show(value),
        _ if value.is_nan() => "–".to_owned(),
        _ => "timed out".to_owned(),
    }
}
