//! Calls of the service `raftkv.members.v1.Members` at other members. They are rare, so each has a connection of its own.

use crate::config::PeerAddresses;
use crate::config::urls::Url;
use crate::limits::PEER_CONNECT_TIMEOUT;
use crate::peers::connection::within;
use futures_util::future::{join_all, select_ok};
use proto::members::members_client::MembersClient;
use proto::members::{ProgressRequest, ProgressResponse};
use raft::NodeId;
use raft_kv_client::Options;
use raft_kv_client::transport::Endpoint;
use replica::Member;
use std::collections::BTreeSet;
use std::time::Duration;
use tonic::transport::Channel;

/// Connects to a member, and asks how far it has come: one that has only bound its port never answers.
///
/// # Errors
/// Why it does not answer in time.
pub async fn connect(
    url: &Url,
    timeout: Duration,
) -> Result<(MembersClient<Channel>, ProgressResponse), String> {
    within(timeout, async {
        let endpoint =
            Endpoint::new(&url.to_string(), &Options::default().connect_timeout(timeout));
        let channel = endpoint.map_err(|error| error.to_string())?.connect().await;
        let mut client = MembersClient::new(channel.map_err(|error| error.message().to_owned())?);
        let progress = client.progress(ProgressRequest {}).await;
        Ok((client, progress.map_err(|status| status.message().to_owned())?.into_inner()))
    })
    .await
}

/// Asks a member at all of its URLs how far it has come; `None` if it does not answer.
pub async fn progress_of(member: &Member, addresses: &PeerAddresses) -> Option<ProgressResponse> {
    let (id, urls) = (member.id.0, addresses.of(member));
    let ask = |url| {
        Box::pin(async move {
            let (_, progress) = connect(&url, PEER_CONNECT_TIMEOUT).await.map_err(drop)?;
            if progress.member_id == id { Ok(progress) } else { Err(()) }
        })
    };
    if urls.is_empty() {
        return None;
    }
    select_ok(urls.into_iter().map(ask)).await.ok().map(|(progress, _)| progress)
}

/// Returns one of `members` that is running, and its URL. Each member is looked for at the
/// addresses of all of them, because they may have exchanged addresses.
pub async fn find_running(members: &[&Member], addresses: &PeerAddresses) -> Option<(NodeId, Url)> {
    let urls: BTreeSet<Url> = members.iter().flat_map(|member| addresses.of(member)).collect();
    let found = join_all(urls.into_iter().map(async |url| Some((member_at(&url).await?, url))));
    found.await.into_iter().flatten().find(|(id, _)| members.iter().any(|member| member.id == *id))
}

/// Returns the id of the member that responds at a URL.
pub async fn member_at(url: &Url) -> Option<NodeId> {
    let (_, progress) = connect(url, PEER_CONNECT_TIMEOUT).await.ok()?;
    Some(NodeId(progress.member_id))
}
