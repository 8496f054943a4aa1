use std::sync::Arc;

use bytes::Bytes;
use proto::etcdserverpb::kv_client::KvClient;
use proto::etcdserverpb::lease_client::LeaseClient;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::etcdserverpb::{
    AlarmMember, AlarmRequest, CompactionRequest, CompactionResponse, DefragmentRequest,
    DeleteRangeResponse, HashKvRequest, HashKvResponse, LeaseGrantRequest, LeaseGrantResponse,
    LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest, LeaseLeasesResponse,
    LeaseRevokeRequest, LeaseRevokeResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
    PutResponse, RangeResponse, StatusRequest, StatusResponse, TxnResponse,
};
use proto::health::HealthCheckRequest;
use proto::health::health_check_response::ServingStatus;
use proto::health::health_client::HealthClient;
use proto::mvccpb::KeyValue;
use tonic::{Code, Request, Response, Status};

use crate::endpoints::{Endpoints, Repeat};
use crate::lease::OnDrop;
use crate::namespace::Namespace;
use crate::{
    Delete, Error, Get, Lease, Lock, LockGuard, Options, Put, ToBytes, ToEndpoints, Txn, Watch,
    WatchStream, lock,
};

/// A client of one cluster. Clones share its connections.
///
/// A request goes to the endpoint that answered last. Reads move on to the next endpoint when one
/// is unavailable or silent, and are repeated until they succeed or time is up. Writes move on only
/// while they have certainly not happened, and are not sent to an endpoint that has been silent.
#[derive(Clone)]
pub struct Client {
    pub(crate) endpoints: Arc<Endpoints>,
    pub(crate) namespace: Namespace,
}

impl Client {
    /// Creates a client of the cluster at `endpoints` (`host:port` or `http://host:port`): one,
    /// several separated by commas, or a list. Connects when first used; must be called inside a
    /// tokio runtime, on which the connections live.
    pub fn new(endpoints: impl ToEndpoints) -> Result<Client, Error> {
        Client::with_options(endpoints, Options::default())
    }

    /// Creates a client like [`Client::new`], with other timeouts than the default ones.
    pub fn with_options(endpoints: impl ToEndpoints, options: Options) -> Result<Client, Error> {
        let endpoints = Endpoints::new(endpoints.to_endpoints(), options)?;
        Ok(Client { endpoints: Arc::new(endpoints), namespace: Namespace::default() })
    }

    /// Returns a client for which only the keys that begin with `prefix` exist: it puts the prefix before every key that it is
    /// given, in transactions, watches and locks, too, and takes it off those that it returns.
    pub fn namespace(&self, prefix: impl ToBytes) -> Client {
        let namespace = self.namespace.below(&prefix.into_bytes());
        Client { endpoints: self.endpoints.clone(), namespace }
    }

    /// Lists the endpoints as they were given.
    pub fn endpoints(&self) -> impl Iterator<Item = &str> {
        self.endpoints.names()
    }

    /// Reads one key, or the range that a [`Get`] describes.
    pub async fn get(&self, get: impl Into<Get>) -> Result<RangeResponse, Error> {
        let rpc = |channel, request| async move {
            KvClient::new(channel).max_decoding_message_size(usize::MAX).range(request).await
        };
        let mut request = get.into().request;
        self.namespace.enter(&mut request.key, &mut request.range_end);
        let mut answer = self.endpoints.call(Repeat::Safe, request, rpc).await?;
        self.namespace.leave(&mut answer.kvs);
        Ok(answer)
    }

    /// Writes a key.
    pub async fn put(&self, key: impl ToBytes, value: impl ToBytes) -> Result<PutResponse, Error> {
        self.put_with(Put::new(key, value)).await
    }

    /// Writes a key with the options of a [`Put`].
    pub async fn put_with(&self, put: Put) -> Result<PutResponse, Error> {
        let mut request = put.request;
        self.namespace.enter(&mut request.key, &mut Bytes::new());
        let rpc = |channel, request| async move {
            KvClient::new(channel).max_decoding_message_size(usize::MAX).put(request).await
        };
        let mut answer = self.endpoints.call(Repeat::Unsafe, request, rpc).await?;
        self.namespace.leave(&mut answer.prev_kv);
        Ok(answer)
    }

    /// Deletes one key, or the range that a [`Delete`] describes.
    pub async fn delete(&self, delete: impl Into<Delete>) -> Result<DeleteRangeResponse, Error> {
        let rpc = |channel, request| async move {
            KvClient::new(channel).max_decoding_message_size(usize::MAX).delete_range(request).await
        };
        let mut request = delete.into().request;
        self.namespace.enter(&mut request.key, &mut request.range_end);
        let mut answer = self.endpoints.call(Repeat::Unsafe, request, rpc).await?;
        self.namespace.leave(&mut answer.prev_kvs);
        Ok(answer)
    }

    /// Runs a transaction.
    pub async fn txn(&self, txn: Txn) -> Result<TxnResponse, Error> {
        let repeat = if txn.only_reads() { Repeat::Safe } else { Repeat::Unsafe };
        let rpc = |channel, request| async move {
            KvClient::new(channel).max_decoding_message_size(usize::MAX).txn(request).await
        };
        let mut request = txn.request;
        self.namespace.enter_txn(&mut request);
        let mut answer = self.endpoints.call(repeat, request, rpc).await?;
        self.namespace.leave_txn(&mut answer);
        Ok(answer)
    }

    /// Watches one key, or what a [`Watch`] describes: all changes after this call returned, unless it names a revision.
    ///
    /// Each watch takes a stream of the connection, of which a member allows 8192 at once, other requests included: a
    /// program that needs more watches makes more clients.
    pub async fn watch(&self, watch: impl Into<Watch>) -> Result<WatchStream, Error> {
        WatchStream::new(self.clone(), watch.into()).await
    }

    /// Takes a lock, or wins an election, and waits for as long as others have it: see [`Lock`].
    ///
    /// Fails with [`Error::LockLost`] if the lease expires before its turn comes. Dropping the future gives up its place in
    /// the queue, in the background: if the program ends at once, the place goes when its time-to-live is up.
    pub async fn lock(&self, lock: impl Into<Lock>) -> Result<LockGuard, Error> {
        LockGuard::acquire(self, lock.into()).await
    }

    /// Reads who has a lock or has won an election: the key of its owner, and the value that the owner gave it.
    pub async fn lock_owner(&self, name: impl ToBytes) -> Result<Option<KeyValue>, Error> {
        lock::owner(self, &name.into_bytes()).await
    }

    /// Compacts the history before `revision`; if `physical`, answers once the space is free.
    pub async fn compact(
        &self,
        revision: i64,
        physical: bool,
    ) -> Result<CompactionResponse, Error> {
        let request = CompactionRequest { revision, physical };
        let rpc = |channel, request| async move { KvClient::new(channel).compact(request).await };
        self.endpoints.call(Repeat::Unsafe, request, rpc).await
    }

    /// Grants a lease of so many seconds; the server raises a time that is too short. Keys that are put with it are deleted
    /// when nobody renews it for that time.
    pub async fn grant_lease(&self, ttl: i64) -> Result<LeaseGrantResponse, Error> {
        let request = LeaseGrantRequest { ttl, id: 0 };
        let rpc =
            |channel, request| async move { LeaseClient::new(channel).lease_grant(request).await };
        // If it is granted twice, the lease that nobody knows of expires.
        self.endpoints.call(Repeat::Safe, request, rpc).await
    }

    /// Grants a lease like [`Client::grant_lease`], and renews it in the background until the [`Lease`] is dropped.
    pub async fn keep_lease(&self, ttl: i64) -> Result<Lease, Error> {
        Lease::grant(self, ttl, OnDrop::Expire).await
    }

    /// Revokes a lease: it is gone, and so are its keys.
    pub async fn revoke_lease(&self, id: i64) -> Result<LeaseRevokeResponse, Error> {
        self.revoke(Repeat::Unsafe, id).await
    }

    /// Revokes a lease unless it is gone already.
    pub(crate) async fn end_lease(&self, id: i64) -> Result<(), Error> {
        match self.revoke(Repeat::Safe, id).await {
            Ok(_) | Err(Error::Refused { code: Code::NotFound, .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn revoke(&self, repeat: Repeat, id: i64) -> Result<LeaseRevokeResponse, Error> {
        let rpc =
            |channel, request| async move { LeaseClient::new(channel).lease_revoke(request).await };
        self.endpoints.call(repeat, LeaseRevokeRequest { id }, rpc).await
    }

    /// Renews a lease: it lives for its whole time again. That is 0 seconds if it does not exist any more.
    pub async fn renew_lease(&self, id: i64) -> Result<LeaseKeepAliveResponse, Error> {
        let rpc = |channel, request: Request<LeaseKeepAliveRequest>| async move {
            let requests = request.map(tokio_stream::once);
            let mut answers =
                LeaseClient::new(channel).lease_keep_alive(requests).await?.into_inner();
            let answer = answers.message().await?;
            answer.map(Response::new).ok_or_else(|| Status::unavailable("no answer"))
        };
        self.endpoints.call(Repeat::Safe, LeaseKeepAliveRequest { id }, rpc).await
    }

    /// Reads how many seconds a lease has left (-1 if it does not exist), and, if asked for, which keys it has.
    pub async fn lease_time_to_live(
        &self,
        id: i64,
        keys: bool,
    ) -> Result<LeaseTimeToLiveResponse, Error> {
        let request = LeaseTimeToLiveRequest { id, keys };
        let rpc = |channel, request| async move {
            let client = LeaseClient::new(channel).max_decoding_message_size(usize::MAX);
            { client }.lease_time_to_live(request).await
        };
        let mut answer = self.endpoints.call(Repeat::Safe, request, rpc).await?;
        answer.keys = answer.keys.iter().filter_map(|key| self.namespace.relative(key)).collect();
        Ok(answer)
    }

    /// Lists the leases that the member that answers knows.
    pub async fn leases(&self) -> Result<LeaseLeasesResponse, Error> {
        let rpc = |channel, request| async move {
            let client = LeaseClient::new(channel).max_decoding_message_size(usize::MAX);
            { client }.lease_leases(request).await
        };
        self.endpoints.call(Repeat::Safe, LeaseLeasesRequest {}, rpc).await
    }

    /// Reads the status of the member that answers. To ask a certain member, make a client with its
    /// endpoint alone.
    pub async fn status(&self) -> Result<StatusResponse, Error> {
        let rpc =
            |channel, request| async move { MaintenanceClient::new(channel).status(request).await };
        self.endpoints.call(Repeat::Safe, StatusRequest {}, rpc).await
    }

    /// Reads a hash of all keys and their history up to a revision (0: the current one) from the member that
    /// answers. Members that were compacted alike have the same.
    pub async fn hash_kv(&self, revision: i64) -> Result<HashKvResponse, Error> {
        let rpc = |channel, request| async move {
            MaintenanceClient::new(channel).hash_kv(request).await
        };
        self.endpoints.call(Repeat::Safe, HashKvRequest { revision }, rpc).await
    }

    /// Has the member that answers give back the space that compactions freed. An etcd serves nobody
    /// meanwhile; a member of Raft-KV has nothing to do.
    pub async fn defragment(&self) -> Result<(), Error> {
        let rpc = |channel, request| async move {
            MaintenanceClient::new(channel).defragment(request).await
        };
        self.endpoints.call(Repeat::Unsafe, DefragmentRequest {}, rpc).await.map(drop)
    }

    /// Lists the alarms that are active anywhere in the cluster.
    pub async fn alarms(&self) -> Result<Vec<AlarmMember>, Error> {
        let rpc =
            |channel, request| async move { MaintenanceClient::new(channel).alarm(request).await };
        let answer = self.endpoints.call(Repeat::Safe, AlarmRequest::default(), rpc).await?;
        Ok(answer.alarms)
    }

    /// Asks for gRPC's health check: whether the member that answers is serving.
    pub async fn serving(&self) -> Result<bool, Error> {
        let rpc = |channel, request| async move { HealthClient::new(channel).check(request).await };
        let answer = self.endpoints.call(Repeat::Safe, HealthCheckRequest::default(), rpc).await?;
        Ok(answer.status() == ServingStatus::Serving)
    }
}
