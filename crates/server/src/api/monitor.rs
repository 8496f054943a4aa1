//! The service `raftkv.monitor.v1.Monitor`: observing this member.

use super::service::ApiService;
use crate::call::{Caller, Method, decode};
use crate::logging;
use proto::monitor as pb;
use tonic::Status;
use tracing::{Level, warn};

/// Finds a method of `raftkv.monitor.v1.Monitor`.
pub(super) fn method(name: &str) -> Option<Method<ApiService>> {
    Some(match name {
        "LogLevel" => Method::Unary(|_, caller, message, call| {
            call.answer(decode(message).and_then(|request| log_level(caller, &request)));
        }),
        _ => return None,
    })
}

fn log_level(
    caller: &Caller,
    request: &pb::LogLevelRequest,
) -> Result<pb::LogLevelResponse, Status> {
    let name = |level: Level| level.as_str().to_lowercase();
    if !request.level.is_empty() {
        let level = logging::parse_level(&request.level).ok_or_else(|| {
            Status::invalid_argument("unknown log level; use debug, info, warn or error")
        })?;
        // The line is logged at whichever of the two levels shows more.
        logging::set_level(level.max(logging::level()));
        warn!(to = name(level), client = %caller, "changing the log level");
        logging::set_level(level);
    }
    Ok(pb::LogLevelResponse { level: name(logging::level()) })
}
