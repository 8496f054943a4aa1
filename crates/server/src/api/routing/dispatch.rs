//! The dispatcher: assigns each client connection to a network thread, detects its protocol, and
//! passes its requests to gRPC or to plain HTTP.

use crate::api;
use crate::api::http::{http1, pages, serve_stream};
use crate::base::limits::{
    CLIENT_HANDSHAKE_TIMEOUT, CLIENT_HELD_BYTES_MAX, CLIENT_UNSENT_BYTES_MAX, CONNECTION_BYTES,
    DISTRUST_GRACE, FIRST_CALL_TIME, NEWCOMER_TIME, PEER_URLS_BYTES_MAX, REQUEST_SLACK_BYTES,
};
use crate::base::os::open_files::ConnectionPermit;
use crate::net::budget::ConnectionBudget;
use crate::net::budget::account::{Account, Priority};
use crate::net::budget::charge::Charge;
use crate::net::budget::shares::Resource;
use crate::net::connections::accept::LimitedListener;
use crate::net::connections::security::{Incoming, Security};
use crate::net::connections::socket::{DetachedSocket, Socket};
use crate::net::tls::Protocols;
use crate::node::handle::MemberHandle;
use crate::node::peers::OtherCalls;
use crate::node::peers::member_key::UNPROVED;
use crate::node::peers::pieces::{FETCH_PIECES, PieceServer};
use crate::rpc::call::Client;
use crate::rpc::grpc;
use crate::rpc::http2::{self, ConnectionLimits};
use bytes::Bytes;
use coalescing_socket::Coalescing;
use futures_util::FutureExt as _;
use h2::RecvStream;
use h2::server::SendResponse;
use http::{Request, Response};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};
use tokio::sync::watch;
use tonic::Status;
use tracing::debug;

/// A connection on its way to its network thread, with its file and its memory.
pub type AcceptedSocket =
    (DetachedSocket, Security, Arc<ConnectionBudget>, (ConnectionPermit, Charge));

/// Accepts connections for ever, and hands them to the network threads in turn.
pub async fn accept(
    listener: LimitedListener,
    service: Arc<MemberHandle>,
    threads: Vec<UnboundedSender<AcceptedSocket>>,
) {
    let shared = &service.resources;
    let has_memory =
        || shared.shares.admit_connection(service.published.load().cluster.auth.is_enabled());
    for thread in threads.iter().cycle() {
        let (Incoming { socket, security }, from, permit) = listener.next_if(has_memory).await;
        let budget = ConnectionBudget::new(Arc::clone(shared), from.0);
        let charge = Charge::new(&budget, Resource::Connections, CONNECTION_BYTES);
        budget.account.set_before_response(true);
        if let Ok(socket) = socket.detach() {
            let _ = thread.send((socket, security, budget, (permit, charge)));
        }
    }
}

/// Serves the connections that this thread is handed, until `stop` turns true.
pub async fn serve(
    service: Arc<MemberHandle>,
    accepted: UnboundedReceiver<AcceptedSocket>,
    stop: watch::Receiver<bool>,
) {
    for_each_until_stop(accepted, stop.clone(), |(socket, security, budget, permit)| {
        if let Ok(socket) = socket.attach() {
            let (service, stop) = (Arc::clone(&service), stop.clone());
            let handshakes = security.tls.as_ref().map(|it| it.thread.clone());
            let account = Arc::clone(&budget.account);
            account.time_share().spawn(Arc::clone(&account).count_first_turns(handshakes));
            let (protocols, of_calls) = (security.protocols, Arc::clone(&budget));
            let served = account.within_share(Box::pin(async move {
                let Some(socket) = secure(&of_calls.account, socket, security).await else {
                    return;
                };
                // The socket itself fails only reads, and a connection may make none.
                let cutoff = socket.distrusted().then(|()| tokio::time::sleep(DISTRUST_GRACE));
                let client = Client::of(&socket);
                let registration = service.connections.register(&client, &of_calls.account);
                tokio::select! {
                    () = connection(&service, (socket, client, protocols), of_calls, stop) => {}
                    () = registration.closed() => {}
                    () = cutoff => {}
                }
            }));
            // Outside the share, so that a revoked connection frees its memory at once.
            tasks::spawn(async move {
                tokio::select! {
                    never = budget.account.expect_first_call() => match never {},
                    () = budget.account.revocation(Resource::Connections, Priority::Normal) => {}
                    () = served => {}
                }
                budget.close();
                drop(permit);
            });
        }
    })
    .await;
}

/// Completes the TLS handshake of a connection, if it needs one. `None` if that fails.
///
/// A handshake that has begun is spared like a pending call, because its round trips can take a
/// distant or busy client longer than [`NEWCOMER_TIME`].
async fn secure(account: &Account, socket: Socket, security: Security) -> Option<Socket> {
    if security.tls.is_none() {
        return Some(socket);
    }
    if tokio::time::timeout(NEWCOMER_TIME, socket.readable()).await.is_ok() {
        account.spare_for(FIRST_CALL_TIME);
    }
    let socket = security.open(socket).await;
    account.spare_for(NEWCOMER_TIME);
    socket
}

/// Handles each accepted connection, and returns only when `stop` turns true. The listeners close
/// earlier, and open connections must be served during the leadership transfer in between.
async fn for_each_until_stop<T>(
    mut accepted: UnboundedReceiver<T>,
    mut stop: watch::Receiver<bool>,
    handle: impl Fn(T),
) {
    loop {
        tokio::select! {
            Some(socket) = accepted.recv() => handle(socket),
            _ = stop.wait_for(|stop| *stop) => return,
        }
    }
}

/// Returns the server for the requests on the peer port that open no stream between members.
pub fn peer_port_calls(service: &Arc<MemberHandle>) -> OtherCalls {
    let server = grpc::Server {
        service: Arc::clone(service),
        route: api::routing::peer_port::route,
        message_bytes_max: 2 * PEER_URLS_BYTES_MAX,
        budget: ConnectionBudget::new(Arc::clone(&service.resources), None),
    };
    let setup = &service.setup;
    let pieces = PieceServer::new(setup.dir.files.clone(), setup.cluster.identity());
    let (service, judge) = (Arc::clone(service), Arc::clone(service));
    OtherCalls {
        admits: Box::new(move |client, request| {
            api::routing::peer_port::admits(&judge, client, request)
        }),
        http2: Box::new(move |client, request, mut respond| match request.uri().path() {
            FETCH_PIECES
                if api::routing::peer_port::admits(&server.service, client, &request).is_none() =>
            {
                grpc::refuse(&mut respond, &Status::permission_denied(UNPROVED));
            }
            FETCH_PIECES => {
                let state = server.service.published.load();
                let running = Some((replica::voter_status(&state), state.view.clone()));
                tasks::spawn(Arc::clone(&pieces).answer(running, request, respond));
            }
            path if pages::is_on_peer_port(path) => {
                let (head, body) =
                    pages::respond_on_peer_port(&server.service, &request).into_parts();
                let stream = respond.send_response(Response::from_parts(head, ()), false);
                let _ = stream.and_then(|mut stream| stream.send_data(body, true));
            }
            _ => server.serve(client, request, respond),
        }),
        http1: Box::new(move |socket| {
            Box::pin(http1::serve_peer_pages(Arc::clone(&service), socket))
        }),
    }
}

async fn connection(
    service: &Arc<MemberHandle>,
    (socket, client, protocols): (Socket, Arc<Client>, Protocols),
    budget: Arc<ConnectionBudget>,
    mut stop: watch::Receiver<bool>,
) {
    let distrusted = socket.distrusted();
    // With authentication a login may follow, which must not depend on the share of the certificate.
    if let Some(name) = &client.common_name
        && !service.published.load().cluster.auth.is_enabled()
        && !budget.account.identify(name)
    {
        return debug!(%client, "closing a connection beyond the share of its certificate");
    }
    // Not every socket and system has this option.
    let _ = crate::base::os::tcp::limit_unsent_bytes(&socket, CLIENT_UNSENT_BYTES_MAX);
    let mut socket =
        Coalescing::new(socket, CLIENT_HELD_BYTES_MAX).yielding_after(CLIENT_HELD_BYTES_MAX);
    let detected = tokio::time::timeout(CLIENT_HANDSHAKE_TIMEOUT, socket.announces_http2());
    let is_http2 = match detected.await {
        Ok(Ok(true)) if protocols == Protocols::Http1 => {
            return debug!("closing an HTTP/2 connection to --listen-client-http-urls");
        }
        Ok(Ok(is_http2)) => is_http2,
        Ok(Err(error)) => {
            return debug!(%error, "client connection closed before its first request");
        }
        Err(_) => return debug!("closing a client connection that sent nothing"),
    };
    if is_http2 && !is_to_be_served(service, &mut socket, stop.clone()).await {
        return;
    }
    let (limits, is_distrusted) = (connection_limits(service), AtomicBool::new(false));
    let server = Arc::new(grpc::Server {
        route: api::route,
        message_bytes_max: service.config.request_bytes_max + REQUEST_SLACK_BYTES,
        budget,
        service: Arc::clone(service),
    });
    let stop = async {
        tokio::select! {
            _ = stop.wait_for(|stop| *stop) => {}
            () = distrusted => is_distrusted.store(true, Ordering::Relaxed),
            () = server.budget.account.closing.notified() => {}
        }
    };
    if is_http2 {
        // HTTP/2 itself takes new requests until the client has acknowledged the shutdown.
        let serve_request = |request, mut respond: SendResponse<Bytes>| {
            if is_distrusted.load(Ordering::Relaxed) {
                return respond.send_reset(h2::Reason::REFUSED_STREAM);
            }
            serve_request(&server, &client, request, respond);
        };
        http2::serve(socket, limits, stop, &server.budget, serve_request).await;
    } else {
        http1::serve_client(&server, &client, socket, stop).await;
    }
}

/// Waits until the member is ready and protected, or the client makes a call. Returns false if the
/// connection or the member ends before.
///
/// A client that balances, as etcd's own does, waits for the server's first frame and uses its other endpoints meanwhile.
/// Once it has that frame it sends its share of the writes here, and does not repeat those that are refused.
async fn is_to_be_served(
    service: &MemberHandle,
    socket: &mut Coalescing<Socket>,
    mut stop: watch::Receiver<bool>,
) -> bool {
    let serves = async {
        service.lifecycle.until_ready().await;
        // The client of a sole member has no other endpoint, and needs the refusal with its remedy.
        if service.published.load().known_members.all.len() > 1 {
            service.until_protected().await;
        }
    };
    tokio::select! {
        biased;
        () = serves => true,
        begun = http2::begins_request(socket) => begun.is_ok(),
        _ = stop.wait_for(|stop| *stop) => false,
    }
}

fn connection_limits(MemberHandle { config, setup, .. }: &MemberHandle) -> ConnectionLimits {
    ConnectionLimits {
        streams_max: config.streams_max.min(setup.memory().streams_max()),
        keepalive_interval: config.keepalive_interval,
        keepalive_timeout: config.keepalive_timeout,
    }
}

/// Serves one request of HTTP/2.
fn serve_request(
    server: &Arc<grpc::Server<MemberHandle>>,
    client: &Arc<Client>,
    request: Request<RecvStream>,
    respond: SendResponse<Bytes>,
) {
    if grpc::is_call(request.headers()) {
        return server.serve(client, request, respond);
    }
    let served = serve_stream(Arc::clone(server), Arc::clone(client), request, respond);
    tasks::spawn(Arc::clone(&server.budget.account).within_share(Box::pin(served.map(drop))));
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn thread_keeps_serving_between_closing_the_listeners_and_the_stop() {
        let (listener, accepted) = tokio::sync::mpsc::unbounded_channel::<()>();
        let (stop, stopped) = watch::channel(false);
        let mut serving = std::pin::pin!(for_each_until_stop(accepted, stopped, drop));
        drop(listener);
        assert!(serving.as_mut().now_or_never().is_none());
        stop.send_replace(true);
        assert!(serving.now_or_never().is_some());
    }
}
