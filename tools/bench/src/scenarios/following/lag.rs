//! Puts at a fixed rate, and the time that their events take to reach a follower's watcher.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use prost::Message;
use proto::etcdserverpb::{WatchCreateRequest, WatchResponse};
use tokio::time::timeout;

use crate::connection::Connection;
use crate::error::{Context, Error, Result};
use crate::interrupt;
use crate::watch_load::create_request;
use crate::writer::{Links, Plan, Put, Writer};

/// Timeout for creating the watcher, and for the last event.
const WAIT_LIMIT: Duration = Duration::from_secs(60);

/// Starts `rate` puts a second until `work` ends, and waits for those in flight. None is retried.
pub async fn put_during(
    endpoints: &[String],
    rate: u32,
    work: impl Future<Output = Result>,
) -> Result<Vec<Put>> {
    let plan = Plan {
        interval: Some(Duration::from_secs(1) / rate),
        links: Links::Connections(6),
        in_flight_max: 128,
        key: |n| format!("{:08}", n % 10_000),
    };
    let writer = Writer::start(plan, endpoints).await?;
    work.await?;
    writer.stop().await
}

/// Puts for `time`, and fails if a put does.
pub async fn put_for(endpoints: &[String], rate: u32, time: Duration) -> Result<Vec<Put>> {
    let puts = put_during(endpoints, rate, sleep(time)).await?;
    match puts.iter().filter(|put| put.revision().is_none()).count() {
        0 => Ok(puts),
        failed => Err(Error(format!("{failed} puts failed"))),
    }
}

/// Puts like [`put_for`]. Returns the lag of each put in microseconds: the time from its
/// acknowledgement to its event at the endpoint `watched`, or 0 if the event came first.
pub async fn put_and_watch(
    endpoints: &[String],
    rate: u32,
    time: Duration,
    watched: &str,
) -> Result<Vec<f64>> {
    let watcher = timeout(WAIT_LIMIT, Watcher::open(watched)).await;
    let mut watcher = watcher.context("creating the watcher")??;
    let puts = tokio::select! {
        puts = put_for(endpoints, rate, time) => puts?,
        Err(error) = watcher.receive_until(i64::MAX) => return Err(error),
    };
    let last = puts.iter().filter_map(Put::revision).max();
    let last = last.ok_or_else(|| Error("no put was acknowledged".to_owned()))?;
    let received = timeout(WAIT_LIMIT, watcher.receive_until(last)).await;
    received.context(format!("waiting for revision {last} at the follower"))??;
    let lag = |(revision, acknowledged)| {
        let missed = || Error(format!("the follower's watcher missed revision {revision}"));
        let arrival = watcher.arrivals.get(&revision).ok_or_else(missed)?;
        Ok(arrival.saturating_duration_since(acknowledged).as_secs_f64() * 1e6)
    };
    puts.iter().filter_map(|put| Some((put.revision()?, put.ended))).map(lag).collect()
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
