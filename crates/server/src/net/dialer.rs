//! Opens connections to peers.

use crate::base::limits::{PEER_CONNECT_TIMEOUT, PEER_HANDSHAKE_TIMEOUT, TLS_HANDSHAKE_TIMEOUT};
use crate::base::os::tcp;
use crate::base::urls::Url;
use crate::net::connections::resolver;
use crate::net::connections::socket::Socket;
use crate::net::last_answers::LastAnswers;
use crate::net::tls::Credentials;
use futures_util::TryFutureExt as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpStream, UnixStream};

/// Dials peers, with TLS if their URL asks for it.
#[derive(Clone, Debug, Default)]
pub struct Dialer {
    /// This member's peer certificates, if it has any.
    pub tls: Option<Arc<Credentials>>,
    /// The name that peer certificates must have instead of the dialled host.
    pub server_name: Option<String>,
    resolved: LastAnswers<Vec<SocketAddr>>,
}

impl Dialer {
    /// Connects to the first address of a URL that accepts the connection.
    ///
    /// # Errors
    /// The failure at the last address.
    pub async fn dial(&self, url: &Url) -> Result<Socket, String> {
        self.secure(open(url, self.look_up(url).await?).await?, url).await
    }

    /// Connects to one address of a URL.
    ///
    /// # Errors
    /// Why the connection or its handshake failed.
    pub async fn dial_address(&self, url: &Url, address: SocketAddr) -> Result<Socket, String> {
        self.secure(connect(address).await?, url).await
    }

    /// Looks up the addresses of a URL; none for a Unix socket. Only the first call for a URL waits
    /// for a slow name server.
    ///
    /// # Errors
    /// Why no address is known.
    pub async fn look_up(&self, url: &Url) -> Result<Vec<SocketAddr>, String> {
        if url.socket_path().is_some() {
            return Ok(Vec::new());
        }
        let url = url.clone();
        self.resolved.get(url.to_string(), async move { resolver::look_up(&url).await }).await
    }

    /// Completes the TLS handshake, if the URL asks for one.
    ///
    /// # Errors
    /// Why it failed.
    pub async fn secure(&self, socket: Socket, url: &Url) -> Result<Socket, String> {
        match &self.tls {
            _ if !url.is_tls() => Ok(socket),
            Some(credentials) => {
                let name = self.server_name.as_deref().unwrap_or(url.certificate_name());
                credentials.connect(socket, name).await
            }
            None => Err("it uses TLS, and this member has no --peer-cert-file".to_owned()),
        }
    }
}

/// Opens a connection to a URL's Unix socket, or to the first of its `addresses` that accepts it.
///
/// # Errors
/// The failure at the last address.
pub async fn open(url: &Url, addresses: Vec<SocketAddr>) -> Result<Socket, String> {
    if let Some(path) = url.socket_path() {
        return UnixStream::connect(path).await.map(Socket::Unix).map_err(root_cause);
    }
    let mut socket = Err(String::new());
    for address in addresses {
        socket = connect(address).await;
        if socket.is_ok() {
            break;
        }
    }
    socket
}

/// Returns the time in which a running peer responds on a new connection. With TLS, the peer may
/// first look up the names in this member's certificate.
pub fn response_timeout(url: &Url) -> Duration {
    if url.is_tls() { TLS_HANDSHAKE_TIMEOUT } else { PEER_HANDSHAKE_TIMEOUT }
}

async fn connect(address: SocketAddr) -> Result<Socket, String> {
    let stream = TcpStream::connect(address).map_err(root_cause);
    let stream = within(PEER_CONNECT_TIMEOUT, stream).await?;
    stream.set_nodelay(true).and_then(|()| tcp::keep_alive(&stream)).map_err(root_cause)?;
    Ok(Socket::Tcp(stream))
}

/// Waits for a result no longer than `timeout`.
///
/// # Errors
/// The result's, or that the peer does not answer.
pub async fn within<T>(
    timeout: Duration,
    result: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    tokio::time::timeout(timeout, result)
        .await
        .unwrap_or_else(|_| Err("timed out waiting for a response".to_owned()))
}

/// Returns the text of the innermost error: what the system said.
pub fn root_cause(error: impl std::error::Error) -> String {
    let mut cause: &dyn std::error::Error = &error;
    while let Some(deeper) = cause.source() {
        cause = deeper;
    }
    cause.to_string()
}
