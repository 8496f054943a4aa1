//! The calls at one member of the source.

use crate::error::Error;
use crate::host::{Connection, Kind, Stream as _};
use crate::observed::{ancestry_of, is_standby, standby};
use bytes::Bytes;
use prost::Message;
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{self as pb, AlarmType};
use proto::follow::{FenceRequest, Mark, StatusRequest, StatusResponse};
use replica::Ancestry;
use std::time::Duration;
use tokio::time::timeout;
use tonic::{Code, Status};

/// The time in which the source must respond. It includes an election there.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(5);

const RANGE: &str = "/etcdserverpb.KV/Range";
const STATUS: &str = "/raftkv.follow.v1.Follow/Status";
const ALARM: &str = "/etcdserverpb.Maintenance/Alarm";

/// One member of the source.
pub struct Source<C> {
    /// The connection to it.
    pub connection: C,
    /// The program that it runs.
    pub kind: Kind,
    /// The id of its cluster.
    pub cluster: u64,
    /// Whether that cluster followed another when the connection began.
    pub(crate) is_standby: bool,
    /// The timeline that it had at that time; empty if it has no identity.
    pub(crate) ancestry: Ancestry,
}

/// Returns a read that costs nothing, and whose header has the revision.
pub(crate) fn probe() -> pb::RangeRequest {
    pb::RangeRequest { key: "raft-kv/follow".into(), count_only: true, ..Default::default() }
}

impl<C: Connection> Source<C> {
    pub(crate) async fn call<A: Message + Default>(
        &self,
        path: &'static str,
        request: impl Message,
    ) -> Result<A, Status> {
        let response = self.connection.call(path, request.encode_to_vec().into());
        decode(timeout(CALL_TIMEOUT, response).await.map_err(timed_out)??)
    }

    /// Returns the current revision.
    ///
    /// # Errors
    /// When the source does not confirm it.
    pub async fn revision(&self) -> Result<i64, Error> {
        Ok(self.header().await?.revision)
    }

    /// Returns the header of a linearizable read. The member that it names has then applied
    /// everything before the call.
    pub(crate) async fn header(&self) -> Result<pb::ResponseHeader, Error> {
        let response: pb::RangeResponse =
            self.call(RANGE, probe()).await.map_err(Error::of_source)?;
        Ok(response.header.unwrap_or_default())
    }

    /// Returns the current revision, which must not be before `own`: one that this cluster had
    /// copied before the call.
    pub(crate) async fn revision_from(&self, own: i64) -> Result<i64, Error> {
        let revision = self.revision().await?;
        if revision < own {
            return Err(Error::Difference(format!(
                "the source is at revision {revision}, before this cluster's {own}; it was restored"
            )));
        }
        Ok(revision)
    }

    /// Reads keys; `None` if their revision is compacted. The read is linearizable, because etcd's
    /// proxy caches the others, and the member that serves it may be behind.
    pub(crate) async fn range(
        &self,
        range: pb::RangeRequest,
    ) -> Result<Option<pb::RangeResponse>, Error> {
        match self.call(RANGE, range).await {
            Err(status) if status.message().ends_with(proto::texts::COMPACTED) => Ok(None),
            response => response.map(Some).map_err(Error::of_source),
        }
    }

    /// Watches all keys from a revision on.
    pub(crate) async fn watch(&self, start_revision: i64) -> Result<C::Stream, Error> {
        let (key, range_end) = (Bytes::from_static(b"\0"), Bytes::from_static(b"\0"));
        // Without `fragment`, which takes etcd quadratic time for a large revision.
        let create =
            pb::WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
        let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let opened =
            self.connection.open("/etcdserverpb.Watch/Watch", request.encode_to_vec().into(), true);
        timeout(CALL_TIMEOUT, opened).await.map_err(timed_out).flatten().map_err(Error::of_source)
    }

    /// Returns the compacted revision if it is above `known`. A compaction makes no event.
    pub(crate) async fn compacted_after(&self, known: i64) -> Result<Option<i64>, Error> {
        if self.range(pb::RangeRequest { revision: known.max(1), ..probe() }).await?.is_some() {
            return Ok(None);
        }
        let mut watch = self.watch(1).await?;
        let cancelled = async {
            while let Some(chunk) = watch.next().await? {
                let response: pb::WatchResponse = decode(chunk.fields)?;
                if response.canceled || response.compact_revision > 0 {
                    return Ok(Some(response.compact_revision).filter(|it| *it > known));
                }
            }
            Ok(None)
        };
        timeout(CALL_TIMEOUT, cancelled)
            .await
            .map_err(timed_out)
            .flatten()
            .map_err(Error::of_source)
    }

    /// Returns the auth revision, and whether authentication is enabled; `None` from etcd 3.4.
    pub(crate) async fn auth_version(&self) -> Result<Option<(u64, bool)>, Error> {
        let status = self.call::<pb::AuthStatusResponse>("/etcdserverpb.Auth/AuthStatus", ()).await;
        let status = implemented(status).map_err(Error::of_source)?;
        Ok(status.map(|status| (status.auth_revision.max(1), status.enabled)))
    }

    /// Returns the status of following at a Raft-KV.
    pub(crate) async fn follow_status(&self) -> Result<StatusResponse, Error> {
        self.status_call().await.map_err(Error::of_source)
    }

    pub(crate) async fn status_call(&self) -> Result<StatusResponse, Status> {
        self.call(STATUS, StatusRequest::default()).await
    }

    /// Returns a Raft-KV's committed index, its newest marks and its timeline.
    pub(crate) async fn marks(&self) -> Result<(u64, Vec<Mark>, Ancestry), Error> {
        let request = StatusRequest { with_marks: true };
        let status: StatusResponse = self.call(STATUS, request).await.map_err(Error::of_source)?;
        let ancestry = ancestry_of(&status);
        Ok((status.committed_index, status.marks, ancestry))
    }

    /// Returns the source's members.
    ///
    /// # Errors
    /// When the source does not respond.
    pub async fn members(&self) -> Result<Vec<pb::Member>, Error> {
        let list =
            self.call::<pb::MemberListResponse>("/etcdserverpb.Cluster/MemberList", ()).await;
        Ok(implemented(list).map_err(Error::of_source)?.unwrap_or_default().members)
    }

    /// Returns the active alarms, including etcd's fences.
    ///
    /// # Errors
    /// When the source does not respond.
    pub async fn alarms(&self) -> Result<Vec<pb::AlarmMember>, Error> {
        let response = self.call::<pb::AlarmResponse>(ALARM, pb::AlarmRequest::default()).await;
        Ok(response.map_err(Error::of_source)?.alarms)
    }

    /// Returns the ids of the fences.
    pub(crate) async fn fences(&self) -> Result<Vec<u64>, Error> {
        if self.kind == Kind::RaftKv {
            let status = self.follow_status().await?;
            // It may have become one since the connection began.
            return if is_standby(&status) { Err(standby()) } else { Ok(status.fences) };
        }
        let corrupt =
            self.alarms().await?.into_iter().filter(|it| it.alarm() == AlarmType::Corrupt);
        Ok(corrupt.map(|alarm| alarm.member_id).collect())
    }

    /// Returns the ids of the fences, without etcd's alarms about its own members.
    ///
    /// # Errors
    /// When the source does not respond.
    pub async fn followers_fences(&self) -> Result<Vec<u64>, Error> {
        let mut fences = self.fences().await?;
        if self.kind != Kind::RaftKv && !fences.is_empty() {
            let members = self.members().await?;
            fences.retain(|id| *id != 0 && members.iter().all(|member| member.id != *id));
        }
        Ok(fences)
    }

    /// Returns whether this member is known to report a watch's progress only after its pending events.
    pub async fn has_ordered_progress(&self) -> bool {
        let status = self.call::<pb::StatusResponse>("/etcdserverpb.Maintenance/Status", ()).await;
        let version = status.unwrap_or_default().version;
        let numbers: Vec<u32> = version.split(['.', '-']).map_while(|it| it.parse().ok()).collect();
        matches!(numbers[..], [3, 4, (31..)] | [3, 5, (13..)] | [3, (6..), _] | [(4..), _, _])
    }

    /// Makes the source refuse writes, or `lifts` that. After an error it may still happen.
    pub(crate) async fn fence(&self, id: u64, lifts: bool) -> Result<(), Error> {
        if self.kind == Kind::RaftKv {
            let mut request = FenceRequest::default();
            (request.id, request.lifts) = (id, lifts);
            return self.request_fence(request).await;
        }
        let action = if lifts { AlarmAction::Deactivate } else { AlarmAction::Activate }.into();
        let request = pb::AlarmRequest { action, member_id: id, alarm: AlarmType::Corrupt.into() };
        self.call(ALARM, request).await.map_err(Error::of_source)
    }

    /// Does the same at a Raft-KV.
    pub(crate) async fn request_fence(&self, request: FenceRequest) -> Result<(), Error> {
        self.call("/raftkv.follow.v1.Follow/Fence", request).await.map_err(Error::of_source)
    }
}

/// Turns the failure of a method that the source lacks into `None`.
pub(crate) fn implemented<T>(result: Result<T, Status>) -> Result<Option<T>, Status> {
    match result {
        Err(status) if status.code() == Code::Unimplemented => Ok(None),
        result => result.map(Some),
    }
}

pub(crate) fn decode<M: Message + Default>(bytes: Bytes) -> Result<M, Status> {
    M::decode(bytes).map_err(|error| Status::internal(format!("malformed response: {error}")))
}

pub(crate) fn timed_out(_: tokio::time::error::Elapsed) -> Status {
    Status::unavailable("timed out waiting for a response")
}
