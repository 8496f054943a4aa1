//! Sends paced puts, and records the times and the outcome of each.
//!
//! The load generator cannot do this, because it reports only the statistics of a whole run.

mod link;

use std::cell::Cell;
use std::collections::HashMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Interval, interval_at, timeout};

use self::link::Link;
pub use self::link::{Links, Outcome};
use crate::error::{Context, Error, Result};
use crate::findings::{Figure, quantile};
use crate::number_format::{micros, short};
use crate::site::block_on;

/// Timeout for the puts that are in flight when a writer stops.
const STOP_LIMIT: Duration = Duration::from_secs(60);
/// The least latency of a failed put, so that failures cannot improve a percentile.
const FAILED_PUT: Duration = Duration::from_secs(5);

/// The pace, the route and the keys of a writer's puts. Each value has 256 bytes.
#[derive(Clone, Copy)]
pub struct Plan {
    /// The time between two puts. Without it, each call of [`Writer::put`] makes one due.
    pub interval: Option<Duration>,
    pub links: Links,
    /// Maximum number of puts in flight on each link. A put that is due waits for a free slot.
    pub in_flight_max: usize,
    /// Returns the key of the nth put.
    pub key: fn(u64) -> String,
}

impl Plan {
    /// A light load, whose latencies show the effect of the members' other work.
    pub const PROBES: Plan = Plan {
        interval: Some(Duration::from_millis(2)),
        links: Links::Clients,
        in_flight_max: usize::MAX,
        key: |n| format!("probe-{}", n % 1000),
    };
}

/// A put that has ended.
#[derive(Clone, Copy, Debug)]
pub struct Put {
    pub due: Instant,
    pub sent: Instant,
    /// The time of the response or of the timeout.
    pub ended: Instant,
    pub outcome: Outcome,
}

impl Put {
    /// Returns the revision, if the put was acknowledged.
    pub fn revision(&self) -> Option<i64> {
        if let Outcome::Acknowledged(revision) = self.outcome { Some(revision) } else { None }
    }

    /// Returns the microseconds since the put was due; at least [`FAILED_PUT`] if it failed.
    pub fn micros(&self) -> f64 {
        let least = if self.revision().is_some() { Duration::ZERO } else { FAILED_PUT };
        (self.ended - self.due).max(least).as_secs_f64() * 1e6
    }
}

/// Each put as it ends, and last `None` or the error that ended the writer.
type Report = Result<Option<Put>>;

/// Sends puts on its links in turn, until it is stopped or dropped.
pub struct Writer {
    /// Sending makes a put due, and dropping stops the writer.
    requests: watch::Sender<()>,
    reports: UnboundedReceiver<Report>,
    puts: Vec<Put>,
}

impl Writer {
    /// Opens the links, and starts to put on this thread's `LocalSet`.
    pub async fn start(plan: Plan, endpoints: &[String]) -> Result<Writer> {
        let ((requests, requested), (report, reports)) = (watch::channel(()), unbounded_channel());
        let links = plan.links.open(endpoints).await?;
        tokio::task::spawn_local(async move {
            let _ = report.send(run(plan, links, requested, &report).await);
        });
        Ok(Writer { requests, reports, puts: Vec::new() })
    }

    /// Starts to put on a new thread, so that the caller's work does not delay the puts.
    pub fn start_thread(plan: Plan, endpoints: &[String]) -> Result<Writer> {
        let ((requests, requested), (report, reports)) = (watch::channel(()), unbounded_channel());
        let endpoints = endpoints.to_vec();
        let thread = std::thread::Builder::new().name("writer".to_owned()).spawn(move || {
            let puts =
                async { run(plan, plan.links.open(&endpoints).await?, requested, &report).await };
            let _ = report.send(block_on(puts));
        });
        thread.context("starting the writer's thread")?;
        Ok(Writer { requests, reports, puts: Vec::new() })
    }

    /// Waits until one more put has ended.
    pub async fn next(&mut self) -> Result<Put> {
        let put = self.reports.recv().await.ok_or_else(panicked)??.ok_or_else(panicked)?;
        self.puts.push(put);
        Ok(put)
    }

    /// Puts once, if the plan has one link and no interval. Returns the microseconds from sending
    /// to the acknowledgement.
    pub async fn put(&mut self) -> Result<f64> {
        self.requests.send_replace(());
        let put = self.next().await?;
        put.revision().ok_or_else(|| Error("a put failed".to_owned()))?;
        Ok((put.ended - put.sent).as_secs_f64() * 1e6)
    }

    /// Waits for the puts in flight, and returns all puts in the order in which they ended.
    pub async fn stop(self) -> Result<Vec<Put>> {
        let Writer { requests, mut reports, mut puts } = self;
        drop(requests);
        let rest = async {
            while let Some(put) = reports.recv().await.ok_or_else(panicked)?? {
                puts.push(put);
            }
            Ok(puts)
        };
        timeout(STOP_LIMIT, rest).await.context("waiting for the last puts")?
    }
}

fn panicked() -> Error {
    Error("the writer panicked".to_owned())
}

/// Runs a task for each link, and returns the last report.
async fn run(
    plan: Plan,
    links: Vec<Link>,
    requested: watch::Receiver<()>,
    report: &UnboundedSender<Report>,
) -> Report {
    let (start, turn) = (tokio::time::Instant::now(), links.len() as u32);
    let (sent, mut tasks) = (Rc::default(), JoinSet::new());
    for (n, link) in (0..).zip(links) {
        let ticks =
            plan.interval.map(|interval| interval_at(start + n * interval, turn * interval));
        let schedule = Schedule { ticks, requested: requested.clone() };
        tasks.spawn_local(put_on(link, plan, schedule, Rc::clone(&sent), report.clone()));
    }
    while let Some(ended) = tasks.join_next().await {
        ended.context("a task of the writer")??;
    }
    Ok(None)
}

/// Sends the puts of one link. `sent` counts those of all links.
async fn put_on(
    mut link: Link,
    plan: Plan,
    mut schedule: Schedule,
    sent: Rc<Cell<u64>>,
    report: UnboundedSender<Report>,
) -> Result {
    let (mut is_over, mut in_flight) = (false, HashMap::new());
    while !is_over || !in_flight.is_empty() {
        tokio::select! {
            // All puts that are due go into one write.
            biased;
            due = schedule.next(), if !is_over && in_flight.len() < plan.in_flight_max => match due {
                Some(due) => {
                    let key = (plan.key)(sent.replace(sent.get() + 1));
                    let times = (due, Instant::now());
                    in_flight.insert(link.send(key), times);
                }
                None => is_over = true,
            },
            exchanged = link.exchange() => exchanged?,
        }
        for (call, outcome, ended) in link.take_ended()? {
            if let Some((due, sent)) = in_flight.remove(&call) {
                let _ = report.send(Ok(Some(Put { due, sent, ended, outcome })));
            }
        }
    }
    Ok(())
}

/// The times at which the puts of one link are due.
struct Schedule {
    ticks: Option<Interval>,
    requested: watch::Receiver<()>,
}

impl Schedule {
    /// Waits until the next put is due and returns that time, or `None` if the writer has stopped.
    async fn next(&mut self) -> Option<Instant> {
        let Some(ticks) = &mut self.ticks else {
            return self.requested.changed().await.ok().map(|()| Instant::now());
        };
        let due = ticks.tick().await.into_std();
        self.requested.has_changed().is_ok().then_some(due)
    }
}

/// Returns a quantile of the latencies before `start`, and of those from then on, in microseconds.
/// Each is infinite if no put was due in its time.
pub fn latencies_around(puts: &[Put], start: Instant, at: f64) -> [f64; 2] {
    [true, false].map(|is_before| {
        let puts = puts.iter().filter(|put| (put.due < start) == is_before);
        let times: Vec<f64> = puts.map(Put::micros).collect();
        if times.is_empty() { f64::INFINITY } else { quantile(&times, at) }
    })
}

/// Returns the p99 of the puts that were due from `start` on, and its ratio to that of the others.
pub fn latency_beside(puts: &[Put], start: Instant) -> [Figure; 2] {
    let [before, beside] = latencies_around(puts, start, 0.99);
    [
        Figure::new("put p99", beside, micros),
        Figure::new("put p99 relative to before", beside / before, short),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn empty_server() -> Vec<String> {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = listener.local_addr().unwrap().to_string();
        std::thread::spawn(move || server::null_server::serve(listener));
        vec![endpoint]
    }

    #[test]
    fn puts_are_due_at_interval_and_wait_for_free_slot() {
        let (endpoints, interval) = (empty_server(), Duration::from_micros(10));
        for links in [Links::Clients, Links::ConnectedClients, Links::Connections(1)] {
            let plan = Plan { interval: Some(interval), links, in_flight_max: 1, ..Plan::PROBES };
            let puts = block_on(async {
                let mut writer = Writer::start(plan, &endpoints).await?;
                for _ in 0..20 {
                    writer.next().await?;
                }
                writer.stop().await
            });
            let puts = puts.unwrap();
            assert!(puts.len() >= 20 && puts.iter().all(|put| put.revision().is_some()));
            for pair in puts.windows(2) {
                assert_eq!(pair[1].due - pair[0].due, interval);
                assert!(pair[1].sent >= pair[0].ended, "{pair:?}");
            }
        }
    }

    #[test]
    fn writer_without_interval_puts_once_for_each_request() {
        let plan = Plan { interval: None, links: Links::Connections(1), ..Plan::PROBES };
        let mut writer = Writer::start_thread(plan, &empty_server()).unwrap();
        let puts = block_on(async {
            writer.put().await?;
            writer.put().await?;
            writer.stop().await
        });
        assert_eq!(puts.unwrap().len(), 2);
    }
}
