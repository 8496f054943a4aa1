//! Records the members and the request limits of a Raft-KV source in the replicated state, so that
//! every member knows them after a restart, even if the source's first members or all of it are gone.

use crate::error::Error;
use crate::host::{Host, configured_urls, urls};
use crate::state::commit;
use proto::follow::StatusResponse;
use replica::FeatureLevel;
use std::collections::BTreeSet;
use std::net::IpAddr;
use wire::checkpoint::{Learned, RequestSizes};
use wire::log::Learn;
use wire::log::follow_change::Step;

/// The number of another cluster's URLs that are stored, and the length of each.
const URLS_MAX: usize = 16;
const URL_BYTES_MAX: usize = 512;

/// Records the facts in the source's status, unless they add nothing to this member's settings.
pub(crate) async fn learn(
    host: &impl Host,
    status: &StatusResponse,
    session: u64,
) -> Result<(), Error> {
    let (state, settings) = (host.state(), host.settings());
    // Release 0.4.0 reports neither its limits nor its members.
    let can_record = state.cluster.feature_level >= FeatureLevel::SAFE_DEFAULTS;
    let Some(limits) = status.limits.filter(|_| can_record) else { return Ok(()) };
    let new = Learned {
        urls: usable(
            &status.client_urls,
            &urls(host),
            &state.client_urls(),
            settings.has_tls_flags,
        ),
        limits: Some(RequestSizes { bytes: limits.bytes, txn_ops: limits.txn_ops }),
    };
    // The entry has the configured URLs too, so members with different flags do not undo each other.
    let configured = configured_urls(host);
    let effect = |it: &Learned| {
        let urls = BTreeSet::from_iter(it.urls.iter().chain(&configured).cloned());
        (urls, it.limits.unwrap_or(settings.limits))
    };
    let is_due = effect(&new) != effect(&state.following().learned);
    drop(state);
    if is_due {
        commit(host, Step::Learn(Learn { session, learned: Some(new) })).await?;
    }
    Ok(())
}

/// Returns as many of another cluster's URLs as may be stored.
pub(crate) fn bounded<'a>(urls: impl IntoIterator<Item = &'a String>) -> Vec<String> {
    urls.into_iter().filter(|it| it.len() <= URL_BYTES_MAX).take(URLS_MAX).cloned().collect()
}

/// Returns the `advertised` URLs that lead to the source as safely as the `known` ones.
fn usable(
    advertised: &[String],
    known: &[String],
    own: &[String],
    has_tls_flags: bool,
) -> Vec<String> {
    let is_tls = |url: &String| url.starts_with("https://");
    let needs_tls = has_tls_flags || known.iter().any(is_tls);
    // A source that has only loopback URLs, and is reached at one of them, is on this machine.
    let is_source_local =
        advertised.iter().all(|it| is_local(it)) && advertised.iter().any(|it| known.contains(it));
    bounded(advertised.iter().filter(|url| {
        is_tls(url) == needs_tls && !own.contains(url) && (is_source_local || !is_local(url))
    }))
}

/// Returns whether a URL leads to the machine that dials it.
fn is_local(url: &str) -> bool {
    let (scheme, authority) = url.split_once("://").unwrap_or(("", url));
    let host = authority.rsplit_once(':').map_or(authority, |it| it.0).trim_matches(['[', ']']);
    let address = host.parse().map(|it: IpAddr| it.to_canonical());
    let last_label = host.trim_end_matches('.').rsplit('.').next().unwrap_or_default();
    scheme.starts_with("unix")
        || last_label.eq_ignore_ascii_case("localhost")
        || address.is_ok_and(|it| it.is_loopback() || it.is_unspecified())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(text: &str) -> Vec<String> {
        text.split_whitespace().map(String::from).collect()
    }

    #[test]
    fn usable_urls_keep_tls_and_lead_neither_to_this_cluster_nor_to_this_machine() {
        const LOCAL: &str = "http://127.0.0.1:1 http://127.0.0.2:1";
        for (advertised, known, has_tls_flags, expected) in [
            ("http://a2:1 http://shared:1", "http://a1:1", false, "http://a2:1"),
            ("http://a2:1 https://a2:2", "https://a1:2", false, "https://a2:2"),
            ("http://a2:1 https://a2:2", "a1:2", true, "https://a2:2"),
            ("http://a2:1 https://a2:2", "a1:1", false, "http://a2:1"),
            ("http://LocalHost:1 http://x.localhost.:1 unix://s", "http://a1:1", false, ""),
            (
                "http://0.0.0.0:1 http://[::1]:1 http://[::ffff:127.0.0.1]:1",
                "http://a1:1",
                false,
                "",
            ),
            ("http://127.0.0.1:1 http://a1:1", "http://127.0.0.1:1", false, "http://a1:1"),
            // A tunnel leads to another machine.
            (LOCAL, "http://127.0.0.1:9", false, ""),
            (LOCAL, "http://127.0.0.1:1", false, LOCAL),
        ] {
            let found =
                usable(&list(advertised), &list(known), &list("http://shared:1"), has_tls_flags);
            assert_eq!(found, list(expected), "{advertised} at {known}");
        }
    }

    #[test]
    fn stored_urls_are_bounded() {
        let mut urls = vec!["u".repeat(URL_BYTES_MAX + 1)];
        urls.extend((0..=URLS_MAX).map(|it| it.to_string()));
        assert_eq!(bounded(&urls), urls[1..=URLS_MAX]);
    }
}
