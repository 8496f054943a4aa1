//! Pairs the figures of both systems, and joins their rounds.

use crate::findings::{Figure, Findings, Measurement, ScenarioFindings, median, noise, of};
use crate::load::LoadKind;
use crate::number_format::{bytes, count, micros, ratio, short};
use crate::row::Row;
use crate::system::BOTH;

/// One figure of both systems.
pub struct Line {
    /// The title of the row or scenario, and the name of the figure.
    pub label: String,
    /// The figure of any system and round, for its name, format and direction.
    pub figure: Figure,
    /// Raft-KV's and etcd's values in each round.
    rounds: Vec<[f64; 2]>,
    noisy_rounds: usize,
}

/// The comparison of a line's two values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    AheadOrLevel,
    Behind,
    OneSystem,
}

impl Line {
    /// Returns the median of the rounds' ratios.
    pub fn ratio(&self) -> f64 {
        median(self.rounds.iter().map(|[ours, theirs]| ours / theirs))
    }

    /// Returns how Raft-KV compares, or `None` if neither system was measured.
    pub fn standing(&self) -> Option<Standing> {
        let ([ours, theirs], ratio) = (self.values(), self.ratio());
        let is_worse = if self.figure.higher_is_better { ratio < 1.0 } else { ratio > 1.0 };
        match (ours.is_nan(), theirs.is_nan()) {
            (true, true) => None,
            (true, false) | (false, true) => Some(Standing::OneSystem),
            // Rounds of two zeros have no ratio, so a few others could outweigh them.
            _ if is_worse && ours != theirs => Some(Standing::Behind),
            _ => Some(Standing::AheadOrLevel),
        }
    }

    /// Formats Raft-KV's value, etcd's value and their ratio.
    pub fn texts(&self) -> [String; 3] {
        let [ours, theirs] = self.values().map(|value| figure_text(value, self.figure.show));
        [ours, theirs, ratio(self.ratio(), 1.0)]
    }

    pub fn is_noisy(&self) -> bool {
        2 * self.noisy_rounds >= self.rounds.len()
    }

    /// Returns the medians of Raft-KV and etcd.
    fn values(&self) -> [f64; 2] {
        [0, 1].map(|system| median(self.rounds.iter().map(|round| round[system])))
    }
}

/// Returns the lines of a run that have a value, each with all its rounds.
pub fn all(findings: &Findings) -> Vec<Line> {
    let rows = findings.rows.iter().flat_map(|(row, found)| {
        let figures = BOTH.map(|system| of(found, system).map(|one| row_figures(row, one)));
        paired(&row.title(), figures.map(Option::unwrap_or_default), noise(found).is_some())
    });
    let mut lines: Vec<Line> = Vec::new();
    for new in rows.chain(findings.scenarios.iter().flat_map(of_scenario)) {
        match lines.iter_mut().find(|line| line.label == new.label) {
            Some(line) => {
                line.rounds.extend(new.rounds);
                line.noisy_rounds += new.noisy_rounds;
            }
            None => lines.push(new),
        }
    }
    lines.retain(|line| line.standing().is_some());
    lines
}

/// Returns the lines of one round of a scenario.
pub fn of_scenario(scenario: &ScenarioFindings) -> Vec<Line> {
    let results = BOTH.map(|system| of(&scenario.found, system));
    let is_noisy = results.iter().flatten().any(|result| result.usage.is_noisy());
    let figures = results.map(|result| result.map_or(Vec::new(), |it| it.figures.clone()));
    paired(&scenario.title, figures, is_noisy)
}

/// Formats a figure. NaN means that it was not measured, and infinity that it timed out.
pub fn figure_text(value: f64, show: fn(f64) -> String) -> String {
    match value {
        _ if value.is_finite() => show(value),
        _ if value.is_nan() => "–".to_owned(),
        _ => "timed out".to_owned(),
    }
}

/// Pairs the figures of one round by their position.
fn paired(title: &str, both: [Vec<Figure>; 2], is_noisy: bool) -> Vec<Line> {
    let longest = both.iter().max_by_key(|figures| figures.len());
    let line = |(n, figure): (usize, &Figure)| Line {
        label: format!("{title}: {}", figure.name),
        figure: figure.clone(),
        rounds: vec![both.each_ref().map(|figures| figures.get(n).map_or(f64::NAN, |it| it.value))],
        noisy_rounds: is_noisy.into(),
    };
    longest.into_iter().flatten().enumerate().map(line).collect()
}

fn row_figures(row: &Row, one: &Measurement) -> Vec<Figure> {
    let (report, usage, device) = (&one.load_report, &one.usage, one.usage.device);
    let request = if row.load.kind == LoadKind::Put { "put" } else { "request" };
    let each = |name, sum: Option<f64>, show| {
        Figure::new(format!("{name} per {request}"), sum.map_or(f64::NAN, |it| one.each(it)), show)
    };
    let summarized_in = |name, figure| Figure { is_detail: row.name() != name, ..figure };
    let [p50, p99, p99_9] = report.latency.map(|time| time as f64);
    let written = each("bytes written", device.map(|it| it.bytes_written as f64), count);
    let memory =
        Figure::new("memory per member, history not compacted", usage.resident_bytes, bytes);
    let generator = report.cpu_micros_per_request.unwrap_or(f64::NAN);
    vec![
        Figure::rate("requests/s", report.per_second),
        Figure::new("p99", p99, micros),
        Figure::new("CPU µs per request", one.cpu_micros_each(), short),
        summarized_in("put-1", Figure::new("p50", p50, micros)),
        Figure::new("p99.9", p99_9, micros).detail(),
        summarized_in("put-1", written),
        summarized_in("put-256", memory),
        each("context switches", Some(usage.switches), short).detail(),
        each("disk flushes", device.map(|it| it.flushes as f64), short).detail(),
        each("disk writes", device.map(|it| it.writes as f64), short).detail(),
        each("etcd's own count of syncs", one.own_syncs, short).detail(),
        Figure::new("load generator's CPU µs per request", generator, short).detail(),
        Figure::new("cores used by other processes", usage.noisy_cores(), short).detail(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_medians_are_level() {
        let (rounds, figure) =
            (vec![[0.0, 0.0], [0.5, 0.0], [0.0, 0.0]], Figure::new("", 0.0, bytes));
        let line = Line { label: String::new(), figure, rounds, noisy_rounds: 0 };
        assert_eq!(line.standing(), Some(Standing::AheadOrLevel));
    }
}
