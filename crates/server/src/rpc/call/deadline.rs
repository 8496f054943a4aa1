//! Deadlines of calls.

use crate::base::limits::DEADLINE_GRACE;
use crate::rpc::call::responses::SharedResponse;
use crate::rpc::call::status;
use std::future::poll_fn;
use std::task::Poll;
use tokio::time::Instant;
use tonic::Status;

/// Waits for a result until the client's deadline.
pub async fn within<T>(
    deadline: Option<Instant>,
    result: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    match deadline {
        None => result.await,
        Some(deadline) => tokio::time::timeout_at(deadline, result)
            .await
            .unwrap_or_else(|_| Err(status::deadline())),
    }
}

/// Waits until a streamed response must end because of its deadline. The task that sends the
/// response must poll this after each of its steps.
///
/// A message in flight may be completed first, because grpc-go reports a status in the middle of a
/// message as `Internal: unexpected EOF`. Most clients cancel the call meanwhile.
pub(super) async fn expiry(deadline: Option<Instant>, response: &SharedResponse) {
    let Some(deadline) = deadline else { return std::future::pending().await };
    tokio::time::sleep_until(deadline).await;
    let boundary =
        poll_fn(|_| if response.is_within_message() { Poll::Pending } else { Poll::Ready(()) });
    let _ = tokio::time::timeout(DEADLINE_GRACE, boundary).await;
}
