//! All ports and sockets on which a member listens: bound before anything on disk is touched, closed before
//! it stops.

use crate::config::Config;
use crate::config::urls::Url;
use crate::connections::accept::AcceptedSocket;
use crate::connections::security::Security;
use crate::connections::socket::Socket;
use crate::limits::ACCEPT_BACKOFF;
use crate::os;
use crate::os::open_files::{ConnectionKind, FileBudget};
use crate::process::start_error::StartError;
use crate::tls::{Credentials, Protocols};
use std::io;
use std::net::TcpListener;
use std::os::unix::fs::FileTypeExt as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::mpsc::UnboundedSender;
use tracing::warn;

/// All listeners of a member.
pub struct Listeners {
    /// Ports for other members.
    pub peers: Vec<Port>,
    /// Ports for clients.
    pub clients: Vec<Port>,
    /// Unix sockets for clients on this machine.
    pub sockets: Vec<ClientSocket>,
    /// Ports for HTTP pages that are served even before clients are.
    pub early_pages: Vec<Port>,
}

impl Listeners {
    /// Binds all ports and sockets of the configuration.
    ///
    /// # Errors
    /// The first URL on which the member cannot listen.
    pub fn bind(config: &Config) -> Result<Listeners, StartError> {
        let (clients, tls) = (&config.listen_client_urls, config.client_tls.as_ref());
        let (sockets, clients): (Vec<&Url>, Vec<&Url>) =
            clients.iter().partition(|url| url.socket_path().is_some());
        let for_peers = (config.addresses.dialer.tls.as_ref(), Protocols::Both);
        let (for_clients, for_pages) = ((tls, Protocols::Both), (tls, Protocols::Http1));
        let peers = bind(&config.listen_peer_urls, "listen-peer-urls", for_peers, Port::bind)?;
        let mut clients = bind(clients, "listen-client-urls", for_clients, Port::bind)?;
        let http_urls = &config.listen_http_urls;
        clients.extend(bind(http_urls, "listen-client-http-urls", for_pages, Port::bind)?);
        Ok(Listeners {
            peers,
            clients,
            sockets: bind(sockets, "listen-client-urls", for_clients, ClientSocket::bind)?,
            early_pages: bind(
                &config.listen_metrics_urls,
                "listen-metrics-urls",
                for_pages,
                Port::bind,
            )?,
        })
    }
}

fn bind<'a, T>(
    urls: impl IntoIterator<Item = &'a Url>,
    flag: &'static str,
    (credentials, protocols): (Option<&Arc<Credentials>>, Protocols),
    bind: impl Fn(&Url, Security) -> io::Result<T>,
) -> Result<Vec<T>, StartError> {
    let mut urls: Vec<&Url> = urls.into_iter().collect();
    // `0.0.0.0` comes last, so that it takes IPv6 only where no other URL has named that port.
    urls.sort_by_key(|url| url.host() == "0.0.0.0");
    // As in etcd, an address that is given with both schemes serves both.
    let has_twin = |url: &Url| {
        let is_twin = |it: &&Url| it.authority() == url.authority() && it.is_tls() != url.is_tls();
        url.socket_path().is_none() && urls.iter().any(is_twin)
    };
    let named = |url: &&Url| {
        let tls = credentials.filter(|_| url.is_tls()).cloned();
        assert_eq!(tls.is_some(), url.is_tls(), "the settings have certificates for TLS URLs");
        bind(url, Security { tls, protocols, is_tls_optional: has_twin(url) })
            .map_err(|error| StartError::Bind { url: url.to_string(), flag, error })
    };
    urls.iter().filter(|url| url.is_tls() || !has_twin(url)).map(named).collect()
}

/// A bound TCP port.
pub struct Port {
    /// The listener.
    pub listener: TcpListener,
    /// Whether its connections use TLS.
    pub security: Security,
}

impl Port {
    fn bind(url: &Url, security: Security) -> io::Result<Port> {
        let listener = os::tcp::listen(url.listen_address().map_err(io::Error::other)?)?;
        Ok(Port { listener, security })
    }

    /// Returns another handle of the same port.
    ///
    /// # Errors
    /// When the system provides no file descriptor.
    pub fn try_clone(&self) -> io::Result<Port> {
        Ok(Port { listener: self.listener.try_clone()?, security: self.security.clone() })
    }
}

/// A unix socket for clients. Its file is removed with it.
pub struct ClientSocket {
    listener: UnixListener,
    path: PathBuf,
    security: Security,
}

impl ClientSocket {
    fn bind(url: &Url, security: Security) -> io::Result<ClientSocket> {
        let path = url.socket_path().expect("it was chosen for that").to_owned();
        // A killed process leaves its socket behind. Any other file is not the member's.
        if is_abandoned(&path) {
            std::fs::remove_file(&path)?;
        }
        let listener = UnixListener::bind(&path)?;
        listener.set_nonblocking(true)?;
        Ok(ClientSocket { listener, path, security })
    }

    /// Accepts connections for ever, and hands them to the network threads in turn. They count as those over
    /// the network.
    pub async fn accept(self, files: FileBudget, threads: Vec<UnboundedSender<AcceptedSocket>>) {
        let Ok(copy) = self.listener.try_clone() else { return };
        let Ok(listener) = tokio::net::UnixListener::from_std(copy) else { return };
        for thread in threads.iter().cycle() {
            let accepted =
                listener.accept().await.and_then(|(stream, _)| Socket::Unix(stream).detach());
            match accepted {
                Ok(stream) => {
                    if let Some(permit) = files.limit(ConnectionKind::Clients).acquire() {
                        let _ = thread.send((stream, self.security.clone(), permit));
                    }
                }
                Err(error) => {
                    let path = self.path.display();
                    warn!(%error, %path, "cannot accept connections; retrying");
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    }
}

impl Drop for ClientSocket {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.path);
    }
}

/// Returns whether `path` is a socket on which no process listens.
fn is_abandoned(path: &Path) -> bool {
    let is_socket = path.metadata().is_ok_and(|file| file.file_type().is_socket());
    is_socket
        && UnixStream::connect(path)
            .is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
}
