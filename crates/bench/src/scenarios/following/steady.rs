//! Puts at a fixed rate, and the time that their events take to reach a follower's watcher.
//!
//! The load generator cannot do this, because it does not report the time of each revision.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::time::Duration;

use prost::Message;
use proto::etcdserverpb::{PutRequest, PutResponse, WatchCreateRequest, WatchResponse};
use tokio::task::JoinSet;
use tokio::time::{Instant, interval_at, timeout};

use crate::connection::Connection;
use crate::error::{Context, Error, Result};
use crate::interrupt;
use crate::load::{Load, LoadKind};
use crate::prober::Probe;
use crate::watch_load::create_request;

/// Connections that put, to all endpoints in turn.
const CONNECTIONS: u32 = 6;
/// Puts in flight on one connection, which stay within the 40 KiB that [`Connection`] allows.
const IN_FLIGHT_MAX: usize = 128;
/// Timeout for creating the watcher, for the last responses, and for the last event.
const WAIT_LIMIT: Duration = Duration::from_secs(60);

/// An acknowledged put.
pub struct Put {
    /// The time at which the rate made it due. It is sent later if too many puts are in flight.
    pub planned: Instant,
    /// The time of the acknowledgement.
    pub at: Instant,
    pub revision: i64,
}

/// The outcomes of puts. None is retried.
#[derive(Default)]
pub struct Puts {
    /// In the order of the acknowledgements.
    pub acknowledged: Vec<Put>,
    pub failed: usize,
}

impl Puts {
    /// Returns the puts, if all succeeded.
    pub fn without_failures(self) -> Result<Puts> {
        if self.failed == 0 { Ok(self) } else { Err(Error(format!("{} puts failed", self.failed))) }
    }
}

/// Starts `rate` puts a second until `work` ends, and waits for those in flight.
pub async fn put_during(
    endpoints: &[String],
    rate: u32,
    work: impl Future<Output = Result>,
) -> Result<Puts> {
    let mut connections = Vec::new();
    for endpoint in endpoints.iter().cycle().take(CONNECTIONS as usize) {
        connections.push(Connection::open(endpoint).await?);
    }
    let (shared, mut tasks) = (Rc::new(Shared::default()), JoinSet::new());
    let (start, period) = (Instant::now(), Duration::from_secs(1) / rate);
    for (n, connection) in (0..).zip(connections) {
        let (first, shared) = (start + n * period, Rc::clone(&shared));
        tasks.spawn_local(put(connection, first, CONNECTIONS * period, shared));
    }
    work.await?;
    shared.is_over.set(true);
    let ended = timeout(WAIT_LIMIT, tasks.join_all()).await.context("waiting for the last puts")?;
    ended.into_iter().collect::<Result>()?;
    Ok(shared.puts.take())
}

/// The state that the connections share.
#[derive(Default)]
struct Shared {
    is_over: Cell<bool>,
    sent: Cell<u64>,
    puts: RefCell<Puts>,
}

async fn put(
    mut connection: Connection,
    first: Instant,
    period: Duration,
    shared: Rc<Shared>,
) -> Result {
    let Load { keys, value_bytes, .. } = Load::new(LoadKind::Put, CONNECTIONS);
    let value = vec![b'v'; value_bytes as usize].into();
    let mut request = PutRequest { value, ..PutRequest::default() };
    let (mut ticks, mut in_flight) = (interval_at(first, period), HashMap::new());
    while !shared.is_over.get() || !in_flight.is_empty() {
        let may_send = !shared.is_over.get() && in_flight.len() < IN_FLIGHT_MAX;
        let mut responses = Vec::new();
        let take = |call, response: &[u8]| responses.push((call, PutResponse::decode(response)));
        tokio::select! {
            // All puts that are due go into one write.
            biased;
            planned = ticks.tick(), if may_send => {
                let number = shared.sent.replace(shared.sent.get() + 1);
                request.key = format!("{:08}", number % keys).into();
                in_flight.insert(connection.call("KV/Put", &request), planned);
            }
            exchanged = connection.exchange(take) => exchanged?,
        }
        let (at, mut puts) = (Instant::now(), shared.puts.borrow_mut());
        for (call, response) in responses {
            let revision = response.context("a put's response")?.header.map_or(0, |it| it.revision);
            let put = in_flight.remove(&call).map(|planned| Put { planned, at, revision });
            puts.acknowledged.extend(put);
        }
        puts.failed +=
            connection.take_failed().iter().filter_map(|call| in_flight.remove(call)).count();
    }
    Ok(())
}

/// Puts for `time`, and fails if a put does. Also returns the lag of each put: the time from its
/// acknowledgement to its event at the endpoint `watched`, or 0 if the event came first.
pub async fn put_and_watch(
    endpoints: &[String],
    rate: u32,
    time: Duration,
    watched: &str,
) -> Result<(Puts, Vec<Probe>)> {
    let watcher = timeout(WAIT_LIMIT, Watcher::open(watched)).await;
    let (mut watcher, start) = (watcher.context("creating the watcher")??, Instant::now());
    let puts = tokio::select! {
        puts = put_during(endpoints, rate, sleep(time)) => puts?.without_failures()?,
        Err(error) = watcher.receive_until(i64::MAX) => return Err(error),
    };
    let last = puts.acknowledged.iter().map(|put| put.revision).max();
    let last = last.ok_or_else(|| Error("no put was acknowledged".to_owned()))?;
    let received = timeout(WAIT_LIMIT, watcher.receive_until(last)).await;
    received.context(format!("waiting for revision {last} at the follower"))??;
    let lag = |&Put { at, revision, .. }: &Put| {
        let missed = || Error(format!("the follower's watcher missed revision {revision}"));
        let lag = watcher.arrivals.get(&revision).ok_or_else(missed)?.saturating_duration_since(at);
        let second = (at - start).as_secs_f64();
        Ok(Probe { second, micros: lag.as_micros() as u64, beside_checkpoint: false })
    };
    let lags = puts.acknowledged.iter().map(lag).collect::<Result<_>>()?;
    Ok((puts, lags))
}

/// A watcher of all keys, with the time at which each revision arrived.
struct Watcher {
    connection: Connection,
    arrivals: HashMap<i64, Instant>,
}

impl Watcher {
    async fn open(endpoint: &str) -> Result<Watcher> {
        let mut connection = Connection::open(endpoint).await?;
        let stream = connection.stream("Watch/Watch");
        let (key, range_end) = ("\0".into(), "\0".into());
        let create = WatchCreateRequest { key, range_end, ..WatchCreateRequest::default() };
        connection.send(stream, &create_request(create));
        let mut is_created = false;
        while !is_created {
            connection.exchange(|_, _| is_created = true).await?;
        }
        Ok(Watcher { connection, arrivals: HashMap::new() })
    }

    async fn receive_until(&mut self, revision: i64) -> Result {
        while !self.arrivals.contains_key(&revision) {
            let take = |_, response: &[u8]| {
                let at = Instant::now();
                let events = WatchResponse::decode(response).unwrap_or_default().events;
                let kvs = events.into_iter().filter_map(|event| event.kv);
                self.arrivals.extend(kvs.map(|kv| (kv.mod_revision, at)));
            };
            self.connection.exchange(take).await?;
        }
        Ok(())
    }
}

/// Sleeps while the tasks of this thread continue, and fails early at a signal.
pub async fn sleep(time: Duration) -> Result {
    tokio::task::spawn_blocking(move || interrupt::sleep(time))
        .await
        .context("a sleeping thread")?
}
