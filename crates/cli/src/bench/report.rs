//! Reports the results of a run.

use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use super::load::Run;
use super::statistics::{Statistics, whole_micros};
use crate::arguments::Load;
use crate::json::{Object, string};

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
        let targets: Vec<String> = self.targets.iter().map(|target| string(target)).collect();
        let errors = statistics.errors.iter().fold(Object::default(), |object, (error, count)| {
            object.raw(string(error).trim_matches('"'), count)
        });
        let mut object = Object::default()
            .raw("load", string(self.load()))
            .raw("endpoints", format_args!("[{}]", targets.join(",")))
            .raw("clients", bench.clients)
            .raw("connections", self.connections)
            .raw("key_size", bench.key_size)
            .raw("value_size", bench.value_size);
        if bench.load == Load::Range {
            object = object.raw("limit", bench.limit);
        }
        if let Some(rate) = bench.rate {
            object = object.raw("rate", rate).raw("late_us", quantiles(&statistics.late));
        }
        object
            .raw("requests", statistics.latencies.len())
            .raw("seconds", format_args!("{:.3}", self.seconds()))
            .raw("requests_per_second", format_args!("{:.1}", self.rate()))
            .raw("latency_us", quantiles(&statistics.latencies))
            .raw("longest_gap_us", self.longest_gap())
            .raw("reads", statistics.reads)
            .raw("reads_found", statistics.found)
            .raw("own_cpu_us_per_request", format_args!("{:.2}", self.cpu_micros()))
            .raw("errors", errors.end())
            .end()
            + "\n"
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

/// Writes the percentiles as JSON.
fn quantiles(histogram: &Histogram<u64>) -> String {
    let object = percentiles(histogram)
        .iter()
        .fold(Object::default(), |object, (name, value)| object.raw(name, value));
    object.end()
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
