//! Measurements of one build of Raft-KV, each on a new cluster.

use crate::cluster::Testbed;
use crate::error::{Error, Result};
use crate::findings::Figure;
use crate::measure;
use crate::number_format::{bytes, micros, short};
use crate::row::Row;
use crate::scenarios::{self, Scenario, restart};
use crate::settings::Settings;
use crate::system::System;

/// A measurement that can be repeated on one build.
pub enum Subject {
    Row(Row),
    Scenario(Scenario),
    Restart,
}

impl Subject {
    pub fn named(name: &str) -> Result<Subject> {
        let row = Row::all().into_iter().find(|row| row.name() == name).map(Subject::Row);
        row.or(Scenario::named(name).map(Subject::Scenario))
            .or((name == "restart").then_some(Subject::Restart))
            .ok_or_else(|| Error(format!("there is no measurement called {name}: see --help")))
    }

    pub fn measure(&self, testbed: &Testbed, settings: &Settings) -> Result<Vec<Figure>> {
        let system = System::RaftKv;
        match self {
            Subject::Row(row) => measure_row(testbed, settings, row),
            Subject::Scenario(scenario) => {
                Ok(scenarios::at_system(testbed, &settings.scenarios, *scenario, system)?.figures)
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
