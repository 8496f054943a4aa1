//! Measures how the cost of a request grows with the number of keys and the size of values, and the
//! memory that a key takes.

use std::time::Duration;

use crate::cluster::{Cluster, Testbed, other_pids};
use crate::error::Result;
use crate::findings::{AtKeys, Findings, Measurement};
use crate::generator::{self, End};
use crate::interrupt::{self, failure_as_text};
use crate::load::{Load, LoadKind};
use crate::row::{Row, Target};
use crate::sample::Sample;
use crate::settings::Settings;
use crate::system::{BOTH, System};
use crate::{measure, report};

/// Loads that are measured at each number of keys.
const KINDS: [LoadKind; 4] = [LoadKind::Get, LoadKind::Range, LoadKind::Count, LoadKind::Put];
const CLIENTS: u32 = 16;
/// Clients of ranges and counts, which may take a second of CPU each.
const FEW_CLIENTS: u32 = 4;
/// Clients that write the keys, and the least rate that is expected of them.
const FILL_CLIENTS: u32 = 256;
const FILL_PER_SECOND_MIN: u64 = 3000;
/// Time before memory is read, in which the last writes are cleaned up.
const SETTLE_TIME: Duration = Duration::from_secs(2);
/// From this size on, a fixed number of values is written, not as many as a time allows: every
/// version stays in memory.
const LARGE_BYTES: u32 = 64 << 10;
const LARGE_TOTAL_BYTES: u32 = 128 << 20;
const LARGE_LIMIT: Duration = Duration::from_secs(30);

/// Measures each number of keys on fresh members, one system after the other: older versions would
/// count, and both systems at once might not fit into memory.
pub fn keys(testbed: &Testbed, settings: &Settings, findings: &mut Findings) -> Result {
    for keys in settings.keys {
        let mut found = Vec::new();
        for system in BOTH {
            found.push((system, failure_as_text(at_keys(testbed, settings, system, *keys))?));
        }
        report::text::keys(*keys, &found);
        findings.keys.push((*keys, found));
    }
    Ok(())
}

fn at_keys(testbed: &Testbed, settings: &Settings, system: System, keys: u64) -> Result<AtKeys> {
    let mut cluster = testbed.start(system)?;
    let resident = |cluster: &Cluster| {
        interrupt::sleep(SETTLE_TIME)?;
        Ok(Sample::take(&cluster.pids(), &[], None)?.resident_bytes())
    };
    let empty = resident(&cluster)?;
    let fill = Load { keys, ..Load::new(LoadKind::Put, FILL_CLIENTS) };
    let limit = Duration::from_secs(30 + keys / FILL_PER_SECOND_MIN);
    let endpoints = cluster.endpoints()?;
    generator::run(&fill, &testbed.programs.raft_kv, &endpoints, End::Keys { up_to: keys, limit })?;
    let full = resident(&cluster)?;
    let mut loads = Vec::new();
    for kind in KINDS {
        let is_expensive = matches!(kind, LoadKind::Range | LoadKind::Count);
        let clients = if is_expensive { FEW_CLIENTS } else { CLIENTS };
        let load = Load { keys, ..Load::new(kind, clients) };
        let row = Row { load, target: Target::Spread };
        match failure_as_text(measure::measure(
            testbed,
            &row,
            &mut cluster,
            &[],
            settings.keys_windows,
        ))? {
            Ok(measured) => loads.push((kind, measured)),
            Err(why) => report::text::note(&format!("{} at {}: {why}", kind.name(), system.name())),
        }
    }
    Ok(AtKeys { bytes_per_key: (full - empty) / keys as f64, loads })
}

/// Measures puts of small and of large values.
pub fn values(testbed: &Testbed, settings: &Settings, findings: &mut Findings) -> Result {
    let mut clusters = vec![testbed.start(System::RaftKv)?, testbed.start(System::Etcd)?];
    for value_bytes in settings.value_bytes {
        let mut found = Vec::new();
        for n in 0..clusters.len() {
            let others = other_pids(&clusters, n);
            let measured = at_size(testbed, settings, &mut clusters[n], &others, *value_bytes);
            found.push((clusters[n].system, failure_as_text(measured)?));
        }
        report::text::value(*value_bytes, &found);
        findings.values.push((*value_bytes, found));
    }
    Ok(())
}

fn at_size(
    testbed: &Testbed,
    settings: &Settings,
    cluster: &mut Cluster,
    others: &[u32],
    value_bytes: u32,
) -> Result<Measurement> {
    let load = Load { value_bytes, keys: 1000, ..Load::new(LoadKind::Put, CLIENTS) };
    let row = Row { load, target: Target::Spread };
    let mut windows = settings.windows;
    let end = if value_bytes < LARGE_BYTES {
        End::After(windows.measured)
    } else {
        windows.warm_up = windows.warm_up.min(Duration::from_millis(200));
        let total = u64::from(LARGE_TOTAL_BYTES / value_bytes);
        End::Requests { total, limit: LARGE_LIMIT }
    };
    measure::measure_until(testbed, &row, cluster, others, windows, end)
}
