//! The decision whether the certificate of a client or a peer is accepted.

use crate::net::tls::revocations::{Revocations, revoked};
use crate::net::tls::server_names::as_sent;
use crate::settings::tls::{AllowedNames, RevokedSerials};
use cert_path::{Authorities, Certificate, Presenter, handshake};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme,
};
use std::io;
use std::sync::Arc;

/// All checks of the other end's certificate. They are the same when accepting and when dialling.
#[derive(Debug)]
pub struct Trust {
    /// `None` with self-signed peer certificates, which encrypt but identify no member.
    pub authorities: Option<Authorities>,
    pub revocations: Revocations,
    pub revoked: RevokedSerials,
    pub allowed: AllowedNames,
    pub algorithms: WebPkiSupportedAlgorithms,
}

impl Trust {
    /// Checks a chain, and returns its leaf. Without a time, the dates are not checked.
    pub fn check(
        &self,
        chain: (&CertificateDer<'_>, &[CertificateDer<'_>]),
        presenter: Presenter,
        now: Option<UnixTime>,
    ) -> Result<Certificate, Error> {
        let leaf = Certificate::parse(chain.0)?;
        let Some(authorities) = &self.authorities else { return Ok(leaf) };
        authorities.verify(chain, presenter, now)?;
        let sent = chain.1.iter().map(|it| Certificate::parse(it)).chain([Ok(leaf.clone())]);
        let sent = sent.collect::<Result<_, _>>()?;
        self.revocations.check_chain(sent, authorities).map_err(refusal)?;
        if self.revoked.borrow().contains(&leaf.serial[..]) {
            return Err(refusal(revoked(&leaf)));
        }
        self.allowed.check(&leaf).map_err(refusal)?;
        Ok(leaf)
    }
}

impl AllowedNames {
    /// Fails for a certificate without one of these names.
    pub(super) fn check(&self, leaf: &Certificate) -> Result<(), String> {
        let AllowedNames { common_names, hosts } = self;
        if !common_names.is_empty() && !common_names.contains(&leaf.common_name) {
            let name = &leaf.common_name;
            return Err(format!("the common name {name:?} is not among the allowed ones"));
        }
        if !hosts.is_empty() && !hosts.iter().any(|host| leaf.covers(host)) {
            return Err(format!("the certificate is for {:?}, not an allowed host", leaf.hosts()));
        }
        Ok(())
    }
}

/// Wraps the reason of a refusal so that [`super::failures::describe`] finds it again.
fn refusal(why: String) -> Error {
    CertificateError::Other(OtherError(Arc::new(io::Error::other(why)))).into()
}

impl ClientCertVerifier for Trust {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.authorities.as_ref().map_or(&[], Authorities::names)
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check((leaf, intermediates), Presenter::Client, Some(now))?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        handshake::verify_tls12_signature(&as_sent(message), leaf, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        handshake::verify_tls13_signature(message, leaf, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let leaf = self.check((leaf, intermediates), Presenter::Server, Some(now))?;
        let host = host.to_str();
        if self.authorities.is_some() && !leaf.covers(&host) {
            let hosts = leaf.hosts();
            return Err(refusal(format!("the certificate is for {hosts:?}, not for {host:?}")));
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        handshake::verify_tls12_signature(message, leaf, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        handshake::verify_tls13_signature(message, leaf, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
