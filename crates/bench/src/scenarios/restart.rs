//! Measures how long a member with many keys takes from its start, after a kill, to its first linearizable read,
//! and how much memory.

use std::time::{Duration, Instant};

use crate::cluster::{MEMBERS, Testbed};
use crate::error::Result;
use crate::findings::{Findings, Restarts};
use crate::generator::{self, End};
use crate::load::{Load, LoadKind};
use crate::settings::Settings;
use crate::system::System;
use crate::{proc, report};

/// Clients that write the keys, and the least rate that is expected of them.
const FILL_CLIENTS: u32 = 256;
const FILL_PER_SECOND_MIN: u64 = 2000;

/// Measures one system after the other: both might not fit into memory.
pub fn measure(
    testbed: &Testbed,
    settings: &Settings,
    systems: &[System],
    keys: u64,
    findings: &mut Findings,
) -> Result {
    for &system in systems {
        let found = restarts(testbed, settings, system, keys)?;
        report::text::restarts(system, &found);
        findings.restarts.push((system, found));
    }
    Ok(())
}

/// Kills a follower a few times.
pub fn restarts(
    testbed: &Testbed,
    settings: &Settings,
    system: System,
    keys: u64,
) -> Result<Restarts> {
    let mut cluster = testbed.start(system)?;
    let fill = Load { keys, ..Load::new(LoadKind::Put, FILL_CLIENTS) };
    let limit = Duration::from_secs(30 + keys / FILL_PER_SECOND_MIN);
    let endpoints = cluster.endpoints()?;
    generator::run(&fill, &testbed.programs.raft_kv, &endpoints, End::Keys { up_to: keys, limit })?;
    let follower = (cluster.leader()? + 1) % MEMBERS;
    let running_bytes = cluster.memory(follower, proc::resident_bytes)?;
    let (mut seconds, mut peak_bytes) = (Vec::new(), 0);
    for _ in 0..settings.restart_rounds {
        cluster.serves()?;
        let victim = (cluster.leader()? + 1) % MEMBERS;
        cluster.kill(victim);
        cluster.restart(victim)?;
        let start = Instant::now();
        cluster.serves()?;
        seconds.push(start.elapsed().as_secs_f64());
        peak_bytes = cluster.memory(victim, proc::resident_bytes_max)?.max(peak_bytes);
    }
    seconds.sort_by(f64::total_cmp);
    Ok(Restarts { keys, seconds, running_bytes, peak_bytes })
}
