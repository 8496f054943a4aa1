//! The uses of a certificate's key in a handshake. The functions of rustls for this parse the whole
//! certificate, and refuse X.509 version 1 and most critical extensions.

use crate::certificate::parse;
use crate::rules::key_algorithm;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm};
use rustls::sign::{CertifiedKey, SigningKey};
use rustls::{CertificateError, DigitallySignedStruct, Error, InconsistentKeys};
use std::sync::Arc;

/// Verifies the signature of a TLS 1.2 handshake.
///
/// # Errors
/// When the key of the leaf has not made it.
pub fn verify_tls12_signature(
    message: &[u8],
    leaf: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let leaf = parse(leaf)?;
    let key = &leaf.public_key().subject_public_key.data;
    // In TLS 1.2, a scheme does not fix the curve.
    let verifies = |algorithm: &&dyn SignatureVerificationAlgorithm| {
        key_algorithm(&leaf) == Some(&algorithm.public_key_alg_id())
            && algorithm.verify_signature(key, message, signed.signature()).is_ok()
    };
    let of_scheme = algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
    match of_scheme.flat_map(|(_, algorithms)| *algorithms).any(verifies) {
        true => Ok(HandshakeSignatureValid::assertion()),
        false => Err(CertificateError::BadSignature.into()),
    }
}

/// Verifies the signature of a TLS 1.3 handshake.
///
/// # Errors
/// When the key of the leaf has not made it.
pub fn verify_tls13_signature(
    message: &[u8],
    leaf: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let key = parse(leaf)?.tbs_certificate.subject_pki.raw.into();
    crypto::verify_tls13_signature_with_raw_key(message, &key, signed, algorithms)
}

/// Joins a chain with the key of its first certificate.
///
/// # Errors
/// [`Error::InconsistentKeys`] if it is another key; otherwise the certificate is malformed.
pub fn certified_key(
    chain: Vec<CertificateDer<'static>>,
    key: Arc<dyn SigningKey>,
) -> Result<CertifiedKey, Error> {
    let leaf = parse(chain.first().ok_or(Error::NoCertificatesPresented)?)?;
    if key.public_key().is_some_and(|own| own.as_ref() != leaf.public_key().raw) {
        return Err(InconsistentKeys::KeyMismatch.into());
    }
    Ok(CertifiedKey::new(chain, key))
}
