//! Calls about continuous backup, and about the past by time. etcd does not implement them.

use proto::backup::archive_client::ArchiveClient;
use proto::backup::backup_client::BackupClient;
use proto::backup::{
    CoverageRequest, CoverageResponse, RevisionAtRequest, RevisionAtResponse, StatusRequest,
    StatusResponse, TakeBaseRequest, TakeBaseResponse,
};

use crate::endpoints::Repeat;
use crate::{Client, Error};

impl Client {
    /// Returns the state of continuous backup at the responding member. Only the leader uploads.
    /// etcd does not implement this call.
    pub async fn backup_status(&self) -> Result<StatusResponse, Error> {
        let rpc =
            |channel, request| async move { BackupClient::new(channel).status(request).await };
        self.endpoints.call(Repeat::Safe, StatusRequest {}, rpc).await
    }

    /// Returns the responding member's backup status and, from the leader, the states that can be
    /// restored. etcd does not implement this call.
    pub async fn backup_coverage(&self) -> Result<CoverageResponse, Error> {
        let rpc =
            |channel, request| async move { ArchiveClient::new(channel).coverage(request).await };
        self.endpoints.call(Repeat::Safe, CoverageRequest::default(), rpc).await
    }

    /// Asks the responding member, which must be the leader, to upload a full base. Pass 0, and then
    /// the response's ticket until it names the base. etcd does not implement this call.
    pub async fn take_backup_base(&self, ticket: u64) -> Result<TakeBaseResponse, Error> {
        let rpc =
            |channel, request| async move { ArchiveClient::new(channel).take_base(request).await };
        let mut request = TakeBaseRequest::default();
        request.ticket = ticket;
        self.endpoints.call(Repeat::Safe, request, rpc).await
    }

    /// Returns the revision that the store had when a second of Unix time began, for
    /// [`Get::revision`](crate::Get::revision). It may be compacted. etcd does not implement this
    /// call.
    pub async fn revision_at(&self, second: u64) -> Result<RevisionAtResponse, Error> {
        let rpc =
            |channel, request| async move { BackupClient::new(channel).revision_at(request).await };
        self.endpoints.call(Repeat::Safe, RevisionAtRequest { second }, rpc).await
    }
}
