//! The calls at one member of the source.

use crate::error::Error;
use crate::host::{Connection, Host, Stream as _};
use bytes::Bytes;
use prost::Message;
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{self as pb, AlarmType};
use proto::follow::{FenceRequest, State, StatusRequest, StatusResponse};
use std::time::Duration;
use tokio::time::timeout;
use tonic::{Code, Status};

/// The time in which the source must respond. It includes an election there.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The reason why a standby is refused as a source.
pub(crate) const IS_STANDBY: &str = "it follows another cluster itself";

const RANGE: &str = "/etcdserverpb.KV/Range";
const ALARM: &str = "/etcdserverpb.Maintenance/Alarm";
const FOLLOW_STATUS: &str = "/raftkv.follow.v1.Follow/Status";

/// The program that the source runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// etcd. Its fence is a CORRUPT alarm.
    Etcd,
    /// Raft-KV.
    RaftKv,
    /// A release of Raft-KV without a fence. Its leases expire in spite of an alarm.
    OldRaftKv,
}

/// One member of the source.
pub struct Source<C> {
    /// The connection to it.
    pub connection: C,
    /// The program that it runs.
    pub kind: Kind,
    /// The id of its cluster.
    pub cluster: u64,
}

/// Returns a read that costs nothing, and whose header has the revision.
fn probe() -> pb::RangeRequest {
    pb::RangeRequest { key: "raft-kv/follow".into(), count_only: true, ..Default::default() }
}

impl<C: Connection> Source<C> {
    /// Connects to the first URL that responds, beginning with the one at `first`.
    ///
    /// # Errors
    /// The failure at each URL.
    pub async fn any<H: Host<Connection = C>>(host: &H, first: u64) -> Result<Source<C>, Error> {
        let (urls, mut failures) = (host.urls(), Vec::new());
        for url in urls.iter().cycle().skip(first as usize % urls.len().max(1)).take(urls.len()) {
            match Source::at(host, url).await {
                Ok(source) => return Ok(source),
                Err(error) => failures.push(error.to_string()),
            }
        }
        // In any order of the attempts, the same failures make the same obstacle.
        failures.sort();
        Err(Error::Obstacle(failures.join("; ")))
    }

    /// Connects to one URL, which must not lead to this cluster.
    pub(crate) async fn at<H: Host<Connection = C>>(
        host: &H,
        url: &str,
    ) -> Result<Source<C>, Error> {
        let identified = async {
            let connection = timeout(CALL_TIMEOUT, host.connect(url)).await.map_err(timed_out)?;
            let mut source = Source { connection: connection?, kind: Kind::RaftKv, cluster: 0 };
            source.identify(host.cluster_id()).await.map(|()| source)
        };
        identified.await.map_err(|it| Error::Obstacle(format!("{url}: {}", Error::of_source(it))))
    }

    async fn identify(&mut self, own_cluster: u64) -> Result<(), Status> {
        let status = implemented(self.call(FOLLOW_STATUS, StatusRequest::default()).await)?;
        if let Some(StatusResponse { cluster_id, state, .. }) = status {
            let is_primary = [State::Primary, State::Promoted, State::Fenced].map(i32::from);
            if cluster_id != own_cluster && !is_primary.contains(&state) {
                return Err(Status::failed_precondition(IS_STANDBY));
            }
            self.cluster = cluster_id;
        } else {
            let progress = self.call::<()>("/raftkv.members.v1.Members/Progress", ()).await;
            self.kind = implemented(progress)?.map_or(Kind::Etcd, |()| Kind::OldRaftKv);
            let response: pb::RangeResponse = self.call(RANGE, probe()).await?;
            self.cluster = response.header.unwrap_or_default().cluster_id;
        }
        if self.cluster == own_cluster || self.cluster == 0 {
            return Err(Status::failed_precondition(
                "it has this cluster's id; name the source's own port, and give the two clusters \
                 different values of --initial-cluster-token",
            ));
        }
        Ok(())
    }

    /// Fails unless this is the cluster that was followed so far, if any.
    ///
    /// # Errors
    /// An obstacle that names the action.
    pub fn require(&self, cluster: u64) -> Result<(), Error> {
        if cluster == 0 || self.cluster == cluster {
            return Ok(());
        }
        Err(Error::Obstacle(format!(
            "--follow leads to cluster {:x}, but the source is {cluster:x}; correct --follow, or \
             run `raft-kv follow resume` if that cluster has taken the source's place",
            self.cluster
        )))
    }

    pub(crate) async fn call<A: Message + Default>(
        &self,
        path: &'static str,
        request: impl Message,
    ) -> Result<A, Status> {
        let response = self.connection.call(path, request.encode_to_vec().into());
        decode(timeout(CALL_TIMEOUT, response).await.map_err(timed_out)??)
    }

    /// Returns the current revision. This member has then applied everything before the call.
    ///
    /// # Errors
    /// When the source does not confirm it.
    pub async fn revision(&self) -> Result<i64, Error> {
        let response: pb::RangeResponse =
            self.call(RANGE, probe()).await.map_err(Error::of_source)?;
        Ok(response.header.unwrap_or_default().revision)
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

    /// Returns whether a release that keeps no record of a raised revision cannot have written all
    /// revisions after `own`. Each needs an entry, and its restore begins a new log.
    pub(crate) async fn has_skipped(&self, own: i64) -> Result<bool, Error> {
        if self.kind != Kind::OldRaftKv {
            return Ok(false);
        }
        let status = self.call("/etcdserverpb.Maintenance/Status", ()).await;
        let pb::StatusResponse { header, raft_index, .. } = status.map_err(Error::of_source)?;
        let revisions = header.unwrap_or_default().revision.saturating_sub(own);
        Ok(u64::try_from(revisions).is_ok_and(|revisions| revisions > raft_index))
    }

    /// Reads keys; `None` if their revision is compacted.
    pub(crate) async fn range(
        &self,
        range: pb::RangeRequest,
    ) -> Result<Option<pb::RangeResponse>, Error> {
        match self.call(RANGE, pb::RangeRequest { serializable: true, ..range }).await {
            Err(status) if status.message().ends_with("has been compacted") => Ok(None),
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
            while let Some(piece) = watch.next().await? {
                let response: pb::WatchResponse = decode(piece.fields)?;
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
        self.call(FOLLOW_STATUS, StatusRequest::default()).await.map_err(Error::of_source)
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
            return Ok(self.follow_status().await?.fences);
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
            let list = self.call("/etcdserverpb.Cluster/MemberList", ()).await;
            let pb::MemberListResponse { members, .. } = list.map_err(Error::of_source)?;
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
        let done = if self.kind == Kind::RaftKv {
            let mut request = FenceRequest::default();
            (request.id, request.lifts) = (id, lifts);
            self.call::<()>("/raftkv.follow.v1.Follow/Fence", request).await
        } else {
            let action = if lifts { AlarmAction::Deactivate } else { AlarmAction::Activate }.into();
            let alarm = AlarmType::Corrupt.into();
            self.call::<()>(ALARM, pb::AlarmRequest { action, member_id: id, alarm }).await
        };
        done.map_err(Error::of_source)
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
