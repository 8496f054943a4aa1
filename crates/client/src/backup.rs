//! Calls about continuous backup, and about the past by time. etcd does not implement them.

use proto::backup::backup_client::BackupClient;
use proto::backup::{RevisionAtRequest, RevisionAtResponse, StatusRequest, StatusResponse};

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

    /// Returns the revision that the store had when a second of Unix time began, for
    /// [`Get::revision`](crate::Get::revision). It may be compacted. etcd does not implement this
    /// call.
    pub async fn revision_at(&self, second: u64) -> Result<RevisionAtResponse, Error> {
        let rpc =
            |channel, request| async move { BackupClient::new(channel).revision_at(request).await };
        self.endpoints.call(Repeat::Safe, RevisionAtRequest { second }, rpc).await
    }
}
