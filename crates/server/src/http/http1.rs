//! HTTP/1 connections, which serve pages only.

use crate::api::ApiService;
use crate::connections::accept::LimitedListener;
use crate::http::pages;
use crate::limits::CLIENT_HANDSHAKE_TIMEOUT;
use http::Request;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tracing::debug;

/// Serves HTTP pages, and nothing else, on a port of its own.
pub async fn serve_port(
    listener: LimitedListener,
    service: Arc<ApiService>,
    stop: watch::Receiver<bool>,
) {
    loop {
        let (incoming, _, permit) = listener.next().await;
        let (service, stop) = (Arc::clone(&service), stop.clone());
        tokio::spawn(async move {
            if let Some(socket) = incoming.open().await {
                serve(service, socket, stop).await;
            }
            drop(permit);
        });
    }
}

/// Serves HTTP pages until the connection ends, or until the member stops: then a request under way is
/// finished and no other accepted.
pub async fn serve(
    service: Arc<ApiService>,
    socket: impl AsyncRead + AsyncWrite + Unpin + 'static,
    mut stop: watch::Receiver<bool>,
) {
    let service = service_fn(move |request: Request<Incoming>| {
        let service = Arc::clone(&service);
        async move {
            let page = pages::answer(&service, &request).await;
            Ok::<_, Infallible>(page.map(Full::new))
        }
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(CLIENT_HANDSHAKE_TIMEOUT);
    // A client may close its half of the connection after its request, and is answered all the same.
    builder.half_close(true);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(socket), service));
    let ended = tokio::select! {
        ended = connection.as_mut() => Some(ended),
        () = async { let _ = stop.wait_for(|stop| *stop).await; } => None,
    };
    let ended = match ended {
        Some(ended) => ended,
        None => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        debug!(%error, "client connection failed");
    }
}
