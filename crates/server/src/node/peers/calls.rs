//! Unary calls at other members. They are rare, so each has a connection of its own.

use crate::base::limits::PEER_CONNECT_TIMEOUT;
use crate::base::urls::Url;
use crate::net::addresses::PeerAddresses;
use crate::net::connections::socket::Socket;
use crate::net::dialer::{Dialer, open, root_cause, within};
use crate::node::peers::connection::CLOSED;
use futures_util::future::select_ok;
use hyper_util::rt::TokioIo;
use proto::members::cluster_health_client::ClusterHealthClient;
use proto::members::members_client::MembersClient;
use proto::members::{HealthReport, HealthRequest, ProgressRequest, ProgressResponse};
use replica::Member;
use std::future::{Ready, ready};
use std::io;
use std::task::{Context, Poll};
use std::time::Duration;
use tonic::Status;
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
    let socket = open(url, dialer.look_up(url).await?).await?;
    within(timeout, greet(dialer, url, socket)).await
}

/// Does the same on an open connection, without a timeout.
///
/// # Errors
/// Why it does not answer.
pub async fn greet(
    dialer: &Dialer,
    url: &Url,
    socket: Socket,
) -> Result<(MembersClient<Channel>, ProgressResponse), String> {
    let mut client = MembersClient::new(channel(dialer.secure(socket, url).await?).await?);
    let progress = client.progress(ProgressRequest {}).await;
    Ok((client, progress.map_err(|status| status.message().to_owned())?.into_inner()))
}

async fn channel(socket: Socket) -> Result<Channel, String> {
    let endpoint = Endpoint::from_static("http://peer");
    endpoint.connect_with_connector(Connected(Some(socket))).await.map_err(root_cause)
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

/// Includes the lookup in the timeout, because an operator waits for the status of all members.
pub async fn progress_at(dialer: &Dialer, url: &Url) -> Option<ProgressResponse> {
    // A TLS handshake takes up to two more round trips.
    let timeout = if url.is_tls() { 2 * PEER_CONNECT_TIMEOUT } else { PEER_CONNECT_TIMEOUT };
    within(timeout, connect(dialer, url, timeout)).await.ok().map(|(_, progress)| progress)
}

/// Requests the report of the member at a URL, without a timeout. A peer port needs no login.
///
/// # Errors
/// Why it has supplied none.
pub async fn health_at(dialer: &Dialer, url: &Url) -> Result<HealthReport, String> {
    let mut client = ClusterHealthClient::new(channel(dialer.dial(url).await?).await?);
    let report = client.report(HealthRequest::default()).await;
    Ok(report.map_err(|status| status.message().to_owned())?.into_inner())
}

/// Makes a call at all URLs of a member. The call yields the responding member's id and the response.
///
/// # Errors
/// Why the member has not responded in time.
pub async fn call_member<T, F: Future<Output = Result<(u64, T), Status>>>(
    member: &Member,
    addresses: &PeerAddresses,
    timeout: Duration,
    call: impl Fn(Channel) -> F,
) -> Result<T, String> {
    let (mut calls, call) = (Vec::new(), &call);
    for url in addresses.of(member) {
        calls.push(Box::pin(async move {
            match call(channel(addresses.dialer.dial(&url).await?).await?).await {
                Ok((id, response)) if id == member.id.0 => Ok(response),
                Ok(_) => Err(format!("another member responds at {url}")),
                Err(status) => Err(status.message().to_owned()),
            }
        }));
    }
    if calls.is_empty() {
        return Err("it has no peer URL".to_owned());
    }
    match tokio::time::timeout(timeout, select_ok(calls)).await {
        Ok(result) => result.map(|(response, _)| response),
        Err(_) => Err("timed out waiting for a response".to_owned()),
    }
}
