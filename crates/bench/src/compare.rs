//! Runs a comparison: starts the clusters, measures them, and stops them.
//!
//! Both clusters run at the same time, and are measured in turn, row by row, so that noise of the
//! machine hits both alike. The one that is not measured idles: stopping its processes instead
//! (SIGSTOP) would make it elect a leader as soon as it continues, and a fresh start would have it
//! measured cold. The CPU time of idle clusters is measured too, and is small.

use std::time::{Duration, Instant};

use crate::arguments::Compare;
use crate::cluster::{Cluster, Testbed, other_pids};
use crate::error::{Context, Error, Result};
use crate::findings::{Findings, Measurement, PerSystem, noise};
use crate::interrupt::failure_as_text;
use crate::limits::{bare_log_load, disk};
use crate::load::LoadKind;
use crate::programs::{Programs, target};
use crate::row::Row;
use crate::sample::Sample;
use crate::scenario::{self, Scenario};
use crate::settings::Settings;
use crate::system::System;
use crate::{failover, interrupt, machine, measure, overwrites, report, restart, scaling};

/// Most measurements of one row, the first included.
const ATTEMPTS_MAX: usize = 3;

/// Names of the measurements besides rows.
const PARTS: [&str; 6] = ["limits", "keys", "values", "failover", "restart", "overwrites"];

/// The measurements selected with `--only`.
struct Selection {
    rows: Vec<Row>,
    parts: Vec<&'static str>,
    scenarios: Vec<Scenario>,
}

impl Selection {
    fn new(only: &[String], settings: &Settings) -> Result<Selection> {
        let usual = if settings.full { Row::all() } else { Row::few() };
        if only.is_empty() {
            let (parts, scenarios) = (PARTS.to_vec(), Scenario::ALL.to_vec());
            return Ok(Selection { rows: usual, parts, scenarios });
        }
        let all = Row::all();
        for name in only {
            let is_kind = LoadKind::ALL.iter().any(|kind| kind.name() == name);
            let is_row = all.iter().any(|row| row.name() == *name);
            let is_scenario = Scenario::ALL.iter().any(|scenario| scenario.name() == name);
            if !is_kind && !is_row && !is_scenario && !PARTS.contains(&name.as_str()) {
                return Err(Error(format!("there is no measurement called {name}: see --help")));
            }
        }
        let named = |name: &str| only.iter().any(|only| only == name);
        let rows = all
            .into_iter()
            .filter(|row| named(&row.name()) || named(row.load.kind.name()) && usual.contains(row));
        let parts = PARTS.into_iter().filter(|part| named(part));
        let scenarios = Scenario::ALL.into_iter().filter(|scenario| named(scenario.name()));
        Ok(Selection {
            rows: rows.collect(),
            parts: parts.collect(),
            scenarios: scenarios.collect(),
        })
    }

    fn has(&self, part: &str) -> bool {
        self.parts.contains(&part)
    }
}

/// Runs all measurements, prints and writes the results, and deletes the members' data.
pub fn run(options: &Compare) -> Result {
    interrupt::listen()?;
    let settings = Settings::of(options);
    let selection = Selection::new(&options.only, &settings)?;
    let programs = Programs::find(options)?;
    let out = options.out.clone().unwrap_or(target()?.join("compare"));
    std::fs::create_dir_all(&out).context(out.display())?;
    let testbed = Testbed::new(programs, &options.setup)?;
    let mut findings = Findings::new(settings.full, machine::look(&testbed));
    report::text::machine(&findings.machine);
    let done = measure(&testbed, &settings, &selection, &mut findings);
    findings.incomplete = done.as_ref().err().map(ToString::to_string);
    report::write(&findings, &out)?;
    println!("tables, plots and numbers are in {}", out.display());
    done?;
    if options.write_docs { report::docs::write(&findings) } else { Ok(()) }
}

/// Runs part by part. If one fails, its error is printed and the others still run.
fn measure(
    testbed: &Testbed,
    settings: &Settings,
    selection: &Selection,
    findings: &mut Findings,
) -> Result {
    let mut failed = Ok(());
    let mut then = |done: Result| {
        interrupt::check()?;
        if let Err(error) = done {
            report::text::note(&error.to_string());
            failed = Err(error);
        }
        Ok(())
    };
    if selection.has("limits") {
        then(limits(testbed, settings, findings))?;
    }
    if !selection.rows.is_empty() {
        then(rows(testbed, settings, &selection.rows, findings))?;
    }
    if selection.has("values") {
        then(scaling::values(testbed, settings, findings))?;
    }
    if selection.has("failover") {
        then(failover::measure(testbed, settings.failover_rounds, findings))?;
    }
    if selection.has("restart") {
        then(restart::measure(testbed, settings, findings))?;
    }
    if selection.has("overwrites") {
        then(overwrites::measure(testbed, settings, findings))?;
    }
    then(scenario::measure(testbed, settings, &selection.scenarios, findings))?;
    if selection.has("keys") {
        then(scaling::keys(testbed, settings, findings))?;
    }
    failed
}

fn limits(testbed: &Testbed, settings: &Settings, findings: &mut Findings) -> Result {
    for writers in [1, 3] {
        findings.syncs.push(disk::measure(testbed, writers, settings.limit_time)?);
    }
    for in_flight in [1, 64, 256] {
        let found = bare_log_load::measure(testbed, in_flight, settings.limit_time)?;
        findings.commits.push(found);
    }
    report::text::limits(findings);
    Ok(())
}

fn rows(testbed: &Testbed, settings: &Settings, rows: &[Row], findings: &mut Findings) -> Result {
    let mut clusters = vec![testbed.start(System::RaftKv)?, testbed.start(System::Etcd)?];
    if rows.iter().any(Row::has_limit) {
        clusters.push(testbed.start(System::Empty)?);
    }
    for cluster in clusters.iter_mut().filter(|cluster| cluster.system != System::Empty) {
        measure::fill(testbed, cluster)?;
    }
    findings.idle = idle(&clusters, settings.limit_time)?;
    report::text::idle(findings);
    report::text::rows_heading();
    let mut retry_time = settings.retry_time;
    for row in rows {
        let mut found = in_turn(testbed, settings, row, &mut clusters)?;
        for _ in 1..ATTEMPTS_MAX {
            let start = Instant::now();
            if noise(&found).is_none() || retry_time.is_zero() {
                break;
            }
            let again = in_turn(testbed, settings, row, &mut clusters)?;
            if noise(&again) < noise(&found) {
                found = again;
            }
            retry_time = retry_time.saturating_sub(start.elapsed());
        }
        report::text::row(row, &found);
        findings.rows.push((*row, found));
    }
    Ok(())
}

/// Measures one row at each system in turn.
fn in_turn(
    testbed: &Testbed,
    settings: &Settings,
    row: &Row,
    clusters: &mut [Cluster],
) -> Result<PerSystem<Measurement>> {
    let mut found = Vec::new();
    for n in 0..clusters.len() {
        if clusters[n].system == System::Empty && !row.has_limit() {
            continue;
        }
        let others = other_pids(clusters, n);
        let measured = measure::measure(testbed, row, &mut clusters[n], &others, settings.windows);
        found.push((clusters[n].system, failure_as_text(measured)?));
    }
    Ok(found)
}

fn idle(clusters: &[Cluster], time: Duration) -> Result<Vec<(System, f64)>> {
    let look = || {
        let samples = clusters.iter().map(|cluster| Sample::take(&cluster.pids(), &[], None));
        samples.collect::<Result<Vec<_>>>()
    };
    // What was written just now is still being committed and cleared away.
    interrupt::sleep(Duration::from_secs(1))?;
    let before = look()?;
    interrupt::sleep(time)?;
    let after = look()?;
    let costs = before.iter().zip(&after).map(|(before, after)| after.since(before));
    let cores = costs.map(|usage| usage.cpu_micros / 1e6 / usage.seconds);
    Ok(clusters.iter().map(|cluster| cluster.system).zip(cores).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::{FULL, QUICK};

    fn selection(only: &[&str], settings: &Settings) -> Result<Selection> {
        Selection::new(&only.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>(), settings)
    }

    #[test]
    fn named_measurements_are_selected() {
        let one = selection(&["put-1000", "failover"], &QUICK).unwrap();
        assert_eq!(one.rows.iter().map(Row::name).collect::<Vec<_>>(), ["put-1000"]);
        assert_eq!(one.parts, ["failover"]);
        let kind = selection(&["get"], &QUICK).unwrap();
        assert_eq!(kind.rows.len(), 3);
        assert_eq!(selection(&[], &FULL).unwrap().rows.len(), Row::all().len());
        assert!(selection(&["putt"], &QUICK).is_err());
    }
}
