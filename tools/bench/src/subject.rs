//! Measurements of one build of Raft-KV, each on a new cluster.

use crate::cluster::Testbed;
use crate::error::{Error, Result};
use crate::findings::Figure;
use crate::measure;
use crate::number_format::{bytes, micros, short};
use crate::row::Row;
use crate::scenarios::{self, Scenario};
use crate::settings::Settings;
use crate::system::System;

/// A measurement that can be repeated on one build.
pub enum Subject {
    Row(Row),
    Scenario(Scenario),
}

impl Subject {
    pub fn named(name: &str, settings: &Settings) -> Result<Subject> {
        if let Some(row) = Row::all().into_iter().find(|row| row.name() == name) {
            return Ok(Subject::Row(row));
        }
        let mut named = scenarios::all(settings).into_iter().filter(|it| it.is_named(name));
        match (named.next(), named.next()) {
            (Some(scenario), None) => Ok(Subject::Scenario(scenario)),
            (Some(_), _) => Err(Error(format!("{name} has several sizes; use `bench compare`"))),
            (None, _) => Err(Error(format!("there is no measurement called {name}: see --help"))),
        }
    }

    pub fn measure(&self, testbed: &Testbed, settings: &Settings) -> Result<Vec<Figure>> {
        match self {
            Subject::Row(row) => measure_row(testbed, settings, row),
            Subject::Scenario(scenario) => {
                Ok(scenario.measure(testbed, &settings.scenarios, System::RaftKv)?.figures)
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
