//! Measures one load at one cluster.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::cluster::{Cluster, Testbed};
use crate::connection::open_stream;
use crate::error::{Context, Result};
use crate::findings::Measurement;
use crate::generator::{self, End};
use crate::load::{Load, LoadKind};
use crate::proc;
use crate::row::{Row, Target};
use crate::sample::Sample;
use crate::settings::Windows;
use crate::site::block_on;
use crate::system::System;

/// Timeout for writing the keys that are read later.
const FILL_LIMIT: Duration = Duration::from_secs(60);
const FILL_CLIENTS: u32 = 64;

/// Writes the keys that the rows read.
pub fn fill(testbed: &Testbed, cluster: &mut Cluster) -> Result {
    let load = Load::new(LoadKind::Put, FILL_CLIENTS);
    let end = End::Keys { up_to: load.keys, limit: FILL_LIMIT };
    generator::run(&load, &testbed.programs.raft_kv, &cluster.endpoints()?, end).map(drop)
}

/// Measures one load at one cluster, while the processes `others` are idle.
pub fn measure(
    testbed: &Testbed,
    row: &Row,
    cluster: &mut Cluster,
    others: &[u32],
    windows: Windows,
) -> Result<Measurement> {
    measure_until(testbed, row, cluster, others, windows, End::After(windows.measured))
}

/// Measures like [`measure`], but until `end`.
pub fn measure_until(
    testbed: &Testbed,
    row: &Row,
    cluster: &mut Cluster,
    others: &[u32],
    windows: Windows,
    end: End,
) -> Result<Measurement> {
    let mut endpoints = cluster.endpoints()?;
    if row.target == Target::Leader {
        endpoints.truncate(1);
    }
    let raft_kv = &testbed.programs.raft_kv;
    generator::run(&row.load, raft_kv, &endpoints, End::After(windows.warm_up))?;
    let device = testbed.device.as_deref();
    let pids = cluster.pids();
    let syncs = etcd_syncs(cluster);
    let before = Sample::take(&pids, others, device)?;
    let load_report = generator::run(&row.load, raft_kv, &endpoints, end)?;
    let usage = Sample::take(&pids, others, device)?.since(&before);
    let own_syncs = etcd_syncs(cluster).zip(syncs).map(|(now, then)| now - then);
    Ok(Measurement { load_report, usage, own_syncs })
}

/// Syncs that the members of etcd have counted so far.
fn etcd_syncs(cluster: &Cluster) -> Option<f64> {
    const NAMES: [&str; 2] = [
        "etcd_disk_wal_fsync_duration_seconds_count",
        "etcd_disk_backend_commit_duration_seconds_count",
    ];
    if cluster.system != System::Etcd {
        return None;
    }
    let of_member = |endpoint: &String| {
        let page = page(endpoint, "/metrics").ok()?;
        NAMES.iter().map(|name| proc::metric(&page, name)).sum::<Option<f64>>()
    };
    cluster.all_endpoints().iter().map(of_member).sum()
}

/// Fetches a page over HTTP/1.0, by hand: nothing else here needs such a client.
pub fn page(endpoint: &str, path: &str) -> Result<String> {
    let fetch = async {
        let mut stream = open_stream(endpoint).await?;
        let request = format!("GET {path} HTTP/1.0\r\nHost: {endpoint}\r\n\r\n");
        stream.write_all(request.as_bytes()).await.context(endpoint)?;
        let mut text = String::new();
        stream.read_to_string(&mut text).await.context(endpoint)?;
        Ok(text)
    };
    block_on(async { tokio::time::timeout(Duration::from_secs(5), fetch).await.context(endpoint)? })
}
