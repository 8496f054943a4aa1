//! The reasons of failed handshakes, in words that tell an operator which check failed.

use cert_path::Refusal;
use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};
use std::io;

/// Describes the failure of a handshake, or of a connection soon after it.
pub fn describe_io(error: &io::Error) -> String {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    cause.map_or_else(|| error.to_string(), describe)
}

/// Describes an error of the TLS library.
pub fn describe(error: &Error) -> String {
    match error {
        Error::NoCertificatesPresented => {
            "no client certificate was presented; the client has none, or none from a trusted CA"
                .to_owned()
        }
        Error::InvalidCertificate(error) => describe_certificate(error),
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "the other end does not use TLS; check for http:// instead of https://".to_owned()
        }
        Error::PeerIncompatible(what) => {
            format!("no common TLS version, cipher suite or algorithm ({what:?})")
        }
        Error::AlertReceived(
            alert @ (AlertDescription::BadCertificate
            | AlertDescription::CertificateUnknown
            | AlertDescription::CertificateExpired
            | AlertDescription::CertificateRevoked
            | AlertDescription::CertificateRequired
            | AlertDescription::DecryptError
            | AlertDescription::UnsupportedCertificate
            | AlertDescription::UnknownCA),
        ) => format!("the other end refused this member's certificate ({alert:?}); see its log"),
        other => other.to_string(),
    }
}

fn describe_certificate(error: &CertificateError) -> String {
    match error {
        CertificateError::UnknownIssuer => Refusal::Untrusted.to_string(),
        CertificateError::BadSignature => {
            "the other end lacks the key of its certificate".to_owned()
        }
        CertificateError::Other(other) => other.to_string(),
        other => other.to_string(),
    }
}
