//! TLS settings, and the handshake that uses them.

mod failure;
mod files;
mod session;
mod verifier;

pub use failure::HandshakeFailure;

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsConnector;
use tonic::transport::Uri;

use crate::Error;
use files::{Contents, Files, Source};
pub(crate) use session::Session;

/// TLS settings, for [`Options::tls`](crate::Options::tls).
///
/// All files are PEM. They must be valid when the client is created, and are read again for each
/// new connection, so they can be replaced while the program runs. While they are invalid, such as
/// between writing a certificate and its key, the last valid set stays in use.
#[derive(Clone, Default)]
pub struct Tls {
    files: Files,
    server_name: Option<String>,
    /// The last valid set of files, shared by clones. Locked only to clone or replace it.
    loaded: Arc<Mutex<Option<Arc<Loaded>>>>,
}

struct Loaded {
    contents: Contents,
    config: Arc<ClientConfig>,
}

impl Tls {
    /// Creates settings without a client certificate that trust the system's CAs: the file named by
    /// `SSL_CERT_FILE`, or else the bundle and the directories at the usual paths on Linux, BSD or macOS.
    pub fn new() -> Tls {
        Tls::default()
    }

    /// Trusts the CA certificates in this file instead of the system's.
    pub fn ca_file(self, path: impl Into<PathBuf>) -> Tls {
        Tls::with(Files { ca: Some(Source::Path(path.into())), ..self.files }, self.server_name)
    }

    /// Trusts the CA certificates in this PEM text, as [`Tls::ca_file`] does those of a file.
    pub fn ca_pem(self, pem: impl Into<Vec<u8>>) -> Tls {
        Tls::with(Files { ca: Some(Source::Text(pem.into())), ..self.files }, self.server_name)
    }

    /// Presents a client certificate, which may be followed by its intermediate CAs. The key is
    /// RSA, ECDSA or Ed25519, in unencrypted PKCS#1, SEC1 or PKCS#8. Both may be in one file.
    pub fn identity_files(self, certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Tls {
        let identity = Some((Source::Path(certificate.into()), Source::Path(key.into())));
        Tls::with(Files { identity, ..self.files }, self.server_name)
    }

    /// Presents a client certificate like [`Tls::identity_files`], from PEM text.
    pub fn identity_pem(self, certificate: impl Into<Vec<u8>>, key: impl Into<Vec<u8>>) -> Tls {
        let identity = Some((Source::Text(certificate.into()), Source::Text(key.into())));
        Tls::with(Files { identity, ..self.files }, self.server_name)
    }

    /// Accepts any server certificate. Use it only for tests, because an attacker on the network
    /// can then impersonate the server and read passwords.
    pub fn insecure_skip_verify(self) -> Tls {
        Tls::with(Files { skips_verification: true, ..self.files }, self.server_name)
    }

    /// Requires server certificates for this DNS name or IP address instead of each endpoint's
    /// host.
    pub fn server_name(self, name: impl Into<String>) -> Tls {
        Tls { server_name: Some(name.into()), ..self }
    }

    fn with(files: Files, server_name: Option<String>) -> Tls {
        Tls { files, server_name, loaded: Arc::default() }
    }

    /// Returns the configuration for the current files, or else the last valid one.
    fn config(&self) -> Result<Arc<ClientConfig>, String> {
        let lock = || self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        let last = lock().clone();
        let load = || {
            let contents = self.files.read(last.as_ref().map(|last| &last.contents))?;
            if let Some(last) = last.as_ref().filter(|last| last.contents == contents) {
                return Ok(last.config.clone());
            }
            let config = Arc::new(contents.config()?);
            *lock() = Some(Arc::new(Loaded { contents, config: config.clone() }));
            Ok(config)
        };
        load().or_else(|error| last.map(|last| last.config.clone()).ok_or(error))
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("files", &self.files).finish_non_exhaustive()
    }
}

/// Starts TLS sessions with one endpoint.
#[derive(Clone, Debug)]
pub(crate) struct Connector {
    tls: Tls,
    server_name: ServerName<'static>,
}

impl Connector {
    /// Checks the files. The server's certificate must be valid for [`Tls::server_name`], or else
    /// for the host in `uri` or, as in etcd's client, the file name of `socket` without a port.
    pub(crate) fn new(
        tls: Tls,
        endpoint: &str,
        uri: &Uri,
        socket: Option<&str>,
    ) -> Result<Connector, Error> {
        let file_name = socket.and_then(|path| Path::new(path).file_name()?.to_str());
        let file_name = file_name.map(|name| name.rsplit_once(':').map_or(name, |(host, _)| host));
        let parse =
            |host: &str| ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).ok();
        let server_name = match &tls.server_name {
            Some(name) => Some(parse(name).ok_or_else(|| Error::Options {
                message: format!("the TLS server name {name:?} is not a DNS name or an IP address"),
            })?),
            None => file_name.and_then(parse).or_else(|| parse(uri.host()?)),
        };
        let server_name = server_name.ok_or_else(|| Error::Endpoint {
            endpoint: endpoint.to_owned(),
            reason: "TLS needs a host that is a DNS name or an IP address".into(),
        })?;
        tls.config().map_err(|message| Error::Options { message })?;
        Ok(Connector { tls, server_name })
    }

    /// Performs the handshake. The error names the check that failed.
    pub(crate) async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        socket: S,
        deadline: Instant,
    ) -> io::Result<Session<S>> {
        let handshake = async {
            let tls = self.tls.clone();
            let config = tokio::task::spawn_blocking(move || tls.config()).await?;
            let connector = TlsConnector::from(config.map_err(io::Error::other)?);
            Session::confirm(connector.connect(self.server_name.clone(), socket).await?, deadline)
                .await
        };
        let result = timeout_at(deadline, handshake).await;
        result.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())).map_err(|error| {
            let failure = HandshakeFailure::new(&error, self.tls.files.identity.is_some());
            io::Error::new(error.kind(), failure)
        })
    }
}
