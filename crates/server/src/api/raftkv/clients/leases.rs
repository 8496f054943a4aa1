//! Lists leases with their users and connections, which each member knows only for its own clients.

use super::{Viewer, identity};
use crate::api::routing::access::authorize;
use crate::base::fair_queue::Holder;
use crate::base::limits::{
    CLIENTS_LEASE_BYTES, CLIENTS_LEASE_IDS_MAX, CLIENTS_LEASES, CLIENTS_ROWS_MAX,
    LEASE_REQUESTS_MAX, LISTED_TEXT_BYTES,
};
use crate::base::workers::Length;
use crate::net::budget::ConnectionBudget;
use crate::net::budget::charge::Charge;
use crate::net::budget::shares::Resource;
use crate::net::executors::on_reader;
use crate::node::client;
use crate::node::connections::address_of;
use crate::node::handle::MemberHandle;
use crate::node::lease_uses::LeaseUse;
use bytes::Bytes;
use futures_util::future::join_all;
use proto::clients as pb;
use proto::clients::part_request::Request;
use replica::{Action, Actor, LeaseQuery, ReadState, Reply};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::{Address, LeaseId, Span};
use tonic::Status;

/// Serves `Leases`.
pub(super) async fn list(
    viewer: Viewer,
    budget: Arc<ConnectionBudget>,
    request: pb::LeasesRequest,
) -> Result<(pb::LeasesResponse, Option<Charge>), Status> {
    if request.ids.len() > CLIENTS_LEASE_IDS_MAX {
        let text = format!("raft-kv: a request may select at most {CLIENTS_LEASE_IDS_MAX} leases");
        return Err(Status::invalid_argument(text));
    }
    let (service, actor) = (Arc::clone(&viewer.service), viewer.actor.clone());
    service.read_barrier_if_led().await?;
    let limit = if request.limit == 0 { CLIENTS_LEASES } else { request.limit as usize };
    let limit = limit.min(CLIENTS_ROWS_MAX);
    let bytes = limit.min(service.published.load().view.lease_count()) * CLIENTS_LEASE_BYTES;
    let charge = Arc::clone(&budget).acquire(Resource::Results, bytes).await;
    let (user, ids) = (request.user.clone(), request.ids.clone());
    let read = move |_: &dyn Fn() -> bool| page(&service.published.load(), &actor, &request, limit);
    let (mut leases, next) = on_reader(&budget, Length::Medium, read).await;
    let Some((first, last)) = leases.first().zip(leases.last()) else {
        return Ok((pb::LeasesResponse::default(), None));
    };
    let selected = Request::Leases(pb::SelectedLeases { first: first.id, last: last.id, ids });
    let start = Instant::now();
    let (parts, missing) = viewer.gather((selected, Duration::ZERO), |_| true).await?;
    // The members have read their clocks at different moments of the call.
    let skew_ms = start.elapsed().as_millis() as u64;
    let recorded_ms = parts.iter().map(|it| it.recorded_milliseconds).min();
    let complete_ms = recorded_ms.unwrap_or(0).saturating_sub(skew_ms);
    add_users(&mut leases, parts.into_iter().flat_map(|it| it.leases));
    // An older grant may have been followed by a renewal that no member has in its table. Clients
    // would take such a lease for leaked, so its last use is reported as unknown.
    for lease in leases.iter_mut().filter(|it| it.key_count == 0) {
        lease
            .last_use
            .take_if(|it| !it.is_renewal && !it.is_open && it.milliseconds_ago >= complete_ms);
    }
    leases.retain(|it| user.is_empty() || it.user == user);
    if let Some(own) = &viewer.restricted_to {
        leases.retain(|it| it.user == own);
        for lease in &mut leases {
            lease.last_use.take_if(|it| it.identity.as_ref().is_none_or(|it| it.user != own));
        }
    }
    tokio::select! {
        biased;
        () = viewer.service.leader_missed() => {}
        () = add_remaining_times(&mut leases) => {}
    }
    Ok((pb::LeasesResponse { leases, next, missing }, Some(charge)))
}

/// Returns the leases of one page without their users, and the start of the next page.
fn page(
    state: &ReadState,
    actor: &Actor,
    request: &pb::LeasesRequest,
    limit: usize,
) -> (Vec<pb::Lease>, i64) {
    let start = if request.start == 0 { i64::MIN } else { request.start };
    let ids = BTreeSet::from_iter(request.ids.iter().copied());
    let named = ids.range(start..).filter_map(|id| state.view.lease(LeaseId(*id)));
    let mut selected =
        named.chain(state.view.leases_from(LeaseId(start)).take_while(|_| ids.is_empty()));
    let describe = |lease: store::Lease| {
        let key = state.view.lease_keys_from(lease.id, Address::default()).next().map(|it| it.1);
        let key = key.filter(|key| authorize(state, actor, Action::Read(Span::One(key))).is_ok());
        let key = key.map(|it| Bytes::copy_from_slice(&it[..it.len().min(LISTED_TEXT_BYTES)]));
        let (id, ttl, key_count, key) =
            (lease.id.0, lease.ttl, lease.keys, key.unwrap_or_default());
        pb::Lease { id, ttl, remaining: -1, key_count, key, ..Default::default() }
    };
    let leases = selected.by_ref().take(limit).map(describe).collect();
    (leases, selected.next().map_or(0, |it| it.id.0))
}

/// Adds what the members know to the leases, which are in ascending order.
fn add_users(leases: &mut [pb::Lease], known: impl Iterator<Item = pb::Lease>) {
    // A client may choose the id of a lease that has ended, so several users may have granted an id.
    let mut is_ambiguous = vec![false; leases.len()];
    for pb::Lease { id, user, last_use, .. } in known {
        let Ok(at) = leases.binary_search_by_key(&id, |it| it.id) else { continue };
        let lease = &mut leases[at];
        if !user.is_empty() {
            is_ambiguous[at] |= !lease.user.is_empty() && lease.user != user;
            lease.user = user;
        }
        let uses = lease.last_use.take().into_iter().chain(last_use);
        lease.last_use = uses.min_by_key(|it| it.milliseconds_ago);
    }
    for (lease, is_ambiguous) in leases.iter_mut().zip(is_ambiguous) {
        if is_ambiguous || lease.user.is_empty() {
            let identity = lease.last_use.as_ref().and_then(|it| it.identity.as_ref());
            lease.user = identity.map(|it| it.user.clone()).unwrap_or_default();
        }
    }
}

/// Asks the leader for the remaining times, until a request fails.
async fn add_remaining_times(leases: &mut [pb::Lease]) {
    for chunk in leases.chunks_mut(LEASE_REQUESTS_MAX) {
        let ask = |it: &pb::Lease| client::query_lease(LeaseId(it.id), LeaseQuery::TimeToLive);
        let replies = join_all(Vec::from_iter(chunk.iter().map(ask))).await;
        for (lease, reply) in chunk.iter_mut().zip(replies) {
            let Ok(Reply::LeaseTimeToLive { remaining }) = reply else { return };
            lease.remaining = remaining.unwrap_or(0) / 1000;
        }
    }
}

/// Returns the users that have granted these leases at this member, and their last uses here.
pub(super) async fn known_here(
    service: Arc<MemberHandle>,
    pb::SelectedLeases { first, last, ids }: pb::SelectedLeases,
) -> pb::PartResponse {
    let member = Arc::clone(&service);
    let read = move |_: &dyn Fn() -> bool| {
        let (view, mut leases) = (member.published.load().view.clone(), Vec::new());
        let ids = BTreeSet::from_iter(ids);
        let is_selected = |id: i64| {
            (first..=last).contains(&id)
                && (ids.is_empty() || ids.contains(&id))
                && view.lease(LeaseId(id)).is_some()
        };
        for (LeaseId(id), user) in member.crowding.granters(|it| is_selected(it.0)) {
            leases.push(pb::Lease { id, user, ..Default::default() });
        }
        member.lease_uses.for_each(&view, first..=last, |id, used| {
            let last_use = is_selected(id).then(|| describe_use(&member, used));
            leases.extend(last_use.map(|it| pb::Lease {
                id,
                last_use: Some(it),
                ..Default::default()
            }));
        });
        let recorded_milliseconds = member.lease_uses.complete_since().elapsed().as_millis() as u64;
        pb::PartResponse { leases, recorded_milliseconds, ..Default::default() }
    };
    service.resources.executors.readers.run(Holder::default(), Length::Medium, read).await
}

fn describe_use(service: &MemberHandle, used: &LeaseUse) -> pb::Use {
    let open = service.connections.get(used.connection);
    let user_agent = open.as_ref().map(|it| it.client.user_agent()).unwrap_or_default();
    let identity = identity(service, address_of(used.connection, used.address), used.user.clone());
    pb::Use {
        identity: Some(pb::Identity { user_agent, ..identity }),
        is_open: open.is_some(),
        is_renewal: used.is_renewal,
        milliseconds_ago: used.at.elapsed().as_millis() as u64,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_that_two_users_have_granted_belongs_to_the_user_of_its_last_use_or_to_none() {
        let lease = |id| pb::Lease { id, ..Default::default() };
        let grant = |id, user: &'static str| pb::Lease { user: user.into(), ..lease(id) };
        let used = |id, user: &'static str, milliseconds_ago| {
            let identity = Some(pb::Identity { user: user.into(), ..Default::default() });
            let last_use = Some(pb::Use { identity, milliseconds_ago, ..Default::default() });
            pb::Lease { last_use, ..lease(id) }
        };
        let known = [
            [grant(1, "a"), grant(1, "a"), used(1, "b", 0)],
            [grant(2, "a"), grant(2, "b"), grant(2, "b")],
            [grant(3, "a"), grant(3, "b"), used(3, "a", 9)],
            [used(4, "a", 9), used(4, "b", 1), used(4, "c", 5)],
        ];
        let mut leases = [1, 2, 3, 4].map(lease);
        add_users(&mut leases, known.into_iter().flatten());
        assert_eq!(leases.map(|it| it.user), ["a", "", "a", "b"]);
    }
}
