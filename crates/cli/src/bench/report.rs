//! Reports the results of a run.

use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use super::load::Run;
use super::statistics::{Statistics, whole_micros};
use crate::arguments::Load;
use crate::json::{Object, to_line};

/// A finished run with its results.
pub(super) struct Report<'a> {
    pub(super) run: &'a Run,
    pub(super) statistics: &'a Statistics,
    pub(super) end: Instant,
    /// CPU time of this process during the measured part.
    pub(super) cpu: Duration,
    pub(super) targets: &'a [String],
    pub(super) connections: usize,
}

impl Report<'_> {
    fn load(&self) -> &'static str {
        match self.run.bench.load {
            Load::Put => "put",
            Load::Get => "get",
            Load::Mixed => "mixed",
            Load::Range => "range",
            Load::Count => "count",
            Load::Txn => "txn",
        }
    }

    fn seconds(&self) -> f64 {
        self.end.saturating_duration_since(self.run.measured).as_secs_f64()
    }

    fn rate(&self) -> f64 {
        self.statistics.latencies.len() as f64 / self.seconds().max(f64::MIN_POSITIVE)
    }

    fn cpu_micros(&self) -> f64 {
        self.cpu.as_secs_f64() * 1e6 / self.statistics.latencies.len().max(1) as f64
    }

    fn longest_gap(&self) -> u64 {
        whole_micros(self.statistics.longest_gap(self.end))
    }

    pub(super) fn table(&self) -> String {
        let (bench, statistics) = (&self.run.bench, self.statistics);
        let mut text = format!("{} at {}\n", self.load(), self.targets.join(", "));
        let mut line = |name: &str, value: String| text += &format!("  {name:<18}{value}\n");
        line("clients", format!("{}, connections {}", bench.clients, self.connections));
        if let Some(rate) = bench.rate {
            line("fixed rate", format!("{rate}/s"));
            line(
                "started late",
                format!("p99 {}", micros(statistics.late.value_at_quantile(0.99))),
            );
        }
        line("requests", format!("{} in {:.2} s", statistics.latencies.len(), self.seconds()));
        line("requests/s", format!("{:.0}", self.rate()));
        for (name, value) in percentiles(&statistics.latencies) {
            line(name, micros(value));
        }
        line("longest gap", micros(self.longest_gap()));
        if statistics.reads > 0 {
            line("keys found", format!("{} of {} reads", statistics.found, statistics.reads));
        }
        line("own CPU/request", format!("{:.1} µs", self.cpu_micros()));
        line("errors", statistics.errors.values().sum::<u64>().to_string());
        for (error, count) in &statistics.errors {
            line(&format!("  {count}"), error.clone());
        }
        text
    }

    pub(super) fn json(&self) -> String {
        let (bench, statistics) = (&self.run.bench, self.statistics);
        let object = Object::default()
            .field("load", self.load())
            .field("endpoints", self.targets)
            .field("clients", bench.clients)
            .field("connections", self.connections)
            .field("key_size", bench.key_size)
            .field("value_size", bench.value_size)
            .optional("limit", (bench.load == Load::Range).then_some(bench.limit))
            .optional("rate", bench.rate)
            .optional("late_us", bench.rate.map(|_| quantiles(&statistics.late)))
            .field("requests", statistics.latencies.len())
            .decimal("seconds", self.seconds(), 3)
            .decimal("requests_per_second", self.rate(), 1)
            .field("latency_us", quantiles(&statistics.latencies))
            .field("longest_gap_us", self.longest_gap())
            .field("reads", statistics.reads)
            .field("reads_found", statistics.found)
            .decimal("own_cpu_us_per_request", self.cpu_micros(), 2)
            .field("errors", &statistics.errors);
        to_line(&object)
    }
}

/// Names and values of the percentiles, in microseconds.
fn percentiles(histogram: &Histogram<u64>) -> [(&'static str, u64); 5] {
    let at = |quantile| histogram.value_at_quantile(quantile);
    [
        ("p50", at(0.5)),
        ("p90", at(0.9)),
        ("p99", at(0.99)),
        ("p99.9", at(0.999)),
        ("max", histogram.max()),
    ]
}

/// Returns the percentiles as a JSON object.
fn quantiles(histogram: &Histogram<u64>) -> Object {
    percentiles(histogram)
        .iter()
        .fold(Object::default(), |object, (name, value)| object.field(name, value))
}

/// Formats microseconds in a readable unit.
pub(super) fn micros(micros: u64) -> String {
    match micros {
        0..1_000 => format!("{micros} µs"),
        1_000..1_000_000 => format!("{:.2} ms", micros as f64 / 1e3),
        _ => format!("{:.2} s", micros as f64 / 1e6),
    }
}

/// CPU time of this process so far, all threads together.
pub(super) fn cpu_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    Duration::try_from(time).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_grows_with_work() {
        let before = cpu_time();
        let start = Instant::now();
        while start.elapsed() < Duration::from_millis(5) {}
        assert!(cpu_time() > before);
    }
}
