//! Defines the charts of a comparison.

use std::collections::BTreeMap;

use super::plot::{Dots, Panel, Point, Series, Style, dots, panels};
use crate::findings::{Figure, Findings, Measurement, median, of};
use crate::load::LoadKind;
use crate::number_format::{count, micros, short};
use crate::row::Target;
use crate::system::{BOTH, System};

/// A chart as an SVG file.
pub struct Chart {
    pub file_name: &'static str,
    pub title: &'static str,
    pub svg: String,
}

fn style(system: System) -> Style {
    match system {
        System::RaftKv => Style { name: "Raft-KV", color: "#1d5fd1", dashes: "none" },
        System::Etcd => Style { name: "etcd", color: "#c4570a", dashes: "none" },
        System::Empty => Style { name: "empty server", color: "#7a828c", dashes: "5 4" },
    }
}

/// Computes the plotted number of a measurement.
type Metric = fn(&Measurement) -> f64;

/// Returns all charts that have data.
pub fn all(findings: &Findings) -> Vec<Chart> {
    [puts(findings), failover(findings)].into_iter().flatten().collect()
}

/// Returns the Markdown that shows all charts, whose files are in `folder`.
pub fn links(findings: &Findings, folder: &str) -> String {
    let link = |Chart { file_name, title, .. }| format!("\n![{title}]({folder}{file_name})\n");
    all(findings).into_iter().map(link).collect()
}

/// Draws the medians of all rounds.
fn puts(findings: &Findings) -> Option<Chart> {
    let mut rounds = BTreeMap::<u32, Vec<_>>::new();
    for (row, found) in &findings.rows {
        let is_plain = row.load.rate.is_none() && !row.has_large_values();
        if row.load.kind == LoadKind::Put && row.target == Target::Spread && is_plain {
            rounds.entry(row.load.clients).or_default().push(found);
        }
    }
    let series = |system, metric: Metric| {
        let points = rounds.iter().filter_map(|(clients, rounds)| {
            let measured: Vec<_> = rounds.iter().filter_map(|found| of(found, system)).collect();
            let y = median(measured.iter().map(|one| metric(one)));
            let noisy = measured.iter().filter(|one| one.is_noisy()).count();
            // A logarithmic axis has no place for zero.
            (y > 0.0).then(|| Point {
                x: f64::from(*clients),
                y,
                is_noisy: 2 * noisy >= measured.len(),
            })
        });
        Series { style: style(system), points: points.collect() }
    };
    let panel = |title: &str, y_show, metric: Metric, systems: &[System]| {
        let series = systems.iter().map(|system| series(*system, metric));
        Panel {
            title: title.to_owned(),
            x_label: "clients",
            x_ticks: rounds.keys().map(|x| f64::from(*x)).map(|x| (x, count(x))).collect(),
            y_show,
            series: series.filter(|series| !series.points.is_empty()).collect(),
        }
    };
    let three = [System::RaftKv, System::Etcd, System::Empty];
    let shown = [
        panel("requests per second", short, |one| one.load_report.per_second, &three),
        panel("latency, p99", micros, |one| one.load_report.latency[1] as f64, &BOTH),
    ];
    let title = "Puts of 256 bytes";
    (rounds.len() > 1).then(|| Chart { file_name: "puts.svg", title, svg: panels(title, &shown) })
}

fn failover(findings: &Findings) -> Option<Chart> {
    let row = |system: System| {
        let rounds = findings.scenarios.iter().filter(|scenario| scenario.name == "failover");
        let medians: Vec<&Figure> =
            rounds.filter_map(|round| of(&round.found, system)?.figures.first()).collect();
        (!medians.is_empty()).then(|| Dots {
            style: style(system),
            places: medians.iter().flat_map(|it| &it.series).map(|micros| micros / 1e6).collect(),
            note: format!("median {}", micros(median(medians.iter().map(|it| it.value)))),
        })
    };
    let rows: Vec<Dots> = BOTH.into_iter().filter_map(row).collect();
    if rows.is_empty() {
        return None;
    }
    let title = "From SIGKILL of the leader to the next acknowledged write";
    let svg = dots(title, "seconds; a dot for each kill", &rows);
    Some(Chart { file_name: "failover.svg", title, svg })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::findings::{LoadReport, Machine};
    use crate::load::Load;
    use crate::row::Row;

    #[test]
    fn chart_of_puts_has_one_point_for_all_rounds() {
        let mut findings = Findings::new(false, Machine(Vec::new()));
        for (clients, per_second) in [(1, 100.0), (1, 900.0), (1, 200.0), (16, 500.0)] {
            assert_eq!(links(&findings, ""), "", "one number of clients makes no line");
            let load_report = LoadReport { per_second, ..LoadReport::default() };
            let measured = Measurement { load_report, usage: Default::default(), own_syncs: None };
            let row = Row { load: Load::new(LoadKind::Put, clients), target: Target::Spread };
            findings.rows.push((row, vec![(System::RaftKv, Ok(measured))]));
        }
        assert_eq!(links(&findings, "images/"), "\n![Puts of 256 bytes](images/puts.svg)\n");
        let svg = all(&findings).remove(0).svg;
        let values = svg.split("<title>Raft-KV: ").skip(1).map(|rest| &rest[..3]);
        assert_eq!(values.collect::<Vec<_>>(), ["200", "500"]);
    }
}
