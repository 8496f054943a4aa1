//! Prints the results on the terminal, line by line as they come.

use std::time::Duration;

use super::columns::{CPU, Column, P50, P99, REQUESTS, figure_text, figures};
use crate::findings::{
    AtKeys, FailoverRound, Figure, Findings, Latencies, Machine, Measurement, Overwrites,
    PerSystem, Restarts, ScenarioFindings, noise, of, quantile_of,
};
use crate::number_format::{bytes, count, micros, ratio, round as rounded, short};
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

pub fn limits(findings: &Findings) {
    println!("\nlimits");
    for syncs in &findings.syncs {
        let what = format!("sync of 4 KiB, {} at once", syncs.writers);
        limit(&what, syncs.per_second, [syncs.p50, syncs.p99], None, syncs.is_noisy);
    }
    for commits in &findings.commits {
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

/// Columns of the rows, and the width of each system's value.
const COLUMNS: [(Column, usize); 4] = [(REQUESTS, 9), (P50, 10), (P99, 10), (CPU, 8)];
/// Width of the ratio behind the two values.
const RATIO_WIDTH: usize = 8;

pub fn rows_heading() {
    let mut line = " ".repeat(15);
    for ((heading, ..), width) in COLUMNS {
        let width = 2 * width + RATIO_WIDTH;
        line += &format!("{heading:>width$} ");
    }
    println!("\nraft-kv, etcd and their ratio; CPU of all servers for each request");
    println!("{}", line.trim_end());
}

pub fn row(row: &Row, found: &PerSystem<Measurement>) {
    println!("{}", row_line(&row.name(), found));
}

fn row_line(name: &str, found: &PerSystem<Measurement>) -> String {
    let mut line = format!("{name:<15}");
    match of(found, System::RaftKv).zip(of(found, System::Etcd)) {
        None => line += "  –",
        Some((ours, theirs)) => {
            for ((_, value, show), width) in COLUMNS {
                let (ours, theirs) = (value(ours).unwrap_or(0.0), value(theirs).unwrap_or(0.0));
                let (shown, ratio) = ([ours, theirs].map(show), ratio(ours, theirs));
                line += &format!("{:>width$}{:>width$}{ratio:>RATIO_WIDTH$} ", shown[0], shown[1]);
            }
        }
    }
    line + &remarks(found)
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

pub fn value(value_bytes: u32, found: &PerSystem<Measurement>) {
    println!("{}", row_line(&format!("value {}", bytes(value_bytes.into())), found));
}

pub fn keys(keys: u64, found: &PerSystem<AtKeys>) {
    println!("\nwith {} keys", rounded(keys));
    for (system, at_keys) in found {
        match at_keys {
            Err(why) => println!("  {:<9}{why}", system.name()),
            Ok(at_keys) => {
                let costs = at_keys.loads.iter().map(|(kind, one)| {
                    let noise = if one.is_noisy() { " (noisy)" } else { "" };
                    format!("{} {} µs{noise}", kind.name(), short(one.cpu_micros_each()))
                });
                let per_key = short(at_keys.bytes_per_key);
                let costs = costs.collect::<Vec<_>>().join(", ");
                println!("  {:<9}{per_key} bytes a key; CPU of {costs}", system.name());
            }
        }
    }
}

pub fn restarts(system: System, found: &Restarts) {
    println!(
        "\n{}: a member with {} keys, killed, answers {} after its start ({} to {}), with at most {} of \
         memory; it ran with {}",
        system.name(),
        rounded(found.keys),
        micros(found.median() * 1e6),
        micros(found.seconds.first().copied().unwrap_or_default() * 1e6),
        micros(found.seconds.last().copied().unwrap_or_default() * 1e6),
        bytes(found.peak_bytes as f64),
        bytes(found.running_bytes as f64),
    );
}

pub fn overwrites(system: System, found: &Result<Overwrites, String>) {
    let name = system.name();
    let Overwrites { live_bytes, directory, written_each, latencies, rounds } = match found {
        Ok(found) => found,
        Err(why) => return println!("\n{name}: {why}"),
    };
    let largest = directory.iter().max().copied().unwrap_or_default();
    println!(
        "\n{name}: {} of live data, overwritten, take at most {} of a member's disk; it writes {} bytes for each",
        bytes(*live_bytes as f64),
        bytes(largest as f64),
        short(*written_each),
    );
    println!("  p99 of puts beside a steady load: {}", p99s(latencies));
    for round in rounds {
        let took = micros(round.catch_up_seconds * 1e6);
        println!("    in one round: {}, which took {took}", p99s(&round.latencies));
    }
}

fn p99s(latencies: &Latencies) -> String {
    let quiet = latencies.quiet as f64;
    let show = |latency: u64| match latency {
        0 => "–".to_owned(),
        _ => format!("{} ({}×)", micros(latency as f64), short(latency as f64 / quiet)),
    };
    format!(
        "{}; {} beside a checkpoint, {} with a member down, {} beside a catch-up, {} beside a start and a catch-up",
        micros(quiet),
        show(latencies.beside_checkpoint),
        show(latencies.with_member_down),
        show(latencies.beside_catch_up),
        show(latencies.beside_start_and_catch_up),
    )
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
    for (name, [ours, theirs, ratio]) in figures(found) {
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

pub fn failover(found: &[(System, Vec<FailoverRound>)]) {
    println!("\nfrom SIGKILL of the leader to the next acknowledged write");
    for (system, rounds) in found {
        let at = |quantile| micros(quantile_of(rounds, quantile) * 1e6);
        let unanswered: u64 = rounds.iter().map(|round| round.unanswered).sum();
        let refused: u64 = rounds.iter().map(|round| round.refused).sum();
        println!(
            "  {:<9}{} rounds: median {}, longest {}; {} refused and {} unanswered in 5 s",
            system.name(),
            rounds.len(),
            at(0.5),
            at(1.0),
            count(refused as f64),
            count(unanswered as f64),
        );
    }
}
