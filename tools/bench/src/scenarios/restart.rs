//! Measures the time and the memory that a member with many keys takes from its start, after a
//! kill, to its first linearizable read.

use std::time::{Duration, Instant};

use crate::cluster::MEMBERS;
use crate::error::Result;
use crate::findings::{Figure, quantile};
use crate::generator::End;
use crate::load::{Load, LoadKind};
use crate::number_format::{bytes, micros};
use crate::proc;
use crate::site::{Site, block_on};

/// Clients that write the keys, and the least rate that is expected of them.
const FILL_CLIENTS: u32 = 256;
const FILL_PER_SECOND_MIN: u64 = 2000;

/// Writes the keys, and kills a follower in each round.
pub fn measure(site: &mut Site<'_>, keys: u64, rounds: usize) -> Result<Vec<Figure>> {
    let fill = Load { keys, ..Load::new(LoadKind::Put, FILL_CLIENTS) };
    let limit = Duration::from_secs(30 + keys / FILL_PER_SECOND_MIN);
    block_on(site.drive(fill, End::Keys { up_to: keys, limit }))?;
    let cluster = &mut site.cluster;
    let follower = (cluster.leader()? + 1) % MEMBERS;
    let running_bytes = cluster.memory(follower, proc::resident_bytes)?;
    let (mut times, mut peak_bytes) = (Vec::new(), 0);
    for _ in 0..rounds {
        cluster.serves()?;
        let victim = (cluster.leader()? + 1) % MEMBERS;
        cluster.kill(victim);
        cluster.restart(victim)?;
        let start = Instant::now();
        cluster.serves()?;
        times.push(start.elapsed().as_secs_f64() * 1e6);
        peak_bytes = cluster.memory(victim, proc::resident_bytes_max)?.max(peak_bytes);
    }
    let time = |name, at| Figure::new(name, quantile(&times, at), micros);
    Ok(vec![
        time("median time to the first read", 0.5).with_series(times.clone()),
        time("shortest time", 0.0).detail(),
        time("longest time", 1.0).detail(),
        Figure::new("memory per member beforehand", running_bytes as f64, bytes),
        Figure::new("peak memory of a start", peak_bytes as f64, bytes).detail(),
    ])
}
