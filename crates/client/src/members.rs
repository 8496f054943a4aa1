//! Calls that list and change the members of a cluster.

use proto::etcdserverpb as pb;
use proto::etcdserverpb::cluster_client::ClusterClient;
use proto::etcdserverpb::downgrade_request::DowngradeAction;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::members::cluster_health_client::ClusterHealthClient;
use proto::members::members_client::MembersClient;
use proto::members::{HealthReport, HealthRequest, StatusRequest, StatusResponse};

use crate::endpoints::Repeat;
use crate::{Client, Error};

impl Client {
    /// Lists the members of the cluster. Unless `linearizable` is set, the list is the responding
    /// member's local view and may be stale.
    pub async fn member_list(&self, linearizable: bool) -> Result<pb::MemberListResponse, Error> {
        let rpc = |channel, request| async move {
            ClusterClient::new(channel).member_list(request).await
        };
        self.endpoints.call(Repeat::Safe, pb::MemberListRequest { linearizable }, rpc).await
    }

    /// Adds a member, which must be started afterwards. A learner replicates data but does not
    /// vote.
    pub async fn member_add(
        &self,
        peer_urls: Vec<String>,
        is_learner: bool,
    ) -> Result<pb::MemberAddResponse, Error> {
        let rpc =
            |channel, request| async move { ClusterClient::new(channel).member_add(request).await };
        self.endpoints
            .call(Repeat::Unsafe, pb::MemberAddRequest { peer_urls, is_learner }, rpc)
            .await
    }

    /// Removes a member. It is safe to stop once this call succeeds.
    pub async fn member_remove(&self, id: u64) -> Result<pb::MemberRemoveResponse, Error> {
        let rpc = |channel, request| async move {
            ClusterClient::new(channel).member_remove(request).await
        };
        self.endpoints.call(Repeat::Unsafe, pb::MemberRemoveRequest { id }, rpc).await
    }

    /// Changes a member's peer URLs.
    pub async fn member_update(
        &self,
        id: u64,
        peer_urls: Vec<String>,
    ) -> Result<pb::MemberUpdateResponse, Error> {
        let rpc = |channel, request| async move {
            ClusterClient::new(channel).member_update(request).await
        };
        self.endpoints.call(Repeat::Unsafe, pb::MemberUpdateRequest { id, peer_urls }, rpc).await
    }

    /// Promotes a learner that has caught up to a voter.
    pub async fn member_promote(&self, id: u64) -> Result<pb::MemberPromoteResponse, Error> {
        let rpc = |channel, request| async move {
            ClusterClient::new(channel).member_promote(request).await
        };
        self.endpoints.call(Repeat::Unsafe, pb::MemberPromoteRequest { id }, rpc).await
    }

    /// Returns each member's state and replication lag. etcd does not implement this call.
    pub async fn member_status(&self) -> Result<StatusResponse, Error> {
        let rpc =
            |channel, request| async move { MembersClient::new(channel).status(request).await };
        self.endpoints.call(Repeat::Safe, StatusRequest {}, rpc).await
    }

    /// Returns the responding member's verdict on each member and on the cluster. With `verify`, it
    /// first commits a test entry, and also says which members can be stopped. etcd does not
    /// implement this call.
    pub async fn cluster_health(&self, verify: bool) -> Result<HealthReport, Error> {
        let rpc = |channel, request| async move {
            ClusterHealthClient::new(channel).report(request).await
        };
        let mut request = HealthRequest::default();
        request.verify = verify;
        self.endpoints.call(Repeat::Safe, request, rpc).await
    }

    /// Transfers leadership to a voter. The request must reach the leader, so use a client that has
    /// only the leader's endpoint.
    pub async fn move_leader(&self, target_id: u64) -> Result<pb::MoveLeaderResponse, Error> {
        let rpc = |channel, request| async move {
            MaintenanceClient::new(channel).move_leader(request).await
        };
        self.endpoints.call(Repeat::Unsafe, pb::MoveLeaderRequest { target_id }, rpc).await
    }

    /// Validates, enables or cancels the downgrade of an etcd cluster to `version`, such as `3.6`.
    /// Raft-KV refuses every version.
    pub async fn downgrade(
        &self,
        action: DowngradeAction,
        version: &str,
    ) -> Result<pb::DowngradeResponse, Error> {
        let rpc = |channel, request| async move {
            MaintenanceClient::new(channel).downgrade(request).await
        };
        let repeat =
            if action == DowngradeAction::Validate { Repeat::Safe } else { Repeat::Unsafe };
        let request = pb::DowngradeRequest { action: action.into(), version: version.to_owned() };
        self.endpoints.call(repeat, request, rpc).await
    }
}
