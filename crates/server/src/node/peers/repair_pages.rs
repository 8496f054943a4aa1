//! The pages of a member that cannot start until it has repaired its data directory.

use crate::base::limits::CLIENT_HANDSHAKE_TIMEOUT;
use crate::net::connections::accept::LimitedListener;
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;

/// The reason that such a member gives for refusing a request.
pub const REPAIRING: &str = "the member is repairing its data directory; see its log";

/// Passes the liveness check and fails every other request. A supervisor must not restart the
/// member, because its peers may need its pieces.
pub async fn serve_port(listener: LimitedListener) {
    loop {
        let (incoming, _, permit) = listener.next().await;
        let mut builder = http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(CLIENT_HANDSHAKE_TIMEOUT);
        builder.half_close(true);
        tokio::spawn(async move {
            let socket = TokioIo::new(incoming.open().await?);
            Some((builder.serve_connection(socket, service_fn(page)).await, permit))
        });
    }
}

async fn page(request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
    let (status, text) = match request.uri().path() {
        "/livez" | "/livez/serializable_read" => (StatusCode::OK, "ok"),
        _ => (StatusCode::SERVICE_UNAVAILABLE, REPAIRING),
    };
    let mut response = Response::new(Full::from(format!("{text}\n")));
    *response.status_mut() = status;
    Ok(response)
}
