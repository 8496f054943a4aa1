//! Reads certificate and key files, and builds a rustls configuration from them.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, Error};

use super::failure::is_webpki_error;
use super::verifier::Verifier;

/// The paths at which operating systems keep their CA bundle.
const SYSTEM_BUNDLES: [&str; 5] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
    "/usr/local/share/certs/ca-root-nss.crt",
];
/// Maximum size of a file, so that a wrong path such as `/dev/zero` cannot exhaust the memory.
const FILE_BYTES_MAX: u64 = 16 << 20;
const BOM: &[u8] = b"\xef\xbb\xbf";

/// The paths of a client's TLS files.
#[derive(Clone, Debug, Default)]
pub(super) struct Files {
    pub(super) ca: Option<PathBuf>,
    /// The certificate and its key.
    pub(super) identity: Option<(PathBuf, PathBuf)>,
    pub(super) skips_verification: bool,
}

/// The contents of [`Files`] at one time.
#[derive(PartialEq)]
pub(super) struct Contents {
    /// `None` if the server is not verified.
    ca: Option<PemFile>,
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
        let read = |kind, path: Option<&PathBuf>, last: Option<&PemFile>| match (path, last) {
            (None, _) => Ok(None),
            (Some(path), Some(last)) if !path.is_file() => Ok(Some(last.clone())),
            (Some(path), _) => PemFile::read(kind, path).map(Some),
        };
        let ca = match &self.ca {
            _ if self.skips_verification => None,
            Some(path) => Some(path.clone()),
            None => Some(system_bundle()?),
        };
        let (certificate, key) = self.identity.as_ref().map(|(one, other)| (one, other)).unzip();
        Ok(Contents {
            ca: read("CA file", ca.as_ref(), last.and_then(|last| last.ca.as_ref()))?,
            certificate: read(
                "certificate file",
                certificate,
                last.and_then(|last| last.certificate.as_ref()),
            )?,
            key: read("key file", key, last.and_then(|last| last.key.as_ref()))?,
        })
    }
}

fn system_bundle() -> Result<PathBuf, String> {
    let named = std::env::var_os("SSL_CERT_FILE").filter(|path| !path.is_empty());
    let usual = || SYSTEM_BUNDLES.iter().map(PathBuf::from).find(|path| path.is_file());
    let bundle = named.map(PathBuf::from).or_else(usual);
    bundle.ok_or_else(|| "this system has no CA bundle; specify a CA file".to_owned())
}

impl Contents {
    /// Builds the configuration, if the files are valid as a whole.
    pub(super) fn config(&self) -> Result<ClientConfig, String> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let verifier = match &self.ca {
            None => Verifier::accepting_all(&provider),
            Some(ca) => Verifier::trusting(ca.certificates()?, &provider)
                .ok_or_else(|| format!("{} has no valid X.509 certificate", ca.name))?,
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
    let pair = CertifiedKey::from_der(certificate.certificates()?, key.private_key()?, provider);
    let (certificate, key) = (&certificate.name, &key.name);
    pair.map_err(|error| match error {
        Error::InconsistentKeys(_) => {
            format!("{key} does not match the first certificate in {certificate}")
        }
        _ if is_webpki_error(&error, "UnsupportedCertVersion") => format!(
            "{certificate} has an X.509 v1 certificate; reissue it as v3, by adding an extension \
             such as extendedKeyUsage=clientAuth"
        ),
        Error::InvalidCertificate(error) => {
            format!("{certificate} has an invalid certificate: {error}")
        }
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
        // A bundle that was concatenated from several files can have a BOM before each of them.
        let lines = bytes.split(|byte| *byte == b'\n');
        let lines = lines.map(|line| line.strip_prefix(BOM).unwrap_or(line).trim_ascii());
        Ok(PemFile { name, text: lines.collect::<Vec<_>>().join(&b'\n') })
    }

    // The parser's errors are not passed on, because they can quote a line of a private key.
    fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, String> {
        match CertificateDer::pem_slice_iter(&self.text).collect::<Result<Vec<_>, _>>() {
            Ok(list) if list.is_empty() => Err(format!("{} has no PEM certificate", self.name)),
            Ok(list) => Ok(list),
            Err(_) => Err(format!("{} has a truncated or malformed PEM block", self.name)),
        }
    }

    fn private_key(&self) -> Result<PrivateKeyDer<'static>, String> {
        let text = String::from_utf8_lossy(&self.text);
        if text.contains("BEGIN ENCRYPTED") || text.contains("4,ENCRYPTED") {
            return Err(format!("{} is encrypted; decrypt it with `openssl pkey`", self.name));
        }
        PrivateKeyDer::from_pem_slice(&self.text)
            .map_err(|_| format!("{} has no complete PEM private key", self.name))
    }
}
