//! Reads certificate and key files, and builds a rustls configuration from them.

use std::fmt;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, Error};

use super::verifier::Verifier;
use crate::pem;

/// Maximum size of a file, so that a wrong path such as `/dev/zero` cannot exhaust the memory.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// The sources of a client's TLS files.
#[derive(Clone, Debug, Default)]
pub(super) struct Files {
    pub(super) ca: Option<Source>,
    /// The certificate and its key.
    pub(super) identity: Option<(Source, Source)>,
    pub(super) skips_verification: bool,
}

/// The path of a PEM file, or its text.
#[derive(Clone)]
pub(super) enum Source {
    Path(PathBuf),
    Text(Vec<u8>),
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::Path(path) => path.fmt(f),
            // It may hold a key.
            Source::Text(_) => f.write_str("Text(..)"),
        }
    }
}

/// The contents of [`Files`] at one time.
#[derive(PartialEq)]
pub(super) struct Contents {
    /// `None` if the server is not verified.
    ca: Option<PemFile>,
    has_system_ca: bool,
    certificate: Option<PemFile>,
    key: Option<PemFile>,
}

#[derive(Clone, PartialEq)]
struct PemFile {
    /// The kind and path of the file, for errors.
    name: String,
    text: Vec<u8>,
}

impl Files {
    /// Reads all files. A pipe can be read only once, so its contents are taken from `last`.
    pub(super) fn read(&self, last: Option<&Contents>) -> Result<Contents, String> {
        let read = |kind, source: Option<&Source>, last: Option<&PemFile>| match (source, last) {
            (None, _) => Ok(None),
            (Some(Source::Path(path)), Some(last)) if !path.is_file() => Ok(Some(last.clone())),
            (Some(Source::Path(path)), _) => PemFile::read(kind, path).map(Some),
            (Some(Source::Text(text)), _) => {
                Ok(Some(PemFile { name: format!("the {kind} in memory"), text: text.clone() }))
            }
        };
        let ca = match &self.ca {
            _ if self.skips_verification => None,
            Some(source) => Some(source.clone()),
            None => Some(Source::Path(
                pem::system_bundle().ok_or("this system has no CA bundle; specify a CA file")?,
            )),
        };
        let (certificate, key) = self.identity.as_ref().map(|(one, other)| (one, other)).unzip();
        Ok(Contents {
            ca: read("CA file", ca.as_ref(), last.and_then(|last| last.ca.as_ref()))?,
            has_system_ca: self.ca.is_none(),
            certificate: read(
                "certificate file",
                certificate,
                last.and_then(|last| last.certificate.as_ref()),
            )?,
            key: read("key file", key, last.and_then(|last| last.key.as_ref()))?,
        })
    }
}

impl Contents {
    /// Builds the configuration, if the files are valid as a whole.
    pub(super) fn config(&self) -> Result<ClientConfig, String> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let verifier = match &self.ca {
            None => Verifier::accepting_all(&provider),
            Some(ca) => {
                let mut bundle = ca.certificates()?;
                bundle.extend(
                    self.has_system_ca.then(pem::directory_certificates).unwrap_or_default(),
                );
                Verifier::trusting(bundle, &provider)
                    .ok_or_else(|| format!("{} has no valid X.509 certificate", ca.name))?
            }
        };
        let builder = ClientConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .expect("aws-lc-rs supports the default versions")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match self.certificate.as_ref().zip(self.key.as_ref()) {
            None => builder.with_no_client_auth(),
            Some((certificate, key)) => {
                let identity = SingleCertAndKey::from(identity(certificate, key, &provider)?);
                builder.with_client_cert_resolver(Arc::new(identity))
            }
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(config)
    }
}

fn identity(
    certificate: &PemFile,
    key: &PemFile,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, String> {
    let (chain, signer) = (certificate.certificates()?, key.private_key()?);
    let signer = provider.key_provider.load_private_key(signer);
    let pair = signer.and_then(|signer| cert_path::handshake::certified_key(chain, signer));
    let (certificate, key) = (&certificate.name, &key.name);
    pair.map_err(|error| match error {
        Error::InconsistentKeys(_) => {
            format!("{key} does not match the first certificate in {certificate}")
        }
        Error::InvalidCertificate(_) => format!("{certificate} has an invalid certificate"),
        _ => format!(
            "{key} has an unsupported key; use RSA with at least 2048 bits, ECDSA with P-256, \
             P-384 or P-521, or Ed25519"
        ),
    })
}

impl PemFile {
    fn read(kind: &str, path: &Path) -> Result<PemFile, String> {
        if path.to_string_lossy().contains("-----BEGIN") {
            return Err(format!("the {kind} was given as PEM text; specify the path of a file"));
        }
        let name = format!("{kind} {}", path.display());
        let mut bytes = Vec::new();
        File::open(path)
            .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
            .map_err(|error| format!("cannot read {name}: {error}"))?;
        if bytes.len() as u64 > FILE_BYTES_MAX {
            return Err(format!("{name} is larger than {} MiB", FILE_BYTES_MAX >> 20));
        }
        Ok(PemFile { name, text: bytes })
    }

    fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, String> {
        match pem::sections(&self.text) {
            Ok(list) if list.is_empty() => Err(format!("{} has no PEM certificate", self.name)),
            Ok(list) => Ok(list),
            Err(_) => Err(format!("{} has a truncated or malformed PEM block", self.name)),
        }
    }

    fn private_key(&self) -> Result<PrivateKeyDer<'static>, String> {
        if pem::is_encrypted(&self.text) {
            return Err(format!("{} is encrypted; decrypt it with `openssl pkey`", self.name));
        }
        pem::private_key(&self.text)
            .map_err(|_| format!("{} has no complete PEM private key", self.name))
    }
}
