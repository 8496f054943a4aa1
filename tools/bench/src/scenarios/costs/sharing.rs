//! Measures what sharing a cluster costs: quotas with an audit log, and another client's lists.

use raft_kv_client::sharing_api::QuotaSetRequest;

use super::{CLIENTS, STEP_LIMIT, cpu_per_put, drive, request, without_errors, words};
use crate::cluster::Layout;
use crate::error::Result;
use crate::findings::Figure;
use crate::generator::{self, End};
use crate::interrupt;
use crate::load::{Load, LoadKind};
use crate::number_format::{count, micros};
use crate::settings::ScenarioSizes;
use crate::site::Site;
use crate::system::System;

const LISTING_CLIENTS: u32 = 8;
const GETS_PER_SECOND: u32 = 200;

/// Returns the CPU time of puts with quotas and an audit log, relative to that without them.
pub fn quotas(site: &Site<'_>) -> Result<Vec<Figure>> {
    let plain = cpu_per_put(site, &site.cluster, &[])?;
    let audit = |dir: &std::path::Path| vec![format!("--audit-log={}.audit", dir.display())];
    let layout = Layout { flags: &audit, ..Layout::USUAL };
    let cluster = site.testbed.start_with(System::RaftKv, &layout)?;
    // Keys have eight digits. One quota encloses all others, which have ten keys each.
    let prefixes = (1..site.sizes.tenants).map(|n| format!("{n:07}")).chain(["0".to_owned()]);
    request(&cluster, "setting quotas", async |client| {
        for prefix in prefixes {
            let mut quota = QuotaSetRequest::default();
            (quota.prefix, quota.bytes_max) = (prefix.into(), 1 << 40);
            client.quota_set(quota).await?;
        }
        Ok(())
    })?;
    let shared = cpu_per_put(site, &cluster, &[])?;
    Ok(vec![Figure::relative("relative CPU per put", shared / plain)])
}

pub fn lists_title(sizes: &ScenarioSizes) -> String {
    format!("Gets beside eight clients that list {} keys", count(sizes.listed_keys as f64))
}

/// Returns the median time of small gets beside clients that list all keys.
pub fn lists(site: &Site<'_>) -> Result<Vec<Figure>> {
    let (keys, window) = (site.sizes.listed_keys, site.sizes.window);
    // A list begins at a random number of three digits and ends at 999, so nearly each has all keys.
    let prefix = ["--key-prefix=998/"];
    let fill = End::Keys { up_to: keys, limit: STEP_LIMIT };
    drive(site, &site.cluster, &Load::new(LoadKind::Put, CLIENTS), fill, &prefix)?;
    let gets = Load { keys, rate: Some(GETS_PER_SECOND), ..Load::new(LoadKind::Get, 1) };
    let median_get = || {
        drive(site, &site.cluster, &gets, End::After(window), &prefix)
            .map(|it| it.latency[0] as f64)
    };
    let idle = median_get()?;

    let lists = Load { keys: 1000, ..Load::new(LoadKind::Range, LISTING_CLIENTS) };
    let sizes = [format!("--limit={keys}"), format!("--connections={LISTING_CLIENTS}")];
    let (raft_kv, flags) = (&site.testbed.programs.raft_kv, words(&sizes, &["--key-size=3"]));
    let end = End::After(STEP_LIMIT);
    let listing = generator::start_with(&lists, raft_kv, &site.endpoints, end, &flags)?;
    interrupt::sleep(window / 4)?;
    let busy = median_get()?;
    Ok(vec![
        Figure::new("get p50", busy, micros),
        Figure::relative("get p50 relative to no lists", busy / idle).detail(),
        Figure::rate("lists/s", without_errors(listing.stop()?)?.per_second),
    ])
}
