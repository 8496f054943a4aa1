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
    let sections = scenarios::own_sections();
    if options.write_docs
        && (done.is_ok() || keep_finished(&mut findings, &selection, settings.rounds, &sections))
    {
        report::docs::write(findings, &sections)?;
    }
    done
}

/// Removes the scenarios that a failed or interrupted run did not finish. Returns whether the rest
/// can be published, which it cannot if a missing measurement shares its section with others.
fn keep_finished(
    findings: &mut Findings,
    selection: &Selection,
    rounds: usize,
    own_sections: &[&str],
) -> bool {
    for scenario in &selection.scenarios {
        let measured = findings.scenarios.iter().filter(|it| it.title == scenario.title);
        if measured.filter(|it| it.found.iter().all(|(_, one)| one.is_ok())).count() < rounds {
            if !own_sections.contains(&scenario.name) {
                return false;
            }
            findings.scenarios.retain(|it| it.name != scenario.name);
        }
    }
    findings.rows.len() == rounds * selection.rows.len()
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
    for in_flight in [1, 16, 64, 256] {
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
    use crate::findings::Machine;
    use crate::settings::QUICK;

    /// Returns the published rounds of a run of two rounds that ended after `measured` of them.
    fn published(only: &str, measured: usize) -> Option<Vec<&'static str>> {
        let only: Vec<_> = only.split(' ').map(str::to_owned).collect();
        let selection = Selection::new(&only, &QUICK).unwrap();
        let mut findings = Findings::new(false, Machine(Vec::new()));
        for it in selection.scenarios.iter().flat_map(|it| [it, it]).take(measured) {
            let (name, title) = (it.name, it.title.clone());
            findings.scenarios.push(ScenarioFindings { name, title, found: Vec::new() });
        }
        keep_finished(&mut findings, &selection, 2, &scenarios::own_sections())
            .then(|| findings.scenarios.iter().map(|it| it.name).collect())
    }

    #[test]
    fn interrupted_run_publishes_only_whole_sections() {
        assert_eq!(published("failover pods", 3), Some(vec!["failover"; 2]));
        assert_eq!(published("failover kubernetes", 3), None);
        assert_eq!(published("put-1 pods", 2), None);
    }
}
