//! Measures the longest put while half of a large store is deleted and its disk space returns.

use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::time::{Duration, Instant};

use raft_kv_client::{Client, Delete, Options};

use super::{POLL_INTERVAL, store_bytes};
use crate::error::{Context, Error, Result};
use crate::findings::Figure;
use crate::interrupt;
use crate::number_format::{bytes, micros};
use crate::scenarios::costs::request;
use crate::site::{Site, block_on};
use crate::system::System;

/// Keys that one request deletes.
const CHUNK_KEYS: u64 = 1000;
/// The share of the deleted values' bytes by which the data directory must shrink.
const RETURNED_SHARE: f64 = 0.4;
/// Pause between two puts.
const PUT_PAUSE: Duration = Duration::from_millis(1);

/// Deletes the upper half of the keys, which were not overwritten, while one client puts.
pub fn measure(site: &mut Site<'_>) -> Result<Vec<Figure>> {
    let (endpoint, limit) = (site.endpoints[0].clone(), site.cluster.wait_limit);
    let (running, stop) = channel();
    let puts = std::thread::spawn(move || block_on(longest_put(&endpoint, limit, &stop)));
    let time = delete_half(site)?;
    // The member may still be freeing the rest of the space.
    interrupt::sleep(site.sizes.window)?;
    drop(running);
    let longest = puts.join().map_err(|_| Error("the client's thread panicked".to_owned()))??;
    Ok(vec![
        Figure::new("deleting half, longest put", longest.as_micros() as f64, micros),
        Figure::new("deleting half, until space returns", time, micros),
        Figure::new(
            "size on disk after deleting half",
            site.cluster.directory_bytes() as f64,
            bytes,
        ),
    ])
}

/// Returns the microseconds from the first delete until the space has returned, or infinity at the
/// timeout.
fn delete_half(site: &Site<'_>) -> Result<f64> {
    let (cluster, keys) = (&site.cluster, site.sizes.large_store_keys);
    let returned = RETURNED_SHARE * (store_bytes(site.sizes) / 2) as f64;
    let (goal, start) = (cluster.directory_bytes() as f64 - returned, Instant::now());
    request(cluster, "deleting and compacting", async |client| {
        let (key, mut revision) = (|number: u64| format!("{number:08}"), 0);
        for first in (keys / 2..keys).step_by(CHUNK_KEYS as usize) {
            let deleted = client.delete(Delete::range(key(first), key(first + CHUNK_KEYS))).await?;
            revision = deleted.header.map_or(revision, |header| header.revision);
        }
        client.compact(revision, true).await.map(drop)
    })?;
    if cluster.system == System::Etcd {
        request(cluster, "defragmenting", async |client| client.defragment().await)?;
    }
    while cluster.directory_bytes() as f64 > goal {
        if start.elapsed() > site.cluster.wait_limit {
            return Ok(f64::INFINITY);
        }
        interrupt::sleep(POLL_INTERVAL)?;
    }
    Ok(start.elapsed().as_micros() as f64)
}

/// Puts until the sender of `stop` is dropped. Returns the longest put, including retries, because
/// etcd fails puts with a timeout during a long defragmentation.
async fn longest_put(endpoint: &str, limit: Duration, stop: &Receiver<()>) -> Result<Duration> {
    let options = Options::default().request_timeout(limit);
    let client = Client::with_options([endpoint], options).context(endpoint)?;
    let mut longest = Duration::ZERO;
    while stop.try_recv() == Err(TryRecvError::Empty) {
        let start = Instant::now();
        while let Err(error) = client.put("steady", vec![b'v'; 256]).await {
            interrupt::check()?;
            if start.elapsed() > limit {
                return Err(Error(format!("no put succeeded for {limit:?}: {error}")));
            }
            tokio::time::sleep(PUT_PAUSE).await;
        }
        longest = longest.max(start.elapsed());
        tokio::time::sleep(PUT_PAUSE).await;
    }
    Ok(longest)
}
