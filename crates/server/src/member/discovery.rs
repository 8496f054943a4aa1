//! The first start with `--discovery-srv`: the member reads its cluster from DNS.

use crate::base::cluster::{Cluster, Join, voter};
use crate::base::identity;
use crate::base::limits::{LOOKUP_RETRY_INTERVAL, OWN_NAMES_TIMEOUT};
use crate::base::logging::warnings::warn_rate_limited;
use crate::base::urls::{Url, to_list};
use crate::net::connections::resolver;
use crate::settings::Discovery;
use srv_records::{Found, Service, Target};
use std::net::SocketAddr;
use tasks::join_few;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

/// The peer URLs in the records, one for each member.
struct Listed {
    own: Url,
    others: Vec<Url>,
}

/// Returns the cluster, and adds the members to ask to a request to `join` it. Retries for
/// [`OWN_NAMES_TIMEOUT`], because records may appear later than the machine that they name.
///
/// # Errors
/// The failure of the last attempt.
pub async fn discover(discovery: &Discovery, join: Option<&mut Join>) -> Result<Cluster, String> {
    let deadline = Instant::now() + OWN_NAMES_TIMEOUT;
    let Listed { own, others } = loop {
        match look_up(discovery).await {
            Ok(listed) => break listed,
            Err(why) if Instant::now() >= deadline => return Err(why),
            Err(why) => warn_rate_limited(format!("cannot discover the members yet: {why}")),
        }
        sleep(LOOKUP_RETRY_INTERVAL).await;
    };
    info!(own = %own, others = to_list(&others), "discovered the members in DNS");
    let id = |url: &Url| identity::member_id(std::slice::from_ref(url), &discovery.token);
    let all = || others.iter().chain([&own]);
    // Records have no member names. Each member publishes its own when it starts.
    let first = all().map(|url| voter(id(url), "", std::slice::from_ref(url))).collect();
    let cluster = Cluster::new(identity::cluster_id(all().map(id)), id(&own), first);
    if let Some(join) = join {
        join.urls = others;
        // `member add` may have been given either spelling.
        if !discovery.advertised.contains(&own) {
            join.request.peer_urls.push(own.to_string());
        }
    }
    Ok(cluster)
}

async fn look_up(discovery: &Discovery) -> Result<Listed, String> {
    let domain = discovery.domain.clone();
    let found = tasks::spawn_blocking(move || domain.look_up(Service::Peers)).await;
    let Found { targets, failure } = found.map_err(|error| error.to_string())??;
    let url = |Target { scheme, host, port }: &Target| {
        Url::parse(&format!("{scheme}://{host}:{port}")).map_err(|error| error.to_string())
    };
    let mut urls = targets.iter().map(url).collect::<Result<Vec<_>, _>>()?;
    urls.sort();
    urls.dedup();
    let listed = split(urls, &discovery.advertised).await?;
    if let Some(failure) = failure {
        warn!("continuing without the SRV records of {failure}");
    }
    Ok(listed)
}

/// Finds the one URL that has an address in common with an advertised URL.
async fn split(urls: Vec<Url>, advertised: &[Url]) -> Result<Listed, String> {
    let mut own_addresses: Vec<(SocketAddr, bool)> = Vec::new();
    for url in advertised {
        own_addresses.extend(resolver::look_up(url).await?.iter().map(|it| (*it, url.is_tls())));
    }
    let (mut own, mut others) = (Vec::new(), Vec::new());
    for (url, addresses) in urls.iter().zip(join_few(urls.iter().map(resolver::look_up)).await) {
        // etcd drops such a record, so founders that start at different times disagree on the list.
        let addresses = addresses.unwrap_or_else(|why| {
            warn_rate_limited(format!("{why}; its SRV record still counts as a member"));
            Vec::new()
        });
        match own_addresses.iter().find(|(address, _)| addresses.contains(address)) {
            Some((_, is_tls)) if *is_tls != url.is_tls() => {
                return Err(format!(
                    "the SRV records list this member as {url}, but --initial-advertise-peer-urls \
                     is {}; list https peers only in _etcd-server-ssl, and http peers only in \
                     _etcd-server",
                    to_list(advertised)
                ));
            }
            Some(_) => own.push(url.clone()),
            None => others.push(url.clone()),
        }
    }
    match own.as_slice() {
        [own] => Ok(Listed { own: own.clone(), others }),
        [] => Err(format!(
            "cannot find this member in the SRV records: none of {} has the address and port of \
             --initial-advertise-peer-urls {}",
            to_list(&others),
            to_list(advertised)
        )),
        _ => Err(format!(
            "several SRV records lead to this member ({}); keep one, because each counts as a member",
            to_list(&own)
        )),
    }
}
