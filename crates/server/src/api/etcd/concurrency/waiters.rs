//! The waiters for a lock or election: keys below its name. The oldest waiter owns the name.
//!
//! They are ordinary keys with leases, just as the clients' own recipes write them (`clientv3/concurrency`), so that both
//! kinds of clients queue together. The revision that created a key grows from owner to owner.

use crate::api::execution::reads::{self, Read};
use crate::api::execution::values::read_for_member;
use crate::api::execution::writes::{self, unexpected};
use crate::api::routing::access::{self, authorize};
use crate::base::fair_queue::Holder;
use crate::base::limits::{RESPONSE_CHUNK_BYTES, WATCH_WORK_MAX};
use crate::base::workers::Length;
use crate::net::executors::Executors;
use crate::node::handle::MemberHandle;
use crate::node::lease_uses;
use crate::node::threads::watching::WatchStream;
use crate::rpc::call::audit::{Audited, OF_TASK};
use crate::rpc::call::{Origin, status};
use bytes::Bytes;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::watch_create_request::FilterType;
use proto::etcdserverpb::watch_request::RequestUnion;
use replica::{Action, Actor, ReadState, RequestKind};
use std::future::poll_fn;
use std::sync::Arc;
use store::{
    Command, KeyValue, LeaseId, OpOutcome, Outcome, Range, Revision, SortOrder, SortTarget, Span,
    TxnOutcome, View,
};
use tonic::Status;
use watchers::{Next, Now, Response};

/// Time-to-live in seconds of the leases of clients that bring none.
const LEASE_TTL: i64 = 60;

/// A key in the queue for a name. Dropping it deletes the key, unless its client may own the name.
pub struct Waiter {
    service: Arc<MemberHandle>,
    actor: Actor,
    /// The key prefix of all waiters for the name.
    prefix: Bytes,
    pub key: Bytes,
    pub lease: i64,
    /// The revision that created the key.
    pub created: i64,
    /// The revision at which this call created or found the key.
    pub revision: Revision,
    /// The value that the key had before, if it was there.
    pub value_before: Option<Bytes>,
    on_drop: OnDrop,
}

/// The fate of the key of a waiter that is dropped.
#[derive(Clone, Copy)]
enum OnDrop {
    Keep,
    /// This call has created the key. The member deletes it with its own rights, because the client
    /// may have lost its permission, and the key would then block the queue until its lease expires.
    Delete,
    /// Another call with the same lease may have made the key, and may have told its client that it owns the name.
    DeleteIfWaiting,
}

/// Runs a call that waits for a name, until a change of users or roles denies it that name.
pub async fn while_allowed<T>(
    service: &MemberHandle,
    (actor, name): (&Actor, &[u8]),
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let mut changes = service.access.changes();
    // The rights may have changed since the caller has checked them.
    changes.mark_changed();
    let denial = async {
        while changes.changed().await.is_ok() {
            access::confirmed(service, |state| authorize_name(state, actor, name)).await?;
        }
        std::future::pending().await
    };
    tokio::select! {
        biased;
        result = call => result,
        denial = denial => denial,
    }
}

/// Adds a waiter for a name, or finds the one that the lease already has.
pub async fn enqueue(
    service: &Arc<MemberHandle>,
    (actor, origin): (&Actor, Option<&Origin>),
    name: &[u8],
    lease: i64,
    value: Bytes,
) -> Result<Waiter, Status> {
    access::confirmed(service, |state| authorize_name(state, actor, name)).await?;
    let lease = if lease == 0 { grant_lease(service, actor, origin).await? } else { lease };
    let prefix = prefix_of(name);
    let sign = if lease < 0 { "-" } else { "" };
    let key = [&prefix, format!("{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat();
    let key = Bytes::from(key);
    let put = pb::PutRequest { key: key.clone(), value, lease, ..Default::default() };
    // Before the write, which goes on if the client gives up.
    let mut waiter = Waiter {
        service: Arc::clone(service),
        actor: actor.clone(),
        prefix,
        key,
        lease,
        created: 0,
        revision: Revision(0),
        value_before: None,
        on_drop: OnDrop::DeleteIfWaiting,
    };
    let found = find_waiter(service, actor, &waiter.key, Some(put)).await;
    let (before, revision) = found.inspect_err(|_| waiter.on_drop = OnDrop::Keep)?;
    waiter.revision = revision;
    match before {
        Some(kv) => {
            (waiter.created, waiter.value_before) =
                (kv.create_revision.0, Some(kv.value.into_bytes()))
        }
        None => (waiter.created, waiter.on_drop) = (revision.0, OnDrop::Delete),
    }
    Ok(waiter)
}

async fn transact(
    service: &MemberHandle,
    actor: &Actor,
    txn: pb::TxnRequest,
) -> Result<(TxnOutcome, Revision), Status> {
    writes::check_crowding(service, actor, &Command::Txn(replica::txn(txn.clone())))?;
    match writes::write(service, actor, RequestKind::Txn, &txn).await? {
        (Outcome::Txn(done), revision) => Ok((done, revision)),
        (other, _) => Err(unexpected(&other)),
    }
}

/// Reads a key in the order of the log, behind the writes that are under way; `put` is done if it is not there.
async fn find_waiter(
    service: &MemberHandle,
    actor: &Actor,
    key: &Bytes,
    put: Option<pb::PutRequest>,
) -> Result<(Option<KeyValue>, Revision), Status> {
    let get = pb::RangeRequest { key: key.clone(), ..Default::default() };
    let txn = pb::TxnRequest {
        compare: vec![was_created(key, 0)],
        success: put.into_iter().map(|put| op(Request::RequestPut(put))).collect(),
        failure: vec![op(Request::RequestRange(get))],
    };
    let (done, revision) = transact(service, actor, txn).await?;
    let found = match done.responses.into_iter().next() {
        Some(OpOutcome::Range { mut result, .. }) => result.kvs.pop(),
        _ => None,
    };
    Ok((found, revision))
}

/// Deletes a waiter for as long as it stands behind another one, so that nobody can rely on it.
async fn delete_if_waiting(
    service: &MemberHandle,
    actor: &Actor,
    prefix: &Bytes,
    key: &Bytes,
) -> Result<(), Status> {
    let (Some(waiter), _) = find_waiter(service, actor, key, None).await? else { return Ok(()) };
    let view = service.published.load().view.clone();
    let older = below(prefix, SortOrder::Descend, waiter.create_revision.0 - 1);
    let Some(older) = first(&service.resources.executors, &view, older).await? else {
        return Ok(());
    };
    let compare = [older, waiter].map(|kv| was_created(&kv.key, kv.create_revision.0)).into();
    let txn = pb::TxnRequest { compare, success: vec![op(delete(key))], failure: Vec::new() };
    writes::write(service, actor, RequestKind::Txn, &txn).await.map(drop)
}

/// Changes a key if it is still the one that this revision created. Returns the revision after that; none if it is not.
pub async fn change_waiter(
    service: &MemberHandle,
    actor: &Actor,
    key: &Bytes,
    created: i64,
    change: Request,
) -> Result<Option<Revision>, Status> {
    let compare = vec![was_created(key, created)];
    let txn = pb::TxnRequest { compare, success: vec![op(change)], failure: Vec::new() };
    let (done, revision) = transact(service, actor, txn).await?;
    Ok(done.succeeded.then_some(revision))
}

/// Waits for the next response on a stream that [`watch_waiters`] has opened.
pub async fn next_changes(service: &MemberHandle, stream: &WatchStream) -> pb::WatchResponse {
    loop {
        poll_fn(|context| stream.poll_ready(context)).await;
        let published = service.published.load_full();
        let now = Now { view: &published.view, header: service.header_of(&published) };
        stream.set_sizes(RESPONSE_CHUNK_BYTES, RESPONSE_CHUNK_BYTES);
        let messages = match stream.next(&now, &mut WATCH_WORK_MAX.clone()) {
            Next::Response(response) => Ok(response.decode()),
            Next::Unread(response) => {
                read_for_member(service, response).await.map(Response::decode)
            }
            // Any keys may be below a name, a million too.
            Next::Long(response) => service
                .resources
                .executors
                .readers_for(Length::Scan)
                .run(Holder::default(), Length::Scan, |_| response.decode())
                .await
                .map_err(status::unreadable),
            Next::Working => {
                tokio::task::yield_now().await;
                continue;
            }
            Next::Idle => continue,
        };
        // There is none only for 2 GiB of events or an unreadable value; the callers then read the
        // waiters again.
        let canceled = pb::WatchResponse { canceled: true, ..Default::default() };
        return messages.into_iter().flatten().next().unwrap_or(canceled);
    }
}

/// Finds the waiter that owns a name.
pub async fn owner(
    service: &MemberHandle,
    view: &View,
    name: &[u8],
) -> Result<Option<KeyValue>, Status> {
    let owner =
        first(&service.resources.executors, view, below(&prefix_of(name), SortOrder::Ascend, 0))
            .await?;
    read_for_member(service, owner).await
}

/// Finds the first key of a range.
async fn first(
    executors: &Executors,
    view: &View,
    range: Range,
) -> Result<Option<KeyValue>, Status> {
    let found = match reads::short_range(view, &range) {
        Some(found) => found,
        // Any keys may be below a name, a million too: other clients of this thread do not wait for them.
        None => {
            let (length, _) = reads::estimate(view, &Read::Range(range.clone()));
            let view = view.clone();
            let work = move |_: &dyn Fn() -> bool| view.range(&range);
            executors.readers.run(Holder::default(), length, work).await
        }
    };
    let found = found.map_err(|refusal| status::refused(&refusal))?;
    Ok(found.kvs.into_iter().next())
}

/// Watches a key, or the keys below a name, from a revision on.
///
/// # Errors
/// When the watcher is invalid.
pub fn watch_waiters(
    service: &MemberHandle,
    create: pb::WatchCreateRequest,
) -> Result<WatchStream, Status> {
    let stream = WatchStream::open(None);
    let published = service.published.load();
    let now = Now { view: &published.view, header: service.header_of(&published) };
    let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    // Nothing would ever come on a stream without a watcher.
    let is_refused = stream.handle(request, &now).is_none_or(|response| response.canceled);
    if is_refused { Err(unexpected(&())) } else { Ok(stream) }
}

async fn grant_lease(
    service: &MemberHandle,
    actor: &Actor,
    origin: Option<&Origin>,
) -> Result<i64, Status> {
    let request = pb::LeaseGrantRequest { ttl: LEASE_TTL, id: service.lease_ids.next() };
    lease_uses::note_grant(service, origin, LeaseId(request.id));
    writes::write(service, actor, RequestKind::LeaseGrant, &request).await.map(|_| request.id)
}

impl Waiter {
    /// Waits for the waiter's turn. Returns the header of a state in which it owns the name; none
    /// if it is gone by then: its lease may have expired while others owned the name.
    pub async fn wait(&mut self) -> Result<Option<pb::ResponseHeader>, Status> {
        let name = &self.prefix[..self.prefix.len() - 1];
        while_allowed(&self.service, (&self.actor, name), self.until_oldest()).await?;
        self.service.key_barrier().await?;
        let published = self.service.published.load();
        authorize(&published, &self.actor, Action::Read(Span::One(&self.key)))?;
        let range = Range { key: self.key.clone(), ..Range::default() };
        let found = published.view.range(&range).unwrap_or_default().kvs.pop();
        let exists = found.is_some_and(|kv| kv.create_revision.0 == self.created);
        if !exists {
            // The key may be that of another call by now.
            self.on_drop = OnDrop::Keep;
        }
        Ok(exists.then(|| self.service.header_of(&published)))
    }

    /// Returns whether a waiter that is gone is to be added again: it was that of an earlier call,
    /// which took it along when its client gave up.
    pub fn went_with_earlier_call(&self) -> bool {
        let has_lease = self.service.published.load().view.lease(LeaseId(self.lease)).is_some();
        self.value_before.is_some() && has_lease
    }

    /// Waits until no older waiter is left.
    async fn until_oldest(&self) -> Result<(), Status> {
        loop {
            let published = self.service.published.load_full();
            let older = below(&self.prefix, SortOrder::Descend, self.created - 1);
            let older = first(&self.service.resources.executors, &published.view, older).await?;
            let Some(older) = older else { return Ok(()) };
            // Only the next one wakes this one.
            let stream = watch_waiters(
                &self.service,
                pb::WatchCreateRequest {
                    key: older.key,
                    start_revision: published.view.revision().0 + 1,
                    filters: vec![FilterType::Noput.into()],
                    ..Default::default()
                },
            )?;
            drop(published);
            next_changes(&self.service, &stream).await;
        }
    }

    /// Returns the waiter's key, which lasts from now on as long as its lease.
    pub fn keep(mut self) -> Bytes {
        self.on_drop = OnDrop::Keep;
        self.key.clone()
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        // While this thread ends, nobody can be asked any more; then the lease's expiry deletes the
        // key.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let (service, prefix, key) =
            (Arc::clone(&self.service), self.prefix.clone(), self.key.clone());
        let (actor, created, on_drop) = (self.actor.clone(), self.created, self.on_drop);
        // If this fails the lease's expiry deletes the key, too.
        let (log, user) = (self.service.setup.audit.clone(), Holder::of(&actor).user);
        let audited: Option<Arc<Audited>> = log.as_ref().map(|_| Arc::default());
        let release = OF_TASK.scope(audited.clone(), async move {
            match on_drop {
                OnDrop::Keep => Ok(()),
                OnDrop::Delete => {
                    let deleted =
                        change_waiter(&service, &Actor::Member, &key, created, delete(&key));
                    deleted.await.map(drop)
                }
                OnDrop::DeleteIfWaiting => delete_if_waiting(&service, &actor, &prefix, &key).await,
            }
        });
        tasks::spawn_on(&runtime, async move {
            let _ = release.await;
            if let Some((log, effects)) = log.zip(audited.and_then(|it| it.take_effects())) {
                log.record_own(("release", &user), None, &effects);
            }
        });
    }
}

/// Decides whether an actor may see the waiters for a name.
pub fn authorize_name(state: &ReadState, actor: &Actor, name: &[u8]) -> Result<(), Status> {
    let prefix = prefix_of(name);
    authorize(state, actor, Action::Read(Span::new(&prefix, &end_of(&prefix))))
}

/// Describes the deletion of a key.
pub fn delete(key: &Bytes) -> Request {
    Request::RequestDeleteRange(pb::DeleteRangeRequest { key: key.clone(), ..Default::default() })
}

/// Returns the key prefix of all waiters for a name.
pub fn prefix_of(name: &[u8]) -> Bytes {
    [name, b"/"].concat().into()
}

/// Describes the waiter that was created first or last, up to a revision if that is not 0.
fn below(prefix: &Bytes, sort_order: SortOrder, max_create_revision: i64) -> Range {
    let (key, range_end) = (prefix.clone(), end_of(prefix));
    let sort_target = SortTarget::Create;
    Range {
        key,
        range_end,
        sort_order,
        sort_target,
        max_create_revision,
        limit: 1,
        ..Range::default()
    }
}

/// Returns the end of the keys that begin with such a prefix.
pub fn end_of(prefix: &[u8]) -> Bytes {
    let name = prefix.strip_suffix(b"/").unwrap_or(prefix);
    [name, &[b'/' + 1]].concat().into()
}

fn was_created(key: &Bytes, revision: i64) -> pb::Compare {
    pb::Compare {
        key: key.clone(),
        target: CompareTarget::Create.into(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
        ..Default::default()
    }
}

fn op(request: Request) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

/// Converts an error as etcd does, whose members ask themselves like any client: the text stays, the code does not.
pub fn as_unknown(status: Status) -> Status {
    // Errors that etcd does not have keep their code.
    if status.message().starts_with("raft-kv: ") {
        status
    } else {
        Status::unknown(status.message())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::tests::with_member;
    use crate::base::limits::SHORT_READ_KEYS_MAX;
    use futures_util::FutureExt as _;
    use futures_util::future::try_join_all;

    #[test]
    fn release_between_the_read_of_the_waiters_and_the_watch_ends_the_wait() {
        with_member(async |member| {
            let (service, actor) = (&member.0, &Actor::Anonymous);
            let add = || enqueue(service, (actor, None), b"lock", 0, Bytes::new());
            let (owner, next) = (add().await.unwrap(), add().await.unwrap());
            // A queue of this length is read on the two reader threads, which are blocked here.
            let _later = try_join_all((0..SHORT_READ_KEYS_MAX).map(|_| add())).await.unwrap();
            let blocked = [(); 2].map(|()| {
                let (unblock, unblocked) = std::sync::mpsc::channel::<()>();
                let readers = &service.resources.executors.readers;
                (unblock, readers.run(Holder::default(), Length::Medium, move |_| unblocked.recv()))
            });
            let mut wait = std::pin::pin!(next.until_oldest());
            assert!(wait.as_mut().now_or_never().is_none());
            assert_eq!(service.setup.metrics.clients.watch_streams.get(), 0);

            let release = delete(&owner.key);
            change_waiter(service, actor, &owner.key, owner.created, release).await.unwrap();
            drop(blocked);
            wait.await.unwrap();
        });
    }
}
