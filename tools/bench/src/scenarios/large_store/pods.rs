//! Measures a large store of realistic pods, half of which is history.

use std::time::Instant;

use proto::etcdserverpb::PutRequest;
use raft_kv_client::Get;

use super::{
    ETCD_QUOTA_BYTES_MIN, Step, check_free_space, get_rate, gets, join, reshuffled, restarts, run,
};
use crate::cluster::MEMBERS;
use crate::connection::Connection;
use crate::error::{Context, Error, Result};
use crate::findings::Figure;
use crate::number_format::{bytes, micros, short};
use crate::scenarios::costs::request;
use crate::scenarios::kubernetes::{self, PAGE_KEYS, STORED_PREFIX, stored_key};
use crate::settings::ScenarioSizes;
use crate::site::{Site, block_on};
use crate::system::System;
use crate::{interrupt, measure, pod, proc, report};

/// Bounds of Raft-KV's `--memory-limit`.
const MEMORY_LIMIT_BYTES_MIN: u64 = 512 << 20;
const MEMORY_LIMIT_BYTES_MAX: u64 = 2 << 30;
const PUTS_IN_FLIGHT: usize = 64;
/// Puts between two lines of progress and two checks of the free space.
const CHUNK_PUTS: u64 = 30_000;
/// A prime above any number of pods, so its multiples visit each pod once.
const STRIDE: u64 = 2_654_435_761;

const FIRST_STEPS: [Step; 3] = [
    ("fill", fill),
    ("restarts", restarts),
    ("gets", |site| gets(site, STORED_PREFIX, pods(site))),
];

pub fn title(sizes: &ScenarioSizes, members: &str) -> String {
    format!("{} GB of pods, {members}", sizes.pod_store_bytes as f64 / 1e9)
}

/// Returns the flags that size a member for the store.
pub fn flags(system: System, sizes: &ScenarioSizes) -> Vec<String> {
    let quota = ETCD_QUOTA_BYTES_MIN.max(3 * sizes.pod_store_bytes);
    let mut flags = vec![format!("--quota-backend-bytes={quota}")];
    // The current pods are half of the store, so they exceed the cache, which is a part of the limit.
    let limit = (sizes.pod_store_bytes / 2).clamp(MEMORY_LIMIT_BYTES_MIN, MEMORY_LIMIT_BYTES_MAX);
    flags.extend((system == System::RaftKv).then(|| format!("--memory-limit={limit}")));
    flags
}

/// Measures one member, then adds two more and measures updates.
pub fn cluster(site: &mut Site<'_>) -> Result<Vec<Figure>> {
    measure(site, MEMBERS, [("joins", grow), ("updates", updates)])
}

/// Measures one member, a join, and the compaction of all history.
pub fn alone(site: &mut Site<'_>) -> Result<Vec<Figure>> {
    let join: Step = ("join", |site| join(site, &flags(System::RaftKv, site.sizes)));
    measure(site, 2, [join, ("compaction", compact)])
}

fn measure(site: &mut Site<'_>, copies: usize, last_steps: [Step; 2]) -> Result<Vec<Figure>> {
    // A baseline that does not compress needs more, so the fill and the joins check again.
    let share = if site.cluster.system == System::Etcd { 1.8 } else { 0.2 };
    let store_bytes = site.sizes.pod_store_bytes;
    check_free_space(site, copies as f64 * share * store_bytes as f64)?;
    run(site, store_bytes, &[&FIRST_STEPS[..], &last_steps[..]].concat())
}

fn pods(site: &Site<'_>) -> u64 {
    site.sizes.pod_store_bytes / pod::MEAN_BYTES / 2
}

/// Creates all pods, and updates each once. The updates have another order, so that a compaction
/// thins out files instead of emptying them one by one.
fn fill(site: &mut Site<'_>) -> Result<Vec<Figure>> {
    let (pods, before, mut value_bytes) = (pods(site), site.sample()?, 0.0);
    let total = 2 * pods;
    for first in (0..total).step_by(CHUNK_PUTS as usize) {
        interrupt::check()?;
        check_free_space(site, (CHUNK_PUTS * pod::MEAN_BYTES) as f64)?;
        report::text::note(&format!("filling: {} %", 100 * first / total));
        let puts = (first..total.min(first + CHUNK_PUTS)).map(|n| {
            let number = if n < pods { n } else { n * STRIDE % pods };
            let value = pod::encode(number, n / pods);
            value_bytes += value.len() as f64;
            PutRequest {
                key: stored_key(number).into(),
                value: value.into(),
                ..PutRequest::default()
            }
        });
        block_on(async {
            let mut connection = Connection::open(&site.endpoints[0]).await?;
            let done = connection.ask("KV/Put", puts, PUTS_IN_FLIGHT);
            tokio::time::timeout(site.cluster.wait_limit, done).await.context("putting pods")?
        })?;
    }
    let seconds = site.sample()?.since(&before).seconds;
    // The last checkpoints belong to the cost of the puts.
    let written_bytes = value_bytes - settled_unwritten_bytes(site)?;
    let cpu_micros = site.sample()?.since(&before).cpu_micros;
    let ratio = written_bytes.max(0.0) / site.cluster.data_file_bytes() as f64;
    Ok(vec![
        Figure::rate("fill, puts/s", total as f64 / seconds),
        Figure::new("CPU µs per put of the fill", cpu_micros / total as f64, short),
        Figure { show: short, ..Figure::rate("values relative to the data files", ratio) },
        Figure::new("size on disk", site.cluster.directory_bytes() as f64, bytes),
    ])
}

/// Waits until the data files stop changing, and returns the bytes of the values that only the log has.
fn settled_unwritten_bytes(site: &Site<'_>) -> Result<f64> {
    loop {
        let before = site.cluster.data_file_bytes();
        interrupt::sleep(site.sizes.window)?;
        if site.cluster.data_file_bytes() == before {
            let page = measure::page(&site.endpoints[0], "/metrics")?;
            return Ok(proc::metric(&page, "raftkv_values_unwritten_bytes").unwrap_or(0.0));
        }
    }
}

/// Adds a second and a third member.
fn grow(site: &mut Site<'_>) -> Result<Vec<Figure>> {
    check_free_space(site, 2.0 * site.cluster.directory_bytes() as f64)?;
    let (flags, mut figures) = (flags(site.cluster.system, site.sizes), Vec::new());
    for name in ["join of the second member", "join of the third member"] {
        let time = site.cluster.join_with(site.testbed, &flags)?;
        figures.push(Figure::new(name, time.as_micros() as f64, micros));
    }
    site.endpoints = site.cluster.endpoints()?;
    Ok(figures)
}

/// Lists all pods for their revisions, as an API server does at its start, and then updates them.
fn updates(site: &mut Site<'_>) -> Result<Vec<Figure>> {
    let (pods, start, mut revisions) = (pods(site), Instant::now(), Vec::new());
    request(&site.cluster, "listing pods", async |client| {
        for first in (0..pods).step_by(PAGE_KEYS as usize) {
            let page = Get::range(stored_key(first), stored_key(first + PAGE_KEYS as u64));
            revisions.extend(client.get(page).await?.kvs.iter().map(|kv| kv.mod_revision));
        }
        Ok(())
    })?;
    if revisions.len() as u64 != pods {
        return Err(Error(format!("a list has {} of {pods} pods", revisions.len())));
    }
    let mut figures =
        vec![Figure::new("list of all pods", start.elapsed().as_micros() as f64, micros)];
    figures.extend(block_on(kubernetes::measure_stored(site, &revisions))?);
    Ok(figures)
}

/// Compacts all history, and defragments because that call returns when the space is free.
fn compact(site: &mut Site<'_>) -> Result<Vec<Figure>> {
    let (pods, start) = (pods(site), Instant::now());
    request(&site.cluster, "compacting and defragmenting", async |client| {
        // A new cluster is at revision 1.
        client.compact(1 + 2 * pods as i64, true).await?;
        client.defragment().await
    })?;
    let keys = reshuffled(reshuffled(pods));
    Ok(vec![
        Figure::new("compaction and defragmentation", start.elapsed().as_micros() as f64, micros),
        Figure::new(
            "size on disk after the compaction",
            site.cluster.directory_bytes() as f64,
            bytes,
        ),
        Figure::rate("gets/s after the compaction", get_rate(site, STORED_PREFIX, keys)?),
    ])
}
