//! The method `LeaseKeepAlive`. Renewals are read and recorded even while their responses must wait,
//! so that a client whose connection is busy keeps its leases.

use super::renewal_intake::RenewalIntake;
use crate::api::etcd::lease;
use crate::api::execution::writes::unexpected;
use crate::api::routing::access;
use crate::base::limits::{LEASE_REQUESTS_MAX, RECORDING_BYTES, RENEWALS_GRANTED};
use crate::net::budget::ConnectionBudget;
use crate::net::budget::charge::Charge;
use crate::net::budget::shares::Resource;
use crate::node::handle::MemberHandle;
use crate::node::{client, lease_uses};
use crate::rpc::auth::ClientCredentials;
use crate::rpc::call::{Origin, Requests, Responses, decode};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{join_all, try_join};
use proto::etcdserverpb as pb;
use replica::{LeaseChecks, LeaseQuery, Reply};
use std::sync::Arc;
use std::time::Instant;
use store::LeaseId;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;

/// A renewal that is recorded, and has no response yet.
struct Renewal {
    response: pb::LeaseKeepAliveResponse,
    asked_at: Instant,
}

/// Renewals that came together; and their memory, their place in the connection's queue, and the
/// stream's spare place if they have needed it.
type Renewals =
    (Vec<Result<Renewal, Status>>, (Charge, OwnedSemaphorePermit, Option<OwnedSemaphorePermit>));

/// Responds to each request of a stream, in order.
pub async fn keep_alive(
    service: Arc<MemberHandle>,
    credentials: ClientCredentials,
    requests: Requests,
    responses: Responses,
) -> Result<(), Status> {
    lease::check_leases(&service)?;
    service.check_writable()?;
    let (recorded, pending) = unbounded_channel();
    let (budget, origin) = (Arc::clone(&responses.budget), responses.origin());
    let client = (&credentials, origin.as_deref());
    let mut intake = RenewalIntake::new(&service.lifecycle);
    let recording = record_renewals(&service, client, &budget, (requests, &mut intake), recorded);
    try_join(recording, respond_to_renewals(&service, pending, responses)).await?;
    intake.end()
}

/// Renews the leases of all requests. Those that came together are renewed together.
async fn record_renewals(
    service: &MemberHandle,
    (credentials, origin): (&ClientCredentials, Option<&Origin>),
    budget: &Arc<ConnectionBudget>,
    (mut requests, intake): (Requests, &mut RenewalIntake),
    recorded: UnboundedSender<Renewals>,
) -> Result<(), Status> {
    let (mut has_more, mut checks) = (true, LeaseChecks::default());
    let spare_place = Arc::new(Semaphore::new(1));
    while has_more && let Some(first) = intake.next(&mut requests).await? {
        // Beyond its client's share, a stream renews a few leases at a time, as their responses are
        // sent.
        let fits = budget.until_fits(Resource::Events, LEASE_REQUESTS_MAX * RECORDING_BYTES);
        let spare = Box::pin(async {
            tokio::select! {
                biased;
                () = fits => None,
                spare = Arc::clone(&spare_place).acquire_owned() => spare.ok(),
            }
        })
        .await;
        let count_max = if spare.is_some() { RENEWALS_GRANTED } else { LEASE_REQUESTS_MAX };
        let mut messages = vec![first];
        while has_more
            && messages.len() < count_max
            && let Some(next) = requests.next().now_or_never()
        {
            let next = next?;
            has_more = next.is_some();
            messages.extend(next);
        }
        let mut charge = Charge::new(budget, Resource::Events, messages.len() * RECORDING_BYTES);
        let place = requests.queue_renewals(messages.len()).await;
        let allowed = Box::pin(authorized(service, credentials, messages, &mut checks)).await;
        let renew = async |request: Result<_, Status>| renew(service, request?).await;
        let renewals = join_all(allowed.into_iter().map(renew)).await;
        for renewal in renewals.iter().flatten().filter(|it| it.response.ttl > 0) {
            lease_uses::note_renewal(service, origin, LeaseId(renewal.response.id));
        }
        charge.set(renewals.capacity() * size_of::<Result<Renewal, Status>>());
        let _ = recorded.send((renewals, (charge, place, spare)));
    }
    Ok(())
}

/// Decodes and authorizes requests, up to the first that fails and thereby ends the stream.
async fn authorized(
    service: &MemberHandle,
    credentials: &ClientCredentials,
    messages: Vec<Bytes>,
    checks: &mut LeaseChecks,
) -> Vec<Result<pb::LeaseKeepAliveRequest, Status>> {
    let (mut requests, actor) = (Vec::new(), access::identify(service, credentials).await);
    for message in messages {
        let allowed = async {
            let (actor, request): (_, pb::LeaseKeepAliveRequest) =
                (actor.as_ref().map_err(Status::clone)?, decode(message)?);
            access::authorize_lease(service, actor, LeaseId(request.id), checks)
                .await
                .map(|()| request)
        };
        requests.push(allowed.await);
        if requests.last().is_some_and(Result::is_err) {
            break;
        }
    }
    requests
}

async fn respond_to_renewals(
    service: &MemberHandle,
    mut pending: UnboundedReceiver<Renewals>,
    mut responses: Responses,
) -> Result<(), Status> {
    while let Some((renewals, _held)) = pending.recv().await {
        let mut results = join_all(renewals.into_iter().map(|it| response_to(service, it)))
            .await
            .into_iter()
            .peekable();
        while results.peek().is_some() {
            let (mut batch, mut failed) = (responses.batch(), Ok(()));
            while !batch.is_full()
                && failed.is_ok()
                && let Some(result) = results.next()
            {
                failed = result.map(|response| batch.push(&response, &[]));
            }
            responses.send_batch(batch).await?;
            failed?;
        }
    }
    Ok(())
}

async fn renew(
    service: &MemberHandle,
    request: pb::LeaseKeepAliveRequest,
) -> Result<Renewal, Status> {
    // As etcd does, which names the revision before the renewal.
    let (header, asked_at) = (Some(service.header_of(&service.published.load())), Instant::now());
    let reply = client::query_lease(LeaseId(request.id), LeaseQuery::Renew).await?;
    let Reply::LeaseRenewed { ttl } = reply else { return Err(unexpected(&reply)) };
    service.setup.metrics.clients.renewals.inc();
    Ok(Renewal { response: pb::LeaseKeepAliveResponse { header, id: request.id, ttl }, asked_at })
}

/// Returns the response with the time that is left, because the client counts from its arrival.
/// Renews the lease again if none is.
async fn response_to(
    service: &MemberHandle,
    renewal: Result<Renewal, Status>,
) -> Result<pb::LeaseKeepAliveResponse, Status> {
    let mut renewal = renewal?;
    loop {
        let Renewal { response, asked_at } = renewal;
        let ttl = response.ttl - asked_at.elapsed().as_secs().cast_signed();
        if response.ttl <= 0 || ttl > 0 {
            return Ok(pb::LeaseKeepAliveResponse { ttl: ttl.max(0), ..response });
        }
        renewal = renew(service, pb::LeaseKeepAliveRequest { id: response.id }).await?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::tests::with_member;
    use std::time::Duration;

    #[test]
    fn delayed_response_has_only_the_remaining_time() {
        with_member(async |member| {
            let response = pb::LeaseKeepAliveResponse { ttl: 600, ..Default::default() };
            let asked_at = Instant::now().checked_sub(Duration::from_secs(5)).unwrap();
            let sent = response_to(&member.0, Ok(Renewal { response, asked_at })).await.unwrap();
            assert!((1..=595).contains(&sent.ttl), "{}", sent.ttl);
        });
    }
}
