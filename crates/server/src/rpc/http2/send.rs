//! Sending on a stream of HTTP/2 as fast as the other end takes it.

use bytes::Bytes;
use h2::{Reason, SendStream};
use std::future::poll_fn;
use std::task::{Context, Poll, ready};

/// Sends bytes in pieces that the other end has room for.
///
/// # Errors
/// When the stream or the connection has ended.
pub async fn send(stream: &mut SendStream<Bytes>, mut bytes: Bytes) -> Result<(), h2::Error> {
    poll_fn(|context| poll_send(stream, &mut bytes, context)).await
}

/// Sends what is left of `bytes`. Ready when nothing is left.
///
/// # Errors
/// When the stream or the connection has ended.
pub fn poll_send(
    stream: &mut SendStream<Bytes>,
    bytes: &mut Bytes,
    context: &mut Context<'_>,
) -> Poll<Result<(), h2::Error>> {
    while !bytes.is_empty() {
        stream.reserve_capacity(bytes.len());
        let room = stream.capacity().min(bytes.len());
        if room > 0 {
            stream.send_data(bytes.split_to(room), false)?;
        } else {
            ready!(poll_more_room(stream, context))?;
        }
    }
    Poll::Ready(Ok(()))
}

/// Waits until so many bytes can be sent at once, and all that was sent before has left the stream's
/// buffer, if that is no larger.
///
/// # Errors
/// When the stream or the connection has ended.
pub async fn wait_for_room(stream: &mut SendStream<Bytes>, bytes: usize) -> Result<(), h2::Error> {
    poll_fn(|context| poll_room(stream, bytes, context)).await
}

/// Does as [`wait_for_room`], for one poll.
///
/// # Errors
/// When the stream or the connection has ended.
pub fn poll_room(
    stream: &mut SendStream<Bytes>,
    bytes: usize,
    context: &mut Context<'_>,
) -> Poll<Result<(), h2::Error>> {
    stream.reserve_capacity(bytes);
    while stream.capacity() < bytes {
        ready!(poll_more_room(stream, context))?;
    }
    Poll::Ready(Ok(()))
}

fn poll_more_room(
    stream: &mut SendStream<Bytes>,
    context: &mut Context<'_>,
) -> Poll<Result<(), h2::Error>> {
    match ready!(stream.poll_capacity(context)) {
        Some(room) => Poll::Ready(room.map(drop)),
        None => Poll::Ready(Err(Reason::CANCEL.into())),
    }
}
