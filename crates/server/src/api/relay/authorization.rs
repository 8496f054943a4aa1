//! Applies the source's rights to the calls that the source cannot decide about: those of a
//! certificate's user, which the relay sends as root, and those that the relay serves itself.

use crate::api::etcd::kv::steps;
use crate::api::routing::rpc_table::Rule;
use crate::base::limits::{GUARD_RIGHTS_TIMEOUT, TXN_STEPS_DECODED_MAX};
use crate::node::handle::MemberHandle;
use crate::node::standby::StandbyState;
use crate::node::standby::source::{Authentication, Freshness, allow_lease_keys, lease_ids};
use crate::rpc::call::{Method, decode, status};
use bytes::Bytes;
use prost::Message;
use proto::{etcdserverpb as pb, v3electionpb, v3lockpb};
use replica::{Action, Actor, Auth, LeaseChecks, ROOT, ReadState};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;
use store::{Command, DeleteRange, LeaseId, Op, Span, Txn};
use tonic::Status;

/// The leases that a request names, each with whether it only lists their keys.
type Leases = BTreeSet<(LeaseId, bool)>;

/// Guards a method that the relay serves itself, for an admitted caller. The users of the copy may be
/// outdated, so those of the source must allow the call too. The copy alone decides while there is no
/// connection, and, unless the method `reads_store`, if the rights cannot be read.
pub(in crate::api) fn guard(
    rule: Rule,
    reads_store: bool,
    method: Method<MemberHandle>,
) -> Method<MemberHandle> {
    Method::Later(Box::new(move |service, mut caller| {
        Box::pin(async move {
            caller.source_rights = match rights_of(&service.standby, &caller.actor).await {
                Err(_) if !reads_store => None,
                rights => rights?,
            };
            if rule == Rule::Admin {
                let (rights, state) = (caller.source_rights.as_deref(), service.published.load());
                authorize_at_source(rights, &state, &caller.actor, Action::Administer)?;
            }
            Ok((method, caller))
        })
    }))
}

async fn rights_of(standby: &StandbyState, actor: &Actor) -> Result<Option<Arc<Auth>>, Status> {
    let Some(source) = standby.link().responding() else { return Ok(None) };
    let name = if let Actor::User { name, .. } = actor { name } else { &ROOT.into() };
    let read = async {
        let (rights, freshness) = (standby.source_rights(), Freshness::Cached);
        if rights.authentication(&source, freshness).await? != Authentication::Enabled {
            return Ok(None);
        }
        rights.of(name, &source.connection, freshness).await.map(Some)
    };
    let rights = tokio::time::timeout(GUARD_RIGHTS_TIMEOUT, read).await;
    rights.unwrap_or_else(|_| Err(status::silent_source()))
}

/// Decides about an action with the rights that [`guard`] has read, if any.
pub(in crate::api) fn authorize_at_source(
    rights: Option<&Auth>,
    state: &ReadState,
    actor: &Actor,
    action: Action<'_>,
) -> Result<(), Status> {
    match rights {
        Some(_) if *actor == Actor::Anonymous => Err(Status::unavailable(
            "raft-kv: the source has enabled authentication, which this cluster has not copied; retry, \
             or run `raft-kv follow relay off`",
        )),
        Some(auth) => auth
            .authorize(actor, action, state.stored(), &mut LeaseChecks::default())
            .map_err(status::denied),
        None => Ok(()),
    }
}

/// Returns the request to send, if a user with these rights may make it.
pub(super) async fn authorized(
    service: &MemberHandle,
    (name, auth): (&Bytes, &Auth),
    method: &str,
    request: Bytes,
) -> Result<Bytes, Status> {
    let actor = Actor::User { name: name.clone(), revision: u64::MAX };
    let allow = |action: Action<'_>| {
        let state = service.published.load();
        auth.authorize(&actor, action, state.stored(), &mut LeaseChecks::default())
            .map_err(status::denied)
    };
    if allow(Action::Administer).is_ok() {
        return Ok(request);
    }
    let (request, leases) = (canonical(method, request)?, RefCell::new(Leases::new()));
    actions(method, request.clone(), &|action| {
        note_leases(&action, &mut leases.borrow_mut());
        allow(action)
    })?;
    let mut leases = leases.into_inner();
    if method == "LeaseLeases" && allow(Action::Read(Span::From(&[0], None))).is_err() {
        let ids = lease_ids(&service.standby.link().source(service).await?.connection).await?;
        leases.extend(ids.into_iter().map(|id| (LeaseId(id), true)));
    }
    for (lease, only_lists) in leases.into_iter().filter(|(it, _)| it.0 != 0) {
        let allow_key = |key: Bytes| {
            if only_lists {
                return allow(Action::Read(Span::One(&key)));
            }
            let delete = DeleteRange { key, range_end: Bytes::new(), prev_kv: false };
            allow(Action::Command(&Command::DeleteRange(delete)))
        };
        let source = service.standby.link().source(service).await?;
        allow_lease_keys(&source.connection, lease.0, allow_key).await?;
    }
    Ok(request)
}

/// Encodes a request again. Decoders differ about a field that occurs twice, so the source might read
/// the client's own bytes as another request than the one that was authorized.
fn canonical(method: &str, request: Bytes) -> Result<Bytes, Status> {
    fn again<M: Message + Default>(request: Bytes) -> Result<Bytes, Status> {
        Ok(decode::<M>(request)?.encode_to_vec().into())
    }
    match method {
        "Range" | "RangeStream" => again::<pb::RangeRequest>(request),
        "Put" => again::<pb::PutRequest>(request),
        "DeleteRange" => again::<pb::DeleteRangeRequest>(request),
        "Txn" if steps(&request) > TXN_STEPS_DECODED_MAX => {
            Err(status::refused(&store::Refusal::TooManyOps))
        }
        "Txn" => again::<pb::TxnRequest>(request),
        "Watch" => again::<pb::WatchRequest>(request),
        "LeaseRevoke" | "LeaseKeepAlive" => again::<pb::LeaseRevokeRequest>(request),
        "LeaseTimeToLive" => again::<pb::LeaseTimeToLiveRequest>(request),
        "UserGet" => again::<pb::AuthUserGetRequest>(request),
        "RoleGet" => again::<pb::AuthRoleGetRequest>(request),
        "Lock" => again::<v3lockpb::LockRequest>(request),
        "Unlock" => again::<v3lockpb::UnlockRequest>(request),
        "Campaign" => again::<v3electionpb::CampaignRequest>(request),
        "Proclaim" => again::<v3electionpb::ProclaimRequest>(request),
        "Resign" => again::<v3electionpb::ResignRequest>(request),
        "Leader" | "Observe" => again::<v3electionpb::LeaderRequest>(request),
        // The content of the others does not decide about them.
        _ => Ok(request),
    }
}

fn note_leases(action: &Action<'_>, leases: &mut Leases) {
    fn of_txn(txn: &Txn, leases: &mut Leases) {
        for op in txn.success.iter().chain(&txn.failure) {
            match op {
                Op::Put(put) => _ = leases.insert((put.lease, false)),
                Op::Txn(txn) => of_txn(txn, leases),
                Op::Range(_) | Op::DeleteRange(_) | Op::Empty => {}
            }
        }
    }
    match action {
        Action::Command(Command::Put(put)) => _ = leases.insert((put.lease, false)),
        Action::Txn(txn) => of_txn(txn, leases),
        Action::ControlLease(lease) => _ = leases.insert((*lease, false)),
        Action::ReadLease(lease) => _ = leases.insert((*lease, true)),
        _ => {}
    }
}

/// Asks `allow` about everything that a request does.
fn actions(
    method: &str,
    request: Bytes,
    allow: &dyn Fn(Action<'_>) -> Result<(), Status>,
) -> Result<(), Status> {
    match method {
        "Range" | "RangeStream" => {
            let range: pb::RangeRequest = decode(request)?;
            allow(Action::Read(Span::new(&range.key, &range.range_end)))
        }
        "Put" => allow(Action::Command(&Command::Put(replica::put(decode(request)?)))),
        "DeleteRange" => {
            allow(Action::Command(&Command::DeleteRange(replica::delete_range(decode(request)?))))
        }
        "Txn" => allow(Action::Txn(&replica::txn(decode(request)?))),
        "Watch" => match decode::<pb::WatchRequest>(request)?.request_union {
            Some(pb::watch_request::RequestUnion::CreateRequest(create)) => {
                let key = if create.key.is_empty() { &[0] } else { &create.key[..] };
                allow(Action::Read(Span::new(key, &create.range_end)))
            }
            _ => Ok(()),
        },
        "LeaseRevoke" | "LeaseKeepAlive" => {
            allow(Action::ControlLease(LeaseId(decode::<pb::LeaseRevokeRequest>(request)?.id)))
        }
        "LeaseTimeToLive" => match decode(request)? {
            pb::LeaseTimeToLiveRequest { id, keys: true } => allow(Action::ReadLease(LeaseId(id))),
            pb::LeaseTimeToLiveRequest { .. } => Ok(()),
        },
        "LeaseLeases" | "LeaseGrant" | "Status" | "AuthStatus" => Ok(()),
        "UserGet" => allow(Action::ReadUser(&decode::<pb::AuthUserGetRequest>(request)?.name)),
        "RoleGet" => allow(Action::ReadRole(&decode::<pb::AuthRoleGetRequest>(request)?.role)),
        _ => actions_of_waiters(method, request, allow),
    }
}

/// Does the same for locks and elections. Any other method needs the role `root`.
fn actions_of_waiters(
    method: &str,
    request: Bytes,
    allow: &dyn Fn(Action<'_>) -> Result<(), Status>,
) -> Result<(), Status> {
    let write = |key: Bytes, range_end: Bytes| {
        allow(Action::Command(&Command::DeleteRange(DeleteRange { key, range_end, prev_kv: true })))
    };
    let waiter_range =
        |name: Bytes| -> [Bytes; 2] { [b"/", b"0"].map(|end| [&name[..], end].concat().into()) };
    let enqueue = |name, lease| {
        let [first, end] = waiter_range(name);
        write(first, end).and_then(|()| allow(Action::ControlLease(LeaseId(lease))))
    };
    match method {
        "Lock" => decode(request).and_then(|it: v3lockpb::LockRequest| enqueue(it.name, it.lease)),
        "Campaign" => {
            decode(request).and_then(|it: v3electionpb::CampaignRequest| enqueue(it.name, it.lease))
        }
        "Unlock" => {
            let key = decode::<v3lockpb::UnlockRequest>(request)?.key;
            let delete = DeleteRange { key, range_end: Bytes::new(), prev_kv: false };
            allow(Action::Command(&Command::DeleteRange(delete)))
        }
        "Proclaim" | "Resign" => {
            let leader = decode::<v3electionpb::ResignRequest>(request)?.leader.unwrap_or_default();
            write(leader.key, Bytes::new())?;
            // Only Proclaim puts the key, and so attaches it to the lease.
            let lease = LeaseId(leader.lease);
            if method == "Proclaim" { allow(Action::ControlLease(lease)) } else { Ok(()) }
        }
        "Leader" | "Observe" => {
            let [first, end] = waiter_range(decode::<v3electionpb::LeaderRequest>(request)?.name);
            allow(Action::Read(Span::new(&first, &end)))
        }
        _ => allow(Action::Administer),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn field_that_occurs_twice_is_sent_only_with_the_authorized_value() {
        // Field 1, whose content is valid as bytes, as a string and as a message.
        let [a, b]: [&[u8]; 2] = [b"\x0a\x03\x0a\x01a", b"\x0a\x03\x0a\x01b"];
        let of_names = "Range RangeStream Put DeleteRange Watch UserGet RoleGet Lock Unlock \
                        Campaign Proclaim Resign Leader Observe";
        let of_ids = "LeaseRevoke LeaseKeepAlive LeaseTimeToLive";
        let operation = |it: &[u8]| [&[0x12, it.len() as u8], it].concat();
        for (methods, given, sent) in [
            (of_names, [a, b].concat(), b.to_vec()),
            (of_ids, vec![0x08, 1, 0x08, 2], vec![0x08, 2]),
            ("Txn", operation(&[a, b].concat()), operation(b)),
        ] {
            for method in methods.split(' ') {
                assert_eq!(canonical(method, given.clone().into()).unwrap(), sent, "{method}");
            }
        }
    }

    #[test]
    fn txn_beyond_the_limit_of_steps_is_not_decoded() {
        let is_decoded = |compares| canonical("Txn", [0x0a, 0].repeat(compares).into()).is_ok();
        let counts = [TXN_STEPS_DECODED_MAX, TXN_STEPS_DECODED_MAX + 1];
        assert_eq!(counts.map(is_decoded), [true, false]);
    }
}
