//! Whether the connections of a port use TLS.

use crate::base::limits::TLS_HANDSHAKE_TIMEOUT;
use crate::net::connections::socket::Socket;
use crate::net::tls::{Credentials, Protocols};
use std::sync::Arc;

/// The first byte of a TLS handshake, with which no HTTP request begins.
const HANDSHAKE_RECORD: u8 = 0x16;

/// The transport security of a port.
#[derive(Clone, Debug, Default)]
pub struct Security {
    /// The certificates, if the port has an `https` or `unixs` URL.
    pub tls: Option<Arc<Credentials>>,
    /// The versions of HTTP that it serves.
    pub protocols: Protocols,
    /// Whether it has an `http` URL for the same address too.
    pub is_tls_optional: bool,
}

impl Security {
    /// Completes the TLS handshake of a new connection, if it needs one. `None` if that fails.
    pub async fn open(self, socket: Socket) -> Option<Socket> {
        let Some(credentials) = self.tls else { return Some(socket) };
        if let (true, Socket::Tcp(stream)) = (self.is_tls_optional, &socket) {
            let mut first = [0];
            let peek = tokio::time::timeout(TLS_HANDSHAKE_TIMEOUT, stream.peek(&mut first));
            peek.await.ok()?.ok()?;
            if first != [HANDSHAKE_RECORD] {
                return Some(socket);
            }
        }
        // Boxed, so that the task of a plain connection does not carry this future's state.
        Box::pin(credentials.accept(socket, self.protocols)).await
    }
}

/// An accepted connection before its TLS handshake.
pub struct Incoming {
    /// The connection.
    pub socket: Socket,
    /// The security of its port.
    pub security: Security,
}

impl Incoming {
    /// Returns the connection once it is ready for requests. A failure has been logged.
    pub async fn open(self) -> Option<Socket> {
        self.security.open(self.socket).await
    }
}
