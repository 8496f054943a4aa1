//! Calls of the service `raftkv.members.v1.Members` at other members. They are rare, so each has a connection of its own.

use crate::base::limits::PEER_CONNECT_TIMEOUT;
use crate::base::urls::Url;
use crate::net::addresses::PeerAddresses;
use crate::net::connections::socket::Socket;
use crate::net::dialer::{Dialer, connect_to_any, root_cause, within};
use crate::node::peers::connection::CLOSED;
use futures_util::future::{join_all, select_ok};
use hyper_util::rt::TokioIo;
use proto::members::members_client::MembersClient;
use proto::members::{ProgressRequest, ProgressResponse};
use raft::NodeId;
use replica::Member;
use std::collections::BTreeSet;
use std::future::{Ready, ready};
use std::io;
use std::task::{Context, Poll};
use std::time::Duration;
use tonic::codegen::Service;
use tonic::transport::{Channel, Endpoint, Uri};

/// Connects to a member, and asks how far it has come: one that has only bound its port never answers.
///
/// # Errors
/// Why it does not answer in time.
pub async fn connect(
    dialer: &Dialer,
    url: &Url,
    timeout: Duration,
) -> Result<(MembersClient<Channel>, ProgressResponse), String> {
    within(timeout, async {
        let connected = Connected(Some(dialer.dial(url).await?));
        let channel = Endpoint::from_static("http://peer").connect_with_connector(connected).await;
        let mut client = MembersClient::new(channel.map_err(root_cause)?);
        let progress = client.progress(ProgressRequest {}).await;
        Ok((client, progress.map_err(|status| status.message().to_owned())?.into_inner()))
    })
    .await
}

/// Gives gRPC's channel a connection that is already open, once.
struct Connected(Option<Socket>);

impl Service<Uri> for Connected {
    type Response = TokioIo<Socket>;
    type Error = io::Error;
    type Future = Ready<io::Result<TokioIo<Socket>>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        ready(self.0.take().map(TokioIo::new).ok_or_else(|| io::Error::other(CLOSED)))
    }
}

/// Asks a member at all of its URLs how far it has come; `None` if it does not answer.
pub async fn progress_of(member: &Member, addresses: &PeerAddresses) -> Option<ProgressResponse> {
    let (id, urls) = (member.id.0, addresses.of(member));
    let ask = |url| {
        Box::pin(async move {
            let progress = progress_at(&addresses.dialer, &url).await.ok_or(())?;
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
    let ask = async |url| Some((member_at(&addresses.dialer, &url).await?, url));
    let found = join_all(urls.into_iter().map(ask));
    found.await.into_iter().flatten().find(|(id, _)| members.iter().any(|member| member.id == *id))
}

/// Returns one of `members` whose TLS port is open but does not tell its id, and that URL. Without
/// the right certificates, such a member cannot be told from a running one.
pub async fn find_unidentified(
    members: &[&Member],
    addresses: &PeerAddresses,
) -> Option<(NodeId, Url)> {
    let urls = members.iter().flat_map(|it| addresses.of(it).into_iter().map(|url| (it.id, url)));
    let ask = async |(id, url): (NodeId, Url)| {
        connect_to_any(&url).await.ok()?;
        member_at(&addresses.dialer, &url).await.is_none().then_some((id, url))
    };
    join_all(urls.filter(|(_, url)| url.is_tls()).map(ask)).await.into_iter().flatten().next()
}

/// Returns the id of the member that responds at a URL.
pub async fn member_at(dialer: &Dialer, url: &Url) -> Option<NodeId> {
    progress_at(dialer, url).await.map(|progress| NodeId(progress.member_id))
}

async fn progress_at(dialer: &Dialer, url: &Url) -> Option<ProgressResponse> {
    // A TLS handshake takes up to two more round trips.
    let timeout = if url.is_tls() { 2 * PEER_CONNECT_TIMEOUT } else { PEER_CONNECT_TIMEOUT };
    connect(dialer, url, timeout).await.ok().map(|(_, progress)| progress)
}
