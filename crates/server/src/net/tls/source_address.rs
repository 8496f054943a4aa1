//! etcd's check that a peer dials from a host which its certificate names.

use crate::base::limits::LOOKUP_TIMEOUT;
use cert_path::Certificate;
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
    let names = certificate.dns_names.iter().filter(|name| !name.starts_with("*."));
    let lookups = names.map(|name| resolves_to(name, source).boxed());
    // The C library also asks other sources than files and DNS, but returns only one name.
    let of_system = |address| dns_lookup::lookup_addr(&address).into_iter().collect();
    let reverse = [of_system, srv_records::names_of].into_iter();
    let reverse = reverse.filter(|_| !certificate.dns_names.is_empty());
    let reverse = reverse.map(|names_of| has_name(certificate, source, names_of).boxed());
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

/// Returns whether a name of the address is one of the certificate, or ends like its wildcard.
async fn has_name(
    certificate: &Certificate,
    source: IpAddr,
    names_of: fn(IpAddr) -> Vec<String>,
) -> bool {
    let names = tasks::spawn_blocking(move || names_of(source)).await.unwrap_or_default();
    names.iter().map(|name| name.trim_end_matches('.').to_lowercase()).any(|name| {
        certificate.dns_names.iter().any(|own| match own.starts_with("*.") {
            true => name.ends_with(&own[1..]),
            false => name == *own,
        })
    })
}
