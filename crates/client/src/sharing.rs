//! Raft-KV's own calls for sharing a cluster: quotas of prefixes, rates of users, and the holders
//! of a member's budgets. etcd implements none of them.

use proto::sharing::sharing_client::SharingClient;
use proto::sharing::{
    Budget, HoldersRequest, Quota, QuotaListRequest, QuotaListResponse, QuotaRemoveRequest,
    QuotaSetRequest, Rates, RatesListRequest, RatesSetRequest, StoreLimits,
};

use crate::endpoints::Repeat;
use crate::{Client, Error, ToBytes};

impl Client {
    /// Adds the quota of a prefix or replaces both of its limits, and returns it with its usage. An
    /// empty prefix covers all keys of the namespace.
    pub async fn quota_set(&self, mut request: QuotaSetRequest) -> Result<Quota, Error> {
        let rpc =
            |channel, request| async move { SharingClient::new(channel).quota_set(request).await };
        request.prefix = self.namespace.full(&request.prefix);
        let response = self.endpoints.call(Repeat::Safe, request, rpc).await?;
        let mut quota = response.quota.unwrap_or_default();
        self.namespace.leave_names([&mut quota.prefix]);
        Ok(quota)
    }

    /// Removes the quota of exactly this prefix. Fails with the code `NotFound` if there is none.
    pub async fn quota_remove(&self, prefix: impl ToBytes) -> Result<(), Error> {
        let rpc = |channel, request| async move {
            SharingClient::new(channel).quota_remove(request).await
        };
        let mut request = QuotaRemoveRequest::default();
        request.prefix = self.namespace.full(&prefix.into_bytes());
        self.endpoints.call(Repeat::Unsafe, request, rpc).await.map(drop)
    }

    /// Lists the quotas of the prefixes that the user may read, ascending by prefix. In a
    /// namespace, the quota of a shorter prefix is not listed, although it limits the keys too.
    pub async fn quota_list(&self) -> Result<Vec<Quota>, Error> {
        let response = self.all_quotas().await?;
        let inside = |mut quota: Quota| {
            quota.prefix = self.namespace.relative(&quota.prefix)?;
            Some(quota)
        };
        Ok(response.quotas.into_iter().filter_map(inside).collect())
    }

    /// Returns the limits of a member's store; `None` while all its values must be in memory.
    pub async fn store_limits(&self) -> Result<Option<StoreLimits>, Error> {
        Ok(self.all_quotas().await?.store)
    }

    async fn all_quotas(&self) -> Result<QuotaListResponse, Error> {
        let rpc = |channel, request| async move {
            let client = SharingClient::new(channel).max_decoding_message_size(usize::MAX);
            { client }.quota_list(request).await
        };
        self.endpoints.call(Repeat::Safe, QuotaListRequest::default(), rpc).await
    }

    /// Replaces both rates of a user, which hold per second and member. 0 stands for no limit.
    pub async fn rates_set(&self, rates: Rates) -> Result<(), Error> {
        let rpc =
            |channel, request| async move { SharingClient::new(channel).rates_set(request).await };
        let mut request = RatesSetRequest::default();
        request.rates = Some(rates);
        self.endpoints.call(Repeat::Safe, request, rpc).await.map(drop)
    }

    /// Lists the users that have rates, ascending by name. A user without the role `root` receives
    /// only its own.
    pub async fn rates_list(&self) -> Result<Vec<Rates>, Error> {
        let rpc = |channel, request| async move {
            let client = SharingClient::new(channel).max_decoding_message_size(usize::MAX);
            { client }.rates_list(request).await
        };
        Ok(self.endpoints.call(Repeat::Safe, RatesListRequest::default(), rpc).await?.rates)
    }

    /// Returns the budgets that the responding member has in use, each with its largest holder.
    pub async fn holders(&self) -> Result<Vec<Budget>, Error> {
        let rpc =
            |channel, request| async move { SharingClient::new(channel).holders(request).await };
        Ok(self.endpoints.call(Repeat::Safe, HoldersRequest::default(), rpc).await?.budgets)
    }
}
