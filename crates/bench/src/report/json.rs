//! Writes the results as JSON. Units are in the names.

use serde_json::{Value, json};

use crate::findings::{
    AtKeys, CatchUpRound, Commits, FailoverRound, Findings, Latencies, Measurement, Overwrites,
    PerSystem, ScenarioResult, Syncs, of,
};
use crate::row::Row;
use crate::system::System;

pub fn findings(findings: &Findings) -> Value {
    let machine = findings.machine.0.iter();
    let idle = findings.idle.iter().map(|(system, cores)| (system.name(), *cores));
    json!({
        "full": findings.full,
        "incomplete": findings.incomplete,
        "machine": machine.map(|(name, value)| (*name, value.clone())).collect::<Value>(),
        "idle_cores": idle.collect::<Value>(),
        "rows": findings.rows.iter().map(|(row, found)| of_row(row, found)).collect::<Vec<_>>(),
        "disk_syncs": findings.syncs.iter().map(syncs).collect::<Vec<_>>(),
        "bare_log": findings.commits.iter().map(commits).collect::<Vec<_>>(),
        "values": findings.values.iter().map(|(value_bytes, found)| {
            json!({ "value_bytes": value_bytes, "systems": systems(found, measured) })
        }).collect::<Vec<_>>(),
        "keys": findings.keys.iter().map(|(keys, found)| {
            json!({ "keys": keys, "systems": systems(found, at_keys) })
        }).collect::<Vec<_>>(),
        "failover": findings.failover.iter().map(|(system, rounds)| {
            (system.name(), rounds.iter().map(round).collect::<Vec<_>>())
        }).collect::<Value>(),
        "restart": findings.restarts.iter().map(|(system, found)| {
            // Results for a second number of keys must not replace those for the first.
            let is_first_size = found.keys == findings.restarts[0].1.keys;
            let size = if is_first_size { String::new() } else { format!("-{}", found.keys) };
            (format!("{}{size}", system.name()), json!({
                "keys": found.keys,
                "seconds": found.seconds,
                "running_bytes": found.running_bytes,
                "peak_bytes": found.peak_bytes,
            }))
        }).collect::<Value>(),
        "overwrites": systems(&findings.overwrites, overwrites),
        "scenarios": findings.scenarios.iter().map(|one| {
            let systems = systems(&one.found, scenario);
            json!({ "name": one.name, "title": one.title, "systems": systems })
        }).collect::<Vec<_>>(),
    })
}

fn of_row(row: &Row, found: &PerSystem<Measurement>) -> Value {
    let of_system = |system| of(found, system).map(measured);
    json!({
        "name": row.name(),
        "load": row.load.kind.name(),
        "clients": row.load.clients,
        "rate": row.load.rate,
        "target": format!("{:?}", row.target).to_lowercase(),
        "systems": systems(found, measured),
        "raft_kv_by_etcd": ratios(of_system(System::RaftKv), of_system(System::Etcd)),
    })
}

/// Divides our numbers by theirs, for every number that both have.
fn ratios(ours: Option<Value>, theirs: Option<Value>) -> Value {
    let (Some(Value::Object(ours)), Some(theirs)) = (ours, theirs) else { return Value::Null };
    let ratio = |(name, ours): (String, Value)| {
        let ratio = ours.as_f64()? / theirs[&name].as_f64()?;
        ratio.is_finite().then(|| (name, ratio.into()))
    };
    Value::Object(ours.into_iter().filter_map(ratio).collect())
}

fn systems<T>(found: &PerSystem<T>, show: fn(&T) -> Value) -> Value {
    let shown = found.iter().map(|(system, one): &(System, _)| {
        (system.name(), one.as_ref().map_or_else(|why| json!({ "failed": why }), show))
    });
    shown.collect::<Value>()
}

fn overwrites(found: &Overwrites) -> Value {
    json!({
        "live_bytes": found.live_bytes,
        "directory_bytes_by_second": found.directory,
        "bytes_written_per_byte": found.written_each,
        "latencies": latencies(&found.latencies),
        "rounds": found.rounds.iter().map(catch_up_round).collect::<Vec<_>>(),
    })
}

fn catch_up_round(round: &CatchUpRound) -> Value {
    json!({
        "latencies": latencies(&round.latencies),
        "catch_up_seconds": round.catch_up_seconds,
        "p99_us_by_second": round.by_second,
    })
}

fn latencies(latencies: &Latencies) -> Value {
    json!({
        "p99_us": latencies.quiet,
        "p99_us_beside_checkpoint": latencies.beside_checkpoint,
        "p99_us_with_member_down": latencies.with_member_down,
        "p99_us_beside_catch_up": latencies.beside_catch_up,
        "p99_us_beside_start_and_catch_up": latencies.beside_start_and_catch_up,
    })
}

/// Shows each figure as a number, and as text with its unit.
fn scenario(found: &ScenarioResult) -> Value {
    let figures = found.figures.iter().map(|figure| {
        (figure.name, json!({ "value": figure.value, "text": (figure.show)(figure.value) }))
    });
    json!({ "figures": figures.collect::<Value>(), "noisy": found.usage.is_noisy() })
}

fn measured(one: &Measurement) -> Value {
    let (load_report, usage) = (&one.load_report, &one.usage);
    let device = usage.device;
    json!({
        "requests": load_report.requests,
        "seconds": load_report.seconds,
        "requests_per_second": load_report.per_second,
        "p50_us": load_report.latency[0],
        "p99_us": load_report.latency[1],
        "p99_9_us": load_report.latency[2],
        "errors": load_report.errors,
        "cpu_us_per_request": one.cpu_micros_each(),
        "switches_per_request": one.each(usage.switches),
        "device_flushes_per_request": device.map(|device| one.each(device.flushes as f64)),
        "device_writes_per_request": device.map(|device| one.each(device.writes as f64)),
        "device_bytes_per_request": device.map(|device| one.each(device.bytes_written as f64)),
        "own_syncs_per_request": one.own_syncs.map(|syncs| one.each(syncs)),
        "resident_bytes_per_member": usage.resident_bytes,
        "load_cpu_us_per_request": load_report.cpu_micros_per_request,
        "foreign_cores": usage.foreign_cores,
        "stolen_cores": usage.stolen_cores,
        "idle_cores_beside": usage.other_cluster_cores,
        "noisy": one.is_noisy(),
    })
}

fn at_keys(one: &AtKeys) -> Value {
    let loads = one.loads.iter().map(|(kind, found)| (kind.name(), measured(found)));
    json!({ "bytes_per_key": one.bytes_per_key, "loads": loads.collect::<Value>() })
}

fn syncs(syncs: &Syncs) -> Value {
    json!({
        "writers": syncs.writers,
        "syncs_per_second": syncs.per_second,
        "p50_us": syncs.p50,
        "p99_us": syncs.p99,
        "noisy": syncs.is_noisy,
    })
}

fn commits(commits: &Commits) -> Value {
    json!({
        "in_flight": commits.in_flight,
        "commits_per_second": commits.per_second,
        "p50_us": commits.p50,
        "p99_us": commits.p99,
        "cpu_us_per_record": commits.cpu_micros_each,
        "foreign_cores": commits.usage.foreign_cores,
        "noisy": commits.is_noisy(),
    })
}

fn round(round: &FailoverRound) -> Value {
    json!({
        "seconds": round.seconds,
        "sent": round.sent,
        "refused": round.refused,
        "unanswered": round.unanswered,
    })
}
