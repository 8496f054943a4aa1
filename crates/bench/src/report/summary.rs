//! Summarizes a run for docs/performance.md: each figure once, grouped by which system is ahead.

use std::collections::BTreeSet;

use super::columns::{BYTES_WRITTEN, CPU, Column, MEMORY, P50, P99, REQUESTS, figure_text};
use super::distance;
use super::markdown::{remarks, scenario_remarks, table};
use crate::findings::{FailoverRound, Figure, Findings, median, noise, of, quantile_of};
use crate::number_format::{bytes, count, micros, ratio, round};
use crate::row::{Row, Target};
use crate::system::{BOTH, System};

/// One figure of both systems.
struct Line {
    label: String,
    /// Raft-KV's and etcd's values in each round: NaN if not measured, infinite if it timed out.
    rounds: Vec<[f64; 2]>,
    noisy_rounds: usize,
    show: fn(f64) -> String,
    higher_is_better: bool,
}

impl Line {
    /// Creates a line of one round, in which the lower value is the better one.
    fn new(label: String, show: fn(f64) -> String, value: impl Fn(System) -> Option<f64>) -> Line {
        let rounds = vec![BOTH.map(|system| value(system).unwrap_or(f64::NAN))];
        Line { label, rounds, noisy_rounds: 0, show, higher_is_better: false }
    }

    /// Returns the medians of Raft-KV and etcd.
    fn values(&self) -> [f64; 2] {
        [0, 1].map(|system| median(self.rounds.iter().map(|round| round[system])))
    }

    /// Returns the median of the rounds' ratios.
    fn ratio(&self) -> f64 {
        median(self.rounds.iter().map(|[ours, theirs]| ours / theirs))
    }

    /// Returns the heading of the table that this line belongs in.
    fn section(&self) -> Option<&'static str> {
        let [ours, theirs] = self.values();
        let is_worse = if self.higher_is_better { self.ratio() < 1.0 } else { self.ratio() > 1.0 };
        // Rounds of two zeros have no ratio, so a few others could outweigh them.
        let is_behind = is_worse && ours != theirs;
        match (ours.is_nan(), theirs.is_nan()) {
            (true, true) => None,
            (true, false) | (false, true) => Some(ONE_SYSTEM),
            (false, false) => Some(if is_behind { BEHIND } else { AHEAD }),
        }
    }

    fn cells(&self) -> Vec<String> {
        let [ours, theirs] = self.values().map(|value| figure_text(value, self.show));
        let noise = if 2 * self.noisy_rounds >= self.rounds.len() { " (noisy)" } else { "" };
        vec![format!("{}{noise}", self.label), ours, theirs, ratio(self.ratio(), 1.0)]
    }
}

/// Returns all lines, each with all its rounds.
fn lines(findings: &Findings) -> Vec<Line> {
    let mut lines: Vec<Line> = Vec::new();
    for new in [loads, failover, restarts, scenarios].iter().flat_map(|part| part(findings)) {
        match lines.iter_mut().find(|line| line.label == new.label) {
            Some(line) => {
                line.rounds.extend(new.rounds);
                line.noisy_rounds += new.noisy_rounds;
            }
            None => lines.push(new),
        }
    }
    lines
}

/// The README's figures: the start and the end of a line's label, and its label in the README.
const HEADLINE: [(&str, &str, &str); 5] = [
    ("Kubernetes", "updates/s", "Kubernetes-shaped updates per second, 2 KiB objects, mutual TLS"),
    ("Puts, 1 client:", "p50", "Put latency, 1 client, median"),
    ("Puts, 256 clients:", "requests/s", "Puts per second, 256 clients"),
    ("Linearizable gets, 256 clients:", "requests/s", "Linearizable gets per second, 256 clients"),
    ("Failover", "median", "Leader killed to next write, median"),
];

const HEADING: [&str; 4] = ["measurement", "Raft-KV", "etcd", "ratio"];
const AHEAD: &str = "Where Raft-KV is ahead or level";
const BEHIND: &str = "Where etcd is ahead";
const ONE_SYSTEM: &str = "Measured on one system only";

/// Renders the summary as Markdown. `command` is the command line that repeats the run.
pub fn render(findings: &Findings, command: &str) -> String {
    let mut text = introduction(findings, command);
    let lines = lines(findings);
    for section in [AHEAD, BEHIND, ONE_SYSTEM] {
        let rows = lines.iter().filter(|line| line.section() == Some(section));
        let rows: Vec<_> = rows.map(Line::cells).collect();
        if !rows.is_empty() {
            text += &format!("\n### {section}\n\n{}", table(&HEADING, rows.into_iter()));
        }
    }
    text + &distance::render(findings) + &problems(findings)
}

/// Renders the summary as one table, for a section with few figures.
pub fn render_briefly(findings: &Findings, command: &str) -> String {
    let rows = lines(findings).into_iter().filter(|line| line.section().is_some());
    let table = table(&HEADING, rows.map(|line| line.cells()));
    format!("{}\n{table}", introduction(findings, command))
}

/// Returns whether the summary has any figure.
pub fn has_figures(findings: &Findings) -> bool {
    lines(findings).iter().any(|line| line.section().is_some())
}

fn introduction(findings: &Findings, command: &str) -> String {
    let machine = findings.machine.0.iter().map(|(name, value)| format!("{name}: {value}"));
    let (size, machine) =
        (if findings.full { "full" } else { "quick" }, machine.collect::<Vec<_>>());
    format!("One {size} run ({}):\n\n```\n{command}\n```\n", machine.join("; "))
}

/// Renders the README's table, if the run has all its figures for both systems.
pub fn headline(findings: &Findings) -> Option<String> {
    let lines = lines(findings);
    let row = |(start, end, label): (&str, &str, &str)| {
        let line =
            lines.iter().find(|it| it.label.starts_with(start) && it.label.ends_with(end))?;
        let [ours, theirs] = line.values().map(|value| figure_text(value, line.show));
        line.ratio().is_finite().then(|| vec![label.to_owned(), ours, theirs])
    };
    let rows = HEADLINE.into_iter().map(row).collect::<Option<Vec<_>>>()?;
    let about = |name| Some(&findings.machine.0.iter().find(|(other, _)| *other == name)?.1);
    let commit = format!("Measured at commit {}", about("commit")?);
    let etcd = about("etcd")?.replace(" Version:", "");
    Some(table(&[&commit, "Raft-KV", &etcd], rows.into_iter()))
}

fn loads(findings: &Findings) -> Vec<Line> {
    let mut lines = Vec::new();
    for (row, found) in &findings.rows {
        let line = |name: &str, (_, value, show): Column| {
            let label = format!("{}: {name}", load_title(row));
            let line = Line::new(label, show, |system| value(of(found, system)?));
            Line { noisy_rounds: noise(found).is_some().into(), ..line }
        };
        lines.push(Line { higher_is_better: true, ..line("requests/s", REQUESTS) });
        lines.extend([line("p99", P99), line("CPU µs per request", CPU)]);
        match row.name().as_str() {
            "put-1" => {
                lines.extend([line("p50", P50), line("bytes written per put", BYTES_WRITTEN)])
            }
            "put-256" => lines.push(line("memory per member, history not compacted", MEMORY)),
            _ => {}
        }
    }
    lines
}

/// Describes a row with its clients.
pub fn load_title(row: &Row) -> String {
    let (kind, clients) = (row.load.kind.title(), row.load.clients);
    match (row.load.rate, row.target) {
        (Some(rate), _) => format!("{kind}, at a fixed {}/s", count(f64::from(rate))),
        (None, Target::Leader) => format!("{kind}, {clients} clients at the leader"),
        _ if row.has_large_values() => {
            format!("{kind} of {} KiB, {clients} clients", row.value_kib())
        }
        (None, Target::Spread) if clients == 1 => format!("{kind}, 1 client"),
        (None, Target::Spread) => format!("{kind}, {clients} clients"),
    }
}

fn failover(findings: &Findings) -> Vec<Line> {
    let rounds = |system| of_system(&findings.failover, system).filter(|rounds| !rounds.is_empty());
    let title = format!("Failover, {} rounds", rounds(System::RaftKv).map_or(0, Vec::len));
    let failed = |round: &FailoverRound| (round.refused + round.unanswered) as f64;
    vec![
        Line::new(format!("{title}: median"), micros, |system| {
            Some(quantile_of(rounds(system)?, 0.5) * 1e6)
        }),
        Line::new(format!("{title}: failed or timed-out puts"), count, |system| {
            Some(rounds(system)?.iter().map(failed).sum())
        }),
    ]
}

fn restarts(findings: &Findings) -> Vec<Line> {
    let sizes: BTreeSet<u64> = findings.restarts.iter().map(|(_, found)| found.keys).collect();
    sizes.into_iter().flat_map(|keys| restart(findings, keys)).collect()
}

fn restart(findings: &Findings, keys: u64) -> Vec<Line> {
    let title = format!("Restart with {} keys", round(keys));
    let restarts = |system| {
        let mut all = findings.restarts.iter();
        all.find(|(other, found)| *other == system && found.keys == keys).map(|(_, found)| found)
    };
    vec![
        Line::new(format!("{title}: median time to the first read"), micros, |system| {
            Some(restarts(system)?.median() * 1e6)
        }),
        Line::new(format!("{title}: memory per member beforehand"), bytes, |system| {
            Some(restarts(system)?.running_bytes as f64)
        }),
    ]
}

fn scenarios(findings: &Findings) -> Vec<Line> {
    let mut lines = Vec::new();
    for scenario in &findings.scenarios {
        let results = scenario.found.iter().filter_map(|(_, result)| result.as_ref().ok());
        let is_noisy = results.clone().any(|result| result.usage.is_noisy());
        let Some(longest) = results.max_by_key(|result| result.figures.len()) else { continue };
        for (n, &Figure { name, show, higher_is_better, .. }) in longest.figures.iter().enumerate()
        {
            let value = |system| Some(of(&scenario.found, system)?.figures.get(n)?.value);
            let line = Line::new(format!("{}: {name}", scenario.title), show, value);
            lines.push(Line { higher_is_better, noisy_rounds: is_noisy.into(), ..line });
        }
    }
    lines
}

/// Lists the measurements that were noisy, had errors or failed.
fn problems(findings: &Findings) -> String {
    let loads = findings.rows.iter().map(|(row, found)| (load_title(row), remarks(found)));
    let scenarios = findings.scenarios.iter();
    let scenarios = scenarios.map(|one| (one.title.clone(), scenario_remarks(&one.found)));
    let all = loads.chain(scenarios).filter(|(_, remarks)| !remarks.is_empty());
    let list: String = all.map(|(title, remarks)| format!("- {title}: {remarks}\n")).collect();
    if list.is_empty() { list } else { format!("\n### Noise and errors\n\n{list}") }
}

fn of_system<T>(results: &[(System, T)], system: System) -> Option<&T> {
    results.iter().find(|(other, _)| *other == system).map(|(_, result)| result)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::findings::{
        LoadReport, Machine, Measurement, ResourceUsage, ScenarioFindings, ScenarioResult,
    };
    use crate::load::{Load, LoadKind};

    fn measured(per_second: f64, p99: u64, foreign_cores: f64) -> Result<Measurement, String> {
        let load_report =
            LoadReport { requests: 100, per_second, latency: [1, p99, p99], ..Default::default() };
        let usage = ResourceUsage { cpu_micros: 5000.0, foreign_cores, ..Default::default() };
        Ok(Measurement { load_report, usage, own_syncs: None })
    }

    fn with_row(
        ours: Result<Measurement, String>,
        theirs: Result<Measurement, String>,
    ) -> Findings {
        let mut findings = Findings::new(false, Machine(vec![("cores", "2".to_owned())]));
        let row = Row { load: Load::new(LoadKind::Put, 64), target: Target::Spread };
        findings.rows.push((row, vec![(System::RaftKv, ours), (System::Etcd, theirs)]));
        findings
    }

    #[test]
    fn each_figure_is_listed_once_under_the_system_that_is_ahead() {
        let mut findings = with_row(measured(300.0, 40, 0.0), measured(100.0, 20, 0.0));
        let result = |rate, time| {
            let figures = vec![Figure::rate("events/s", rate), Figure::new("time", time, micros)];
            Ok(ScenarioResult { figures, usage: ResourceUsage::default() })
        };
        let found =
            vec![(System::RaftKv, result(1.0, 5.0)), (System::Etcd, result(2.0, f64::INFINITY))];
        findings.scenarios.push(ScenarioFindings { name: "w", title: "Watch".into(), found });
        let expected = "\
One quick run (cores: 2):

```
bench compare
```

### Where Raft-KV is ahead or level

| measurement | Raft-KV | etcd | ratio |
|---|---|---|---|
| Puts, 64 clients: requests/s | 300 | 100 | 3.00× |
| Puts, 64 clients: CPU µs per request | 50.0 | 50.0 | 1.00× |
| Watch: time | 5.00 µs | timed out | – |

### Where etcd is ahead

| measurement | Raft-KV | etcd | ratio |
|---|---|---|---|
| Puts, 64 clients: p99 | 40.0 µs | 20.0 µs | 2.00× |
| Watch: events/s | 1 | 2 | 0.500× |
";
        assert_eq!(render(&findings, "bench compare"), expected);
    }

    #[test]
    fn equal_medians_are_level() {
        let rounds = vec![[0.0, 0.0], [0.5, 0.0], [0.0, 0.0]];
        let line = Line { rounds, ..Line::new(String::new(), bytes, |_| None) };
        assert_eq!(line.section(), Some(AHEAD));
    }

    #[test]
    fn brief_summary_has_only_measured_figures() {
        assert!(!has_figures(&Findings::new(false, Machine(Vec::new()))));
        let text = render_briefly(&with_row(measured(3.0, 1, 0.0), measured(1.0, 1, 0.0)), "");
        assert!(text.contains("requests/s | 3 | 1 |") && !text.contains("Failover"), "{text}");
    }

    #[test]
    fn rounds_yield_medians_and_median_of_paired_ratios() {
        let mut findings = with_row(measured(100.0, 1, 0.4), measured(10.0, 1, 0.0));
        for (ours, theirs) in [(200.0, 100.0), (900.0, 300.0)] {
            findings.rows.extend(with_row(measured(ours, 1, 0.0), measured(theirs, 1, 0.0)).rows);
        }
        findings.rows[0].1.push((System::Empty, measured(800.0, 1, 0.0)));
        let text = render(&findings, "");
        assert!(text.contains("| Puts, 64 clients: requests/s | 200 | 100 | 3.00× |"), "{text}");
        assert!(
            text.contains("| Puts, 64 clients | 0.125× of 800 | 1.00× of 50.0 | – |"),
            "{text}"
        );
        assert_eq!(headline(&findings), None);
    }

    #[test]
    fn failed_system_is_reported_and_counts_as_no_win() {
        let text = render(&with_row(measured(300.0, 40, 0.4), Err("crashed".into())), "");
        assert!(!text.contains(AHEAD) && text.contains(ONE_SYSTEM), "{text}");
        assert!(text.contains("requests/s (noisy) | 300 | – | – |"), "{text}");
        assert!(text.ends_with("**noisy** (0.400 cores); etcd: crashed\n"), "{text}");
    }
}
