//! Checks the endpoints of the command. After an unfinished restore or recovery, they are the only
//! sign that members are missing.

use findings::{Findings, Kind, Survey};
use tasks::join_few;

use crate::session::Session;

/// Returns each endpoint that accepts no connection, with the cause.
pub(super) async fn dead(session: &Session) -> Vec<(&str, String)> {
    let probe = async |name: &str| {
        let endpoint = session.endpoint(name).ok()?;
        endpoint.open_stream().await.err().map(|error| error.to_string())
    };
    let names = Vec::from_iter(session.endpoints.iter().map(String::as_str));
    let errors = join_few(names.iter().map(|name| probe(name))).await;
    names.into_iter().zip(errors).filter_map(|(name, error)| Some((name, error?))).collect()
}

/// Adds a problem for each of them that no member advertises. The others have their members' verdicts.
pub(super) fn check(dead: &[(&str, String)], survey: &Survey, findings: &mut Findings) {
    let urls = || survey.members.iter().flat_map(|it| &it.peer.client_urls);
    for (name, error) in dead {
        if !urls().any(|url| address(url).eq_ignore_ascii_case(address(name))) {
            let cause = format!("the endpoint {name} is no member's, and fails: {error}");
            let remedy = "After a restore or a recovery, let that machine join. Otherwise remove it \
                          from the endpoints of all clients (with setup: `raft-kv setup cluster --force`)";
            findings.add(Kind::DeadEndpoint, None, &cause, remedy);
        }
    }
}

fn address(url: &str) -> &str {
    url.split_once("://").map_or(url, |(_, rest)| rest).trim_end_matches('/')
}
