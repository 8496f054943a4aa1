//! Measures a Raft-KV cluster that follows another cluster: cost, lag, copy and cutover.
//!
//! The site's cluster is the source, and each scenario starts its own followers. The figures
//! count as Raft-KV's, whatever the source is.

mod lag;

use std::path::Path;
use std::time::{Duration, Instant};

use self::lag::{put_and_watch, put_during, put_for, sleep};
use crate::cluster::{Cluster, Layout, MEMBERS, run};
use crate::delay_proxy::DelayProxy;
use crate::error::{Context, Error, Result};
use crate::findings::{Figure, quantile};
use crate::generator::End;
use crate::load::{Load, LoadKind};
use crate::number_format::{bytes, count, micros};
use crate::scenarios::costs::{STEP_LIMIT, drive, request, words};
use crate::settings::ScenarioSizes;
use crate::site::{Site, block_on};
use crate::system::System;
use crate::writer::Put;
use crate::{measure, proc};

/// Puts a second of `follow-etcd` and of `follow-standby`.
const ETCD_RATE: u32 = 1000;
const STANDBY_RATE: u32 = 10_000;
/// Windows without and with a follower, in turn. The number is odd, so that a drift cancels out.
const CPU_WINDOWS: usize = 3;
/// Delay in each direction between the standby and its source.
const DELAY: Duration = Duration::from_millis(70);
const LARGE_VALUE_BYTES: u32 = 4 << 10;
const FILL_CLIENTS: u32 = 256;

pub fn etcd_title() -> String {
    format!("Following etcd at {} puts/s", count(ETCD_RATE.into()))
}

pub fn etcd(site: &mut Site<'_>) -> Result<Vec<Figure>> {
    Ok([cost_and_lag(site)?, cutover(site).context("the cutover")?].concat())
}

/// Puts directly to etcd, in windows without and with a new follower.
fn cost_and_lag(site: &mut Site<'_>) -> Result<Vec<Figure>> {
    measure::fill(site.testbed, &mut site.cluster)?;
    let (source, window) = (&site.endpoints, site.sizes.follow_window);
    let (mut totals, mut lags) = ([(0.0, 0); 2], Vec::new());
    for n in 0..CPU_WINDOWS {
        // The first member is watched. If it relayed, its events would be etcd's own.
        let flags = |data_dir: &Path| vec![format!("--follow-relay={}", !data_dir.ends_with("m1"))];
        let follower = (n % 2 == 1).then(|| start_follower(site, source, MEMBERS, &flags));
        let follower = follower.transpose()?;
        let before = site.sample()?;
        let puts = block_on(async {
            let Some(follower) = &follower else {
                return Ok(put_for(source, ETCD_RATE, window).await?.len());
            };
            let watched = follower.endpoint(0);
            let more = put_and_watch(source, ETCD_RATE, window, &watched).await?;
            lags.extend(&more);
            Ok(more.len())
        })?;
        totals[n % 2].0 += site.sample()?.since(&before).cpu_micros;
        totals[n % 2].1 += puts;
    }
    let [alone, followed] = totals.map(|(cpu_micros, puts)| cpu_micros / puts as f64);
    let seconds = (CPU_WINDOWS / 2) as f64 * window.as_secs_f64();
    Ok(vec![
        Figure::rate("puts/s with a standby", totals[1].1 as f64 / seconds),
        Figure::new("etcd's CPU per put, alone", alone, micros),
        Figure::relative("etcd's relative CPU with a standby", followed / alone).detail(),
        Figure::new("lag p50", quantile(&lags, 0.5), micros),
        Figure::new("lag p99", quantile(&lags, 0.99), micros),
    ])
}

/// Puts through the relays of a new, verified follower, and promotes it meanwhile.
fn cutover(site: &Site<'_>) -> Result<Vec<Figure>> {
    let flags = |_: &Path| vec!["--follow-relay".to_owned()];
    let follower = start_follower(site, &site.endpoints, MEMBERS, &flags)?;
    run(&command(site, &follower, &["verify"]), STEP_LIMIT)?;
    let promote = command(site, &follower, &["promote", "--yes"]);
    let mut began = Instant::now();
    let promotion = async {
        sleep(site.sizes.window / 2).await?;
        began = Instant::now();
        let promoted = tokio::task::spawn_blocking(move || run(&promote, STEP_LIMIT));
        promoted.await.context("the thread of `follow promote`")??;
        sleep(site.sizes.window / 2).await
    };
    let puts = block_on(put_during(&follower.all_endpoints(), ETCD_RATE, promotion))?;
    let (acknowledged, failed): (Vec<Put>, _) =
        puts.iter().partition(|put| put.revision().is_some());
    let failed = failed.len();
    // Nothing else writes, so a repeated revision is a lost put, and a skipped one a duplicate.
    let mut revisions: Vec<i64> = acknowledged.iter().filter_map(Put::revision).collect();
    revisions.sort_unstable();
    if let Some(pair) = revisions.windows(2).find(|pair| failed == 0 && pair[0] + 1 != pair[1]) {
        return Err(Error(format!("the revisions of the puts are not consecutive: {pair:?}")));
    }
    let gap = acknowledged.windows(2).map(|pair| pair[1].ended - pair[0].ended).max();
    let (before, after) =
        acknowledged.split_at(acknowledged.partition_point(|put| put.ended < began));
    let longest = |puts: &[Put]| puts.iter().map(|put| put.ended - put.due).max();
    let [gap, before, longest] =
        [gap, longest(before), longest(after)].map(|it| it.map_or(f64::NAN, as_micros));
    Ok(vec![
        Figure::new("longest put through the relay", before, micros),
        Figure::new("cutover, longest gap in responses", gap, micros),
        Figure::new("cutover, longest put", longest, micros),
        Figure::new("cutover, failed puts", failed as f64, count),
    ])
}

pub fn copy_title(sizes: &ScenarioSizes) -> String {
    format!(
        "Copying {} from etcd with a memory limit of {}",
        bytes(sizes.copied_keys as f64 * f64::from(LARGE_VALUE_BYTES)),
        bytes(sizes.copy_memory_bytes as f64)
    )
}

/// Copies and verifies a source that is larger than the follower's memory limit.
pub fn copy(site: &Site<'_>) -> Result<Vec<Figure>> {
    let load = Load { value_bytes: LARGE_VALUE_BYTES, ..Load::new(LoadKind::Put, FILL_CLIENTS) };
    let end = End::Keys { up_to: site.sizes.copied_keys, limit: STEP_LIMIT };
    drive(site, &site.cluster, &load, end, &[])?;
    // The writeback of etcd's file would slow the copy.
    rustix::fs::sync();
    let flags = |_: &Path| vec![format!("--memory-limit={}", site.sizes.copy_memory_bytes)];
    let start = Instant::now();
    let follower = start_follower(site, &site.endpoints, 1, &flags)?;
    let (copied, copy_peak) = (start.elapsed(), follower.memory(0, proc::resident_bytes_max)?);
    run(&command(site, &follower, &["verify"]), STEP_LIMIT)?;
    let verified = start.elapsed() - copied;
    let peak = follower.memory(0, proc::resident_bytes_max)?;
    Ok(vec![
        Figure::new("copy", as_micros(copied), micros),
        Figure::new("`follow verify`", as_micros(verified), micros),
        Figure::new("peak resident memory of the copy", copy_peak as f64, bytes),
        Figure::new("the same, including `follow verify`", peak as f64, bytes),
    ])
}

pub fn standby_title() -> String {
    let (rate, delay) = (count(STANDBY_RATE.into()), DELAY.as_millis());
    format!("A standby at {rate} puts/s, {delay} ms each way, one member on each side")
}

/// Puts to a source whose standby is behind a delay. The standby keeps up if the lag does not grow.
pub fn standby(site: &mut Site<'_>) -> Result<Vec<Figure>> {
    measure::fill(site.testbed, &mut site.cluster)?;
    let proxy = DelayProxy::start(&site.endpoints[0], DELAY)?;
    let standby = start_follower(site, &[proxy.address.to_string()], 1, &|_| Vec::new())?;
    let (window, watched) = (site.sizes.follow_window, standby.endpoint(0));
    let lags = block_on(put_and_watch(&site.endpoints, STANDBY_RATE, window, &watched))?;
    let third = lags.len() / 3;
    let [first, last] = [&lags[..third], &lags[lags.len() - third..]];
    Ok(vec![
        Figure::rate("puts/s", lags.len() as f64 / window.as_secs_f64()),
        Figure::new("lag p50, first third", quantile(first, 0.5), micros),
        Figure::new("lag p99, first third", quantile(first, 0.99), micros),
        Figure::new("lag p50, last third", quantile(last, 0.5), micros),
        Figure::new("lag p99, last third", quantile(last, 0.99), micros),
    ])
}

/// Starts a cluster that follows the site's at the endpoints `source`, and waits for its copy.
pub fn start_follower(
    site: &Site<'_>,
    source: &[String],
    members: usize,
    more: &dyn Fn(&Path) -> Vec<String>,
) -> Result<Cluster> {
    let read = request(&site.cluster, "a read", async |client| client.get("any").await)?;
    let follow = format!("--follow=http://{}", source.join(",http://"));
    // The token gives the follower another cluster id than its source.
    let flags =
        |data_dir: &Path| words(&more(data_dir), &[&follow, "--initial-cluster-token=follower"]);
    let layout = Layout { members, flags: &flags, ..Layout::USUAL };
    let mut follower = site.testbed.launch(System::RaftKv, &layout)?;
    follower.wait_limit = STEP_LIMIT;
    follower.follows(read.header.map_or(0, |header| header.revision))?;
    Ok(follower)
}

/// Returns the command line of a subcommand of `raft-kv follow`.
fn command(site: &Site<'_>, follower: &Cluster, subcommand: &[&str]) -> Vec<String> {
    let raft_kv = site.testbed.programs.tool(System::RaftKv, "");
    words(&words(&raft_kv, &["--endpoints", &follower.endpoint(0), "follow"]), subcommand)
}

fn as_micros(time: Duration) -> f64 {
    time.as_secs_f64() * 1e6
}
