//! Measures the traffic to a former leader whose disk has stalled, while clients only read.

use std::time::Duration;

use crate::cluster::{Delays, MEMBERS, run};
use crate::error::Result;
use crate::findings::Figure;
use crate::generator::{self, End};
use crate::load::{Load, LoadKind};
use crate::number_format::short;
use crate::scenarios::costs::{STEP_LIMIT, without_errors};
use crate::site::Site;

pub const TITLE: &str = "A former leader with a stalled disk, 1 MB behind";
/// Gives each member a file system of its own, and a proxy that counts its traffic.
pub const DELAYS: Delays = Delays { round_trip: Some(Duration::ZERO), sync: Some(Duration::ZERO) };

const GETS: Duration = Duration::from_secs(10);
const GETS_PER_SECOND: u32 = 200;

pub fn measure(site: &mut Site<'_>) -> Result<Vec<Figure>> {
    let stalled = site.cluster.leader()?;
    let folder = site.cluster.folders()[stalled].display().to_string();
    let freeze = |flag: &str| run(&["fsfreeze", flag, &folder].map(str::to_owned), STEP_LIMIT);
    freeze("--freeze")?;
    let bytes = while_stalled(site, stalled);
    // Also after an error, because a process that waits for a frozen file system cannot be killed.
    std::process::Command::new("fsfreeze").args(["--unfreeze", &folder]).status().ok();
    Ok(vec![Figure::new("MB between all members in 10 s of gets", bytes? as f64 / 1e6, short)])
}

fn while_stalled(site: &mut Site<'_>, stalled: usize) -> Result<u64> {
    let raft_kv = &site.testbed.programs.raft_kv;
    let other = [site.cluster.endpoint((stalled + 1) % MEMBERS)];
    // A write makes the leader notice the stall, and may fail. Until then, a stalled etcd stays the
    // leader, but does not report its status.
    let (put, second) = (Load::new(LoadKind::Put, 1), Duration::from_secs(1));
    let leader = loop {
        generator::run(&put, raft_kv, &other, End::After(second))?;
        match site.cluster.leader()? {
            leader if leader != stalled => break leader,
            _ => {}
        }
    };
    let leader = [site.cluster.endpoint(leader)];
    let puts = Load { value_bytes: 4096, ..Load::new(LoadKind::Put, 4) };
    without_errors(generator::run(
        &puts,
        raft_kv,
        &leader,
        End::Keys { up_to: 250, limit: STEP_LIMIT },
    )?)?;
    let gets = Load { rate: Some(GETS_PER_SECOND), ..Load::new(LoadKind::Get, 4) };
    let before = site.cluster.peer_bytes();
    without_errors(generator::run(&gets, raft_kv, &leader, End::After(GETS))?)?;
    Ok(site.cluster.peer_bytes() - before)
}
