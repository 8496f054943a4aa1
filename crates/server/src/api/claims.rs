//! Claims to a name, for locks and elections: keys below the name, of which the one that was created first owns it.
//!
//! They are ordinary keys with leases, just as the clients' own recipes write them (`clientv3/concurrency`), so that both
//! kinds of clients queue together. The revision that created a key grows from owner to owner.

use super::reads::{self, Read};
use super::service::ApiService;
use super::writes::unexpected;
use crate::grpc::status;
use crate::limits::WATCH_WORK_MAX;
use crate::threads::readers::Busy;
use crate::threads::watching::WatchStream;
use bytes::Bytes;
use prost::Message;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::watch_create_request::FilterType;
use proto::etcdserverpb::watch_request::RequestUnion;
use replica::RequestKind;
use std::future::poll_fn;
use std::sync::Arc;
use store::{KeyValue, OpOutcome, Outcome, Range, Revision, SortOrder, SortTarget, View};
use tonic::Status;
use watchers::{Next, Now};

/// Time-to-live in seconds of the leases of clients that bring none.
const LEASE_TTL: i64 = 60;

/// A claim. Dropped, it is given up, unless its client has got it.
pub(super) struct Claim {
    service: Arc<ApiService>,
    /// The beginning of all claims to the name.
    prefix: Bytes,
    pub(super) key: Bytes,
    pub(super) lease: i64,
    /// The revision that created the key.
    pub(super) created: i64,
    /// The revision at which the claim was made, or found.
    pub(super) revision: Revision,
    /// The value that the claim had before, if it was there.
    pub(super) value_before: Option<Bytes>,
    is_kept: bool,
}

impl ApiService {
    /// Claims a name for the owner of a lease, who may have done so before.
    pub(super) async fn claim(
        self: &Arc<Self>,
        name: &[u8],
        lease: i64,
        value: Bytes,
    ) -> Result<Claim, Status> {
        let lease = if lease == 0 { self.grant_lease(LEASE_TTL).await? } else { lease };
        let prefix = prefix_of(name);
        let sign = if lease < 0 { "-" } else { "" };
        let key = [&prefix, format!("{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat();
        let key = Bytes::from(key);
        let put = pb::PutRequest { key: key.clone(), value, lease, ..Default::default() };
        let get = pb::RangeRequest { key: key.clone(), ..Default::default() };
        let txn = pb::TxnRequest {
            compare: vec![was_created(&key, 0)],
            success: vec![op(Request::RequestPut(put))],
            failure: vec![op(Request::RequestRange(get))],
        };
        let (outcome, revision) = self.write(RequestKind::Txn, &txn).await?;
        let Outcome::Txn(done) = outcome else { return Err(unexpected(&outcome)) };
        let before = match done.responses.into_iter().next() {
            Some(OpOutcome::Range { mut result, .. }) => result.kvs.pop(),
            _ => None,
        };
        let created = before.as_ref().map_or(revision.0, |kv| kv.create_revision.0);
        let value_before = before.map(|kv| kv.value);
        let service = Arc::clone(self);
        Ok(Claim { service, prefix, key, lease, created, revision, value_before, is_kept: false })
    }

    /// Changes a key if it is still the one that this revision created. Returns the revision after that; none if it is not.
    pub(super) async fn change_claim(
        &self,
        key: &Bytes,
        created: i64,
        change: Request,
    ) -> Result<Option<Revision>, Status> {
        let compare = vec![was_created(key, created)];
        let txn = pb::TxnRequest { compare, success: vec![op(change)], failure: Vec::new() };
        let (outcome, revision) = self.write(RequestKind::Txn, &txn).await?;
        let Outcome::Txn(done) = outcome else { return Err(unexpected(&outcome)) };
        Ok(done.succeeded.then_some(revision))
    }

    /// Waits for the next response on a stream that [`ApiService::watch_claims`] has opened.
    pub(super) async fn next_changes(
        &self,
        stream: &WatchStream,
    ) -> Result<pb::WatchResponse, Status> {
        loop {
            poll_fn(|context| stream.poll_ready(context)).await;
            let published = self.published.load_full();
            let now = Now { view: &published.view, header: self.header_of(&published) };
            match stream.next(&now, &mut WATCH_WORK_MAX.clone()) {
                Next::Response(response) => {
                    let mut message = Vec::new();
                    response.messages(|head, events| {
                        message.extend(head.encode_to_vec());
                        events.iter().for_each(|event| message.extend_from_slice(event));
                    });
                    return pb::WatchResponse::decode(&message[..])
                        .map_err(|error| Status::internal(error.to_string()));
                }
                Next::Working(_) => tokio::task::yield_now().await,
                Next::Idle => {}
            }
        }
    }

    /// Finds the claim that owns a name.
    pub(super) async fn owner(&self, view: &View, name: &[u8]) -> Result<Option<KeyValue>, Status> {
        self.first(view, below(&prefix_of(name), SortOrder::Ascend, 0)).await
    }

    /// Finds the first key of a range.
    async fn first(&self, view: &View, range: Range) -> Result<Option<KeyValue>, Status> {
        let found = match reads::short_range(view, &range) {
            Some(found) => found,
            // Any keys may be below a name, a million too: other clients of this thread do not wait for them.
            None => {
                let (length, _) = reads::estimate(view, &Read::Range(range.clone()));
                let view = view.clone();
                let work = move |_: &dyn Fn() -> bool| view.range(&range);
                let found = self.shared.readers.run(0, length, work);
                found.map_err(|Busy| status::busy())?.await.map_err(|_| status::stopped())?
            }
        };
        let found = found.map_err(|refusal| status::refused(&refusal))?;
        Ok(found.kvs.into_iter().next())
    }

    /// Watches a key, or the keys below a name, from a revision on.
    ///
    /// # Errors
    /// When this thread has too many watchers.
    pub(super) fn watch_claims(
        &self,
        create: pb::WatchCreateRequest,
    ) -> Result<WatchStream, Status> {
        let stream = WatchStream::open();
        let published = self.published.load();
        let now = Now { view: &published.view, header: self.header_of(&published) };
        let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        // Nothing would ever come on a stream without a watcher.
        let is_refused = stream.handle(request, &now).is_none_or(|answer| answer.canceled);
        if is_refused { Err(status::busy()) } else { Ok(stream) }
    }

    async fn grant_lease(&self, ttl: i64) -> Result<i64, Status> {
        let request = pb::LeaseGrantRequest { ttl, id: self.lease_ids.next() };
        self.write(RequestKind::LeaseGrant, &request).await.map(|_| request.id)
    }
}

impl Claim {
    /// Waits until no older claim is left.
    pub(super) async fn wait(&self) -> Result<(), Status> {
        loop {
            let published = self.service.published.load_full();
            let older = below(&self.prefix, SortOrder::Descend, self.created - 1);
            let older = self.service.first(&published.view, older).await?;
            let Some(older) = older else { return Ok(()) };
            // Only the next one wakes this one.
            let stream = self.service.watch_claims(pb::WatchCreateRequest {
                key: older.key,
                start_revision: published.view.revision().0 + 1,
                filters: vec![FilterType::Noput.into()],
                ..Default::default()
            })?;
            drop(published);
            self.service.next_changes(&stream).await?;
        }
    }

    /// Returns the claim's key, which lasts from now on as long as its lease.
    pub(super) fn keep(mut self) -> Bytes {
        self.is_kept = true;
        self.key.clone()
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        // While this thread ends, nobody can be asked any more; then the lease ends the claim.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        if self.is_kept {
            return;
        }
        let (service, key, created) = (Arc::clone(&self.service), self.key.clone(), self.created);
        runtime.spawn(async move {
            let delete = pb::DeleteRangeRequest { key: key.clone(), ..Default::default() };
            let change = Request::RequestDeleteRange(delete);
            let _best_effort = service.change_claim(&key, created, change).await;
        });
    }
}

/// Returns the beginning of all claims to a name.
pub(super) fn prefix_of(name: &[u8]) -> Bytes {
    [name, b"/"].concat().into()
}

/// Describes the claim that was created first or last, up to a revision if that is not 0.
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
pub(super) fn end_of(prefix: &[u8]) -> Bytes {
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
pub(super) fn as_unknown(status: Status) -> Status {
    Status::unknown(status.message())
}
