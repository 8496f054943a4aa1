//! Measures the latency of requests at members whose network and disks are as slow as a cloud's.

mod minimum;

use std::time::Duration;

use self::minimum::Steps;
use crate::cluster::Delays;
use crate::error::{Error, Result};
use crate::findings::Figure;
use crate::generator::{self, End};
use crate::load::{Load, LoadKind};
use crate::number_format::{micros, short};
use crate::scenarios::costs::without_errors;
use crate::scenarios::watches;
use crate::site::{Site, block_on};

/// Members in the zones of one region, on network disks.
pub const ZONES: Delays =
    Delays { round_trip: Some(Duration::from_millis(1)), sync: Some(Duration::from_millis(2)) };
/// Members in different regions, on this machine's disk.
pub const REGIONS: Delays = Delays { round_trip: Some(Duration::from_millis(30)), sync: None };

/// A request at a member.
struct Case {
    kind: LoadKind,
    is_at_follower: bool,
    /// Requests a second, which may overlap. Without it, one client sends one after the other.
    rate: Option<u32>,
    /// Whether another follower gets [`OTHER_PUTS_PER_SECOND`] meanwhile.
    is_beside_puts: bool,
    name: &'static str,
}

/// The puts come first, because they write the key that the gets read.
const CASES: [Case; 7] = [
    Case::new(LoadKind::Put, false, "put at the leader"),
    Case::new(LoadKind::Put, true, "put at a follower"),
    Case::new(LoadKind::Get, false, "get at the leader"),
    Case::new(LoadKind::Get, true, "get at a follower"),
    Case { rate: Some(400), ..Case::new(LoadKind::Get, true, "400 gets/s at a follower") },
    Case {
        is_beside_puts: true,
        ..Case::new(LoadKind::Get, false, "get at the leader beside puts")
    },
    Case {
        is_beside_puts: true,
        ..Case::new(LoadKind::Get, true, "get at a follower beside puts")
    },
];
const OTHER_PUTS_PER_SECOND: u32 = 200;

impl Case {
    const fn new(kind: LoadKind, is_at_follower: bool, name: &'static str) -> Case {
        Case { kind, is_at_follower, rate: None, is_beside_puts: false, name }
    }
}

pub fn title(members: usize, delays: Delays) -> String {
    let apart = delays.round_trip.unwrap_or_default().as_millis();
    let sync = delays.sync.map(|sync| format!(", syncs of {} ms", sync.as_millis()));
    format!("{members} members {apart} ms apart{}", sync.unwrap_or_default())
}

/// Measures each case at the site's cluster, which has these `delays`.
pub fn measure(site: &mut Site<'_>, delays: Delays) -> Result<Vec<Figure>> {
    let steps = Steps::measure(site.testbed, delays, site.sizes.window / 16)?;
    let mut figures = Vec::new();
    let mut add = |name: &str, kind, times: [f64; 2]| {
        for (quantile, time) in ["p50", "p99"].into_iter().zip(times) {
            let relative = time / steps.minimum(kind);
            figures.extend([
                Figure::new(format!("{name}, {quantile}"), time, micros),
                Figure::new(format!("{name}, {quantile} / minimum"), relative, short),
            ]);
        }
    };
    for case in &CASES {
        add(case.name, case.kind, latency(site, case)?);
    }
    let events = block_on(watches::own_events(&site.endpoints[1..2], site.sizes.window))?;
    add("event of a put at a follower", LoadKind::Put, events);
    if site.cluster.endpoints()? != site.endpoints {
        return Err(Error("the leader changed; repeat this on a quieter machine".to_owned()));
    }
    // The bare steps involve neither system, so their ratios would show only noise.
    figures.extend(steps.figures().map(Figure::detail));
    Ok(figures)
}

/// Returns the p50 and the p99 of a case's requests, in microseconds.
fn latency(site: &Site<'_>, case: &Case) -> Result<[f64; 2]> {
    // One key, because filling the usual 10,000 would take longer than the measurement.
    let load = Load { keys: 1, ..Load::new(case.kind, if case.rate.is_some() { 64 } else { 1 }) };
    let endpoint = std::slice::from_ref(&site.endpoints[usize::from(case.is_at_follower)]);
    let (raft_kv, end) = (&site.testbed.programs.raft_kv, End::After(site.sizes.window));
    let mut flags = vec!["--warm-up=200ms".to_owned()];
    flags.extend(case.rate.map(|rate| format!("--rate={rate}")));
    let start_puts = || {
        let (puts, rate) = (
            Load { keys: 1, ..Load::new(LoadKind::Put, 64) },
            format!("--rate={OTHER_PUTS_PER_SECOND}"),
        );
        let end = End::After(site.sizes.window + Duration::from_millis(500));
        generator::start_with(&puts, raft_kv, &site.endpoints[2..3], end, &[rate, flags[0].clone()])
    };
    let puts = case.is_beside_puts.then(start_puts).transpose()?;
    let report = generator::start_with(&load, raft_kv, endpoint, end, &flags)?.wait()?;
    puts.map(|puts| without_errors(puts.wait()?)).transpose()?;
    let [p50, p99, _] = without_errors(report)?.latency;
    Ok([p50 as f64, p99 as f64])
}
