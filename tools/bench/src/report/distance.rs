//! Summarizes how far each row of Raft-KV is from the empty server and from the bare log.

use super::markdown::table;
use crate::findings::{Findings, Measurement, PerSystem, of};
use crate::load::LoadKind;
use crate::number_format::{count, ratio, short};
use crate::row::Row;
use crate::system::System;

/// Renders a section with the rows for which a limit was measured, or nothing if there are none.
///
/// It uses only the first round, because the limits are measured then and a machine's speed drifts.
pub fn render(findings: &Findings) -> String {
    let rows = findings.rows.chunk_by(|one, next| one.0 == next.0);
    let rows: Vec<_> = rows.filter_map(|rounds| cells(findings, &rounds[0])).collect();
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

fn cells(findings: &Findings, (row, found): &(Row, PerSystem<Measurement>)) -> Option<Vec<String>> {
    let figures =
        |system| of(found, system).map(|one| (one.load_report.per_second, one.cpu_micros_each()));
    let (rate, cpu) = figures(System::RaftKv).filter(|_| row.has_limit())?;
    let is_like_log = row.load.kind == LoadKind::Put && !row.has_large_values();
    let log = findings.commits.iter().find(|log| log.in_flight == row.load.clients as usize);
    let log = log.filter(|_| is_like_log).map(|log| (log.per_second, log.cpu_micros_each));
    let against = |limit: Option<(f64, f64)>| match limit {
        None => ["–", "–"].map(str::to_owned),
        Some((limit_rate, limit_cpu)) => [
            format!("{} of {}", ratio(rate, limit_rate), count(limit_rate)),
            format!("{} of {}", ratio(cpu, limit_cpu), short(limit_cpu)),
        ],
    };
    let limits = [figures(System::Empty), log];
    let cells = std::iter::once(row.title()).chain(limits.into_iter().flat_map(against));
    limits.iter().any(Option::is_some).then(|| cells.collect())
}
