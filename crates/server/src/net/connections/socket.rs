//! The connections of a member, whatever carries their bytes.

use crate::net::tls::{Certificate, TlsSocket};
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd};
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, UnixStream};

/// A connection, served by the runtime on which it was made.
#[derive(Debug)]
pub enum Socket {
    /// Over the network.
    Tcp(TcpStream),
    /// From or to a process on this machine.
    Unix(UnixStream),
    /// Encrypted, over one of the others.
    Tls(Box<TlsSocket>),
}

/// A connection on its way to another runtime.
#[derive(Debug)]
pub enum DetachedSocket {
    /// Over the network.
    Tcp(std::net::TcpStream),
    /// From or to a process on this machine.
    Unix(std::os::unix::net::UnixStream),
    /// Encrypted, with its carrier taken out.
    Tls(Box<TlsSocket>, Box<DetachedSocket>),
}

impl Socket {
    /// Returns the remote address; `None` for a Unix socket, or if the connection has already closed.
    pub fn remote_address(&self) -> Option<SocketAddr> {
        match self {
            Socket::Tcp(stream) => stream.peer_addr().ok().map(canonical),
            Socket::Unix(_) => None,
            Socket::Tls(stream) => stream.carrier().remote_address(),
        }
    }

    /// Returns the other end's certificate, if one was verified.
    pub fn certificate(&self) -> Option<&Certificate> {
        let Socket::Tls(stream) = self else { return None };
        stream.certificate.as_ref()
    }

    /// Returns a future that is ready when that certificate is no longer accepted.
    pub fn distrusted(&self) -> impl Future<Output = ()> + use<> {
        let distrusted = if let Socket::Tls(tls) = self { Some(tls.distrusted()) } else { None };
        async {
            match distrusted {
                Some(distrusted) => distrusted.await,
                None => std::future::pending().await,
            }
        }
    }

    /// Waits until the other end has sent bytes, or the connection has ended.
    pub async fn readable(&self) {
        let _ = match self {
            Socket::Tcp(stream) => stream.readable().await,
            Socket::Unix(stream) => stream.readable().await,
            // The other end has sent a handshake.
            Socket::Tls(_) => Ok(()),
        };
    }

    /// Takes the connection from its runtime.
    ///
    /// # Errors
    /// When the system refuses.
    pub fn detach(self) -> io::Result<DetachedSocket> {
        match self {
            Socket::Tcp(stream) => stream.into_std().map(DetachedSocket::Tcp),
            Socket::Unix(stream) => stream.into_std().map(DetachedSocket::Unix),
            Socket::Tls(mut stream) => {
                let carrier = Box::new(stream.detach()?);
                Ok(DetachedSocket::Tls(stream, carrier))
            }
        }
    }
}

impl DetachedSocket {
    /// Gives the connection to the current runtime.
    ///
    /// # Errors
    /// When the system refuses.
    pub fn attach(self) -> io::Result<Socket> {
        match self {
            DetachedSocket::Tcp(stream) => TcpStream::from_std(stream).map(Socket::Tcp),
            DetachedSocket::Unix(stream) => UnixStream::from_std(stream).map(Socket::Unix),
            DetachedSocket::Tls(mut stream, carrier) => {
                stream.attach(*carrier).map(|()| Socket::Tls(stream))
            }
        }
    }
}

/// Returns an IPv4 address as such, also if a dual-stack listener reports it as an IPv6 address.
pub fn canonical(address: SocketAddr) -> SocketAddr {
    match address.ip().to_canonical() {
        ip if ip.is_ipv4() => SocketAddr::new(ip, address.port()),
        _ => address,
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            Socket::Tcp(stream) => stream.as_fd(),
            Socket::Unix(stream) => stream.as_fd(),
            Socket::Tls(stream) => stream.carrier().as_fd(),
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Socket::Tcp(stream) => Pin::new(stream).poll_read(context, buffer),
            Socket::Unix(stream) => Pin::new(stream).poll_read(context, buffer),
            Socket::Tls(stream) => Pin::new(stream).poll_read(context, buffer),
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Socket::Tcp(stream) => Pin::new(stream).poll_write(context, bytes),
            Socket::Unix(stream) => Pin::new(stream).poll_write(context, bytes),
            Socket::Tls(stream) => Pin::new(stream).poll_write(context, bytes),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Socket::Tcp(stream) => Pin::new(stream).poll_write_vectored(context, slices),
            Socket::Unix(stream) => Pin::new(stream).poll_write_vectored(context, slices),
            Socket::Tls(stream) => Pin::new(stream).poll_write_vectored(context, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Socket::Tcp(stream) => Pin::new(stream).poll_flush(context),
            Socket::Unix(stream) => Pin::new(stream).poll_flush(context),
            Socket::Tls(stream) => Pin::new(stream).poll_flush(context),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Socket::Tcp(stream) => Pin::new(stream).poll_shutdown(context),
            Socket::Unix(stream) => Pin::new(stream).poll_shutdown(context),
            Socket::Tls(stream) => Pin::new(stream).poll_shutdown(context),
        }
    }
}
