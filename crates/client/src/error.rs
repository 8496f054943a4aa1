use std::fmt;

use bytes::Bytes;
use h2::Reason;
use proto::texts::{self, COMPACTED, CORRUPT};
use tonic::Status;

/// A gRPC status code.
pub use tonic::Code;

/// The error of a request. The variant tells whether a write may have been applied.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Error {
    /// An endpoint is malformed or has an unsupported scheme. No request was sent.
    Endpoint {
        /// The endpoint as it was given, without a user or a password.
        endpoint: String,
        /// The reason why the endpoint cannot be used.
        reason: String,
    },
    /// A certificate file, a key file or a token in the [`Options`](crate::Options) cannot be used,
    /// or an environment variable is missing or invalid. No request was sent.
    Options {
        /// The option, file or variable, and the reason.
        message: String,
    },
    /// No endpoint accepted a connection or responded. The request was not sent; safe to retry.
    Unreachable {
        /// The failure of each endpoint.
        message: String,
    },
    /// The server rejected the request. Nothing was applied.
    Refused {
        /// The gRPC status code.
        code: Code,
        /// The server's error message, unchanged.
        message: String,
    },
    /// A read timed out, or the cluster cannot serve the request now. Nothing was applied; safe to
    /// retry.
    Unavailable {
        /// The gRPC status code.
        code: Code,
        /// The server's error message, or a description of the timeout or connection failure.
        message: String,
    },
    /// A write may or may not have been applied. The client did not retry it, because only the
    /// caller knows whether that is safe.
    OutcomeUnknown {
        /// The gRPC status code.
        code: Code,
        /// The server's error message, or a description of the timeout or connection failure.
        message: String,
    },
    /// A watch needs history that has been compacted. Read the current state again, and watch from
    /// the revision after that read.
    Compacted {
        /// The oldest revision that can still be watched.
        revision: i64,
    },
    /// A lock, or the entry in its queue, was lost because its lease expired or its key was
    /// deleted.
    LockLost,
    /// A value that was read as text is not UTF-8.
    #[non_exhaustive]
    NotText {
        /// The key of the value.
        key: Bytes,
    },
}

const LOCK_LOST: &str = "the lock is lost";
const NOT_TEXT: &str = "the value is not UTF-8 text";

impl Error {
    /// Returns the closest gRPC status code.
    pub fn code(&self) -> Code {
        match self {
            Error::Endpoint { .. } | Error::Options { .. } => Code::InvalidArgument,
            Error::Unreachable { .. } => Code::Unavailable,
            Error::Refused { code, .. }
            | Error::Unavailable { code, .. }
            | Error::OutcomeUnknown { code, .. } => *code,
            Error::Compacted { .. } => Code::OutOfRange,
            Error::LockLost => Code::Aborted,
            Error::NotText { .. } => Code::FailedPrecondition,
        }
    }

    /// Returns the error message without the context that `Display` adds.
    pub fn message(&self) -> &str {
        match self {
            Error::Endpoint { reason, .. } => reason,
            Error::Options { message }
            | Error::Unreachable { message }
            | Error::Refused { message, .. }
            | Error::Unavailable { message, .. }
            | Error::OutcomeUnknown { message, .. } => message,
            Error::Compacted { .. } => COMPACTED,
            Error::LockLost => LOCK_LOST,
            Error::NotText { .. } => NOT_TEXT,
        }
    }

    /// Returns whether a read or a watch needs a revision that has been compacted.
    pub fn is_compacted(&self) -> bool {
        self.code() == Code::OutOfRange && self.message().ends_with(texts::COMPACTED_END)
    }

    /// Returns whether the request names a lease that has expired, was revoked or never existed.
    pub fn is_lease_not_found(&self) -> bool {
        self.code() == Code::NotFound && self.message().contains(texts::LEASE_NOT_FOUND_PART)
    }

    /// Returns whether a write was refused because the store or a member's disk is full.
    pub fn is_no_space(&self) -> bool {
        self.message().ends_with(texts::NO_SPACE)
    }

    /// Returns whether the same request may succeed later, because the cluster is unavailable or
    /// overloaded. This includes [`Error::OutcomeUnknown`], so use it only for a request that is
    /// safe to apply twice, and [`Error::is_retryable`] for any other.
    pub fn is_transient(&self) -> bool {
        self.is_outage() || self.message() == texts::TOO_MANY_REQUESTS
    }

    /// Returns whether the same request may succeed later, and a retry is safe: it was not applied, or
    /// is one of the few that are harmless to apply twice.
    pub fn is_retryable(&self) -> bool {
        self.is_transient() && !matches!(self, Error::OutcomeUnknown { .. })
    }

    /// Returns whether the cluster did not serve the request, as opposed to refusing it.
    pub(crate) fn is_outage(&self) -> bool {
        use Error::{OutcomeUnknown, Unavailable, Unreachable};
        matches!(self, Unreachable { .. } | Unavailable { .. } | OutcomeUnknown { .. })
    }

    /// Converts the status of a server, or of a connection that broke.
    pub(crate) fn of_status(status: &Status, safe_to_repeat: bool) -> Error {
        let (code, message) = (status.code(), status.message().to_owned());
        let changed_nothing = safe_to_repeat || had_no_effect(status);
        // Not the server's word, whatever its code: the connection failed with the request under way.
        let is_broken = std::error::Error::source(status).is_some();
        match code {
            _ if is_broken && !safe_to_repeat => Error::OutcomeUnknown { code, message },
            Code::ResourceExhausted if !safe_to_repeat && is_response_too_large(status) => {
                Error::OutcomeUnknown { code, message }
            }
            Code::InvalidArgument
            | Code::NotFound
            | Code::AlreadyExists
            | Code::PermissionDenied
            | Code::ResourceExhausted
            | Code::FailedPrecondition
            | Code::OutOfRange
            | Code::Unimplemented
            | Code::Unauthenticated => Error::Refused { code, message },
            Code::DataLoss if message == CORRUPT => Error::Refused { code, message },
            // No member has the value, so a retry would fail too.
            Code::DataLoss if safe_to_repeat && message.contains(texts::UNREADABLE_VALUE) => {
                Error::Refused { code, message }
            }
            _ if changed_nothing => Error::Unavailable { code, message },
            _ => Error::OutcomeUnknown { code, message },
        }
    }

    /// Describes a timeout; `cause` names the endpoints that did not respond.
    pub(crate) fn deadline(safe_to_repeat: bool, cause: &str) -> Error {
        let message = format!("context deadline exceeded ({cause})");
        let code = Code::DeadlineExceeded;
        if safe_to_repeat {
            return Error::Unavailable { code, message };
        }
        Error::OutcomeUnknown { code, message }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Endpoint { endpoint, reason } => write!(f, "endpoint {endpoint:?}: {reason}"),
            Error::Unreachable { message } => write!(f, "no endpoint can be reached: {message}"),
            Error::Options { message }
            | Error::Refused { message, .. }
            | Error::Unavailable { message, .. } => f.write_str(message),
            Error::OutcomeUnknown { message, .. } => {
                write!(f, "{message} (the write may have been applied)")
            }
            Error::Compacted { revision } => {
                write!(f, "{COMPACTED}; the oldest available revision is {revision}")
            }
            Error::LockLost => f.write_str(LOCK_LOST),
            Error::NotText { key } => write!(f, "key \"{}\": {NOT_TEXT}", key.escape_ascii()),
        }
    }
}

impl std::error::Error for Error {}

/// Whether the server certainly never saw the request: there was no connection, or it was closing.
pub(crate) fn never_sent(status: &Status) -> bool {
    let mut cause = std::error::Error::source(status);
    while let Some(error) = cause {
        if error.is::<tonic::ConnectError>()
            || error.downcast_ref().is_some_and(is_unprocessed)
            || error.downcast_ref().is_some_and(hyper::Error::is_canceled)
        {
            return true;
        }
        cause = error.source();
    }
    false
}

/// Whether HTTP/2 guarantees that a stream was not processed (RFC 9113, section 8.7). `h2` reports a
/// graceful GOAWAY only to the streams beyond its last id.
fn is_unprocessed(error: &h2::Error) -> bool {
    let reason = if error.is_go_away() { Reason::NO_ERROR } else { Reason::REFUSED_STREAM };
    error.is_remote() && error.reason() == Some(reason)
}

/// Whether the server says that it did nothing, although its code alone leaves that open.
pub(crate) fn had_no_effect(status: &Status) -> bool {
    // The first is said of what waited for a leader, and was given to none.
    let refusals = [texts::NO_LEADER, texts::CATCHING_UP, texts::UNPROTECTED, texts::RESTORING];
    status.code() == Code::Unavailable && refusals.contains(&status.message())
}

/// Whether only the response was refused; the request itself has happened.
fn is_response_too_large(status: &Status) -> bool {
    status.message().contains(texts::RESPONSE_TOO_LARGE)
}

/// The text of the innermost cause ("Connection refused"), without the errors that wrap it.
pub(crate) fn root_cause(status: &Status) -> String {
    match std::error::Error::source(status) {
        Some(source) => innermost_cause(source).to_string(),
        None => status.message().to_owned(),
    }
}

/// Returns the last error in a chain of sources.
pub(crate) fn innermost_cause<'a>(
    mut error: &'a (dyn std::error::Error + 'static),
) -> &'a (dyn std::error::Error + 'static) {
    while let Some(source) = error.source() {
        error = source;
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn predicates_classify_the_errors_of_a_write() {
        let table = [
            (Status::out_of_range(COMPACTED), "compacted"),
            (Status::out_of_range("etcdserver: mvcc: required revision is a future revision"), ""),
            (Status::not_found("etcdserver: requested lease not found"), "lease"),
            (Status::not_found("etcdserver: member not found"), ""),
            (Status::resource_exhausted("etcdserver: mvcc: database space exceeded"), "space"),
            (Status::resource_exhausted("etcdserver: too many requests"), "transient retryable"),
            (Status::unavailable("etcdserver: no leader"), "transient retryable"),
            (Status::unavailable("etcdserver: request timed out"), "transient"),
        ];
        for (status, expected) in table {
            let error = Error::of_status(&status, false);
            let predicates = [
                ("compacted", error.is_compacted()),
                ("lease", error.is_lease_not_found()),
                ("space", error.is_no_space()),
                ("transient", error.is_transient()),
                ("retryable", error.is_retryable()),
            ];
            let holding = predicates.iter().filter(|(_, holds)| *holds).map(|(name, _)| *name);
            assert_eq!(holding.collect::<Vec<_>>().join(" "), expected, "{error}");
        }
        assert!(Error::Compacted { revision: 2 }.is_compacted());
    }

    #[test]
    fn write_under_a_corrupt_alarm_is_refused_for_certain() {
        let of = |text| Error::of_status(&Status::data_loss(text), false);
        assert!(matches!(of(CORRUPT), Error::Refused { .. }));
        assert!(matches!(of("other"), Error::OutcomeUnknown { .. }));
    }
}
