//! The reasons why following or an operation stops.

use proto::texts::{self, auth};
use std::fmt;
use std::sync::Arc;
use tonic::{Code, Status};

/// The reason why following or an operation has stopped. The texts name no value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// Something that may pass, or that an operator can remove.
    Obstacle(String),
    /// The same, if a connection or a call at the source has failed.
    Source(Cause, String),
    /// The source has other data than this cluster.
    Difference(String),
    /// The source no longer has all the changes that this cluster lacks.
    HistoryLost,
    /// An entry was void, because another one came first.
    Superseded,
}

/// The reason why a URL gives no source. Of several URLs, the last cause in this order counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// A rival's URL leads to a standby, or to another cluster that is watched.
    Harmless,
    /// Nothing responds, or the member that does has no quorum.
    NoResponse,
    /// The URL leads to this cluster.
    OwnCluster,
    /// Another cluster responds.
    Replaced,
    /// A process responds, if only by failing the handshake or closing the connection, which is how
    /// etcd refuses a revoked certificate.
    Refused,
    /// The source denies this member's user.
    Denied,
    /// The source follows another cluster itself.
    Standby,
}

/// Marks a status that [`refusal`] has made.
#[derive(Debug)]
struct Refusal;

/// Returns the failure of a connection that a process at the source's address has accepted.
pub fn refusal(message: impl Into<String>) -> Status {
    let mut status = Status::unavailable(message);
    status.set_source(Arc::new(Refusal));
    status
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
        let text = status.message();
        // etcd reports some denials with other codes.
        let is_denied = matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated)
            || text.starts_with(auth::STORE_PREFIX)
            || matches!(
                text.strip_prefix(auth::SERVER_PREFIX),
                Some(auth::USER_EMPTY | auth::USER_NOT_FOUND | auth::FAILED)
            );
        // Silence permits a promotion without a fence, so an unknown error counts as a response.
        let is_outage =
            matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled)
                || [texts::NO_LEADER, texts::TIMED_OUT, texts::DEADLINE_EXCEEDED, texts::LEARNER]
                    .iter()
                    .any(|it| text.starts_with(it));
        let is_refused =
            !is_outage || std::error::Error::source(&status).is_some_and(|it| it.is::<Refusal>());
        let (cause, action) = match (is_denied, is_refused) {
            (true, _) => (
                Cause::Denied,
                "; --follow-user or --follow-cert must name a user with the role root",
            ),
            (_, true) => (Cause::Refused, ""),
            _ => (Cause::NoResponse, ""),
        };
        Error::Source(cause, format!("a call at the source failed: {text}{action}"))
    }

    /// Returns the cause, if a connection or a call at the source has failed.
    pub fn cause(&self) -> Option<Cause> {
        if let Error::Source(cause, _) = self { Some(*cause) } else { None }
    }

    /// Returns whether the source has refused this member's user.
    pub fn is_denial(&self) -> bool {
        self.cause() == Some(Cause::Denied)
    }

    /// Names the URL at which this has happened.
    pub(crate) fn at(self, url: &str) -> Error {
        match self {
            Error::Source(cause, text) => Error::Source(cause, format!("{url}: {text}")),
            other => other,
        }
    }

    /// Converts the failure of a request at this cluster.
    pub(crate) fn of_own(status: Status) -> Error {
        let action = match status.code() {
            Code::ResourceExhausted => {
                "; raise the quota, the memory limit or the disk's size. If the source has shrunk, \
                 run `raft-kv alarm disarm`, and if that does not help, `raft-kv follow restart`, \
                 which discards this copy"
            }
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
            Error::Obstacle(text) | Error::Source(_, text) => f.write_str(text),
            Error::Difference(text) => write!(f, "this cluster differs from its source: {text}"),
            Error::HistoryLost => {
                f.write_str("the source has compacted or lost changes that are needed")
            }
            Error::Superseded => f.write_str("the state of following has changed meanwhile; retry"),
        }
    }
}

impl std::error::Error for Error {}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the source has refused the connection")
    }
}

impl std::error::Error for Refusal {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_outage_counts_as_no_response() {
        for (status, cause) in [
            (Status::unavailable("connection refused"), Cause::NoResponse),
            (Status::unknown("context deadline exceeded"), Cause::NoResponse),
            (Status::failed_precondition(texts::LEARNER), Cause::NoResponse),
            (Status::invalid_argument("etcdserver: user name is empty"), Cause::Denied),
            (Status::unknown("auth: user not found"), Cause::Denied),
            (Status::invalid_argument("a reworded denial"), Cause::Refused),
            (Status::unknown("a reworded denial"), Cause::Refused),
            (refusal("it was closed"), Cause::Refused),
        ] {
            let error = Error::of_source(status);
            assert_eq!(error.cause(), Some(cause), "{error}");
        }
    }
}
