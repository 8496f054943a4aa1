//! The decision whether the certificate of a client or a peer is accepted.

use crate::net::tls::certificate::{Certificate, VERSION_1};
use crate::net::tls::failures::describe;
use crate::net::tls::revocations::Revocations;
use crate::settings::tls::AllowedNames;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore,
    SignatureScheme,
};
use std::io;
use std::sync::Arc;

/// The end of the connection that presents a certificate.
#[derive(Clone, Copy, Debug)]
pub enum Presenter {
    /// The end that dialled.
    Client,
    /// The end that accepted.
    Server,
}

/// The certificate authorities of a bundle.
#[derive(Debug)]
pub struct Authorities {
    certificates: Vec<(CertificateDer<'static>, Certificate)>,
    roots: Arc<RootCertStore>,
    of_clients: Arc<dyn ClientCertVerifier>,
    provider: Arc<CryptoProvider>,
}

impl Authorities {
    /// Makes trust anchors of all certificates.
    pub fn new(
        certificates: Vec<CertificateDer<'static>>,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Authorities, String> {
        let mut roots = RootCertStore::empty();
        for (index, certificate) in certificates.iter().enumerate() {
            let malformed = |error| format!("certificate {}: {}", index + 1, describe(&error));
            roots.add(certificate.clone()).map_err(malformed)?;
        }
        let roots = Arc::new(roots);
        let builder =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(provider));
        let of_clients = builder.build().map_err(|error| error.to_string())?;
        // A root that only the TLS library can read is left without fields.
        let unreadable = Certificate { valid: (i64::MIN, i64::MAX), ..Certificate::default() };
        let fields = |der: &[u8]| Certificate::parse(der).unwrap_or_else(|_| unreadable.clone());
        let certificates =
            certificates.into_iter().map(|der| (der.clone(), fields(&der))).collect();
        Ok(Authorities { certificates, roots, of_clients, provider: Arc::clone(provider) })
    }

    /// Verifies the path from a leaf to one of the authorities that are valid now.
    pub fn verify(
        &self,
        chain: (&CertificateDer<'_>, &[CertificateDer<'_>]),
        presenter: Presenter,
        now: UnixTime,
    ) -> Result<(), Error> {
        self.verify_path(chain, presenter, now)?;
        // The TLS library ignores the dates of a trust anchor. Go does not.
        let check = |fields: &Certificate| fields.check_validity(now.as_secs().cast_signed());
        let Some(why) = self.certificates.iter().find_map(|(_, it)| check(it).err()) else {
            return Ok(());
        };
        let valid = self.certificates.iter().filter(|(_, fields)| check(fields).is_ok());
        let valid = Authorities::new(valid.map(|(der, _)| der.clone()).collect(), &self.provider);
        match valid.is_ok_and(|valid| valid.verify_path(chain, presenter, now).is_ok()) {
            true => Ok(()),
            false => Err(refusal(format!("in the CA bundle, {why}"))),
        }
    }

    fn verify_path(
        &self,
        (leaf, intermediates): (&CertificateDer<'_>, &[CertificateDer<'_>]),
        presenter: Presenter,
        now: UnixTime,
    ) -> Result<(), Error> {
        // `openssl req -x509` marks a self-signed certificate as a CA, which no leaf may be.
        if self.certificates.iter().any(|(der, _)| der == leaf) {
            return Ok(());
        }
        match presenter {
            Presenter::Client => {
                self.of_clients.verify_client_cert(leaf, intermediates, now).map(drop)
            }
            Presenter::Server => verify_server_cert_signed_by_trust_anchor(
                &ParsedCertificate::try_from(leaf)?,
                &self.roots,
                intermediates,
                now,
                self.provider.signature_verification_algorithms.all,
            ),
        }
    }
}

/// All checks of the other end's certificate. They are the same when accepting and when dialling.
#[derive(Debug)]
pub struct Trust {
    /// `None` with self-signed peer certificates, which encrypt but identify no member.
    pub authorities: Option<Authorities>,
    pub revocations: Revocations,
    pub allowed: AllowedNames,
    pub algorithms: WebPkiSupportedAlgorithms,
}

impl Trust {
    /// Checks a chain, and returns its leaf.
    pub fn check(
        &self,
        chain: (&CertificateDer<'_>, &[CertificateDer<'_>]),
        presenter: Presenter,
        now: UnixTime,
    ) -> Result<Certificate, Error> {
        let leaf = Certificate::parse(chain.0).map_err(refusal)?;
        let Some(authorities) = &self.authorities else { return Ok(leaf) };
        if !leaf.is_version_3 {
            return Err(refusal(VERSION_1.to_owned()));
        }
        leaf.check_validity(now.as_secs().cast_signed()).map_err(refusal)?;
        authorities.verify(chain, presenter, now)?;
        self.revocations.check(&leaf).map_err(refusal)?;
        let mut above = vec![leaf.issuer.clone()];
        for certificate in chain.1 {
            let certificate = Certificate::parse(certificate).map_err(refusal)?;
            self.revocations.check(&certificate).map_err(refusal)?;
            above.push(certificate.issuer);
        }
        // A client may leave out an intermediate that is in the bundle.
        for (_, issuer) in
            authorities.certificates.iter().filter(|it| above.contains(&it.1.subject))
        {
            self.revocations.check(issuer).map_err(refusal)?;
        }
        self.allowed.check(&leaf).map_err(refusal)?;
        Ok(leaf)
    }
}

impl AllowedNames {
    fn check(&self, leaf: &Certificate) -> Result<(), String> {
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

/// Wraps the reason of a refusal so that [`describe`] finds it again.
fn refusal(why: String) -> Error {
    CertificateError::Other(OtherError(Arc::new(io::Error::other(why)))).into()
}

impl ClientCertVerifier for Trust {
    /// Names no authorities. Go would send no certificate of another one, which hides the cause.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check((leaf, intermediates), Presenter::Client, now)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, leaf, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, leaf, signature, &self.algorithms)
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
        let leaf = self.check((leaf, intermediates), Presenter::Server, now)?;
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
        crypto::verify_tls12_signature(message, leaf, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, leaf, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
