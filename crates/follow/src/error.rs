//! The reasons why following or an operation stops.

use std::fmt;
use tonic::{Code, Status};

/// The end of the text of a call that the source has denied.
const NEEDS_ROOT: &str = "; --follow-user or --follow-cert must name a user with the role root";

/// The reason why following or an operation has stopped. The texts name no value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// Something that may pass, or that an operator can remove.
    Obstacle(String),
    /// The source has other data than this cluster.
    Difference(String),
    /// The source no longer has all the changes that this cluster lacks.
    HistoryLost,
    /// An entry was void, because another one came first.
    Superseded,
}

impl Error {
    pub(crate) fn obstacle(text: impl fmt::Display) -> Error {
        Error::Obstacle(text.to_string())
    }

    /// Returns the difference of one key.
    pub(crate) fn of_key(key: &[u8], revision: i64, what: &str) -> Error {
        const KEY_BYTES_MAX: usize = 256;
        let key = key[..key.len().min(KEY_BYTES_MAX)].escape_ascii();
        Error::Difference(format!("key \"{key}\" {what} at revision {revision}"))
    }

    /// Converts the failure of a call at the source.
    pub fn of_source(status: Status) -> Error {
        let is_denied = matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated)
            || ["etcdserver: user name", "etcdserver: authentication failed", "auth: "]
                .iter()
                .any(|text| status.message().starts_with(text));
        let action = if is_denied { NEEDS_ROOT } else { "" };
        Error::Obstacle(format!("a call at the source failed: {}{action}", status.message()))
    }

    /// Returns whether the source has refused this member's user.
    pub fn is_denial(&self) -> bool {
        matches!(self, Error::Obstacle(text) if text.contains(NEEDS_ROOT))
    }

    /// Returns whether a process at the source's address has responded, if only to refuse this member.
    /// etcd refuses a revoked certificate by closing the connection.
    pub(crate) fn is_of_response(&self) -> bool {
        let text = self.to_string();
        let refusals = [
            "too many requests",
            "TLS handshake failed: the ",
            "lost the connection to the source",
        ];
        self.is_denial()
            || refusals.iter().any(|it| text.contains(it))
            || text.to_lowercase().contains("certificate")
    }

    /// Converts the failure of a request at this cluster.
    pub(crate) fn of_own(status: Status) -> Error {
        let action = match status.code() {
            Code::ResourceExhausted => "; raise the quota, the memory limit or the disk's size",
            _ => "",
        };
        Error::Obstacle(format!("this cluster cannot commit: {}{action}", status.message()))
    }
}

impl From<snapshot::Error> for Error {
    fn from(error: snapshot::Error) -> Error {
        Error::Obstacle(format!("cannot read the source's snapshot: {error}"))
    }
}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Error {
        Error::Obstacle(format!("cannot use a temporary file in the data directory: {error}"))
    }
}

impl From<store::Unreadable> for Error {
    fn from(error: store::Unreadable) -> Error {
        Error::obstacle(error)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Obstacle(text) => f.write_str(text),
            Error::Difference(text) => write!(f, "this cluster differs from its source: {text}"),
            Error::HistoryLost => f.write_str("the source has compacted changes that are needed"),
            Error::Superseded => f.write_str("the state of following has changed meanwhile; retry"),
        }
    }
}

impl std::error::Error for Error {}
