//! Raft-KV's own calls for upgrades. etcd implements none of them.

use proto::upgrade::{FinishRequest, StatusRequest, StatusResponse};

use crate::endpoints::Repeat;
use crate::{Client, Error};

impl Client {
    /// Returns the progress of an upgrade, as the responding member sees it.
    pub async fn upgrade_status(&self) -> Result<StatusResponse, Error> {
        let request = StatusRequest::default();
        self.endpoints.call(Repeat::Safe, "/raftkv.upgrade.v1.Upgrade/Status", request).await
    }

    /// Raises the feature level, after which no member can return to the previous release. Fails
    /// while a member runs an older release, or is not connected. Needs the role `root`.
    pub async fn finish_upgrade(&self) -> Result<StatusResponse, Error> {
        let request = FinishRequest::default();
        self.endpoints.call(Repeat::Safe, "/raftkv.upgrade.v1.Upgrade/Finish", request).await
    }
}
