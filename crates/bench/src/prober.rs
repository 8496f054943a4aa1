//! Puts at a steady pace, one by one, whose latencies show what the members do beside their requests.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use raft_kv_client::Client;
use tokio::task::{JoinSet, LocalSet};
use tokio::time::MissedTickBehavior;

use crate::error::{Context, Error, Result};
use crate::sample::CheckpointThreads;

/// Time between the starts of two puts.
const PUT_INTERVAL: Duration = Duration::from_millis(2);
/// Puts between two looks at the members' threads.
const LOOK_EVERY: u64 = 5;
/// The least latency that a failed put counts with: failures must not make a percentile look better.
const FAILED_PUT: Duration = Duration::from_secs(5);
const KEYS: u64 = 1000;
const VALUE_BYTES: usize = 256;

/// One put.
#[derive(Clone, Copy, Debug)]
pub struct Probe {
    /// Seconds from the first put to this one's start.
    pub second: f64,
    pub micros: u64,
    /// Whether a member was writing a checkpoint.
    pub beside_checkpoint: bool,
}

/// A thread that puts.
pub struct Prober {
    start: Instant,
    is_over: Arc<AtomicBool>,
    thread: JoinHandle<Result<Vec<Probe>>>,
}

impl Prober {
    /// Starts to put at these endpoints in turn. `pids` are the members whose checkpoints are noted.
    pub fn start(endpoints: Vec<String>, pids: Vec<u32>) -> Result<Prober> {
        let (start, is_over) = (Instant::now(), Arc::new(AtomicBool::new(false)));
        let ends = Arc::clone(&is_over);
        let thread = std::thread::Builder::new().name("prober".to_owned()).spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let runtime = runtime.context("no runtime")?;
            LocalSet::new().block_on(&runtime, put_until(&ends, start, &endpoints, &pids))
        });
        Ok(Prober { start, is_over, thread: thread.context("no thread")? })
    }

    /// Returns the seconds since the first put.
    pub fn seconds(&self) -> f64 {
        self.start.elapsed().as_secs_f64()
    }

    /// Ends, and returns all puts.
    pub fn stop(self) -> Result<Vec<Probe>> {
        self.is_over.store(true, Ordering::Relaxed);
        self.thread.join().map_err(|_| Error("the prober panicked".to_owned()))?
    }
}

async fn put_until(
    is_over: &AtomicBool,
    start: Instant,
    endpoints: &[String],
    pids: &[u32],
) -> Result<Vec<Probe>> {
    // One endpoint each: a client of all would hide the silence of one behind another.
    let clients = endpoints.iter().map(|endpoint| Client::new([endpoint]));
    let clients: Vec<Client> = clients.collect::<Result<_, _>>().context("a client")?;
    let (probes, mut tasks) = (Rc::new(RefCell::new(Vec::new())), JoinSet::new());
    let mut ticks = tokio::time::interval(PUT_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
    let (mut threads, mut beside_checkpoint) = (CheckpointThreads::of(pids), false);
    for n in 0_u64.. {
        let planned = ticks.tick().await;
        if is_over.load(Ordering::Relaxed) {
            break;
        }
        if n.is_multiple_of(LOOK_EVERY) {
            beside_checkpoint = threads.are_busy();
        }
        let (client, probes) = (clients[n as usize % clients.len()].clone(), Rc::clone(&probes));
        tasks.spawn_local(async move {
            let put = client.put(format!("probe-{}", n % KEYS), vec![b'v'; VALUE_BYTES]).await;
            let least = if put.is_ok() { Duration::ZERO } else { FAILED_PUT };
            let micros = planned.elapsed().max(least).as_micros() as u64;
            let second = planned.into_std().duration_since(start).as_secs_f64();
            probes.borrow_mut().push(Probe { second, micros, beside_checkpoint });
        });
    }
    while tasks.join_next().await.is_some() {}
    Ok(probes.take())
}

/// Returns a quantile of the latencies, in microseconds; 0 if there are none.
pub fn quantile<'a>(probes: impl IntoIterator<Item = &'a Probe>, quantile: f64) -> u64 {
    let mut micros: Vec<u64> = probes.into_iter().map(|probe| probe.micros).collect();
    micros.sort_unstable();
    let at = (micros.len() as f64 * quantile) as usize;
    micros.get(at.min(micros.len().saturating_sub(1))).copied().unwrap_or_default()
}
