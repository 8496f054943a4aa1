//! Deadlines of calls.

use crate::call::status;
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
