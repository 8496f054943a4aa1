//! The RPCs on the peer port, and the rights of their callers.
//!
//! A member is known by its certificate or by the members' key, and has all rights. Any other caller
//! has those that the client port would give it. A new member has no credentials at all, so the calls
//! by which members find each other stay open. None of those changes anything, or shows a key.

use super::access::authorize;
use super::router::find;
use crate::api::routing::root_password;
use crate::base::urls::Url;
use crate::node::handle::MemberHandle;
use crate::node::peers::member_key::{self, Standing};
use crate::node::peers::pieces::FETCH_PIECES;
use crate::rpc::call::{Caller, Client, Method};
use http::{HeaderMap, Request};
use raft::Index;
use replica::{Action, Actor};
use std::sync::Arc;
use tonic::Status;

/// The RPCs that are served to every caller.
const OPEN: [&str; 2] =
    ["/raftkv.members.v1.Members/Progress", "/raftkv.members.v1.Members/Status"];

/// The call by which a member joins, or learns the list of members.
const JOIN: &str = "/raftkv.members.v1.Members/Join";

/// The RPCs whose handlers check the caller, because its need of rights depends on the request.
const CHECKED: [&str; 4] = [
    JOIN,
    "/raftkv.members.v1.ClusterHealth/Report",
    "/raftkv.status.v1.ClusterStatus/Part",
    "/raftkv.clients.v1.Clients/Part",
];

/// Finds the handler of a call, and identifies the caller.
///
/// # Errors
/// For a method that the peer port does not serve.
pub fn route(
    service: &MemberHandle,
    caller: &mut Caller,
    path: &str,
) -> Result<Method<MemberHandle>, Status> {
    let found = find(path).filter(|_| OPEN.contains(&path) || CHECKED.contains(&path));
    let (place, rpc) = found.ok_or_else(|| {
        Status::unimplemented("the peer port does not serve this method; use a client URL")
    })?;
    if CHECKED.contains(&path) {
        let actor = identify(service, caller);
        (caller.is_stranger, caller.actor) = (actor.is_none(), actor.unwrap_or_default());
    }
    // A join belongs in the audit log. The other calls are those of members among themselves.
    caller.rpc = (path == JOIN).then(|| Arc::clone(&service.rpcs[place]));
    Ok(rpc.method())
}

/// Returns the standing of a request's sender, if it may open a member's stream, or read the data
/// directory.
pub fn admits<B>(
    service: &MemberHandle,
    client: &Arc<Client>,
    request: &Request<B>,
) -> Option<Standing> {
    let (state, key) = (service.published.load(), service.member_key());
    // A restored member has data, but no key before its first election. That needs only streams.
    let is_early = key.is_empty() && state.status.applied <= Index(1);
    if member_key::admits(&key, request.headers())
        && !(is_early && request.uri().path() == FETCH_PIECES)
    {
        return Some(Standing::Member);
    }
    let actor = identify(service, &Caller::new(client, HeaderMap::new()))?;
    (can_judge(service, &actor) && authorize(&state, &actor, Action::Administer).is_ok())
        .then_some(if actor == Actor::Member { Standing::Member } else { Standing::Administrator })
}

/// Returns whether this member knows the rights of an actor. While it starts, it may not have applied
/// the entry that enabled authentication.
pub fn can_judge(service: &MemberHandle, actor: &Actor) -> bool {
    *actor == Actor::Member || service.lifecycle.is_ready()
}

/// Returns the actor of a call; `None` if it is no member and the client port would refuse it.
fn identify(service: &MemberHandle, caller: &Caller) -> Option<Actor> {
    let (trust, client) = (service.setup.keys.peer_trust(), &*caller.client);
    if trust.identifies_member(&client.chain) {
        return Some(Actor::Member);
    }
    // A certificate names a user, so it must be accepted even where a plain URL would need none.
    let is_accepted = trust.client_port_accepts(&client.chain);
    let admits = |url: &Url| is_accepted || !url.is_tls() && client.chain.is_empty();
    let mut urls = reachable(&service.config.listen_client_urls, client);
    if !urls.any(admits) || root_password::check_protected(service).is_err() {
        return None;
    }
    let auth = &service.published.load().cluster.auth;
    service.access.identifier().identify((client, caller.token()), auth).ok()
}

/// Returns the client URLs that a caller can reach. Loopback addresses and Unix sockets are only for
/// callers on this machine.
fn reachable<'a>(urls: &'a [Url], client: &Client) -> impl Iterator<Item = &'a Url> {
    let is_local = client.address.is_none_or(|it| it.ip().to_canonical().is_loopback());
    let is_public = |url: &Url| url.listen_address().is_ok_and(|it| !it.ip().is_loopback());
    urls.iter().filter(move |url| is_local || is_public(url))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::routing::rpc_table::Rule;

    #[test]
    fn peer_port_serves_only_existing_rpcs_and_no_administrative_one_unchecked() {
        assert!(OPEN.iter().all(|path| find(path).unwrap().1.rule != Rule::Admin));
        assert!(CHECKED.iter().all(|path| find(path).is_some()));
    }

    #[test]
    fn client_urls_on_loopback_and_unix_sockets_admit_no_remote_caller() {
        let urls = "http://localhost:1,http://[::1]:2,unix:///run/socket,https://0.0.0.0:3";
        let urls = Url::parse_list(urls).unwrap();
        let count = |address: &str| {
            reachable(&urls, &Client { address: address.parse().ok(), ..Client::default() }).count()
        };
        assert_eq!(["10.0.0.1:9", "[::ffff:127.0.0.1]:9", "socket"].map(count), [1, 4, 4]);
    }
}
