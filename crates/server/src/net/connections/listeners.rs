//! All ports and sockets on which a member listens: bound before anything on disk is touched, closed before
//! it stops.

use crate::base::os;
use crate::base::urls::Url;
use crate::net::connections::security::Security;
use crate::net::key_material::KeyMaterial;
use crate::net::tls::{Credentials, Protocols};
use crate::settings::Config;
use std::io;
use std::net::TcpListener;
use std::os::unix::fs::FileTypeExt as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// All listeners of a member.
pub struct Listeners {
    /// Ports for other members.
    pub peers: Vec<Port>,
    /// Ports for clients.
    pub clients: Vec<Port>,
    /// Ports for HTTP pages that are served even before clients are.
    pub early_pages: Vec<Port>,
}

/// A URL on which a member cannot listen.
#[derive(Debug)]
pub struct BindError {
    pub url: String,
    /// The flag that has it, without dashes.
    pub flag: &'static str,
    pub error: io::Error,
}

impl Listeners {
    /// Binds all ports and sockets of the configuration.
    ///
    /// # Errors
    /// The first URL on which the member cannot listen.
    pub fn bind(config: &Config, keys: &KeyMaterial) -> Result<Listeners, BindError> {
        let (clients, tls) = (&config.listen_client_urls, keys.client_tls.as_ref());
        let for_peers = (keys.peer_tls.as_ref(), Protocols::Both);
        let (for_clients, for_pages) = ((tls, Protocols::Both), (tls, Protocols::Http1));
        let peers = bind(&config.listen_peer_urls, "listen-peer-urls", for_peers)?;
        let mut clients = bind(clients, "listen-client-urls", for_clients)?;
        let http_urls = &config.listen_http_urls;
        clients.extend(bind(http_urls, "listen-client-http-urls", for_pages)?);
        Ok(Listeners {
            peers,
            clients,
            early_pages: bind(&config.listen_metrics_urls, "listen-metrics-urls", for_pages)?,
        })
    }
}

fn bind(
    urls: &[Url],
    flag: &'static str,
    (credentials, protocols): (Option<&Arc<Credentials>>, Protocols),
) -> Result<Vec<Port>, BindError> {
    let mut urls: Vec<&Url> = urls.iter().collect();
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
        Port::bind(url, Security { tls, protocols, is_tls_optional: has_twin(url) })
            .map_err(|error| BindError { url: url.to_string(), flag, error })
    };
    urls.iter().filter(|url| url.is_tls() || !has_twin(url)).map(named).collect()
}

/// A bound TCP port or Unix socket.
pub struct Port {
    /// The listener.
    pub listener: Bound,
    /// Whether its connections use TLS.
    pub security: Security,
}

/// A listener that belongs to no runtime yet.
pub enum Bound {
    /// A TCP port.
    Tcp(TcpListener),
    /// A Unix socket, whose file is removed with its last handle.
    Unix(UnixListener, Arc<SocketFile>),
}

impl Port {
    fn bind(url: &Url, security: Security) -> io::Result<Port> {
        let listener = match url.socket_path() {
            Some(path) => bind_socket(path)?,
            None => Bound::Tcp(os::tcp::listen(url.listen_address().map_err(io::Error::other)?)?),
        };
        Ok(Port { listener, security })
    }

    /// Returns another handle of the same port.
    ///
    /// # Errors
    /// When the system provides no file descriptor.
    pub fn try_clone(&self) -> io::Result<Port> {
        let listener = match &self.listener {
            Bound::Tcp(listener) => Bound::Tcp(listener.try_clone()?),
            Bound::Unix(listener, file) => Bound::Unix(listener.try_clone()?, Arc::clone(file)),
        };
        Ok(Port { listener, security: self.security.clone() })
    }
}

/// The file of a Unix socket, which is removed when this is dropped.
pub struct SocketFile(PathBuf);

impl Drop for SocketFile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

fn bind_socket(path: &Path) -> io::Result<Bound> {
    // A killed process leaves its socket behind. Any other file is not the member's.
    if is_abandoned(path) {
        std::fs::remove_file(path)?;
    }
    let listener = UnixListener::bind(path)?;
    listener.set_nonblocking(true)?;
    Ok(Bound::Unix(listener, Arc::new(SocketFile(path.to_owned()))))
}

/// Returns whether `path` is a socket on which no process listens.
fn is_abandoned(path: &Path) -> bool {
    let is_socket = path.metadata().is_ok_and(|file| file.file_type().is_socket());
    is_socket
        && UnixStream::connect(path)
            .is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
}
