//! One connection between two members: its settings, its pings, and why it ended.

use crate::base::limits::{
    PEER_CALLS_MAX, PEER_FRAME_BYTES, PEER_HANDSHAKE_TIMEOUT, PEER_HELD_BYTES_MAX,
    PEER_PING_INTERVAL, PEER_PING_TIMEOUT, PEER_UNSENT_BYTES_MAX, PEER_WINDOW_BYTES,
};
use crate::base::metrics::PeerMetrics;
use crate::base::os::tcp;
use crate::net::connections::socket::Socket;
use crate::net::dialer::{root_cause, within};
use crate::rpc::http2::KeepAlive;
use bytes::Bytes;
use coalescing_socket::Coalescing;
use futures_util::TryFutureExt;
use h2::PingPong;
use replica::WRITE_BYTES_MAX;
use std::task::{Context, Poll};

/// Why a stream ended that the peer closed.
pub const CLOSED: &str = "the peer closed the stream";
/// Why a stream ended whose peer is silent.
pub const SILENT: &str = "keepalive ping timed out";

/// The socket of a connection between members. It holds little back: what has left the queue of a peer cannot be
/// passed by anything more urgent.
pub type PeerSocket = Coalescing<Socket>;

/// Prepares a socket for such a connection.
pub fn peer_socket(socket: Socket) -> PeerSocket {
    // Without it urgent messages are slower behind long ones; nothing else depends on it.
    let _ = tcp::limit_unsent_bytes(&socket, PEER_UNSENT_BYTES_MAX);
    Coalescing::new(socket, PEER_HELD_BYTES_MAX)
}

/// Speaks HTTP/2 with a peer that dialled.
///
/// # Errors
/// Why that fails.
pub async fn accept(
    socket: PeerSocket,
) -> Result<h2::server::Connection<PeerSocket, Bytes>, String> {
    let connection = h2::server::Builder::new()
        .max_send_buffer_size(WRITE_BYTES_MAX)
        .initial_window_size(PEER_WINDOW_BYTES)
        .initial_connection_window_size(2 * PEER_WINDOW_BYTES)
        .max_frame_size(PEER_FRAME_BYTES)
        .max_concurrent_streams(PEER_CALLS_MAX)
        .handshake(socket);
    within(PEER_HANDSHAKE_TIMEOUT, connection.map_err(root_cause)).await
}

/// Speaks HTTP/2 with a peer that was dialled.
///
/// # Errors
/// Why that fails.
pub async fn open(
    socket: Socket,
) -> Result<(h2::client::SendRequest<Bytes>, h2::client::Connection<PeerSocket, Bytes>), String> {
    let connection = h2::client::Builder::new()
        .max_send_buffer_size(WRITE_BYTES_MAX)
        .initial_window_size(PEER_WINDOW_BYTES)
        .initial_connection_window_size(2 * PEER_WINDOW_BYTES)
        .max_frame_size(PEER_FRAME_BYTES)
        .handshake(peer_socket(socket));
    within(PEER_HANDSHAKE_TIMEOUT, connection.map_err(root_cause)).await
}

/// Pings a peer as long as its connection lives.
pub fn keep_alive(pings: Option<PingPong>) -> KeepAlive {
    KeepAlive::new(pings.expect("it is asked for once"), PEER_PING_INTERVAL, PEER_PING_TIMEOUT)
}

/// Pings a peer when that is due, and measures the round trips. Ready when a ping has timed out.
pub fn poll_silent(
    keep_alive: &mut KeepAlive,
    metrics: Option<&PeerMetrics>,
    context: &mut Context<'_>,
) -> Poll<()> {
    let silent = keep_alive.poll_timed_out(context);
    if let (Some(time), Some(metrics)) = (keep_alive.round_trip.take(), metrics) {
        metrics.round_trips.observe(time.as_secs_f64());
    }
    silent
}
