//! A TLS session that the server is known to have accepted.
//!
//! In TLS 1.3 the client's handshake completes before the server has checked the client
//! certificate. A rejection would then break the first request, and leave the outcome of a write
//! unknown. So the HTTP/2 preface is sent early, and the server's response to it, either SETTINGS
//! or an alert, is awaited as part of connecting.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use rustls::ProtocolVersion;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::time::{Instant, timeout};
use tokio_rustls::client::TlsStream;

/// The first bytes of every HTTP/2 connection.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// A TLS stream for HTTP/2.
#[derive(Debug)]
pub(crate) struct Session<S> {
    stream: TlsStream<S>,
    /// The part of the preface that has been sent, and that the caller has yet to write.
    sent_early: &'static [u8],
}

impl<S: AsyncRead + AsyncWrite + Unpin> Session<S> {
    /// Waits for the server's verdict on the handshake.
    pub(super) async fn confirm(mut stream: TlsStream<S>, deadline: Instant) -> io::Result<Self> {
        let (_, connection) = stream.get_ref();
        if connection.protocol_version() != Some(ProtocolVersion::TLSv1_3)
            || connection.alpn_protocol() != Some(b"h2")
        {
            return Ok(Session { stream, sent_early: &[] });
        }
        let sent = async {
            stream.write_all(PREFACE).await?;
            stream.flush().await
        };
        // If the server has closed the connection, its alert is more precise than a write error.
        let sent = sent.await;
        // A server may also wait for the client's SETTINGS, so silence is not a failure.
        let limit = deadline.saturating_duration_since(Instant::now()) / 2;
        if let Ok(received) = timeout(limit, stream.fill_buf()).await
            && received?.is_empty()
        {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        sent.map(|()| Session { stream, sent_early: PREFACE })
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Session<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Session<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.sent_early.is_empty() {
            return Pin::new(&mut self.stream).poll_write(context, bytes);
        }
        let len = bytes.len().min(self.sent_early.len());
        let Some(rest) = self.sent_early.strip_prefix(&bytes[..len]) else {
            return Poll::Ready(Err(io::Error::other(
                "the stream must begin with the HTTP/2 preface",
            )));
        };
        self.sent_early = rest;
        Poll::Ready(Ok(len))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match slices.iter().find(|slice| !slice.is_empty()) {
            Some(first) if !self.sent_early.is_empty() => self.poll_write(context, first),
            _ => Pin::new(&mut self.stream).poll_write_vectored(context, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
