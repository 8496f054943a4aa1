//! Compares two builds of Raft-KV in paired rounds, under the same load generator.
//!
//! Each measurement gets a new cluster, and the builds take turns at going first, so that neither
//! the history of a cluster nor a drift of the machine favours one.

use crate::arguments::Regression;
use crate::cluster::Testbed;
use crate::error::{Error, Result};
use crate::findings::{Figure, median};
use crate::number_format::{bytes, micros, short};
use crate::programs::{Programs, existing, server_command};
use crate::row::Row;
use crate::scenario::{self, Scenario};
use crate::settings::Settings;
use crate::system::System;
use crate::{interrupt, measure, restart};

/// The highest median ratio of CPU time that passes.
const CPU_RATIO_MAX: f64 = 1.10;

/// A measurement that can be repeated on one build.
enum Subject {
    Row(Row),
    Scenario(Scenario),
    Restart,
}

/// The figures of one round: those of the measured build, then those of the baseline.
type Pair = [Vec<Figure>; 2];

/// Prints the figures of both builds. Fails if any figure of CPU time grew too much.
pub fn run(options: &Regression) -> Result {
    interrupt::listen()?;
    let subjects = options.only.iter().map(|name| Subject::named(name));
    let subjects = subjects.collect::<Result<Vec<_>>>()?;
    let baseline = server_command(&existing(&options.baseline)?);
    let settings = Settings::sized(&options.setup);
    let mut testbed = Testbed::new(Programs::without_etcd(&options.setup)?, &options.setup)?;
    let builds = [testbed.programs.raft_kv_server.clone(), baseline];
    let mut regressions = Vec::new();
    for (name, subject) in options.only.iter().zip(&subjects) {
        println!("{name:<40}{:>12}{:>12}   median ratio (each round)", "raft-kv", "baseline");
        let mut pairs = Vec::new();
        for round in 0..options.rounds.get() {
            let mut pair = Pair::default();
            for build in [round % 2, 1 - round % 2] {
                testbed.programs.raft_kv_server.clone_from(&builds[build]);
                pair[build] = subject.measure(&testbed, &settings)?;
            }
            pairs.push(pair);
        }
        print(&pairs);
        regressions.extend(regressed(&pairs).map(|text| format!("{name}: {text}")));
    }
    match regressions.is_empty() {
        true => Ok(()),
        false => Err(Error(format!("{}; the limit is {CPU_RATIO_MAX:.2}", regressions.join("; ")))),
    }
}

impl Subject {
    fn named(name: &str) -> Result<Subject> {
        let row = Row::all().into_iter().find(|row| row.name() == name).map(Subject::Row);
        row.or(Scenario::named(name).map(Subject::Scenario))
            .or((name == "restart").then_some(Subject::Restart))
            .ok_or_else(|| Error(format!("there is no measurement called {name}: see --help")))
    }

    fn measure(&self, testbed: &Testbed, settings: &Settings) -> Result<Vec<Figure>> {
        let system = System::RaftKv;
        match self {
            Subject::Row(row) => measure_row(testbed, settings, row),
            Subject::Scenario(scenario) => {
                Ok(scenario::at_system(testbed, &settings.scenarios, *scenario, system)?.figures)
            }
            Subject::Restart => {
                let found = restart::restarts(testbed, settings, system, settings.restart_keys)?;
                Ok(vec![
                    Figure::new("time to the first read", found.median() * 1e6, micros),
                    Figure::new("memory beforehand", found.running_bytes as f64, bytes),
                    Figure::new("peak memory of a start", found.peak_bytes as f64, bytes),
                ])
            }
        }
    }
}

fn measure_row(testbed: &Testbed, settings: &Settings, row: &Row) -> Result<Vec<Figure>> {
    let mut cluster = testbed.start(System::RaftKv)?;
    measure::fill(testbed, &mut cluster)?;
    let found = measure::measure(testbed, row, &mut cluster, &[], settings.windows)?;
    let report = &found.load_report;
    // A rejected request is cheap, and would hide a regression.
    if let Some(error) = report.errors.keys().next() {
        let build = &testbed.programs.raft_kv_server[0];
        return Err(Error(format!("{}: a request to {build} failed: {error}", row.name())));
    }
    Ok(vec![
        Figure::new("CPU µs per request", found.cpu_micros_each(), short),
        Figure::rate("requests/s", report.per_second),
        Figure::new("p50", report.latency[0] as f64, micros),
        Figure::new("p99", report.latency[1] as f64, micros),
        Figure::new("context switches per request", found.each(found.usage.switches), short),
        Figure::new("bytes written per request", found.each(found.usage.written_bytes), bytes),
        Figure::new("cores used by other processes", found.usage.noisy_cores(), short),
    ])
}

/// Returns the ratio of the nth figure in each round.
fn ratios(pairs: &[Pair], n: usize) -> impl Iterator<Item = f64> {
    pairs.iter().map(move |[new, old]| new[n].value / old[n].value)
}

fn print(pairs: &[Pair]) {
    let text =
        |ratio: f64| if ratio.is_finite() { format!("{ratio:.3}") } else { "–".to_owned() };
    for (n, Figure { name, show, .. }) in pairs[0][0].iter().enumerate() {
        let [new, old] =
            [0, 1].map(|build| show(median(pairs.iter().map(|it| it[build][n].value))));
        let each = ratios(pairs, n).map(text).collect::<Vec<_>>().join(" ");
        println!("  {name:<38}{new:>12}{old:>12}   {} ({each})", text(median(ratios(pairs, n))));
    }
}

/// Describes each figure of CPU time whose median ratio is above the limit.
fn regressed(pairs: &[Pair]) -> impl Iterator<Item = String> {
    pairs[0][0].iter().enumerate().filter_map(|(n, Figure { name, .. })| {
        let ratio = median(ratios(pairs, n));
        (name.starts_with("CPU") && ratio > CPU_RATIO_MAX)
            .then(|| format!("{name} is {ratio:.3} times the baseline's"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(rounds: &[[f64; 2]]) -> Vec<String> {
        let figures =
            |value| vec![Figure::new("CPU µs", value, short), Figure::rate("rate", value)];
        regressed(&rounds.iter().map(|round| round.map(figures)).collect::<Vec<_>>()).collect()
    }

    #[test]
    fn cpu_time_fails_when_median_of_paired_ratios_exceeds_limit() {
        // The ratio of the medians would be 1.5.
        assert_eq!(verdict(&[[10.0, 10.0], [30.0, 20.0], [42.0, 40.0]]), [""; 0]);
        let failed = verdict(&[[10.0, 20.0], [23.0, 20.0], [12.0, 10.0]]);
        assert_eq!(failed, ["CPU µs is 1.150 times the baseline's"]);
    }
}
