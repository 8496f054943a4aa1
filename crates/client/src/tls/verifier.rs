//! Decides whether a server's certificate is trusted.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use super::failure::is_webpki_error;

/// The verification of servers.
#[derive(Debug)]
pub(super) enum Verifier {
    Trusting { webpki: Arc<WebPkiServerVerifier>, bundle: Vec<CertificateDer<'static>> },
    AcceptingAll(Vec<SignatureScheme>),
}

impl Verifier {
    /// Trusts the certificates of a bundle. Returns `None` if none of them can be parsed.
    pub(super) fn trusting(
        bundle: Vec<CertificateDer<'static>>,
        provider: &Arc<CryptoProvider>,
    ) -> Option<Verifier> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(bundle.iter().cloned());
        let builder = WebPkiServerVerifier::builder_with_provider(roots.into(), provider.clone());
        Some(Verifier::Trusting { webpki: builder.build().ok()?, bundle })
    }

    pub(super) fn accepting_all(provider: &CryptoProvider) -> Verifier {
        Verifier::AcceptingAll(provider.signature_verification_algorithms.supported_schemes())
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Verifier::Trusting { webpki, bundle } = self else {
            return Ok(ServerCertVerified::assertion());
        };
        match webpki.verify_server_cert(certificate, intermediates, name, ocsp, now) {
            // `openssl req -x509` marks a self-signed certificate as a CA. etcd's client accepts
            // it from a server if it is in the bundle. webpki has checked its validity period
            // before it returns this error.
            Err(error)
                if is_webpki_error(&error, "CaUsedAsEndEntity") && bundle.contains(certificate) =>
            {
                verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
                Ok(ServerCertVerified::assertion())
            }
            result => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self {
            Verifier::Trusting { webpki, .. } => {
                webpki.verify_tls12_signature(message, certificate, signature)
            }
            Verifier::AcceptingAll(_) => Ok(HandshakeSignatureValid::assertion()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self {
            Verifier::Trusting { webpki, .. } => {
                webpki.verify_tls13_signature(message, certificate, signature)
            }
            Verifier::AcceptingAll(_) => Ok(HandshakeSignatureValid::assertion()),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        match self {
            Verifier::Trusting { webpki, .. } => webpki.supported_verify_schemes(),
            Verifier::AcceptingAll(schemes) => schemes.clone(),
        }
    }
}
