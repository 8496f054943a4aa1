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
use crate::findings::{Findings, Measurement, PerSystem, ScenarioFindings, noise};
use crate::interrupt::failure_as_text;
use crate::limits::{bare_log_load, disk};
use crate::programs::{Programs, target};
use crate::row::Row;
use crate::sample::Sample;
use crate::scenarios::{self, Scenario};
use crate::selection::Selection;
use crate::settings::Settings;
use crate::system::System;
use crate::{interrupt, machine, measure, report};

/// Most measurements of one row, the first included.
const ATTEMPTS_MAX: usize = 3;
/// Numbers of records in flight at which the bare log is measured.
const BARE_LOG_IN_FLIGHT: [usize; 4] = [1, 16, 64, 256];
/// Minimum number of rounds of a published figure.
const PUBLISHED_ROUNDS_MIN: usize = 3;

/// Runs all measurements, prints and writes the results, and deletes the members' data.
pub fn run(options: &Compare) -> Result {
    interrupt::listen()?;
    let settings = Settings::of(options);
    let selection = Selection::new(&options.only, &settings)?;
    if options.write_docs && settings.rounds < PUBLISHED_ROUNDS_MIN {
        return Err(Error(format!(
            "--write-docs needs the spread of each figure; use --rounds {PUBLISHED_ROUNDS_MIN} or more"
        )));
    }
    let unlisted = selection.scenarios.iter().find(|it| it.groups.is_empty());
    if let Some(Scenario { name, .. }) = unlisted.filter(|_| options.write_docs) {
        return Err(Error(format!("the manual has no table of {name}; omit --write-docs")));
    }
    let programs = Programs::find(options)?;
    let out = options.out.clone().unwrap_or(target()?.join("compare"));
    std::fs::create_dir_all(&out).context(out.display())?;
    let testbed = Testbed::new(programs, &options.setup)?;
    let mut findings = Findings::new(settings.full, machine::look(&testbed));
    report::text::machine(&findings.machine);
    let done = measure(&testbed, &settings, &selection, &mut findings);
    findings.rows.sort_by_key(|(row, _)| selection.rows.iter().position(|other| other == row));
    findings.incomplete = done.as_ref().err().map(ToString::to_string);
    report::write(&findings, &out)?;
    if settings.rounds > 1 {
        println!("\n{}", report::docs::render(&findings, report::Extent::Summary));
    }
    println!("tables, plots and numbers are in {}", out.display());
    if options.write_docs {
        let sections = scenarios::own_sections();
        let missing = keep_finished(&mut findings, &selection, settings.rounds);
        // A section that several measurements share is written whole or not at all.
        let is_usable = missing.iter().all(|name| sections.contains(name));
        if is_usable {
            report::docs::write(findings, &sections)?;
        }
        if !missing.is_empty() {
            let unchanged = if is_usable { "their sections" } else { "the documents" };
            let missing = missing.join(", ");
            return Err(Error(format!("not finished: {missing}; {unchanged} are unchanged")));
        }
    }
    done
}

/// Removes the scenarios that failed or were interrupted, and returns all unfinished measurements.
fn keep_finished(
    findings: &mut Findings,
    selection: &Selection,
    rounds: usize,
) -> Vec<&'static str> {
    let mut missing = Vec::new();
    if selection.has_limits && findings.commits.len() < rounds * BARE_LOG_IN_FLIGHT.len() {
        missing.push("limits");
    }
    if findings.rows.len() < rounds * selection.rows.len() {
        missing.push("rows");
    }
    for scenario in &selection.scenarios {
        let measured = findings.scenarios.iter().filter(|it| it.title == scenario.title);
        let mut passed = measured.clone().flat_map(|it| &it.found).map(|(_, one)| one.is_ok());
        let has_figures =
            if scenario.is_required { passed.all(|it| it) } else { passed.any(|it| it) };
        if measured.count() < rounds || !has_figures {
            missing.push(scenario.name);
        }
    }
    findings.scenarios.retain(|it| !missing.contains(&it.name));
    missing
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
    for round in 0..settings.rounds {
        if selection.has_limits {
            then(limits(testbed, settings, findings))?;
        }
        if !selection.rows.is_empty() {
            then(rows(testbed, settings, &selection.rows, round, findings))?;
        }
    }
    for scenario in &selection.scenarios {
        then(scenario_rounds(testbed, settings, scenario, findings))?;
    }
    failed
}

fn limits(testbed: &Testbed, settings: &Settings, findings: &mut Findings) -> Result {
    let (first_sync, first_commit) = (findings.syncs.len(), findings.commits.len());
    for writers in [1, 3] {
        findings.syncs.push(disk::measure(testbed, writers, settings.limit_time)?);
    }
    for in_flight in BARE_LOG_IN_FLIGHT {
        let found = bare_log_load::measure(testbed, in_flight, settings.limit_time)?;
        findings.commits.push(found);
    }
    report::text::limits(&findings.syncs[first_sync..], &findings.commits[first_commit..]);
    Ok(())
}

/// Measures one round of all rows, on new clusters.
fn rows(
    testbed: &Testbed,
    settings: &Settings,
    rows: &[Row],
    round: usize,
    findings: &mut Findings,
) -> Result {
    let mut clusters = vec![testbed.start(System::RaftKv)?, testbed.start(System::Etcd)?];
    clusters.rotate_left(round % 2);
    if rows.iter().any(Row::has_limit) {
        clusters.push(testbed.start(System::Empty)?);
    }
    for cluster in clusters.iter_mut().filter(|cluster| cluster.system != System::Empty) {
        measure::fill(testbed, cluster)?;
    }
    if round == 0 {
        findings.idle = idle(&clusters, settings.limit_time)?;
        report::text::idle(findings);
    }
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

/// Measures a scenario at one system after the other, because both might not fit into memory. The
/// systems take turns at going first.
fn scenario_rounds(
    testbed: &Testbed,
    settings: &Settings,
    scenario: &Scenario,
    findings: &mut Findings,
) -> Result {
    let (name, mut systems) = (scenario.name, scenario.systems.to_vec());
    let mut outcome = Ok(());
    for _ in 0..settings.rounds {
        let mut found = Vec::new();
        for &system in &systems {
            let measured = failure_as_text(scenario.measure(testbed, &settings.scenarios, system))?;
            if let (Err(why), true) = (&measured, scenario.is_required) {
                outcome = Err(Error(format!("{name} failed at {}: {why}", system.name())));
            }
            found.push((system, measured));
        }
        systems.reverse();
        let found = ScenarioFindings { name, title: scenario.title.clone(), found };
        report::text::scenario(&found);
        findings.scenarios.push(found);
    }
    outcome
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
    use crate::findings::{Machine, ScenarioResult};
    use crate::settings::QUICK;

    /// Returns the unfinished measurements of a run of two rounds that ended after these outcomes.
    fn missing(only: &str, outcomes: &[bool]) -> String {
        let only: Vec<_> = only.split(' ').map(str::to_owned).collect();
        let selection = Selection::new(&only, &QUICK).unwrap();
        let mut findings = Findings::new(false, Machine(Vec::new()));
        for (it, passed) in selection.scenarios.iter().flat_map(|it| [it, it]).zip(outcomes) {
            let result = ScenarioResult { figures: Vec::new(), usage: Default::default() };
            let found = vec![(System::Etcd, passed.then_some(result).ok_or_else(String::new))];
            let (name, title) = (it.name, it.title.clone());
            findings.scenarios.push(ScenarioFindings { name, title, found });
        }
        let missing = keep_finished(&mut findings, &selection, 2);
        assert!(findings.scenarios.iter().all(|it| !missing.contains(&it.name)));
        missing.join(" ")
    }

    #[test]
    fn interrupted_and_failed_measurements_are_not_published() {
        assert_eq!(missing("failover pods", &[true, true, true]), "pods");
        assert_eq!(missing("failover pods", &[true, false, true, false]), "failover");
        assert_eq!(missing("pods", &[false, false]), "pods");
        assert_eq!(missing("limits put-1 pods", &[true, true]), "limits rows");
    }
}
