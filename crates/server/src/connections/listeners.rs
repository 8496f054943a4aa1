//! All ports and sockets on which a member listens: bound before anything on disk is touched, closed before
//! it stops.

use crate::config::Config;
use crate::config::urls::Url;
use crate::connections::accept::AcceptedSocket;
use crate::connections::socket::Socket;
use crate::limits::ACCEPT_BACKOFF;
use crate::os;
use crate::os::open_files::{ConnectionKind, FileBudget};
use crate::process::start_error::StartError;
use std::io;
use std::net::TcpListener;
use std::os::unix::fs::FileTypeExt as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use tokio::sync::mpsc::UnboundedSender;
use tracing::warn;

/// All listeners of a member.
pub struct Listeners {
    /// Ports for other members.
    pub peers: Vec<TcpListener>,
    /// Ports for clients.
    pub clients: Vec<TcpListener>,
    /// Unix sockets for clients on this machine.
    pub sockets: Vec<ClientSocket>,
    /// Ports for HTTP pages.
    pub pages: Vec<TcpListener>,
    /// Ports for HTTP pages that are served even before clients are.
    pub early_pages: Vec<TcpListener>,
}

impl Listeners {
    /// Binds all ports and sockets of the configuration.
    ///
    /// # Errors
    /// The first URL on which the member cannot listen.
    pub fn bind(config: &Config) -> Result<Listeners, StartError> {
        let clients = &config.listen_client_urls;
        let (sockets, clients): (Vec<&Url>, Vec<&Url>) =
            clients.iter().partition(|url| url.socket_path().is_some());
        Ok(Listeners {
            peers: bind(&config.listen_peer_urls, "listen-peer-urls", tcp)?,
            clients: bind(clients, "listen-client-urls", tcp)?,
            sockets: bind(sockets, "listen-client-urls", ClientSocket::bind)?,
            pages: bind(&config.listen_http_urls, "listen-client-http-urls", tcp)?,
            early_pages: bind(&config.listen_metrics_urls, "listen-metrics-urls", tcp)?,
        })
    }
}

fn bind<'a, T>(
    urls: impl IntoIterator<Item = &'a Url>,
    flag: &'static str,
    bind: impl Fn(&Url) -> io::Result<T>,
) -> Result<Vec<T>, StartError> {
    let named = |url: &Url| {
        bind(url).map_err(|error| StartError::Bind { url: url.to_string(), flag, error })
    };
    // `0.0.0.0` comes last, so that it takes IPv6 only where no other URL has named that port.
    let is_all_ipv4 = |url: &&Url| url.host() == "0.0.0.0";
    let (last, first): (Vec<&Url>, Vec<&Url>) = urls.into_iter().partition(is_all_ipv4);
    first.into_iter().chain(last).map(named).collect()
}

fn tcp(url: &Url) -> io::Result<TcpListener> {
    os::tcp::listen(url.listen_address().map_err(io::Error::other)?)
}

/// A unix socket for clients. Its file is removed with it.
pub struct ClientSocket {
    listener: UnixListener,
    path: PathBuf,
}

impl ClientSocket {
    fn bind(url: &Url) -> io::Result<ClientSocket> {
        let path = url.socket_path().expect("it was chosen for that").to_owned();
        // A killed process leaves its socket behind. Any other file is not the member's.
        if is_abandoned(&path) {
            std::fs::remove_file(&path)?;
        }
        let listener = UnixListener::bind(&path)?;
        listener.set_nonblocking(true)?;
        Ok(ClientSocket { listener, path })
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
                        let _ = thread.send((stream, permit));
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
