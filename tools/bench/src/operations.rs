//! Measures the CPU time of every operation in Raft-KV and in etcd, at two sizes.
//!
//! `operations/table.txt` has the rows, and `docs/reference/benchmarks.md` describes the method.

mod calls;
mod checks;
mod client;
mod session;
mod summary;
mod table;
mod template;

use std::net::TcpListener;
use std::path::Path;
use std::time::{Duration, Instant};

use self::session::Session;
use self::summary::Outcome;
use self::table::{Length, Row, Store};
use self::template::Variables;
use crate::arguments::Operations;
use crate::cluster::{Layout, Testbed};
use crate::error::{Context, Error, Result};
use crate::programs::{Programs, target};
use crate::sample::CheckpointThreads;
use crate::settings::Settings;
use crate::site::{Site, block_on};
use crate::system::{BOTH, System};
use crate::{interrupt, machine, proc, report};

/// The larger size of each row, as a multiple of the usual one.
const GROWTH: u64 = 10;
/// Members are quiet if together they use at most this part of a core for `QUIET_TIME`. That time
/// exceeds the 100 ms after which etcd commits its database.
const QUIET_CORES_MAX: f64 = 0.08;
const QUIET_TIME: Duration = Duration::from_millis(120);
const QUIET_LIMIT: Duration = Duration::from_secs(120);
/// A row that adds fewer bytes to the store ends without a checkpoint.
const CHECKPOINT_BYTES_MIN: u64 = 2 << 20;
/// The windows for which a row that writes values repeats, and for which idle members are sampled.
const LONG_WINDOWS: u32 = 4;
/// An unoptimised client would hide the members' CPU time.
const COUNTS_CLIENT: bool = !cfg!(debug_assertions);

/// The lengths of a run's measurements.
#[derive(Clone, Copy)]
struct Lengths {
    window: Duration,
    /// The number by which the table's sizes and bytes are divided.
    divisor: u64,
}

/// Measures the selected rows, prints the summary, and fails if any row did.
pub fn run(options: &Operations) -> Result {
    let stores = table::select(&options.only)?;
    if options.list {
        for store in &stores {
            store.rows.iter().for_each(|row| println!("{} {}", store.name, row.name));
        }
        return Ok(());
    }
    interrupt::listen()?;
    let programs = Programs::with_etcd(&options.setup, options.etcd.as_deref())?;
    let out = options.out.clone().unwrap_or(target()?.join("compare"));
    std::fs::create_dir_all(&out).context(out.display())?;
    let testbed = Testbed::new(programs, &options.setup)?;
    report::text::machine(&machine::look(&testbed));
    let (settings, is_smoke) = (Settings::sized(&options.setup), options.setup.smoke);
    let lengths =
        Lengths { window: settings.windows.measured / 8, divisor: if is_smoke { 10 } else { 1 } };
    let (start, mut outcomes) = (Instant::now(), Vec::new());
    for store in &stores {
        let mut found: Vec<_> = store.rows.iter().map(Outcome::new).collect();
        let sizes = [store.size / lengths.divisor, store.size * GROWTH];
        for &size in &sizes[..if is_smoke { 1 } else { 2 }] {
            for system in BOTH {
                println!(
                    "{:>4} s  {}, n = {size}, {}",
                    start.elapsed().as_secs(),
                    store.name,
                    system.name()
                );
                let measured = measure_store(&testbed, &settings, store, (system, size), lengths);
                let measured = interrupt::failure_as_text(measured)?
                    .unwrap_or_else(|why| vec![Err(why); found.len()]);
                found.iter_mut().zip(measured).for_each(|(row, micros)| row.add(system, micros));
            }
        }
        outcomes.append(&mut found);
        let path = out.join("operations.md");
        std::fs::write(&path, summary::all_rows(&outcomes)).context(path.display())?;
    }
    println!("\n{}", summary::render(&outcomes));
    if !COUNTS_CLIENT {
        println!("The rows client-* omit the client's CPU time, because bench is a debug build.");
    }
    let (seconds, out) = (start.elapsed().as_secs(), out.display());
    println!("The run took {seconds} s. All rows are in {out}/operations.md.");
    match outcomes.iter().filter(|it| it.failure.is_some()).count() {
        0 => Ok(()),
        failed => Err(Error(format!("{failed} of {} rows failed", outcomes.len()))),
    }
}

/// Starts and fills a cluster, and returns the CPU microseconds of an operation of each row.
fn measure_store(
    testbed: &Testbed,
    settings: &Settings,
    store: &Store,
    (system, size): (System, u64),
    lengths: Lengths,
) -> Result<Vec<Result<f64, String>>> {
    let folder = testbed.folder("operations")?;
    // The peer address of learners that never start. While it is bound, no other program gets it.
    let spare = TcpListener::bind("127.0.0.1:0").context("a spare port")?;
    let mut variables = Variables::new(size);
    variables.set("dir", folder.path().display());
    variables.set("spare", spare.local_addr().context("a spare port")?);
    let flags = store.steps.iter().filter(|it| it.verb == "flag" && it.system == Some(system));
    let flags: Vec<_> = flags.map(|step| variables.text(step.arguments, 0)).collect();
    let layout =
        Layout { members: store.members, flags: &|_: &Path| flags.clone(), ..Layout::USUAL };
    let site = Site::start(testbed, &settings.scenarios, system, &layout)?;
    let fill = Row { steps: store.steps.clone(), ..Row::default() };
    block_on(async { prepare(&mut Session::open(&site, &fill, &mut variables).await?).await })?;
    until_quiet(&site)?;
    let before = site.sample()?;
    interrupt::sleep(lengths.window * LONG_WINDOWS)?;
    let idle = site.sample()?.since(&before);
    let idle_micros_per_second = idle.cpu_micros / idle.seconds;
    let mut next = 1;
    let measure = |row| {
        interrupt::failure_as_text(block_on(measure(
            &site,
            row,
            &mut variables,
            &mut next,
            (lengths, idle_micros_per_second),
        )))
    };
    store.rows.iter().map(measure).collect()
}

/// Returns the CPU microseconds of one operation. `next` numbers the operations of a cluster.
async fn measure(
    site: &Site<'_>,
    row: &Row,
    variables: &mut Variables,
    next: &mut u64,
    (lengths, idle_micros_per_second): (Lengths, f64),
) -> Result<f64> {
    let mut session = Session::open(site, row, variables).await?;
    if row.steps.iter().any(|step| step.is_before) {
        prepare(&mut session).await?;
        until_quiet(site)?;
    }
    let store_bytes = session.store_bytes().await?;
    let (first, first_bytes) = (*next, session.variables.value_bytes);
    let (members, callers, start) = (site.sample()?, callers_micros(row)?, Instant::now());
    loop {
        *next += row.at_once;
        session.run(false, *next - row.at_once..*next).await?;
        let bytes = (session.variables.value_bytes - first_bytes) * lengths.divisor.pow(2);
        let windows = if bytes > 0 { LONG_WINDOWS } else { 1 };
        match row.length {
            Length::Window if start.elapsed() < lengths.window * windows => {}
            Length::Bytes(wanted) if bytes < wanted => {}
            _ => break,
        }
    }
    let callers = callers_micros(row)? - callers;
    checkpoint_if_grown(&mut session, store_bytes).await?;
    until_quiet(site)?;
    let usage = site.sample()?.since(&members);
    // The bound keeps a high sample of the idle time from making a row look free.
    let idle = (idle_micros_per_second * usage.seconds).min(usage.cpu_micros / 2.0);
    let micros = usage.cpu_micros - idle + callers;
    Ok(micros / (*next - first) as f64)
}

/// Runs the steps that are not measured.
async fn prepare(session: &mut Session<'_>) -> Result {
    let store_bytes = session.store_bytes().await?;
    session.run(true, 0..1).await?;
    checkpoint_if_grown(session, store_bytes).await
}

/// Each row pays for the checkpoint of its own writes. Otherwise one row would pay for all earlier ones.
async fn checkpoint_if_grown(session: &mut Session<'_>, store_bytes_before: u64) -> Result {
    let has_grown = session.store_bytes().await? >= store_bytes_before + CHECKPOINT_BYTES_MIN;
    if has_grown { session.checkpoint().await } else { Ok(()) }
}

/// Returns the CPU time of all commands so far, and of this process if the row uses the client.
fn callers_micros(row: &Row) -> Result<f64> {
    let stat = std::fs::read_to_string("/proc/self/stat").context("/proc/self/stat")?;
    let has_client = COUNTS_CLIENT && row.steps.iter().any(|step| step.verb == "client");
    let own = proc::stat_ticks(&stat).filter(|_| has_client);
    Ok(own.into_iter().chain(proc::stat_ticks_of_children(&stat)).sum::<u64>() as f64 * 1e4)
}

/// Waits for the members' background work, because it belongs to the requests that caused it.
fn until_quiet(site: &Site<'_>) -> Result {
    let (start, mut checkpoints) = (Instant::now(), CheckpointThreads::of(&site.cluster.pids()));
    checkpoints.are_busy();
    let mut before = site.sample()?;
    while start.elapsed() < QUIET_LIMIT {
        interrupt::sleep(QUIET_TIME)?;
        let now = site.sample()?;
        let usage = now.since(&before);
        if !checkpoints.are_busy() && usage.cpu_micros / 1e6 / usage.seconds <= QUIET_CORES_MAX {
            return Ok(());
        }
        before = now;
    }
    Err(Error(format!("the members are still busy after {QUIET_LIMIT:?}")))
}
