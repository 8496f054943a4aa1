//! The reasons why a chain is refused, in words for an operator.

use crate::Presenter;
use crate::certificate::date;
use rustls::{CertificateError, OtherError};
use std::fmt;
use std::sync::Arc;

/// The reason why a chain is not trusted.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Refusal {
    /// No CA of the bundle has signed it.
    Untrusted,
    /// One of its certificates cannot be parsed.
    Unreadable(String),
    /// One certificate of the path has a flaw.
    Flawed {
        /// The subject of that certificate.
        subject: String,
        /// Whether that certificate is the trusted one.
        is_in_bundle: bool,
        /// The flaw.
        flaw: Flaw,
    },
}

/// A flaw of one certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Flaw {
    /// The certificate expired at this Unix time.
    Expired(i64),
    /// The certificate becomes valid at this Unix time.
    NotYetValid(i64),
    /// The key is weak, or of an unsupported kind.
    Key,
    /// The signature uses a weak hash, or an unsupported algorithm.
    Signature,
    /// The extended key usage excludes this end of a connection.
    Usage(Presenter),
    /// The certificate has signed another one, and may not.
    NoAuthority,
    /// A critical extension is not understood.
    CriticalExtension,
    /// The name constraints of a CA above it forbid one of its names.
    ForbiddenName,
    /// This part of it is malformed.
    Malformed(&'static str),
    /// Another check of AWS-LC fails, with this text.
    Other(String),
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Refusal::Untrusted => f.write_str(
                "the certificate is not signed by a trusted CA; check the CA bundle, and that the \
                 certificate file includes its intermediates",
            ),
            Refusal::Unreadable(why) => write!(f, "a certificate is malformed: {why}"),
            Refusal::Flawed { subject, is_in_bundle, flaw } => {
                let place = if *is_in_bundle { "in the CA bundle, " } else { "" };
                write!(f, "{place}the certificate {subject:?} {flaw}")
            }
        }
    }
}

impl fmt::Display for Flaw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Flaw::Expired(until) => write!(f, "expired at {}; renew it", date(*until)),
            Flaw::NotYetValid(from) => {
                write!(f, "is not valid before {}; check the clocks", date(*from))
            }
            Flaw::Key => f.write_str(
                "has a weak or unsupported key; use RSA of 2,048 to 8,192 bits, ECDSA with P-256, \
                 P-384 or P-521, or Ed25519",
            ),
            Flaw::Signature => f.write_str(
                "is signed with a weak or unsupported algorithm, such as SHA-1; issue it again \
                 with SHA-256",
            ),
            Flaw::Usage(presenter) => {
                let end = if *presenter == Presenter::Client { "client" } else { "server" };
                write!(f, "lacks {end} authentication in its extended key usage; issue it again")
            }
            Flaw::NoAuthority => f.write_str(
                "may not sign certificates; a CA needs CA:TRUE, and keyCertSign if it has a key \
                 usage",
            ),
            Flaw::CriticalExtension => f.write_str(
                "has a critical extension that is not supported; issue it again without the flag",
            ),
            Flaw::ForbiddenName => {
                f.write_str("has a name that the name constraints of its CA do not allow")
            }
            Flaw::Malformed(part) => write!(f, "has a malformed {part}; issue it again"),
            Flaw::Other(why) => write!(f, "is refused: {why}"),
        }
    }
}

impl std::error::Error for Refusal {}

impl From<Refusal> for rustls::Error {
    /// Chooses the alert that the other end receives. [`CertificateError::Other`] keeps the text.
    fn from(refusal: Refusal) -> rustls::Error {
        match refusal {
            Refusal::Untrusted => CertificateError::UnknownIssuer.into(),
            other => CertificateError::Other(OtherError(Arc::new(other))).into(),
        }
    }
}
