//! Retries requests while the cluster is unavailable or overloaded, and classifies errors.

use std::time::{Duration, Instant};

use proto::texts;
use raft_kv_client::{Code, Error};

use crate::stdio::print_error;

/// The time for which one request is retried.
pub(crate) const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Repeats a request that is safe to repeat. `request` receives the number of failed attempts.
pub(crate) async fn retry<T, F: Future<Output = Result<T, Error>>>(
    mut request: impl FnMut(u32) -> F,
) -> Result<T, Error> {
    let (start, mut failures) = (Instant::now(), 0);
    loop {
        match request(failures).await {
            Err(error) if error.is_transient() && start.elapsed() < RETRY_TIMEOUT => failures += 1,
            result => return result,
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Paces retries that have no time limit, and reports the start and the end of an outage.
pub(crate) struct Outage {
    cluster: &'static str,
    has_begun: bool,
}

impl Outage {
    /// `cluster` is the noun by which the messages name the cluster.
    pub(crate) fn of(cluster: &'static str) -> Outage {
        Outage { cluster, has_begun: false }
    }

    /// Waits before the next attempt.
    pub(crate) async fn pause(&mut self, error: &Error) {
        if !std::mem::replace(&mut self.has_begun, true) {
            let (cluster, why) = (self.cluster, error.message());
            print_error(format_args!(
                "Warning: a request to the {cluster} failed, retrying: {why}"
            ));
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }

    /// Notes that a request has succeeded.
    pub(crate) fn end(&mut self) {
        if std::mem::take(&mut self.has_begun) {
            print_error(format_args!("The {} responds again.", self.cluster));
        }
    }
}

/// The limit of the server that a refused request exceeds. A smaller request may succeed.
#[derive(Clone, Copy)]
pub(crate) enum TooBig {
    Ops,
    Bytes,
}

impl TooBig {
    pub(crate) fn of(error: &Error) -> Option<TooBig> {
        let says = |text| error.message().contains(text);
        match error.code() {
            Code::InvalidArgument if says(texts::TOO_MANY_OPS) => Some(TooBig::Ops),
            Code::InvalidArgument if says(texts::REQUEST_TOO_LARGE) => Some(TooBig::Bytes),
            Code::ResourceExhausted if says(texts::LARGER_THAN_MAX) => Some(TooBig::Bytes),
            _ => None,
        }
    }
}
