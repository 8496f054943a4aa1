//! Notices that an HTTP/1 client has closed its connection while its call is in flight.
//!
//! A watch or a wait for a lock must not outlive its client. The HTTP library can look for the end
//! of the input, but not while it holds unread bytes, and then it would also cancel the requests
//! of probes, which close their half of the connection and still expect a response.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The bytes that are read in one step, and after which reading ahead pauses.
const AHEAD_BYTES: usize = 4 << 10;

/// The most bytes that the HTTP library gets at once. It doubles its buffer whenever a read fills
/// it, and an idle connection keeps that buffer.
const READ_BYTES_MAX: usize = (16 << 10) - 1;

/// A socket that the HTTP library reads, and that its connection's task can read ahead.
/// Only that task locks it.
pub struct ReadAhead<S>(Arc<Mutex<Input<S>>>);

struct Input<S> {
    socket: S,
    ahead: Vec<u8>,
}

impl<S> ReadAhead<S> {
    /// Returns two handles of a socket.
    pub fn pair(socket: S) -> [ReadAhead<S>; 2] {
        let input = Arc::new(Mutex::new(Input { socket, ahead: Vec::new() }));
        [ReadAhead(Arc::clone(&input)), ReadAhead(input)]
    }

    fn lock(&self) -> MutexGuard<'_, Input<S>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<S: AsyncRead + Unpin> ReadAhead<S> {
    /// Ready when the input has ended or failed. Bytes before that are kept for the other handle.
    pub fn poll_ended(&self, context: &mut Context<'_>) -> Poll<()> {
        let Input { socket, ahead } = &mut *self.lock();
        if ahead.len() >= AHEAD_BYTES {
            return Poll::Pending;
        }
        let mut space = [std::mem::MaybeUninit::uninit(); AHEAD_BYTES];
        let mut buffer = ReadBuf::uninit(&mut space);
        let read = ready!(Pin::new(socket).poll_read(context, &mut buffer));
        if read.is_err() || buffer.filled().is_empty() {
            return Poll::Ready(());
        }
        ahead.extend_from_slice(buffer.filled());
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ReadAhead<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Input { socket, ahead } = &mut *self.lock();
        if ahead.is_empty() {
            let mut part =
                ReadBuf::new(buffer.initialize_unfilled_to(buffer.remaining().min(READ_BYTES_MAX)));
            ready!(Pin::new(socket).poll_read(context, &mut part))?;
            let len = part.filled().len();
            buffer.advance(len);
            return Poll::Ready(Ok(()));
        }
        buffer.put_slice(ahead.drain(..ahead.len().min(buffer.remaining())).as_slice());
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ReadAhead<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.lock().socket).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.lock().socket).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.lock().socket.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.lock().socket).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.lock().socket).poll_shutdown(context)
    }
}
