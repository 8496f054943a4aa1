//! Measures the latency of requests at members whose network and disks are as slow as a cloud's.

mod minimum;

use std::time::Duration;

use self::minimum::Steps;
use crate::cluster::{Delays, Layout};
use crate::error::{Error, Result};
use crate::findings::Figure;
use crate::generator::{self, End};
use crate::load::{Load, LoadKind};
use crate::number_format::{micros, short};
use crate::scenarios::costs::without_errors;
use crate::site::Site;

/// Members in the zones of one region, on network disks.
const ZONES: Delays =
    Delays { round_trip: Some(Duration::from_millis(1)), sync: Some(Duration::from_millis(2)) };
/// Members in different regions, on this machine's disk.
const REGIONS: Delays = Delays { round_trip: Some(Duration::from_millis(30)), sync: None };

/// A request at a member, with the names of its figures.
struct Case {
    kind: LoadKind,
    is_at_follower: bool,
    /// Requests a second, which may overlap. Without it, one client sends one after the other.
    rate: Option<u32>,
    names: [&'static str; 4],
}

macro_rules! names {
    ($case:literal) => {
        [
            concat!($case, ", p50"),
            concat!($case, ", p50 / minimum"),
            concat!($case, ", p99"),
            concat!($case, ", p99 / minimum"),
        ]
    };
}

/// The puts come first, because they write the key that the gets read.
const CASES: [Case; 5] = [
    Case::new(LoadKind::Put, false, names!("put at the leader")),
    Case::new(LoadKind::Put, true, names!("put at a follower")),
    Case::new(LoadKind::Get, false, names!("get at the leader")),
    Case::new(LoadKind::Get, true, names!("get at a follower")),
    Case { rate: Some(400), ..Case::new(LoadKind::Get, true, names!("400 gets/s at a follower")) },
];

impl Case {
    const fn new(kind: LoadKind, is_at_follower: bool, names: [&'static str; 4]) -> Case {
        Case { kind, is_at_follower, rate: None, names }
    }
}

/// A cluster with delays. Each has a section of its own in docs/performance.md.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cloud {
    pub name: &'static str,
    members: usize,
    delays: Delays,
}

impl Cloud {
    pub const ALL: [Cloud; 4] = [
        Cloud { name: "cloud-zones-3", members: 3, delays: ZONES },
        Cloud { name: "cloud-zones-5", members: 5, delays: ZONES },
        Cloud { name: "cloud-regions-3", members: 3, delays: REGIONS },
        Cloud { name: "cloud-regions-5", members: 5, delays: REGIONS },
    ];

    pub fn title(self) -> String {
        let apart = self.delays.round_trip.unwrap_or_default().as_millis();
        let sync = self.delays.sync.map(|sync| format!(", syncs of {} ms", sync.as_millis()));
        format!("{} members {apart} ms apart{}", self.members, sync.unwrap_or_default())
    }

    pub fn layout(self) -> Layout<'static> {
        Layout { members: self.members, delays: self.delays, ..Layout::USUAL }
    }

    pub fn measure(self, site: &mut Site<'_>) -> Result<Vec<Figure>> {
        let steps = Steps::measure(site.testbed, self.delays, site.sizes.window / 16)?;
        let mut figures = Vec::new();
        for case in &CASES {
            let [p50, p99] = latency(site, case)?;
            let minimum = steps.minimum(case.kind, case.is_at_follower);
            figures.extend([
                Figure::new(case.names[0], p50, micros),
                Figure::new(case.names[1], p50 / minimum, short),
                Figure::new(case.names[2], p99, micros),
                Figure::new(case.names[3], p99 / minimum, short),
            ]);
        }
        if site.cluster.endpoints()? != site.endpoints {
            return Err(Error("the leader changed; repeat this on a quieter machine".to_owned()));
        }
        figures.extend(steps.figures());
        Ok(figures)
    }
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
