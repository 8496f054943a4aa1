//! Retries requests while the cluster is unavailable or overloaded.

use std::time::{Duration, Instant};

use raft_kv_client::Error;

/// The time for which one request is retried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Repeats a request that is safe to repeat. `request` receives the number of failed attempts.
pub(crate) async fn retry<T, F: Future<Output = Result<T, Error>>>(
    mut request: impl FnMut(u32) -> F,
) -> Result<T, Error> {
    let (start, mut failures) = (Instant::now(), 0);
    loop {
        match request(failures).await {
            Err(error) if is_transient(&error) && start.elapsed() < RETRY_TIMEOUT => failures += 1,
            result => return result,
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

fn is_transient(error: &Error) -> bool {
    use Error::{OutcomeUnknown, Unavailable, Unreachable};
    matches!(error, Unreachable { .. } | Unavailable { .. } | OutcomeUnknown { .. })
        || error.message() == "etcdserver: too many requests"
}
