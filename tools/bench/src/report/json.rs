//! Writes the results as JSON. Units are in the names.

use serde_json::{Value, json};

use crate::findings::{Commits, Findings, Measurement, PerSystem, ScenarioResult, Syncs, of};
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

/// Shows each figure as a number, as text with its unit, and with its series if it has one.
fn scenario(found: &ScenarioResult) -> Value {
    let figures = found.figures.iter().map(|figure| {
        let mut shown = json!({ "value": figure.value, "text": (figure.show)(figure.value) });
        if !figure.series.is_empty() {
            shown["series"] = json!(figure.series);
        }
        (figure.name.as_str(), shown)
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
