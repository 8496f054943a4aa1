//! Measures what features cost: users, quotas, long lists, the gateway, backups and snapshots.
//!
//! A relative cost compares the site's plain cluster with a second one in the same round.

pub mod backups;
pub mod gateway;
pub mod sharing;
pub mod users;

use std::time::Duration;

use raft_kv_client::Client;

use crate::cluster::Cluster;
use crate::error::{Context, Error, Result};
use crate::findings::LoadReport;
use crate::generator::{self, End};
use crate::interrupt;
use crate::load::{Load, LoadKind};
use crate::sample::Sample;
use crate::site::{Site, block_on};

const CLIENTS: u32 = 256;
/// Timeout for filling a cluster, and for each other step that takes long.
pub const STEP_LIMIT: Duration = Duration::from_secs(600);

/// Returns the members' CPU time per put in microseconds, after a warm-up. `flags` are for the load
/// generator.
fn cpu_per_put(site: &Site<'_>, cluster: &Cluster, flags: &[&str]) -> Result<f64> {
    let (load, window) = (Load::new(LoadKind::Put, CLIENTS), site.sizes.window);
    let puts = |time| {
        let report = drive(site, cluster, &load, End::After(time), flags)?;
        // The checkpoints and uploads that the puts have caused belong to their cost.
        interrupt::sleep(window / 2)?;
        Ok((report.requests, Sample::take(&cluster.pids(), &[], None)?))
    };
    let (_, before) = puts(window / 4)?;
    let (requests, after) = puts(window)?;
    Ok(after.since(&before).cpu_micros / requests as f64)
}

/// Runs a load. Fails if any request does, because a refused request is cheap.
pub fn drive(
    site: &Site<'_>,
    cluster: &Cluster,
    load: &Load,
    end: End,
    flags: &[&str],
) -> Result<LoadReport> {
    let flags = words(&cluster.client_flags, flags);
    let (raft_kv, endpoints) = (&site.testbed.programs.raft_kv, cluster.all_endpoints());
    without_errors(generator::start_with(load, raft_kv, &endpoints, end, &flags)?.wait()?)
}

/// Returns the report of a load, if all its requests succeeded.
pub fn without_errors(report: LoadReport) -> Result<LoadReport> {
    match report.errors.keys().next() {
        Some(error) => Err(Error(format!("a request failed: {error}"))),
        None => Ok(report),
    }
}

/// Makes requests with a client of all members. `what` names them in an error.
pub fn request<T>(
    cluster: &Cluster,
    what: &str,
    requests: impl AsyncFnOnce(&Client) -> Result<T, raft_kv_client::Error>,
) -> Result<T> {
    block_on(async {
        let options = cluster.options.clone().request_timeout(STEP_LIMIT);
        let client = Client::with_options(cluster.all_endpoints(), options).context(what)?;
        requests(&client).await.context(what)
    })
}

/// Joins the parts of a command line.
pub fn words(first: &[String], more: &[&str]) -> Vec<String> {
    first.iter().cloned().chain(more.iter().map(|word| (*word).to_owned())).collect()
}
