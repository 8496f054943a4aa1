//! An encrypted connection.

use crate::net::connections::socket::{DetachedSocket, Socket};
use crate::net::tls::failures::describe_io;
use crate::net::tls::server_names::Hellos;
use bytes::Bytes;
use cert_path::Certificate;
use rustls::pki_types::CertificateDer;
use std::fmt;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;
use tokio_rustls::TlsStream;

/// Bytes that one system call reads. The TLS library would read 4 KiB at a time.
const READ_BYTES: usize = 32 << 10;

/// The carrier of the records: a socket that can be taken out, to move it to another runtime.
pub(super) struct Records {
    socket: Option<Socket>,
    /// Bytes that were read ahead. An idle connection has no buffer.
    ahead: Bytes,
    /// Set while the other end may send a hello.
    hellos: Option<Hellos>,
}

impl Records {
    pub(super) fn new(socket: Socket) -> Records {
        Records { socket: Some(socket), ahead: Bytes::new(), hellos: None }
    }

    /// Wraps a connection that the other end has opened.
    pub(super) fn accepted(socket: Socket) -> Records {
        Records { hellos: Some(Hellos::default()), ..Records::new(socket) }
    }

    fn socket(self: Pin<&mut Self>) -> Pin<&mut Socket> {
        Pin::new(self.get_mut().socket.as_mut().expect("a detached socket is not polled"))
    }
}

/// A connection after its handshake.
pub struct TlsSocket {
    stream: TlsStream<Records>,
    /// The other end's certificate, if it was verified.
    pub certificate: Option<Certificate>,
    /// Turns true when new files no longer accept that certificate.
    distrust: watch::Receiver<bool>,
    /// Ready when the connection must end because of that; `None` from then on.
    cutoff: Option<Pin<Box<dyn Future<Output = ()> + Send + Sync>>>,
}

impl TlsSocket {
    /// Wraps a stream, which fails `grace` after `distrust` has turned true.
    pub(super) fn new(
        stream: TlsStream<Records>,
        certificate: Option<Certificate>,
        (distrust, grace): (watch::Receiver<bool>, Duration),
    ) -> TlsSocket {
        let mut socket = TlsSocket { stream, certificate, distrust, cutoff: None };
        let distrusted = socket.distrusted();
        socket.cutoff = Some(Box::pin(async move {
            distrusted.await;
            tokio::time::sleep(grace).await;
        }));
        socket
    }

    /// Returns the chain of the other end's certificate; empty unless it was verified.
    pub fn chain(&self) -> &[CertificateDer<'static>] {
        let chain = self.stream.get_ref().1.peer_certificates();
        chain.filter(|_| self.certificate.is_some()).unwrap_or_default()
    }

    /// Returns a future that is ready when the other end's certificate is no longer accepted.
    pub fn distrusted(&self) -> impl Future<Output = ()> + use<> {
        let mut distrust = self.distrust.clone();
        async move {
            if distrust.wait_for(|is_distrusted| *is_distrusted).await.is_err() {
                std::future::pending().await
            }
        }
    }

    /// Sends the records that a write has left behind. The next write waits for that, so that the
    /// library holds no more than one write for a client that does not read.
    fn poll_earlier_records(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.stream.get_ref().1.wants_write() {
            true => Pin::new(&mut self.stream).poll_flush(context),
            false => Poll::Ready(Ok(())),
        }
    }

    /// Returns the socket that carries the records.
    pub fn carrier(&self) -> &Socket {
        self.stream.get_ref().0.socket.as_ref().expect("a detached socket is not used")
    }

    /// Takes the carrier from its runtime. Nothing else may be called until it is attached again.
    ///
    /// # Errors
    /// When the system refuses.
    pub fn detach(&mut self) -> io::Result<DetachedSocket> {
        self.stream.get_mut().0.socket.take().expect("it is detached once").detach()
    }

    /// Gives the carrier to the current runtime.
    ///
    /// # Errors
    /// When the system refuses.
    pub fn attach(&mut self, carrier: DetachedSocket) -> io::Result<()> {
        self.stream.get_mut().0.socket = Some(carrier.attach()?);
        Ok(())
    }
}

impl fmt::Debug for TlsSocket {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("TlsSocket").field(&self.certificate).finish()
    }
}

impl AsyncRead for TlsSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.cutoff.as_mut().is_none_or(|cutoff| cutoff.as_mut().poll(context).is_ready()) {
            self.cutoff = None;
            return Poll::Ready(Err(io::Error::other("its certificate is no longer accepted")));
        }
        // A write may leave records behind, and a coalescing connection reads instead of flushing.
        if let Poll::Ready(Err(error)) = self.poll_earlier_records(context) {
            return Poll::Ready(Err(error));
        }
        Poll::Ready(match ready!(Pin::new(&mut self.stream).poll_read(context, buffer)) {
            // Many clients close without a notice. HTTP's own framing shows a truncation.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
            read => read.map_err(|error| io::Error::new(error.kind(), describe_io(&error))),
        })
    }
}

impl AsyncWrite for TlsSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_earlier_records(context))?;
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_earlier_records(context))?;
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl AsyncRead for Records {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.ahead.is_empty() {
            let mut space = [std::mem::MaybeUninit::uninit(); READ_BYTES];
            let mut read = ReadBuf::uninit(&mut space);
            ready!(self.as_mut().socket().poll_read(context, &mut read))?;
            if let Some(hellos) = self.hellos.take().filter(|_| !read.filled().is_empty()) {
                let (bytes, hellos) = hellos.filter(read.filled());
                (self.ahead, self.hellos) = (bytes.into(), hellos);
                continue;
            }
            let (now, later) = read.filled().split_at(read.filled().len().min(buffer.remaining()));
            buffer.put_slice(now);
            self.ahead = Bytes::copy_from_slice(later);
            return Poll::Ready(Ok(()));
        }
        if self.ahead.len() <= buffer.remaining() {
            buffer.put_slice(&std::mem::take(&mut self.ahead));
        } else {
            buffer.put_slice(&self.ahead.split_to(buffer.remaining()));
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Records {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.socket().poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.socket().poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket().poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket().poll_shutdown(context)
    }
}
