//! Summarizes how far each row of Raft-KV is from the empty server and from the bare log.

use super::markdown::table;
use super::spread::Spread;
use crate::findings::{Findings, Measurement, PerSystem, of};
use crate::load::LoadKind;
use crate::number_format::{count, ratio, short};
use crate::row::Row;
use crate::system::System;

/// Renders a section with the rows for which a limit was measured, or nothing if there are none.
///
/// A ratio is the quotient of two medians, so it agrees with the table of results.
pub fn render(findings: &Findings) -> String {
    let rows = findings.rows.chunk_by(|one, next| one.0 == next.0);
    let rows: Vec<_> = rows.filter_map(|rounds| cells(findings, rounds)).collect();
    if rows.is_empty() {
        return String::new();
    }
    let heading = [
        "Raft-KV relative to",
        "empty server, requests/s",
        "empty server, CPU µs",
        "bare log, records/s",
        "bare log, CPU µs",
    ];
    format!("\n### Distance from the machine's limits\n\n{}", table(&heading, rows.into_iter()))
}

fn cells(findings: &Findings, rounds: &[(Row, PerSystem<Measurement>)]) -> Option<Vec<String>> {
    let (row, _) = rounds.first()?;
    let figures = |system: System| {
        rate_and_cpu(rounds.iter().map(|(_, found)| match of(found, system) {
            Some(one) => [one.load_report.per_second, one.cpu_micros_each()],
            None => [f64::NAN; 2],
        }))
    };
    let [rate, cpu] = figures(System::RaftKv).filter(|_| row.has_limit())?;
    let is_like_log = row.load.kind == LoadKind::Put && !row.has_large_values();
    let logs = findings.commits.iter().filter(|log| log.in_flight == row.load.clients as usize);
    let log = rate_and_cpu(logs.map(|log| [log.per_second, log.cpu_micros_each]));
    let against = |limit: &Option<[Spread; 2]>| match limit {
        None => ["–", "–"].map(str::to_owned),
        Some([limit_rate, limit_cpu]) => {
            [cell(&rate, limit_rate, count), cell(&cpu, limit_cpu, short)]
        }
    };
    let limits = [figures(System::Empty), log.filter(|_| is_like_log)];
    let cells = std::iter::once(row.title()).chain(limits.iter().flat_map(against));
    limits.iter().any(Option::is_some).then(|| cells.collect())
}

/// Summarizes the rate and the CPU time of each round, unless no round has a result.
fn rate_and_cpu(rounds: impl Iterator<Item = [f64; 2]>) -> Option<[Spread; 2]> {
    let rounds: Vec<[f64; 2]> = rounds.collect();
    let [rate, cpu] = [0, 1].map(|n: usize| Spread::of(rounds.iter().map(|round| round[n])));
    (!rate.median.is_nan()).then_some([rate, cpu])
}

fn cell(ours: &Spread, limit: &Spread, show: fn(f64) -> String) -> String {
    if ours.overlaps(limit) {
        format!("level with {}", limit.text(show))
    } else {
        format!("{} of {}", ratio(ours.median, limit.median), limit.text(show))
    }
}
