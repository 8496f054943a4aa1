//! Measures clusters without clients, whose `/readyz` is polled as the chart's probes do.

use std::time::{Duration, Instant};

use crate::block_device::device_of;
use crate::cluster::{Cluster, Delays, MEMBERS};
use crate::delay_proxy::DelayProxy;
use crate::error::{Error, Result};
use crate::findings::Figure;
use crate::generator::End;
use crate::load::{Load, LoadKind};
use crate::number_format::{count, short};
use crate::sample::Sample;
use crate::scenarios::costs::{STEP_LIMIT, drive};
use crate::scenarios::following::start_follower;
use crate::site::Site;
use crate::{interrupt, measure};

/// Gives each member a device of its own, with ext4.
pub const OWN_DISKS: Delays = Delays { round_trip: None, sync: Some(Duration::ZERO) };
pub const STANDBY_TITLE: &str = "An idle standby of 10 MB";

const POLL_INTERVAL: Duration = Duration::from_secs(2);
const DAY_SECONDS: f64 = 24.0 * 3600.0;

/// Returns the CPU time and the writes of a member, extrapolated to a day.
pub fn members(site: &Site<'_>) -> Result<Vec<Figure>> {
    let devices = site.cluster.folders().into_iter().map(|folder| device_of(&folder));
    let devices: Vec<Option<String>> = devices.collect();
    let sample =
        |(pid, device): (u32, &Option<String>)| Sample::take(&[pid], &[], device.as_deref());
    let samples =
        || site.cluster.pids().into_iter().zip(&devices).map(sample).collect::<Result<Vec<_>>>();
    // The writes of the start must not count. The kernel would delay some for half a minute.
    poll(&[&site.cluster], site.sizes.window)?;
    rustix::fs::sync();
    let before = samples()?;
    poll(&[&site.cluster], site.sizes.idle_window)?;
    let (mut cpu_micros, mut switches, mut written) = (0.0, 0.0, 0.0);
    for (after, before) in samples()?.iter().zip(&before) {
        let usage = after.since(before);
        let device = usage.device.ok_or_else(|| Error("a disk has no counters".to_owned()))?;
        let share = 1.0 / usage.seconds / MEMBERS as f64;
        cpu_micros += usage.cpu_micros * share;
        switches += usage.switches * share;
        written += device.bytes_written as f64 * share;
    }
    Ok(vec![
        Figure::new("MB written to its device a day", written * DAY_SECONDS / 1e6, short),
        Figure::new("CPU seconds a day", cpu_micros * DAY_SECONDS / 1e6, count),
        Figure::new("context switches a second", switches, count),
    ])
}

/// Returns the traffic between a standby of three members and its source, extrapolated to a day.
pub fn standby(site: &Site<'_>) -> Result<Vec<Figure>> {
    let load = Load { value_bytes: 2500, ..Load::new(LoadKind::Put, 64) };
    drive(site, &site.cluster, &load, End::Keys { up_to: 4000, limit: STEP_LIMIT }, &[])?;
    let proxy = DelayProxy::start(&site.endpoints[0], Duration::ZERO)?;
    let standby = start_follower(site, &[proxy.address.to_string()], MEMBERS, &|_| Vec::new())?;
    // The first comparison of all keys takes a second for each MiB.
    poll(&[&site.cluster, &standby], site.sizes.idle_window / 5)?;
    let (before, began) = (proxy.bytes(), Instant::now());
    poll(&[&site.cluster, &standby], site.sizes.idle_window)?;
    let per_second = (proxy.bytes() - before) as f64 / began.elapsed().as_secs_f64();
    Ok(vec![Figure::new("MB of polls a day", per_second * DAY_SECONDS / 1e6, count)])
}

fn poll(clusters: &[&Cluster], time: Duration) -> Result {
    let (end, mut due) = (Instant::now() + time, Instant::now());
    while due < end {
        for endpoint in clusters.iter().flat_map(|cluster| cluster.all_endpoints()) {
            measure::page(&endpoint, "/readyz")?;
        }
        due = end.min(due + POLL_INTERVAL);
        interrupt::sleep(due.saturating_duration_since(Instant::now()))?;
    }
    Ok(())
}
