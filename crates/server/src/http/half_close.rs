//! Decides for each request whether the end of an HTTP/1 client's input cancels it.
//!
//! A probe may close its half of the connection after its request for a page, and still expects the
//! response. But for a gateway call, that end is the only sign that the client is gone, and a watch
//! or a wait for a lock must not outlive its client. The HTTP library has only one setting for both.

use futures_util::task::AtomicWaker;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The state that a socket shares with its requests.
#[derive(Default)]
pub struct EndOfInput {
    is_hidden: AtomicBool,
    reader: AtomicWaker,
}

impl EndOfInput {
    /// Hides the end of the input from now until `work` is done.
    pub fn hidden_during<F: Future>(self: Arc<Self>, work: F) -> impl Future<Output = F::Output> {
        self.is_hidden.store(true, Ordering::Relaxed);
        async move {
            let result = work.await;
            self.is_hidden.store(false, Ordering::Relaxed);
            self.reader.wake();
            result
        }
    }
}

/// A socket that can hide the end of its input.
pub struct HalfClosable<S>(pub S, pub Arc<EndOfInput>);

impl<S: AsyncRead + Unpin> AsyncRead for HalfClosable<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let result = ready!(Pin::new(&mut self.0).poll_read(context, buffer));
        if buffer.filled().len() == before && self.1.is_hidden.load(Ordering::Relaxed) {
            self.1.reader.register(context.waker());
            return Poll::Pending;
        }
        Poll::Ready(result)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for HalfClosable<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
