//! Calls of the service `raftkv.members.v1.Members` at other members. They are rare, so each has a connection of its own.

use crate::config::cluster::peer_urls;
use crate::config::urls::Url;
use crate::limits::PEER_CONNECT_TIMEOUT;
use crate::peers::connection::within;
use futures_util::future::select_ok;
use proto::members::members_client::MembersClient;
use proto::members::{ProgressRequest, ProgressResponse};
use raft_kv_client::Options;
use raft_kv_client::transport::Endpoint;
use replica::Member;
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
pub async fn progress_of(member: &Member) -> Option<ProgressResponse> {
    let (id, urls) = (member.id.0, peer_urls(member));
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
