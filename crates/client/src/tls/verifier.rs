//! Decides whether a server's certificate is trusted.

use std::io;
use std::sync::Arc;

use cert_path::{Authorities, Certificate, Presenter, handshake};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error, OtherError, SignatureScheme};

/// The verification of servers.
#[derive(Debug)]
pub(super) struct Verifier {
    /// `None` if every server is accepted.
    authorities: Option<Authorities>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    /// Trusts the certificates of a bundle. Returns `None` if none of them can be parsed.
    pub(super) fn trusting(
        bundle: Vec<CertificateDer<'static>>,
        provider: &CryptoProvider,
    ) -> Option<Verifier> {
        let authorities = Some(Authorities::new(bundle)).filter(|it| it.fields().len() > 0)?;
        Some(Verifier { authorities: Some(authorities), ..Verifier::accepting_all(provider) })
    }

    pub(super) fn accepting_all(provider: &CryptoProvider) -> Verifier {
        Verifier { authorities: None, algorithms: provider.signature_verification_algorithms }
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(authorities) = &self.authorities {
            authorities.verify((certificate, intermediates), Presenter::Server, Some(now))?;
            let (leaf, name) = (Certificate::parse(certificate)?, name.to_str());
            if !leaf.covers(&name) {
                let why = format!("it is not valid for name {name:?}, only for {:?}", leaf.hosts());
                let why = OtherError(Arc::new(io::Error::other(why)));
                return Err(CertificateError::Other(why).into());
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.authorities {
            Some(_) => {
                handshake::verify_tls12_signature(message, certificate, signature, &self.algorithms)
            }
            None => Ok(HandshakeSignatureValid::assertion()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.authorities {
            Some(_) => {
                handshake::verify_tls13_signature(message, certificate, signature, &self.algorithms)
            }
            None => Ok(HandshakeSignatureValid::assertion()),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
