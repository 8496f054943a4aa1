//! Errors as the gateway reports them: an HTTP status, and a JSON object with the gRPC status.

use crate::rpc::http_response::{JSON, response};
use bytes::Bytes;
use http::{Response, StatusCode};
use proto_json::{SplitError, Splitter};
use serde_json::json;
use tonic::{Code, Status};

/// The start of every error about the JSON of a request.
const INVALID: &str = "invalid JSON";
/// The start of the one error with status 413, for which gRPC has no code.
const TOO_LARGE: &str = "invalid JSON: too large";
/// Characters of the parser's error that are reported. It may quote a value of any length.
const QUOTED_CHARS_MAX: usize = 300;

/// Returns the response to a unary call that failed, or to a request that became no call.
pub fn error_response(status: &Status) -> Response<Bytes> {
    response(http_status(status), JSON, error_object(status))
}

/// Returns the response to a streaming call that failed before its first message. In etcd, a request
/// with invalid JSON starts no stream.
pub(super) fn stream_error_response(status: &Status) -> Response<Bytes> {
    if status.message().starts_with(INVALID) {
        return error_response(status);
    }
    response(http_status(status), JSON, error_line(status))
}

/// Returns the last line of a stream that failed. Beside `code` and `message` it has the fields of etcd 3.4,
/// without which some libraries crash.
pub(super) fn error_line(status: &Status) -> String {
    let (code, http) = (status.code() as i32, http_status(status));
    let error = json!({
        "code": code,
        "message": status.message(),
        "grpc_code": code,
        "http_code": http.as_u16(),
        "http_status": http.canonical_reason().unwrap_or_default(),
    });
    format!("{}\n", json!({"error": error}))
}

/// Returns the body of a response that failed. etcd 3.4 repeats the message in `error`.
fn error_object(status: &Status) -> String {
    let (code, message) = (status.code() as i32, status.message());
    json!({"code": code, "message": message, "error": message}).to_string()
}

fn http_status(status: &Status) -> StatusCode {
    match status.code() {
        Code::Ok => StatusCode::OK,
        Code::Cancelled => StatusCode::from_u16(499).expect("it has three digits"),
        Code::InvalidArgument if status.message().starts_with(TOO_LARGE) => {
            StatusCode::PAYLOAD_TOO_LARGE
        }
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
            StatusCode::BAD_REQUEST
        }
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

pub(super) fn unsplittable(error: &SplitError, bytes_max: usize) -> Status {
    Status::invalid_argument(match error {
        SplitError::NotAnObject => format!("{INVALID}: a request must be an object"),
        SplitError::TooDeep => {
            format!("{INVALID}: nested more than {} levels deep", Splitter::DEPTH_MAX)
        }
        SplitError::TooLarge => {
            format!("{TOO_LARGE}; the limit is {bytes_max} bytes (see --max-request-bytes)")
        }
    })
}

pub(super) fn unparsable(error: impl ToString) -> Status {
    let cause: String = error.to_string().chars().take(QUOTED_CHARS_MAX).collect();
    Status::invalid_argument(format!("{INVALID}: {cause}"))
}
