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
use crate::site::Site;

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
    name: &'static str,
}

/// The puts come first, because they write the key that the gets read.
const CASES: [Case; 5] = [
    Case::new(LoadKind::Put, false, "put at the leader"),
    Case::new(LoadKind::Put, true, "put at a follower"),
    Case::new(LoadKind::Get, false, "get at the leader"),
    Case::new(LoadKind::Get, true, "get at a follower"),
    Case { rate: Some(400), ..Case::new(LoadKind::Get, true, "400 gets/s at a follower") },
];

impl Case {
    const fn new(kind: LoadKind, is_at_follower: bool, name: &'static str) -> Case {
        Case { kind, is_at_follower, rate: None, name }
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
    for case @ Case { name, .. } in &CASES {
        let minimum = steps.minimum(case.kind, case.is_at_follower);
        for (quantile, time) in ["p50", "p99"].into_iter().zip(latency(site, case)?) {
            figures.extend([
                Figure::new(format!("{name}, {quantile}"), time, micros),
                Figure::new(format!("{name}, {quantile} / minimum"), time / minimum, short),
            ]);
        }
    }
    if site.cluster.endpoints()? != site.endpoints {
        return Err(Error("the leader changed; repeat this on a quieter machine".to_owned()));
    }
    figures.extend(steps.figures());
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
    let report = generator::start_with(&load, raft_kv, endpoint, end, &flags)?.wait()?;
    let [p50, p99, _] = without_errors(report)?.latency;
    Ok([p50 as f64, p99 as f64])
}
