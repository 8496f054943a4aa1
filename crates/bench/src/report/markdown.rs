//! Writes the results as Markdown tables.

use super::columns::{BYTES_WRITTEN, CPU, Column, P99, RESOURCES, SPEED, figures};
use super::plots;
use crate::findings::{
    AtKeys, CatchUpRound, FailoverRound, Findings, Measurement, Overwrites, PerSystem,
    ScenarioResult, noise, of, quantile_of,
};
use crate::load::LoadKind;
use crate::number_format::{bytes, count, micros, ratio, round as rounded, short};
use crate::row::{Row, Target};
use crate::system::{BOTH, System};

/// With fewer keys than this, a member's buffers take more memory than its keys.
const MEMORY_KEYS_MIN: u64 = 100_000;

/// Writes all results, with links to the plots in the same directory.
pub fn findings(findings: &Findings) -> String {
    let mut text = String::new();
    if let Some(why) = &findings.incomplete {
        text += &format!("**Incomplete: it ended early ({why}).**\n\n");
    }
    let settings = if findings.full { "full" } else { "quick" };
    text += &format!("A {settings} run.\n\n");
    let machine = findings.machine.0.iter();
    let machine = machine.map(|(name, value)| vec![(*name).to_owned(), value.clone()]);
    text += &table(&["", ""], machine);
    if !findings.idle.is_empty() {
        let each = findings
            .idle
            .iter()
            .map(|(system, cores)| format!("{} of {}", short(*cores), system.name()));
        let each = each.collect::<Vec<_>>().join(", ");
        text += &format!("\nThree idle members use, in cores: {each}.\n");
    }
    text += &plots::links(findings, "");
    text += &rows(findings);
    text += &against_limits(findings);
    text += &values(findings);
    text += &keys(findings);
    text + &failover(findings) + &restarts(findings) + &overwrites(findings) + &scenarios(findings)
}

pub fn table(heading: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let line = |cells: &[String]| format!("| {} |\n", cells.join(" | "));
    let heading: Vec<String> = heading.iter().map(|name| (*name).to_owned()).collect();
    let mut text = line(&heading);
    text += &format!("|{}\n", "---|".repeat(heading.len()));
    rows.for_each(|row| text += &line(&row));
    text
}

/// Shows our value, theirs, and the ratio.
fn triple(found: &PerSystem<Measurement>, (_, figure, show): Column) -> String {
    let at = |system| of(found, system).and_then(figure);
    let shown = |value: Option<f64>| value.map_or_else(|| "–".to_owned(), show);
    let (ours, theirs) = (at(System::RaftKv), at(System::Etcd));
    let ratio = ours.zip(theirs).map_or("–".to_owned(), |(ours, theirs)| ratio(ours, theirs));
    format!("{} · {} · **{ratio}**", shown(ours), shown(theirs))
}

fn rows(findings: &Findings) -> String {
    let mut text = String::new();
    for kind in LoadKind::ALL {
        let of_kind: Vec<_> =
            findings.rows.iter().filter(|(row, _)| row.load.kind == kind).collect();
        if of_kind.is_empty() {
            continue;
        }
        text += &format!("\n### {}\n\n", kind.title());
        let mut heading = vec!["clients"];
        heading.extend(SPEED.iter().map(|(name, ..)| *name));
        heading.push("remarks");
        text += &table(
            &heading,
            of_kind.iter().map(|(row, found)| {
                let mut cells = vec![label(row)];
                cells.extend(SPEED.map(|column| triple(found, column)));
                cells.push(remarks(found));
                cells
            }),
        );
        let mut done = of_kind.iter().filter(|(_, found)| found.iter().any(|(_, one)| one.is_ok()));
        if done.next().is_none() {
            continue;
        }
        text += "\nFor each request:\n\n";
        let mut heading = vec!["clients"];
        heading.extend(RESOURCES.iter().map(|(name, ..)| *name));
        heading.extend(["etcd's own syncs", "foreign cores"]);
        text += &table(
            &heading,
            of_kind.iter().map(|(row, found)| {
                let mut cells = vec![label(row)];
                cells.extend(RESOURCES.map(|column| triple(found, column)));
                cells.extend([own_syncs(found), foreign_cores(found)]);
                cells
            }),
        );
    }
    text
}

fn label(row: &Row) -> String {
    match (row.load.rate, row.target) {
        (Some(rate), _) => format!("{}/s, at a fixed rate", count(f64::from(rate))),
        (None, Target::Leader) => format!("{}, all at the leader", row.load.clients),
        _ if row.has_large_values() => {
            format!("{}, values of {} KiB", row.load.clients, row.value_kib())
        }
        (None, Target::Spread) => row.load.clients.to_string(),
    }
}

pub fn remarks(found: &PerSystem<Measurement>) -> String {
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

fn own_syncs(found: &PerSystem<Measurement>) -> String {
    let etcd = of(found, System::Etcd).and_then(|one| Some(one.each(one.own_syncs?)));
    etcd.map_or_else(|| "–".to_owned(), short)
}

fn foreign_cores(found: &PerSystem<Measurement>) -> String {
    let cores = found.iter().map(|(_, one)| match one {
        Ok(one) => short(one.usage.noisy_cores()),
        Err(_) => "–".to_owned(),
    });
    cores.collect::<Vec<_>>().join(" · ")
}

fn against_limits(findings: &Findings) -> String {
    let mut text = String::new();
    if !findings.syncs.is_empty() {
        text += "\n### Limits of the machine\n\n";
        let syncs = findings.syncs.iter().map(|syncs| {
            let (p50, p99) = (micros(syncs.p50 as f64), micros(syncs.p99 as f64));
            let noise = if syncs.is_noisy { ", **noisy**" } else { "" };
            let what = format!("overwrite of 4 KiB and sync, {} at once{noise}", syncs.writers);
            vec![what, count(syncs.per_second), p50, p99, "–".to_owned()]
        });
        let commits = findings.commits.iter().map(|commits| {
            let (p50, p99) = (micros(commits.p50 as f64), micros(commits.p99 as f64));
            let noise = if commits.is_noisy() { ", **noisy**" } else { "" };
            let what = format!("bare log, {} in flight{noise}", commits.in_flight);
            vec![what, count(commits.per_second), p50, p99, short(commits.cpu_micros_each)]
        });
        text += &table(&["", "per second", "p50", "p99", "CPU µs each"], syncs.chain(commits));
    }
    let limits = findings.rows.iter().filter(|(_, found)| of(found, System::Empty).is_some());
    let limits: Vec<_> = limits.map(|(row, found)| against_empty(row, found)).collect();
    if !limits.is_empty() {
        text += "\nCompared with three servers that do nothing, made from the same parts, under the same load:\n\n";
        let heading =
            ["load", "empty requests/s", "raft-kv ÷ empty", "etcd ÷ empty", "empty CPU µs"];
        text += &table(&heading, limits.into_iter());
    }
    let alone = findings.commits.iter().find(|commits| commits.in_flight == 1);
    for system in BOTH {
        if let (Some(put), Some(alone)) = (findings.row("put-1", system), alone) {
            let put = put.load_report.latency[0] as f64;
            let (name, by) = (system.name(), ratio(put, alone.p50 as f64));
            text += &format!(
                "\nA put of one client takes {name} {by} of what the bare log takes (medians).\n"
            );
        }
    }
    text
}

fn against_empty(row: &Row, found: &PerSystem<Measurement>) -> Vec<String> {
    let rate = |system| of(found, system).map_or(0.0, |one| one.load_report.per_second);
    let empty = rate(System::Empty);
    let by = |system| ratio(rate(system), empty);
    let cpu = of(found, System::Empty).map_or(0.0, Measurement::cpu_micros_each);
    let (ours, theirs) = (by(System::RaftKv), by(System::Etcd));
    vec![row.name(), count(empty), ours, theirs, short(cpu)]
}

fn values(findings: &Findings) -> String {
    if findings.values.is_empty() {
        return String::new();
    }
    let rows = findings.values.iter().map(|(size, found)| {
        let size = f64::from(*size);
        let rate =
            |system| of(found, system).map_or(0.0, |one| one.load_report.per_second * size / 1e6);
        let (ours, theirs) = (rate(System::RaftKv), rate(System::Etcd));
        let rate = format!("{} · {} · **{}**", short(ours), short(theirs), ratio(ours, theirs));
        let mut cells = vec![bytes(size), rate];
        cells.extend([CPU, P99, BYTES_WRITTEN].map(|column| triple(found, column)));
        cells.push(remarks(found));
        cells
    });
    let heading = ["value", "MB/s", "CPU µs of a put", "p99", "bytes written", "remarks"];
    format!("\n### By size of values\n\nPuts of 16 clients.\n\n{}", table(&heading, rows))
}

fn keys(findings: &Findings) -> String {
    if findings.keys.is_empty() {
        return String::new();
    }
    let kinds = [LoadKind::Get, LoadKind::Put, LoadKind::Range, LoadKind::Count];
    let rows = findings.keys.iter().map(|(keys, found)| {
        let per_key = |system| of(found, system).map(|at_keys| at_keys.bytes_per_key);
        let memory = per_key(System::RaftKv).zip(per_key(System::Etcd));
        let mut cells = vec![rounded(*keys)];
        cells.push(match memory.filter(|_| *keys >= MEMORY_KEYS_MIN) {
            Some((ours, theirs)) => {
                format!("{} · {} · **{}**", count(ours), count(theirs), ratio(ours, theirs))
            }
            None => "–".to_owned(),
        });
        cells.extend(kinds.map(|kind| triple(&at(found, kind), CPU)));
        cells.push(
            kinds.map(|kind| remarks(&at(found, kind))).into_iter().max().unwrap_or_default(),
        );
        cells
    });
    let mut heading = vec!["keys", "memory of a member, bytes a key"];
    heading.extend([
        "get, CPU µs",
        "put, CPU µs",
        "range of 100, CPU µs",
        "count, CPU µs",
        "remarks",
    ]);
    format!(
        "\n### By number of keys\n\nKeys of 8 bytes with values of 256, written in order. Memory is \
         what a member has resident beyond an empty one. Gets and puts of 16 clients, ranges and \
         counts of 4.\n\n{}",
        table(&heading, rows)
    )
}

/// Selects the measurements of one load from those at a number of keys.
fn at(found: &PerSystem<AtKeys>, kind: LoadKind) -> PerSystem<Measurement> {
    let of_kind = found.iter().filter_map(|(system, one)| match one {
        Err(why) => Some((*system, Err(why.clone()))),
        Ok(one) => {
            let (_, measured) = one.loads.iter().find(|(other, _)| *other == kind)?;
            Some((*system, Ok(measured.clone())))
        }
    });
    of_kind.collect()
}

fn failover(findings: &Findings) -> String {
    if findings.failover.iter().all(|(_, rounds)| rounds.is_empty()) {
        return String::new();
    }
    let rows = findings.failover.iter().map(|(system, rounds)| {
        let at = |quantile| micros(quantile_of(rounds, quantile) * 1e6);
        let sum = |of: fn(&FailoverRound) -> u64| count(rounds.iter().map(of).sum::<u64>() as f64);
        let mut cells = vec![system.name().to_owned(), rounds.len().to_string()];
        cells.extend([at(0.0), at(0.5), at(0.9), at(1.0)]);
        cells.extend([sum(|one| one.sent), sum(|one| one.refused), sum(|one| one.unanswered)]);
        cells
    });
    let heading = [
        "",
        "rounds",
        "shortest",
        "median",
        "p90",
        "longest",
        "puts sent",
        "refused",
        "no answer in 5 s",
    ];
    format!(
        "\n### Failover\n\nFrom SIGKILL to the first acknowledgement of a put that was \
         sent after it; a put a millisecond at the members that survive.\n\n{}",
        table(&heading, rows)
    )
}

fn restarts(findings: &Findings) -> String {
    if findings.restarts.is_empty() {
        return String::new();
    }
    let rows = findings.restarts.iter().map(|(system, found)| {
        let at = |place: Option<&f64>| micros(place.copied().unwrap_or_default() * 1e6);
        let (first, last) = (at(found.seconds.first()), at(found.seconds.last()));
        vec![
            system.name().to_owned(),
            rounded(found.keys),
            found.seconds.len().to_string(),
            first,
            micros(found.median() * 1e6),
            last,
            bytes(found.running_bytes as f64),
            bytes(found.peak_bytes as f64),
        ]
    });
    let heading =
        ["", "keys", "rounds", "shortest", "median", "longest", "memory before", "peak of a start"];
    format!(
        "\n### Restart\n\nFrom the start of a member that was killed to its first linearizable read. Its keys have \
         values of 256 bytes.\n\n{}",
        table(&heading, rows)
    )
}

fn of_rounds(rounds: &[CatchUpRound], show: impl Fn(&CatchUpRound) -> String) -> String {
    rounds.iter().map(show).collect::<Vec<_>>().join(", ")
}

fn overwrites(findings: &Findings) -> String {
    if findings.overwrites.is_empty() {
        return String::new();
    }
    let time = |latency: u64| if latency > 0 { micros(latency as f64) } else { "–".to_owned() };
    let rows = findings.overwrites.iter().map(|(system, found)| {
        let mut cells = vec![system.name().to_owned()];
        match found {
            Err(why) => {
                cells.push(why.replace('|', "\\|"));
                cells.resize(10, "–".to_owned());
            }
            Ok(Overwrites { live_bytes, directory, written_each, latencies, rounds }) => cells
                .extend([
                    bytes(*live_bytes as f64),
                    bytes(directory.iter().max().copied().unwrap_or_default() as f64),
                    short(*written_each),
                    time(latencies.quiet),
                    time(latencies.beside_checkpoint),
                    time(latencies.with_member_down),
                    time(latencies.beside_catch_up),
                    time(latencies.beside_start_and_catch_up),
                    of_rounds(rounds, |round| micros(round.catch_up_seconds * 1e6)),
                ]),
        }
        cells
    });
    let heading = [
        "",
        "live data",
        "largest directory",
        "bytes written for each",
        "p99 of puts",
        "beside a checkpoint",
        "with a member down",
        "beside a catch-up",
        "beside a start and a catch-up",
        "catch-up",
    ];
    format!(
        "\n### Overwrites\n\nEvery key is written again, at random, by 256 clients, and all but the last thousand \
         revisions are compacted each second. The directory is the largest of a member; bytes are those that one \
         member writes for each byte of a key or value. Then latency \
         is measured beside a steady load, by default of 1,500 puts a second: as it is, while a member writes a checkpoint, \
         while one is down, and while that catches up: in one round it was paused, in the next it was killed and \
         has to start first. The puts of all rounds count together.\n\n{}",
        table(&heading, rows)
    )
}

fn scenarios(findings: &Findings) -> String {
    if findings.scenarios.is_empty() {
        return String::new();
    }
    let rows = findings.scenarios.iter().flat_map(|one| {
        let remarks = scenario_remarks(&one.found);
        let lines = figures(&one.found).into_iter().enumerate();
        lines.map(move |(n, (name, [ours, theirs, ratio]))| {
            let first = |text: &str| if n == 0 { text.to_owned() } else { String::new() };
            let figure = format!("{ours} · {theirs} · **{ratio}**");
            vec![first(&one.title), name.to_owned(), figure, first(&remarks)]
        })
    });
    format!("\n### Scenarios\n\n{}", table(&["", "", "", "remarks"], rows))
}

pub fn scenario_remarks(found: &PerSystem<ScenarioResult>) -> String {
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
    use crate::findings::{LoadReport, Machine, ResourceUsage};
    use crate::load::Load;

    fn measured(per_second: f64, foreign_cores: f64) -> Result<Measurement, String> {
        let load_report = LoadReport {
            requests: 100,
            per_second,
            latency: [10, 20, 30],
            ..LoadReport::default()
        };
        let usage = ResourceUsage { cpu_micros: 5000.0, foreign_cores, ..ResourceUsage::default() };
        Ok(Measurement { load_report, usage, own_syncs: None })
    }

    fn with_row(found: PerSystem<Measurement>) -> String {
        let machine = Machine(vec![("cores", "2".to_owned())]);
        let mut all = Findings::new(false, machine);
        let row = Row { load: Load::new(LoadKind::Put, 64), target: Target::Spread };
        all.rows.push((row, found));
        findings(&all)
    }

    #[test]
    fn every_line_of_a_table_has_as_many_cells() {
        let text = with_row(vec![
            (System::RaftKv, measured(300.0, 0.0)),
            (System::Etcd, measured(100.0, 0.0)),
        ]);
        assert!(text.contains("300 · 100 · **3.00×**"), "{text}");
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
        let text = with_row(vec![(System::RaftKv, measured(300.0, 0.4)), (System::Etcd, failed)]);
        assert!(text.contains("**noisy** (0.400 cores)"), "{text}");
        assert!(text.contains("etcd: no a\\|b"), "{text}");
    }
}
