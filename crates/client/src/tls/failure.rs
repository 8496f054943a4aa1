//! Explains why a handshake failed.

use std::io::{self, ErrorKind};

use rustls::{AlertDescription as Alert, CertificateError, Error};

/// The error inside an [`io::Error`] if the server has accepted the connection, and TLS has then failed.
#[derive(Debug)]
pub struct HandshakeFailure {
    cause: String,
    is_untrusted_ca: bool,
}

impl HandshakeFailure {
    pub(super) fn new(error: &io::Error, has_identity: bool) -> HandshakeFailure {
        use CertificateError::{BadSignature, UnknownIssuer};
        let is_untrusted_ca = matches!(
            error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()),
            Some(
                Error::InvalidCertificate(UnknownIssuer | BadSignature)
                    | Error::AlertReceived(Alert::UnknownCA | Alert::DecryptError)
            )
        );
        HandshakeFailure { cause: describe(error, has_identity), is_untrusted_ca }
    }

    /// Returns whether the client or the server does not trust the CA of the other's certificate.
    pub fn is_untrusted_ca(&self) -> bool {
        self.is_untrusted_ca
    }
}

impl std::fmt::Display for HandshakeFailure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "TLS handshake failed: {}", self.cause)
    }
}

impl std::error::Error for HandshakeFailure {}

/// Names the check that failed. `has_identity` tells whether there is a client certificate.
fn describe(error: &io::Error, has_identity: bool) -> String {
    let Some(error) = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) else {
        return match error.kind() {
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
                "the server closed the connection; check that it uses TLS on this port, and see its log".into()
            }
            _ => error.to_string(),
        };
    };
    match error {
        Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => {
            "the server's certificate is not signed by a trusted CA; specify the cluster's CA file"
                .into()
        }
        Error::InvalidCertificate(CertificateError::Other(why)) => {
            format!("the server's certificate is invalid: {why}")
        }
        Error::InvalidCertificate(error) => format!("the server's certificate is invalid: {error}"),
        Error::InvalidMessage(_) => {
            "the response is not TLS; check that the server uses TLS on this port".into()
        }
        Error::AlertReceived(alert) => {
            format!("{} (alert {alert:?})", describe_alert(*alert, has_identity))
        }
        _ => error.to_string(),
    }
}

fn describe_alert(alert: Alert, has_identity: bool) -> &'static str {
    match alert {
        Alert::CertificateRequired => "the server requires a client certificate",
        Alert::BadCertificate if !has_identity => "the server requires a client certificate",
        Alert::HandshakeFailure if !has_identity => {
            "the server requires a client certificate, or has no cipher suite in common with this client"
        }
        Alert::UnknownCA | Alert::DecryptError => {
            "the server does not trust the CA of the client certificate"
        }
        Alert::CertificateExpired => "the client certificate has expired or is not valid yet",
        Alert::CertificateRevoked => "the client certificate has been revoked",
        Alert::BadCertificate
        | Alert::CertificateUnknown
        | Alert::UnsupportedCertificate
        | Alert::AccessDenied => "the server rejected the client certificate; see the server's log",
        Alert::ProtocolVersion => "the server supports neither TLS 1.2 nor TLS 1.3",
        Alert::NoApplicationProtocol => "the server does not offer HTTP/2 on this port",
        _ => "the server aborted the handshake; see the server's log",
    }
}
