//! Addresses of the names in URLs. A name may become known late, change, and have several addresses, so
//! callers look it up again and again.

use crate::base::limits::{LOOKUP_RETRY_INTERVAL, LOOKUP_TIMEOUT};
use crate::base::urls::Url;
use dns_lookup::LookupErrorKind;
use std::net::SocketAddr;
use tokio::net::lookup_host;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

/// Looks up the addresses of a URL's host, with its port; at least one. An IP address needs no resolver.
///
/// # Errors
/// Why no address is known now.
pub async fn look_up(url: &Url) -> Result<Vec<SocketAddr>, String> {
    let addresses = match timeout(LOOKUP_TIMEOUT, lookup_host((url.host(), url.port()))).await {
        Ok(Ok(addresses)) => addresses,
        Ok(Err(error)) => return Err(format!("cannot resolve {:?}: {error}", url.host())),
        Err(_) => return Err(format!("cannot resolve {:?}: the lookup timed out", url.host())),
    };
    let addresses: Vec<SocketAddr> = addresses.collect();
    if addresses.is_empty() {
        return Err(format!("cannot resolve {:?}: it has no address", url.host()));
    }
    Ok(addresses)
}

/// Returns whether the name server says that a URL's host has no address, rather than failing.
pub async fn is_unknown_name(url: &Url) -> bool {
    let host = url.host().to_owned();
    let lookup = tasks::spawn_blocking(move || {
        let error = dns_lookup::getaddrinfo(Some(&host), None, None).err();
        error.is_some_and(|it| {
            matches!(it.kind(), LookupErrorKind::NoName | LookupErrorKind::NoData)
        })
    });
    matches!(timeout(LOOKUP_TIMEOUT, lookup).await, Ok(Ok(true)))
}

/// Returns whether each URL of either list has an address in common with one of the other list.
///
/// # Errors
/// The name that was not known by the deadline, and why.
pub async fn have_common_addresses(
    one: &[Url],
    other: &[Url],
    deadline: Instant,
) -> Result<bool, String> {
    let (one, other) = (look_up_all(one, deadline).await?, look_up_all(other, deadline).await?);
    let is_among = |addresses: &Vec<SocketAddr>, all: &[Vec<SocketAddr>]| {
        all.iter().flatten().any(|address| addresses.contains(address))
    };
    Ok(one.len() == other.len()
        && one.iter().all(|addresses| is_among(addresses, &other))
        && other.iter().all(|addresses| is_among(addresses, &one)))
}

/// Looks up the addresses of each URL, and waits for unknown names until the deadline.
async fn look_up_all(urls: &[Url], deadline: Instant) -> Result<Vec<Vec<SocketAddr>>, String> {
    let mut all = Vec::new();
    for url in urls {
        let mut is_said = false;
        all.push(loop {
            match look_up(url).await {
                Ok(addresses) => break addresses,
                Err(why) if Instant::now() + LOOKUP_RETRY_INTERVAL > deadline => return Err(why),
                Err(why) if !is_said => warn!("{why}; retrying"),
                Err(_) => {}
            }
            is_said = true;
            sleep(LOOKUP_RETRY_INTERVAL).await;
        });
        if is_said {
            info!(host = url.host(), "resolved a host name");
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn same(one: &str, other: &str) -> Result<bool, String> {
        let urls = |text| Url::parse_list(text).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            have_common_addresses(&urls(one), &urls(other), Instant::now()).await
        })
    }

    #[test]
    fn lists_are_equal_when_they_stand_for_the_same_addresses() {
        assert_eq!(same("http://localhost:1", "http://127.0.0.1:1"), Ok(true));
        assert_eq!(same("http://localhost:1", "http://127.0.0.1:2"), Ok(false));
        let two = "http://127.0.0.1:1,http://127.0.0.1:2";
        assert_eq!(same("http://localhost:2,http://localhost:1", two), Ok(true));
        assert_eq!(same("http://localhost:1,http://localhost:1", two), Ok(false));
        assert_eq!(same("http://localhost:1", two), Ok(false));
    }

    #[test]
    fn a_name_that_nobody_knows_is_named() {
        let why = same("http://no-such-name.invalid:1", "http://127.0.0.1:1").unwrap_err();
        assert!(why.starts_with("cannot resolve \"no-such-name.invalid\": "), "{why}");
    }
}
