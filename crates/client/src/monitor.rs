//! Raft-KV's own calls for observing a member. etcd implements none of them.

use proto::monitor::LogLevelRequest;
use proto::monitor::monitor_client::MonitorClient;

use crate::endpoints::Repeat;
use crate::{Client, Error};

impl Client {
    /// Returns the level of the responding member's log, after changing it to `level` if that is
    /// given: `debug`, `info`, `warn` or `error`. The change holds until the member restarts.
    pub async fn log_level(&self, level: Option<&str>) -> Result<String, Error> {
        let request = LogLevelRequest { level: level.unwrap_or_default().to_owned() };
        let rpc =
            |channel, request| async move { MonitorClient::new(channel).log_level(request).await };
        Ok(self.endpoints.call(Repeat::Safe, request, rpc).await?.level)
    }
}
