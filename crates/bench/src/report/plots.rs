//! Defines the charts of a comparison.

use super::plot::{Dots, Panel, Point, Scale, Series, Style, dots, panels};
use crate::findings::{
    FailoverRound, Findings, Measurement, Overwrites, ScenarioFindings, of, quantile_of,
};
use crate::load::LoadKind;
use crate::number_format::{brief, bytes, count, micros, short};
use crate::row::Target;
use crate::system::{BOTH, System};

fn style(system: System) -> Style {
    match system {
        System::RaftKv => Style { name: "Raft-KV", color: "#1d5fd1", dashes: "none" },
        System::Etcd => Style { name: "etcd", color: "#c4570a", dashes: "none" },
        System::Empty => Style { name: "empty server", color: "#7a828c", dashes: "5 4" },
    }
}

/// Computes the plotted number of a measurement.
type Metric = fn(&Measurement) -> f64;

/// Returns file names and contents of all charts that have data.
pub fn all(findings: &Findings) -> Vec<(String, String)> {
    let mut files = Vec::new();
    for (kind, name, title) in [
        (LoadKind::Put, "puts.svg", "Puts of 256 bytes"),
        (LoadKind::Get, "gets.svg", "Linearizable gets of 256 bytes"),
        (LoadKind::SerializableGet, "serializable-gets.svg", "Serializable gets of 256 bytes"),
        (LoadKind::Range, "ranges.svg", "Ranges of 100 keys"),
        (LoadKind::Count, "counts.svg", "Counts of 10,000 keys"),
        (LoadKind::Txn, "transactions.svg", "Transactions: compare and put"),
        (LoadKind::Mixed, "mixed.svg", "One put for four linearizable gets"),
    ] {
        let shown = by_clients(findings, kind);
        if shown.first().is_some_and(|panel| panel.x_ticks.len() > 1) {
            files.push((name.to_owned(), panels(title, &shown)));
        }
    }
    if findings.keys.len() > 1 {
        let title = "CPU of all servers for each request, by number of keys";
        files.push(("keys.svg".to_owned(), panels(title, &by_keys(findings))));
    }
    if findings.values.len() > 1 {
        let title = "Puts, by size of values";
        files.push(("values.svg".to_owned(), panels(title, &by_size(findings))));
    }
    if findings.failover.iter().any(|(_, rounds)| !rounds.is_empty()) {
        files.push(("failover.svg".to_owned(), failover(findings)));
    }
    if findings.overwrites.iter().any(|(_, found)| found.is_ok()) {
        let title = "A cluster whose keys are written again and again";
        files.push(("overwrites.svg".to_owned(), panels(title, &overwrites(findings))));
    }
    let costs = scenario_costs(findings);
    if !costs.is_empty() {
        let title = "Watches and leases: CPU of Raft-KV for each event, by that of etcd";
        files.push(("watches.svg".to_owned(), dots(title, "parts of etcd's CPU", &costs)));
    }
    files
}

/// Compares what an event, a put or a renewal costs both systems, where a scenario measured that.
fn scenario_costs(findings: &Findings) -> Vec<Dots> {
    let row = |one: &ScenarioFindings| {
        let cost = |system| {
            let figures = &of(&one.found, system)?.figures;
            figures.iter().find(|figure| figure.name.starts_with("CPU µs"))
        };
        let (ours, theirs) = (cost(System::RaftKv)?, cost(System::Etcd)?);
        let style = Style { name: one.name, ..style(System::RaftKv) };
        let note = format!("{} and {}", micros(ours.value), micros(theirs.value));
        Some(Dots { style, places: vec![ours.value / theirs.value], note })
    };
    findings.scenarios.iter().filter_map(row).collect()
}

fn by_clients(findings: &Findings, kind: LoadKind) -> Vec<Panel> {
    let rows: Vec<_> = findings
        .rows
        .iter()
        .filter(|(row, _)| row.load.kind == kind && row.load.rate.is_none())
        .filter(|(row, _)| row.target == Target::Spread && !row.has_large_values())
        .map(|(row, found)| (f64::from(row.load.clients), found))
        .collect();
    let x_ticks: Vec<_> = rows.iter().map(|(clients, _)| (*clients, count(*clients))).collect();
    let panel = |title: &str, y_show, metric: Metric, systems: &[System]| Panel {
        title: title.to_owned(),
        x_label: "clients",
        x_scale: Scale::Logarithmic,
        x_ticks: x_ticks.clone(),
        y_show,
        series: series(systems, |system| {
            let points = rows.iter().filter_map(|(x, found)| point(*x, of(found, system)?, metric));
            points.collect()
        }),
    };
    let three = [System::RaftKv, System::Etcd, System::Empty];
    vec![
        panel("requests per second", short, |one| one.load_report.per_second, &three),
        panel("CPU of all servers for each request", micros, Measurement::cpu_micros_each, &three),
        panel("latency, median", micros, |one| one.load_report.latency[0] as f64, &BOTH),
        panel("latency, 99 % are faster", micros, |one| one.load_report.latency[1] as f64, &BOTH),
    ]
}

fn point(x: f64, measured: &Measurement, metric: impl Fn(&Measurement) -> f64) -> Option<Point> {
    let y = metric(measured);
    // A logarithmic axis has no place for nothing.
    (y > 0.0).then(|| Point { x, y, is_noisy: measured.is_noisy() })
}

/// Makes a series for each system, and leaves out those without points.
fn series(systems: &[System], points: impl Fn(System) -> Vec<Point>) -> Vec<Series> {
    let all =
        systems.iter().map(|system| Series { style: style(*system), points: points(*system) });
    all.filter(|series| !series.points.is_empty()).collect()
}

fn by_keys(findings: &Findings) -> Vec<Panel> {
    let x_ticks: Vec<_> =
        findings.keys.iter().map(|(keys, _)| (*keys as f64, brief(*keys))).collect();
    let panel = |(kind, title): (LoadKind, &str)| Panel {
        title: title.to_owned(),
        x_label: "keys",
        x_scale: Scale::Logarithmic,
        x_ticks: x_ticks.clone(),
        y_show: micros,
        series: series(&BOTH, |system| {
            let points = findings.keys.iter().filter_map(|(keys, found)| {
                let (_, one) = of(found, system)?.loads.iter().find(|(other, _)| *other == kind)?;
                point(*keys as f64, one, Measurement::cpu_micros_each)
            });
            points.collect()
        }),
    };
    let titles = [
        (LoadKind::Get, "linearizable get"),
        (LoadKind::Put, "put"),
        (LoadKind::Range, "range with a limit of 100 keys"),
        (LoadKind::Count, "count"),
    ];
    titles.map(panel).into()
}

fn by_size(findings: &Findings) -> Vec<Panel> {
    let x_ticks: Vec<_> = findings
        .values
        .iter()
        .map(|(size, _)| (f64::from(*size), bytes(f64::from(*size))))
        .collect();
    let panel = |title: &str, y_show, metric: fn(f64, &Measurement) -> f64| Panel {
        title: title.to_owned(),
        x_label: "bytes of a value",
        x_scale: Scale::Logarithmic,
        x_ticks: x_ticks.clone(),
        y_show,
        series: series(&BOTH, |system| {
            let points = findings.values.iter().filter_map(|(size, found)| {
                let size = f64::from(*size);
                point(size, of(found, system)?, |one| metric(size, one))
            });
            points.collect()
        }),
    };
    vec![
        panel("MB of values per second", short, |size, one| {
            one.load_report.per_second * size / 1e6
        }),
        panel("CPU of all servers for each put", micros, |_, one| one.cpu_micros_each()),
    ]
}

fn overwrites(findings: &Findings) -> Vec<Panel> {
    let panel = |title: &str, y_show, by_second: fn(&Overwrites) -> &[u64]| {
        let series = series(&BOTH, |system| {
            let seconds = of(&findings.overwrites, system).map_or(&[][..], by_second);
            let points = (1_u32..).zip(seconds).filter(|(_, y)| **y > 0);
            points.map(|(x, y)| Point { x: x.into(), y: *y as f64, is_noisy: false }).collect()
        });
        let last = series.iter().filter_map(|one| Some(one.points.last()?.x)).fold(1.0, f64::max);
        let (x_label, x_ticks) = ("seconds", seconds_ticks(last));
        Panel { title: title.to_owned(), x_label, x_scale: Scale::Linear, x_ticks, y_show, series }
    };
    vec![
        panel("largest directory of a member, at full speed", bytes, |found| &found.directory),
        panel("p99 of puts; a member leaves, and returns", micros, |found| {
            &found.rounds[0].by_second
        }),
    ]
}

/// Chooses about five ticks from 0 to the last second.
fn seconds_ticks(last: f64) -> Vec<(f64, String)> {
    let step = (last / 5.0).ceil();
    (0..=5).map(|n| f64::from(n) * step).map(|at| (at, count(at))).collect()
}

fn failover(findings: &Findings) -> String {
    let row = |(system, rounds): &(System, Vec<_>)| Dots {
        style: style(*system),
        places: rounds.iter().map(|round: &FailoverRound| round.seconds).collect(),
        note: format!("median {}", micros(quantile_of(rounds, 0.5) * 1e6)),
    };
    let rows: Vec<Dots> = findings.failover.iter().map(row).collect();
    let title = "From SIGKILL of the leader to the next acknowledged write";
    dots(title, "seconds; a dot for each kill", &rows)
}
