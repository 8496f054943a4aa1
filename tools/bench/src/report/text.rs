//! Prints the results on the terminal, line by line as they come.

use std::time::Duration;

use super::lines;
use super::spread::figure_text;
use crate::findings::{
    Commits, Figure, Findings, Machine, Measurement, PerSystem, ScenarioFindings, Syncs, noise, of,
};
use crate::number_format::{count, micros, ratio, short};
use crate::row::Row;
use crate::system::System;

pub fn note(line: &str) {
    println!("  {line}");
}

pub fn machine(machine: &Machine) {
    for (name, value) in &machine.0 {
        println!("{name:<9}{value}");
    }
}

pub fn limits(all_syncs: &[Syncs], all_commits: &[Commits]) {
    println!("\nlimits");
    for syncs in all_syncs {
        let what = format!("sync of 4 KiB, {} at once", syncs.writers);
        limit(&what, syncs.per_second, [syncs.p50, syncs.p99], None, syncs.is_noisy);
    }
    for commits in all_commits {
        let what = format!("bare log, {} in flight", commits.in_flight);
        let (times, cpu) = ([commits.p50, commits.p99], Some(commits.cpu_micros_each));
        limit(&what, commits.per_second, times, cpu, commits.is_noisy());
    }
}

fn limit(what: &str, per_second: f64, times: [u64; 2], cpu: Option<f64>, is_noisy: bool) {
    let [p50, p99] = times.map(|time| micros(time as f64));
    let rate = count(per_second) + "/s";
    let cpu = cpu.map_or(String::new(), |cpu| format!("  CPU {} µs", short(cpu)));
    let noise = if is_noisy { "  noisy" } else { "" };
    println!("  {what:<25}{rate:>12}  p50 {p50:>8}  p99 {p99:>8}{cpu}{noise}");
}

pub fn idle(findings: &Findings) {
    let each =
        findings.idle.iter().map(|(system, cores)| format!("{} {}", system.name(), short(*cores)));
    println!("\nidle members use cores: {}", each.collect::<Vec<_>>().join(", "));
}

/// Heading, value and format of a column, and the width of each system's value.
type Column = (&'static str, fn(&Measurement) -> f64, fn(f64) -> String, usize);

const COLUMNS: [Column; 4] = [
    ("requests/s", |one| one.load_report.per_second, count, 9),
    ("p50", |one| one.load_report.latency[0] as f64, micros, 10),
    ("p99", |one| one.load_report.latency[1] as f64, micros, 10),
    ("CPU µs", Measurement::cpu_micros_each, short, 8),
];
/// Width of the ratio behind the two values.
const RATIO_WIDTH: usize = 8;

pub fn rows_heading() {
    let mut line = " ".repeat(15);
    for (heading, .., width) in COLUMNS {
        let width = 2 * width + RATIO_WIDTH;
        line += &format!("{heading:>width$} ");
    }
    println!("\nraft-kv, etcd and their ratio; CPU of all servers for each request");
    println!("{}", line.trim_end());
}

pub fn row(row: &Row, found: &PerSystem<Measurement>) {
    let mut line = format!("{:<15}", row.name());
    match of(found, System::RaftKv).zip(of(found, System::Etcd)) {
        None => line += "  –",
        Some((ours, theirs)) => {
            for (_, value, show, width) in COLUMNS {
                let (ours, theirs) = (value(ours), value(theirs));
                let (shown, ratio) = ([ours, theirs].map(show), ratio(ours, theirs));
                line += &format!("{:>width$}{:>width$}{ratio:>RATIO_WIDTH$} ", shown[0], shown[1]);
            }
        }
    }
    println!("{line}{}", remarks(found));
}

/// Lists the null server's rate, noise, errors and failures, where there are any.
fn remarks(found: &PerSystem<Measurement>) -> String {
    let mut text = String::new();
    if let Some((ours, empty)) = of(found, System::RaftKv).zip(of(found, System::Empty)) {
        let rate = empty.load_report.per_second;
        text +=
            &format!("  empty {}/s ({})", count(rate), ratio(ours.load_report.per_second, rate));
    }
    if let Some(cores) = noise(found) {
        text += &format!("  noisy ({} cores)", short(cores));
    }
    for (system, one) in found {
        match one {
            Err(why) => text += &format!("  {}: {why}", system.name()),
            Ok(one) if one.load_report.errors() > 0 => {
                text += &format!(
                    "  {}: {} errors",
                    system.name(),
                    count(one.load_report.errors() as f64)
                );
            }
            Ok(_) => {}
        }
    }
    text
}

/// Prints the figures of one step of a long scenario.
pub fn step(system: System, name: &str, time: Duration, figures: &[Figure]) {
    println!("{}: {name} took {}", system.name(), micros(time.as_micros() as f64));
    for figure in figures {
        println!("  {:<38}{:>12}", figure.name, figure_text(figure.value, figure.show));
    }
}

/// Prints each figure of a scenario: ours, theirs, and their ratio.
pub fn scenario(findings: &ScenarioFindings) {
    let ScenarioFindings { name, title, found } = findings;
    println!("\n{name}: {title}");
    for line in lines::of_scenario(findings) {
        let (name, [ours, theirs, ratio]) = (&line.figure.name, line.texts());
        println!("  {name:<38}{ours:>12}{theirs:>12}{ratio:>RATIO_WIDTH$}");
    }
    for (system, one) in found {
        match one {
            Err(why) => println!("  {}: {why}", system.name()),
            Ok(one) if one.usage.is_noisy() => {
                println!("  {}: noisy ({} cores)", system.name(), short(one.usage.noisy_cores()))
            }
            Ok(_) => {}
        }
    }
}
