//! The service `raftkv.sharing.v1.Sharing`: quotas, rates, and the holders of the budgets.

use crate::api::execution::audit_subjects;
use crate::api::execution::writes::{self, unexpected};
use crate::api::routing::access::authorize;
use crate::api::routing::rpc_table::{Rpc, Rule};
use crate::base::fair_queue::{Holder, Largest};
use crate::base::logging::{SECURITY, key_text};
use crate::net::budget::shares::Resource;
use crate::node::client;
use crate::node::handle::MemberHandle;
use crate::rpc::call::audit::Kind;
use crate::rpc::call::{Call, Caller, status};
use bytes::Bytes;
use prost::Message;
use proto::sharing as pb;
use replica::{Action, Actor, Alarm, AlarmCause, Rates, Reply, RequestKind};
use std::sync::Arc;
use store::{Amount, Command, Outcome, Quota, Span};
use tonic::Status;
use tracing::info;
use wire::log::{SetQuota, SetRates};

/// The RPCs of `raftkv.sharing.v1.Sharing`.
pub const RPCS: &[Rpc] = &[
    Rpc::unary("QuotaSet", Rule::Admin, &["raftkv/sharing/quota/set"], |it, by, message, call| {
        serve(it, by, message, call, set_quota);
    })
    .about(Kind::Administration, audit_subjects::quota),
    Rpc::unary(
        "QuotaRemove",
        Rule::Admin,
        &["raftkv/sharing/quota/remove"],
        |it, by, message, call| {
            serve(it, by, message, call, remove_quota);
        },
    )
    .about(Kind::Administration, audit_subjects::prefix),
    Rpc::unary("QuotaList", Rule::User, &["raftkv/sharing/quota/list"], |it, by, message, call| {
        let (it, actor) = (Arc::clone(it), by.actor.clone());
        call.respond_to_read_in_task(message, move |request| {
            list_quotas(Arc::clone(&it), actor.clone(), request)
        });
    }),
    Rpc::unary("RatesSet", Rule::Admin, &["raftkv/sharing/rates/set"], |it, by, message, call| {
        serve(it, by, message, call, set_rates);
    })
    .about(Kind::Administration, audit_subjects::rates),
    Rpc::unary("RatesList", Rule::User, &["raftkv/sharing/rates/list"], |it, by, message, call| {
        let (it, actor) = (Arc::clone(it), by.actor.clone());
        call.respond_to_read_in_task(message, move |request| {
            list_rates(Arc::clone(&it), actor.clone(), request)
        });
    }),
    Rpc::unary("Holders", Rule::Admin, &["raftkv/sharing/holders"], |it, _, _, call| {
        call.respond(Ok(holders(it)));
    }),
];

fn serve<Q, A, F>(
    service: &Arc<MemberHandle>,
    caller: &Caller,
    message: Bytes,
    call: Call,
    handler: fn(Arc<MemberHandle>, Actor, Q) -> F,
) where
    Q: Message + Default,
    A: Message + 'static,
    F: Future<Output = Result<A, Status>> + Send + 'static,
{
    call.respond_in_task(message, |request| {
        handler(Arc::clone(service), caller.actor.clone(), request)
    });
}

fn store_limits(service: &MemberHandle) -> Option<pb::StoreLimits> {
    let (state, sizes) = (service.published.load(), service.setup.sizes.load());
    let limits = state.cluster.feature_level.cost_limits(store::CostLimits::default());
    let mut store = pb::StoreLimits::default();
    (store.size_max, store.memory_max) = (sizes.space.quota_bytes?, sizes.space.memory_bytes?);
    (store.memory, store.separate_min) = (state.view.memory(), limits.long_value_bytes_min? as u64);
    let volume = state.health.own.capacity.volume_share_bytes;
    store.fitted_size_max = volume.unwrap_or(u64::MAX).min(store.size_max);
    let stays = |it: Alarm| matches!(it.cause, AlarmCause::Disk | AlarmCause::ManualNoSpace);
    if !state.history.is_kept_whole && !state.cluster.alarms.iter().any(stays) {
        let live = sizes.lasting(&state);
        (store.live_size, store.live_memory) = (live.size, live.memory);
    }
    Some(store)
}

async fn set_quota(
    service: Arc<MemberHandle>,
    actor: Actor,
    request: pb::QuotaSetRequest,
) -> Result<pb::QuotaSetResponse, Status> {
    let max = Amount { keys: request.keys_max, bytes: request.bytes_max };
    let quota = Quota { prefix: request.prefix, max };
    if quota.is_removal() {
        return Err(Status::invalid_argument("raft-kv: a quota needs a limit of keys or bytes"));
    }
    let response = pb::QuotaSetResponse {
        quota: Some(message((&quota, change_quota(&service, &actor, quota.clone()).await?))),
    };
    Ok(response)
}

async fn remove_quota(
    service: Arc<MemberHandle>,
    actor: Actor,
    request: pb::QuotaRemoveRequest,
) -> Result<pb::QuotaRemoveResponse, Status> {
    change_quota(&service, &actor, Quota { prefix: request.prefix, ..Quota::default() }).await?;
    Ok(pb::QuotaRemoveResponse::default())
}

async fn change_quota(
    service: &MemberHandle,
    actor: &Actor,
    quota: Quota,
) -> Result<Amount, Status> {
    let request =
        SetQuota { prefix: quota.prefix.clone(), keys: quota.max.keys, bytes: quota.max.bytes };
    writes::check(service, actor, &Command::SetQuota(quota))?;
    writes::until_level_allows(service, RequestKind::SetQuota).await;
    match writes::write(service, actor, RequestKind::SetQuota, &request).await? {
        (Outcome::SetQuota(used), _) => {
            let SetQuota { prefix, keys, bytes } = request;
            let (prefix, by) = (key_text(&prefix), key_text(&Holder::of(actor).user));
            info!(target: SECURITY, prefix, keys, bytes, by, "changed the quota of a prefix");
            Ok(used)
        }
        other => Err(unexpected(&other)),
    }
}

async fn list_quotas(
    service: Arc<MemberHandle>,
    actor: Actor,
    _: pb::QuotaListRequest,
) -> Result<pb::QuotaListResponse, Status> {
    client::read_barrier().await?;
    let state = service.published.load();
    let may_read = |(quota, _): &(&Quota, Amount)| {
        let (first, end) = ((&quota.prefix[..]).max(&[0]), quota.end());
        authorize(&state, &actor, Action::Read(Span::From(first, end.as_deref()))).is_ok()
    };
    let mut response =
        pb::QuotaListResponse { store: store_limits(&service), ..pb::QuotaListResponse::default() };
    response.quotas.extend(state.view.quotas().filter(may_read).map(message));
    Ok(response)
}

async fn set_rates(
    service: Arc<MemberHandle>,
    actor: Actor,
    request: pb::RatesSetRequest,
) -> Result<pb::RatesSetResponse, Status> {
    let pb::Rates { user, requests, write_bytes, .. } = request.rates.unwrap_or_default();
    let rates = SetRates { user, requests, write_bytes };
    writes::until_level_allows(&service, RequestKind::SetRates).await;
    let proposal =
        writes::proposal(&service, &actor, RequestKind::SetRates, &rates.encode_to_vec())?;
    match writes::commit(&service, proposal).await {
        Reply::Recorded => {
            let by = key_text(&Holder::of(&actor).user);
            info!(target: SECURITY, name = rates.user, requests, write_bytes, by, "changed the rates of a user");
            Ok(pb::RatesSetResponse::default())
        }
        reply => Err(status::failed(&reply, status::Access::Write)),
    }
}

async fn list_rates(
    service: Arc<MemberHandle>,
    actor: Actor,
    _: pb::RatesListRequest,
) -> Result<pb::RatesListResponse, Status> {
    client::read_barrier().await?;
    let (state, mut response) = (service.published.load(), pb::RatesListResponse::default());
    for (name, Rates { requests, write_bytes }) in state.cluster.auth.rates() {
        if authorize(&state, &actor, Action::ReadUser(&name)).is_ok() {
            let mut rates = pb::Rates::default();
            (rates.user, rates.requests, rates.write_bytes) = (name, requests, write_bytes);
            response.rates.push(rates);
        }
    }
    Ok(response)
}

pub fn holders(service: &MemberHandle) -> pb::HoldersResponse {
    let (shares, mut response) = (&service.resources.shares, pb::HoldersResponse::default());
    let of_memory = Resource::ALL.map(|resource| {
        let (level, (largest, _)) = (shares.level(resource), shares.largest(resource, None)?);
        Some(budget(resource.name(), level.size(), (level.used, largest)))
    });
    let queues = [
        ("readers", service.resources.executors.readers.waiting()),
        ("logins", service.access.passwords().waiting()),
    ];
    let of_queues = queues.map(|(name, waiting)| Some(budget(name, 0, waiting?)));
    response.budgets.extend(of_memory.into_iter().chain(of_queues).flatten());
    response
}

fn message((Quota { prefix, max }, used): (&Quota, Amount)) -> pb::Quota {
    let mut quota = pb::Quota::default();
    (quota.prefix, quota.keys_max, quota.bytes_max) = (prefix.clone(), max.keys, max.bytes);
    (quota.keys, quota.bytes) = (used.keys, used.bytes);
    quota
}

fn budget(name: &str, limit: usize, (used, largest): (usize, Largest)) -> pb::Budget {
    let mut budget = pb::Budget::default();
    (budget.name, budget.used, budget.limit) = (name.to_owned(), used as u64, limit as u64);
    (budget.client, budget.client_used) =
        (largest.holder.client_name(), largest.client_amount as u64);
    (budget.user, budget.user_used) = (largest.holder.user, largest.user_amount as u64);
    budget
}
