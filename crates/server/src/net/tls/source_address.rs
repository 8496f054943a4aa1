//! etcd's check that a peer dials from a host which its certificate names.

use crate::base::limits::LOOKUP_TIMEOUT;
use crate::net::tls::certificate::Certificate;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use std::net::IpAddr;
use tokio::net::lookup_host;

/// Checks that the certificate names the address, a host that has it, or no host at all.
///
/// # Errors
/// A message with the names and the address.
pub async fn check(certificate: &Certificate, source: IpAddr) -> Result<(), String> {
    let hosts = certificate.hosts();
    if hosts.is_empty() || certificate.addresses.contains(&source) {
        return Ok(());
    }
    let (wildcards, names): (Vec<&String>, Vec<&String>) =
        certificate.dns_names.iter().partition(|name| name.starts_with("*."));
    let lookups = names.into_iter().map(|name| resolves_to(name, source).boxed());
    let reverse = (!wildcards.is_empty()).then(|| is_below(&wildcards, source).boxed());
    let lookups: FuturesUnordered<_> = lookups.chain(reverse).collect();
    if tokio::time::timeout(LOOKUP_TIMEOUT, lookups.any(std::future::ready)).await == Ok(true) {
        return Ok(());
    }
    Err(format!(
        "the certificate is for {hosts:?}, but the peer dials from {source}; add that address to \
         the certificate, or set --peer-skip-client-san-verification"
    ))
}

async fn resolves_to(name: &str, source: IpAddr) -> bool {
    let found = lookup_host((name, 0)).await;
    found.is_ok_and(|mut found| found.any(|address| address.ip().to_canonical() == source))
}

/// Returns whether the address's own name ends like one of the wildcards.
async fn is_below(wildcards: &[&String], source: IpAddr) -> bool {
    let name = tokio::task::spawn_blocking(move || dns_lookup::lookup_addr(&source)).await;
    let Ok(Ok(name)) = name else { return false };
    let name = name.trim_end_matches('.').to_lowercase();
    wildcards.iter().any(|wildcard| name.ends_with(&wildcard[1..]))
}
