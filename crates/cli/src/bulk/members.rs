//! Sends a request to each member, for facts that differ between members.

use std::collections::BTreeSet;
use std::time::Duration;

use raft_kv_client::{Client, Error};
use tokio::task::JoinSet;

use crate::session::Session;

/// The delay that an unreachable member causes.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the responses of the endpoints and of the members' advertised URLs, without the errors.
pub(crate) async fn call_each<T, F>(
    session: &Session,
    client: &Client,
    request: impl Fn(Client) -> F,
) -> Vec<T>
where
    T: Send + 'static,
    F: Future<Output = Result<T, Error>> + Send + 'static,
{
    let members = client.member_list(false).await.unwrap_or_default().members;
    let mut calls = JoinSet::new();
    calls.spawn(request(client.clone()));
    // A sole member often advertises localhost, where this machine may run another cluster.
    if members.len() > 1 {
        let advertised = members.iter().flat_map(|member| &member.client_urls);
        let urls: BTreeSet<_> = advertised.chain(&session.endpoints).collect();
        let clients =
            urls.iter().flat_map(|url| session.client_of_with_timeout(url, MEMBER_TIMEOUT));
        calls.extend(clients.map(request));
    }
    calls.join_all().await.into_iter().flatten().collect()
}
