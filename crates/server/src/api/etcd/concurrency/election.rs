//! The service `v3electionpb.Election`: elections that this member takes part in for its clients.

use super::waiters::{self, as_unknown, authorize_name, delete, end_of, prefix_of};
use crate::api::etcd::lease;
use crate::api::execution::audit_subjects;
use crate::api::routing::rpc_table::{Rpc, Rule};
use crate::net::budget::account::Priority;
use crate::node::handle::{MemberHandle, Needs};
use crate::rpc::call::audit::Kind;
use crate::rpc::call::{Origin, Requests, Responses, decode};
use bytes::Bytes;
use futures_util::{FutureExt, TryFutureExt};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::watch_create_request::FilterType;
use proto::etcdserverpb::{PutRequest, ResponseHeader, WatchCreateRequest};
use proto::mvccpb::KeyValue;
use proto::mvccpb::event::EventType;
use proto::v3electionpb as pb;
use replica::Actor;
use std::sync::Arc;
use tonic::Status;

/// The RPCs of `v3electionpb.Election`.
pub const RPCS: &[Rpc] = &[
    Rpc::unary(
        "Campaign",
        Rule::User,
        &["election/campaign"],
        |service, caller, message, mut call| {
            let (service, actor) = (Arc::clone(service), caller.actor.clone());
            let share = (Arc::clone(&call.budget), Priority::Normal);
            let origin = call.origin().cloned();
            call.note_key(&decode::<pb::CampaignRequest>(message.clone()).unwrap_or_default().name);
            call.respond_in_task(message, |request| async {
                let campaign = campaign(Arc::clone(&service), (actor, origin), request);
                service.serve_long_lived(share, Needs::KEYS, campaign).await.map_err(as_unknown)
            });
        },
    )
    .about(Kind::Write, audit_subjects::name)
    .with_leases(),
    Rpc::unary("Proclaim", Rule::User, &["election/proclaim"], |service, caller, message, call| {
        let (service, actor) = (Arc::clone(service), caller.actor.clone());
        call.respond_in_task(message, |request| async move {
            proclaim(service, actor, request).await.map_err(as_unknown)
        });
    })
    .about(Kind::Write, audit_subjects::leader_key)
    .with_leases(),
    Rpc::unary("Resign", Rule::User, &["election/resign"], |service, caller, message, call| {
        let (service, actor) = (Arc::clone(service), caller.actor.clone());
        call.respond_in_task(message, |request| async move {
            resign(service, actor, request).await.map_err(as_unknown)
        });
    })
    .about(Kind::Write, audit_subjects::leader_key)
    .with_leases(),
    Rpc::unary("Leader", Rule::User, &["election/leader"], |service, caller, message, call| {
        let (service, actor) = (Arc::clone(service), caller.actor.clone());
        call.respond_to_read_in_task(message, move |request| {
            leader(Arc::clone(&service), actor.clone(), request).map_err(as_unknown)
        });
    })
    .about(Kind::Read, audit_subjects::name)
    .with_leases(),
    Rpc::streaming(
        "Observe",
        Rule::User,
        &["election/observe"],
        |service, caller, requests, responses| {
            let share = (Arc::clone(&responses.budget), Priority::Normal);
            let observe = observe(
                Arc::clone(&service),
                caller.actor.clone(),
                requests,
                responses.long_lived(),
            );
            Box::pin(service.serve_long_lived(
                share,
                Needs::of(caller),
                observe.map_err(as_unknown),
            ))
        },
    )
    .about(Kind::Read, audit_subjects::name)
    .with_leases(),
];

/// Waits until the client leads. If it cancels first, its waiter is removed.
async fn campaign(
    service: Arc<MemberHandle>,
    (actor, origin): (Actor, Option<Origin>),
    request: pb::CampaignRequest,
) -> Result<pb::CampaignResponse, Status> {
    lease::check_leases(&service)?;
    let pb::CampaignRequest { name, lease, value } = request;
    let waiter = loop {
        let mut waiter =
            waiters::enqueue(&service, (&actor, origin.as_ref()), &name, lease, value.clone())
                .await?;
        if waiter.value_before.as_ref().is_some_and(|before| *before != value) {
            let put = put(&waiter.key, value.clone(), waiter.lease);
            let is_changed =
                waiters::change_waiter(&service, &actor, &waiter.key, waiter.created, put)
                    .await?
                    .is_some();
            if !is_changed {
                return Err(not_leader());
            }
        }
        match waiter.wait().await? {
            Some(_) => break waiter,
            None if waiter.went_with_earlier_call() => {}
            None => return Err(not_leader()),
        }
    };
    let header = Some(service.header(waiter.revision));
    let (rev, lease) = (waiter.created, waiter.lease);
    let leader = pb::LeaderKey { name, key: waiter.keep(), rev, lease };
    Ok(pb::CampaignResponse { header, leader: Some(leader) })
}

async fn proclaim(
    service: Arc<MemberHandle>,
    actor: Actor,
    request: pb::ProclaimRequest,
) -> Result<pb::ProclaimResponse, Status> {
    let pb::LeaderKey { key, rev, lease, .. } = request.leader.ok_or_else(missing_leader)?;
    let changed =
        waiters::change_waiter(&service, &actor, &key, rev, put(&key, request.value, lease))
            .await?;
    let header = service.header(changed.ok_or_else(not_leader)?);
    Ok(pb::ProclaimResponse { header: Some(header) })
}

/// Gives leadership up. Who does not lead any more has nothing to do.
async fn resign(
    service: Arc<MemberHandle>,
    actor: Actor,
    request: pb::ResignRequest,
) -> Result<pb::ResignResponse, Status> {
    let pb::LeaderKey { key, rev, .. } = request.leader.ok_or_else(missing_leader)?;
    let changed = waiters::change_waiter(&service, &actor, &key, rev, delete(&key)).await?;
    let revision = changed.unwrap_or_else(|| service.published.load().view.revision());
    Ok(pb::ResignResponse { header: Some(service.header(revision)) })
}

async fn leader(
    service: Arc<MemberHandle>,
    actor: Actor,
    request: pb::LeaderRequest,
) -> Result<pb::LeaderResponse, Status> {
    let (header, leader) = current_leader(&service, &actor, &request.name).await?;
    let kv = leader.ok_or_else(|| Status::unknown("election: no leader"))?;
    Ok(pb::LeaderResponse { header: Some(header), kv: Some(kv) })
}

async fn current_leader(
    service: &MemberHandle,
    actor: &Actor,
    name: &[u8],
) -> Result<(ResponseHeader, Option<KeyValue>), Status> {
    service.key_barrier().await?;
    let published = service.published.load_full();
    authorize_name(&published, actor, name)?;
    let leader = waiters::owner(service, &published.view, name).await?.map(watchers::key_value);
    Ok((service.header_of(&published), leader))
}

/// Sends who leads, each value of that leader, and then the next one.
async fn observe(
    service: Arc<MemberHandle>,
    actor: Actor,
    requests: Requests,
    mut responses: Responses,
) -> Result<(), Status> {
    let request: pb::LeaderRequest = decode(requests.only().await?)?;
    let subject = (&actor, &request.name[..]);
    loop {
        let (header, leader) = current_leader(&service, &actor, &request.name).await?;
        let Some(leader) = leader else {
            let candidate = first_candidate(&service, &request.name, header.revision);
            waiters::while_allowed(&service, subject, candidate).await?;
            continue;
        };
        let (key, from) = (leader.key.clone(), header.revision + 1);
        let response = pb::LeaderResponse { header: Some(header), kv: Some(leader) };
        responses.send(&response).await?;
        let watch = WatchCreateRequest { key, start_revision: from, ..Default::default() };
        let stream = waiters::watch_waiters(&service, watch)?;
        let mut leads = true;
        while leads {
            let changes = waiters::while_allowed(
                &service,
                subject,
                waiters::next_changes(&service, &stream).map(Ok),
            )
            .await?;
            authorize_name(&service.published.load(), &actor, &request.name)?;
            // A watch that ended, too, is a reason to look who leads.
            leads = !changes.canceled;
            for event in changes.events {
                if event.r#type() == EventType::Delete {
                    leads = false;
                    break;
                }
                let response = pb::LeaderResponse { header: changes.header, kv: event.kv };
                responses.send(&response).await?;
            }
        }
    }
}

/// Waits until somebody stands for election.
async fn first_candidate(service: &MemberHandle, name: &[u8], revision: i64) -> Result<(), Status> {
    let key = prefix_of(name);
    let stream = waiters::watch_waiters(
        service,
        WatchCreateRequest {
            range_end: end_of(&key),
            key,
            start_revision: revision + 1,
            filters: vec![FilterType::Nodelete.into()],
            ..Default::default()
        },
    )?;
    waiters::next_changes(service, &stream).await;
    Ok(())
}

fn put(key: &Bytes, value: Bytes, lease: i64) -> Request {
    Request::RequestPut(PutRequest { key: key.clone(), value, lease, ..Default::default() })
}

fn not_leader() -> Status {
    Status::unknown("election: not leader")
}

fn missing_leader() -> Status {
    Status::unknown("\"leader\" field must be provided")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::tests::with_member;

    #[test]
    fn candidate_that_came_before_the_watch_began_ends_the_wait() {
        with_member(async |member| {
            let revision = member.put("e/1", Bytes::new()).await.unwrap().header.unwrap().revision;
            first_candidate(&member.0, b"e", revision - 1).await.unwrap();
        });
    }
}
