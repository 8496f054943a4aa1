//! Pairs the figures of both systems, and joins their rounds.

use super::spread::{NO_DIFFERENCE, Spread};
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
        let [ours, theirs] = self.spreads();
        let is_worse = (ours.median < theirs.median) == self.figure.higher_is_better;
        match (ours.median.is_nan(), theirs.median.is_nan()) {
            (true, true) => None,
            (true, false) | (false, true) => Some(Standing::OneSystem),
            _ if is_worse && !ours.overlaps(&theirs) => Some(Standing::Behind),
            _ => Some(Standing::AheadOrLevel),
        }
    }

    /// Formats both systems' values with their ranges, and their ratio unless the ranges overlap.
    pub fn texts(&self) -> [String; 3] {
        let [ours, theirs] = self.spreads();
        let comparison = if ours.overlaps(&theirs) {
            NO_DIFFERENCE.to_owned()
        } else {
            ratio(self.ratio(), 1.0)
        };
        let text = |spread: &Spread| {
            if self.figure.is_relative {
                spread.relative_text()
            } else {
                spread.text(self.figure.show)
            }
        };
        [text(&ours), text(&theirs), comparison]
    }

    pub fn is_noisy(&self) -> bool {
        2 * self.noisy_rounds >= self.rounds.len()
    }

    /// Returns the spreads of Raft-KV and etcd.
    fn spreads(&self) -> [Spread; 2] {
        [0, 1].map(|system| Spread::of(self.rounds.iter().map(|round| round[system])))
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
    // A round in which both systems failed has no figures.
    let rounds = findings.rounds();
    for line in &mut lines {
        line.rounds.resize(rounds.max(line.rounds.len()), [f64::NAN; 2]);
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

    fn time_line(rounds: &[[f64; 2]]) -> Line {
        let figure = Figure::new("", 0.0, micros);
        Line { label: String::new(), figure, rounds: rounds.to_vec(), noisy_rounds: 0 }
    }

    #[test]
    fn overlapping_ranges_are_level_and_have_no_ratio() {
        let line = time_line(&[[300.0, 100.0], [400.0, 200.0], [500.0, 300.0]]);
        assert_eq!(line.texts(), ["400 µs (300–500)", "200 µs (100–300)", "none"]);
        assert_eq!(line.standing(), Some(Standing::AheadOrLevel));
    }

    #[test]
    fn separate_ranges_have_the_median_of_paired_ratios() {
        let line = time_line(&[[400.0, 100.0], [500.0, 200.0], [900.0, 300.0]]);
        assert_eq!(line.texts()[2], "3.00×");
        assert_eq!(line.standing(), Some(Standing::Behind));
    }
}
