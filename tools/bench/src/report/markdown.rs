//! Renders the results as Markdown, with each figure once.

use super::lines::{self, Line, Standing};
use super::{caption, distance};
use crate::findings::{Findings, Measurement, PerSystem, ScenarioResult, noise};
use crate::number_format::{count, micros, short};

/// The README's figures: the start and the end of a line's label, and its label in the README.
const HEADLINE: [(&str, &str, &str); 8] = [
    ("Kubernetes, pods of", "updates/s", "Kubernetes: updates per second, 14 KB pods, mutual TLS"),
    ("Kubernetes, pods at", "CPU µs per update", "The same at 200 a second: CPU µs per update"),
    ("Puts, 1 client:", "p50", "Put latency, 1 client, median"),
    ("Puts, 256 clients:", "requests/s", "Puts per second, 256 clients"),
    ("Linearizable gets, 256 clients:", "requests/s", "Linearizable gets per second, 256 clients"),
    (
        "3 members 30 ms",
        ": put at a follower, p50",
        "Put at a follower, members 30 ms apart, median",
    ),
    ("Failover", "median", "Leader's process killed, to the next write, median"),
    ("Paused leader", "median", "Leader's machine silent, to the next write, median"),
];

/// The guide's figures besides the headline: the start and the end of a line's label.
const IN_GUIDE: [(&str, &str); 3] =
    [("3 members 30 ms", "p50"), ("Paused leader", ""), ("Silent leader", "")];

const SECTIONS: [(Standing, &str); 3] = [
    (Standing::AheadOrLevel, "Where Raft-KV is ahead or level"),
    (Standing::Behind, "Where etcd is ahead"),
    (Standing::OneSystem, "Measured on one system only"),
];

/// The part of the results that is rendered.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    /// One table without details, for a section with few figures.
    Section,
    /// No details, and the figures grouped by which system is ahead.
    Summary,
    All,
}

/// A page of the manual that has figures. Each figure is on one of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Page {
    /// The headline figures, those of `IN_GUIDE`, and the main results in which etcd is ahead.
    Guide,
    Reference,
}

/// Renders the results. `command` is the command line that repeats the run.
pub fn render(findings: &Findings, command: &str, extent: Extent) -> String {
    let mut text = caption::render(findings, command);
    let mut lines = lines::all(findings);
    lines.retain(|line| extent == Extent::All || !line.figure.is_detail);
    match extent {
        Extent::Section => return text + "\n" + &figures(lines.iter()),
        Extent::Summary => text += &by_standing(&lines),
        Extent::All => {
            if let Some(why) = &findings.incomplete {
                text += &format!("\n**Incomplete: it ended early ({why}).**\n");
            }
            text += &format!("\n{}{}{}", figures(lines.iter()), idle(findings), limits(findings));
        }
    }
    text + &distance::render(findings) + &problems(findings)
}

/// Renders the figures that belong on one page, or returns `None` if there are none.
pub fn render_page(
    findings: &Findings,
    command: &str,
    extent: Extent,
    page: Page,
) -> Option<String> {
    let mut lines = lines::all(findings);
    lines.retain(|line| !line.figure.is_detail && page_of(line, extent) == page);
    if lines.is_empty() {
        return None;
    }
    let mut text = caption::render(findings, command);
    if extent == Extent::Section {
        text = text + "\n" + &figures(lines.iter());
    } else {
        text += &by_standing(&lines);
    }
    if page == Page::Reference {
        text = text + &distance::render(findings) + &problems(findings);
    }
    Some(text)
}

fn page_of(line: &Line, extent: Extent) -> Page {
    let mut labels = HEADLINE.into_iter().map(|(start, end, _)| (start, end)).chain(IN_GUIDE);
    let is_named =
        labels.any(|(start, end)| line.label.starts_with(start) && line.label.ends_with(end));
    let is_behind = extent == Extent::Summary && line.standing() == Some(Standing::Behind);
    if is_named || is_behind { Page::Guide } else { Page::Reference }
}

/// Renders one table for each standing that a line has.
fn by_standing(lines: &[Line]) -> String {
    let mut text = String::new();
    for (standing, heading) in SECTIONS {
        let lines = lines.iter().filter(|line| line.standing() == Some(standing));
        if lines.clone().next().is_some() {
            text += &format!("\n### {heading}\n\n{}", figures(lines));
        }
    }
    text
}

/// Returns whether the summary has any figure.
pub fn has_figures(findings: &Findings) -> bool {
    lines::all(findings).iter().any(|line| !line.figure.is_detail)
}

/// Renders the README's table, if the run has all its figures for both systems.
pub fn headline(findings: &Findings) -> Option<String> {
    let lines = lines::all(findings);
    let row = |(start, end, label): (&str, &str, &str)| {
        let line =
            lines.iter().find(|it| it.label.starts_with(start) && it.label.ends_with(end))?;
        let [ours, theirs, _] = line.texts();
        line.ratio().is_finite().then(|| vec![label.to_owned(), ours, theirs])
    };
    let rows = HEADLINE.into_iter().map(row).collect::<Option<Vec<_>>>()?;
    let machine = &findings.machine;
    let commit = format!("Measured at commit {}", machine.get("commit")?);
    let raft_kv = if machine.has_packaged_binary() { "Raft-KV, packaged" } else { "Raft-KV" };
    let etcd = machine.get("etcd")?.replace(" Version:", "");
    Some(table(&[&commit, raft_kv, &etcd], rows.into_iter()))
}

pub fn table(heading: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let line = |cells: &[String]| format!("| {} |\n", cells.join(" | "));
    let heading: Vec<String> = heading.iter().map(|name| (*name).to_owned()).collect();
    let mut text = line(&heading);
    text += &format!("|{}\n", "---|".repeat(heading.len()));
    rows.for_each(|row| text += &line(&row));
    text
}

fn figures<'a>(lines: impl Iterator<Item = &'a Line>) -> String {
    let cells = |line: &Line| {
        let noise = if line.is_noisy() { " (noisy)" } else { "" };
        std::iter::once(format!("{}{noise}", line.label)).chain(line.texts()).collect()
    };
    table(&["measurement", "Raft-KV", "etcd", "ratio"], lines.map(cells))
}

fn idle(findings: &Findings) -> String {
    let each = findings.idle.iter();
    let each = each.map(|(system, cores)| format!("{} of {}", short(*cores), system.name()));
    let each = each.collect::<Vec<_>>().join(", ");
    if each.is_empty() { each } else { format!("\nThree idle members use, in cores: {each}.\n") }
}

fn limits(findings: &Findings) -> String {
    if findings.syncs.is_empty() {
        return String::new();
    }
    let cells = |what: String, is_noisy, per_second, times: [u64; 2], cpu| {
        let noise = if is_noisy { ", **noisy**" } else { "" };
        let [p50, p99] = times.map(|time| micros(time as f64));
        vec![what + noise, count(per_second), p50, p99, cpu]
    };
    let syncs = findings.syncs.iter().map(|it| {
        let what = format!("overwrite of 4 KiB and sync, {} at once", it.writers);
        cells(what, it.is_noisy, it.per_second, [it.p50, it.p99], "–".to_owned())
    });
    let commits = findings.commits.iter().map(|it| {
        let what = format!("bare log, {} in flight", it.in_flight);
        cells(what, it.is_noisy(), it.per_second, [it.p50, it.p99], short(it.cpu_micros_each))
    });
    let table = table(&["", "per second", "p50", "p99", "CPU µs each"], syncs.chain(commits));
    format!("\n### Limits of the machine, in each round\n\n{table}")
}

/// Lists the measurements that were noisy, had errors or failed.
fn problems(findings: &Findings) -> String {
    let loads = findings.rows.iter().map(|(row, found)| (row.title(), remarks(found)));
    let scenarios = findings.scenarios.iter();
    let scenarios = scenarios.map(|one| (one.title.clone(), scenario_remarks(&one.found)));
    let all = loads.chain(scenarios).filter(|(_, remarks)| !remarks.is_empty());
    let list: String = all.map(|(title, remarks)| format!("- {title}: {remarks}\n")).collect();
    if list.is_empty() { list } else { format!("\n### Noise and errors\n\n{list}") }
}

fn remarks(found: &PerSystem<Measurement>) -> String {
    let mut remarks = Vec::new();
    if let Some(cores) = noise(found) {
        remarks.push(format!("**noisy** ({} cores)", short(cores)));
    }
    for (system, one) in found {
        match one {
            Err(why) => remarks.push(format!("{}: {}", system.name(), why.replace('|', "\\|"))),
            Ok(one) if one.load_report.errors() > 0 => {
                let (count, text) =
                    (one.load_report.errors(), one.load_report.errors.keys().next());
                let text = text.map_or("", String::as_str).replace('|', "\\|");
                remarks.push(format!("{}: {count} errors ({text})", system.name()));
            }
            Ok(_) => {}
        }
    }
    remarks.join("; ")
}

fn scenario_remarks(found: &PerSystem<ScenarioResult>) -> String {
    let remarks = found.iter().filter_map(|(system, one)| match one {
        Err(why) => Some(format!("{}: {}", system.name(), why.replace('|', "\\|"))),
        Ok(one) if one.usage.is_noisy() => {
            let cores = one.usage.noisy_cores();
            Some(format!("{}: **noisy** ({} cores)", system.name(), short(cores)))
        }
        Ok(_) => None,
    });
    remarks.collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::findings::{Figure, LoadReport, Machine, ResourceUsage, ScenarioFindings};
    use crate::load::{Load, LoadKind};
    use crate::row::{Row, Target};
    use crate::system::System;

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
Measured by `bench compare` (cores: 2). One round, so the spread is unknown.

### Where Raft-KV is ahead or level

| measurement | Raft-KV | etcd | ratio |
|---|---|---|---|
| Puts, 64 clients: requests/s | 300 | 100 | 3.00× |
| Puts, 64 clients: CPU µs per request | 50.0 | 50.0 | none |
| Watch: time | 5.00 µs | timed out | – |

### Where etcd is ahead

| measurement | Raft-KV | etcd | ratio |
|---|---|---|---|
| Puts, 64 clients: p99 | 40.0 µs | 20.0 µs | 2.00× |
| Watch: events/s | 1 | 2 | 0.500× |
";
        assert_eq!(render(&findings, "bench compare", Extent::Summary), expected);
    }

    #[test]
    fn brief_summary_has_only_measured_figures() {
        assert!(!has_figures(&Findings::new(false, Machine(Vec::new()))));
        let text =
            render(&with_row(measured(3.0, 1, 0.0), measured(1.0, 1, 0.0)), "", Extent::Section);
        assert!(text.contains("requests/s | 3 | 1 |") && !text.contains("Failover"), "{text}");
    }

    #[test]
    fn results_and_distance_use_the_medians_of_all_rounds() {
        let mut findings = with_row(measured(100.0, 1, 0.4), measured(10.0, 1, 0.0));
        for (ours, theirs) in [(200.0, 100.0), (900.0, 300.0)] {
            findings.rows.extend(with_row(measured(ours, 1, 0.0), measured(theirs, 1, 0.0)).rows);
        }
        for ((_, found), rate) in findings.rows.iter_mut().zip([1000.0, 2000.0, 3000.0]) {
            found.push((System::Empty, measured(rate, 1, 0.0)));
        }
        let text = render(&findings, "", Extent::Summary);
        assert!(text.contains("Medians of 3 rounds"), "{text}");
        assert!(text.contains("requests/s | 200 (100–900) | 100 (10–300) | none |"), "{text}");
        assert!(text.contains("| 0.100× of 2,000 (1,000–3,000) | level with 50.0 | – |"), "{text}");
        assert_eq!(headline(&findings), None);
    }

    #[test]
    fn failed_system_is_reported_and_counts_as_no_win() {
        let text =
            render(&with_row(measured(300.0, 40, 0.4), Err("crashed".into())), "", Extent::Summary);
        assert!(!text.contains(SECTIONS[0].1) && text.contains(SECTIONS[2].1), "{text}");
        assert!(text.contains("requests/s (noisy) | 300 | – | – |"), "{text}");
        assert!(text.ends_with("**noisy** (0.400 cores); etcd: crashed\n"), "{text}");
    }

    #[test]
    fn details_are_only_in_report_of_all_figures() {
        let figures = vec![Figure::rate("events/s", 7.0).detail()];
        let found =
            vec![(System::RaftKv, Ok(ScenarioResult { figures, usage: Default::default() }))];
        let mut findings = Findings::new(false, Machine(Vec::new()));
        findings.scenarios.push(ScenarioFindings { name: "w", title: "Watch".into(), found });
        let has = |extent| render(&findings, "", extent).contains("| Watch: events/s | 7 |");
        assert_eq!([Extent::Section, Extent::Summary, Extent::All].map(has), [false, false, true]);
        assert!(!has_figures(&findings), "such a run must not replace the published results");
    }

    #[test]
    fn every_line_of_a_table_has_as_many_cells() {
        let text =
            render(&with_row(measured(300.0, 20, 0.0), measured(100.0, 20, 0.0)), "", Extent::All);
        assert!(text.contains("| 300 | 100 | 3.00× |"), "{text}");
        let mut cells = None;
        for line in text.lines() {
            if !line.starts_with('|') {
                cells = None;
                continue;
            }
            let here = line.matches('|').count();
            assert_eq!(*cells.get_or_insert(here), here, "{line}");
        }
    }

    #[test]
    fn noise_and_failures_are_told() {
        let failed = Err("no a|b".to_owned());
        let text = render(&with_row(measured(300.0, 20, 0.4), failed), "", Extent::All);
        assert!(text.contains("**noisy** (0.400 cores)"), "{text}");
        assert!(text.contains("etcd: no a\\|b"), "{text}");
    }
}
