//! The timeouts, errors and retries of requests to an object store.

use crate::location::{is_transient, is_unreachable};
use crate::objects::missing;
use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The time in which a request, or the next part of a response, must arrive.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);
/// The pause after the first failure. It doubles with each further one, up to the maximum.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(8);
/// The time for which a command repeats a request.
const RETRY_TIMEOUT: Duration = Duration::from_secs(300);
/// The length at which the error of an object store is cut.
const ERROR_CHARS_MAX: usize = 800;

/// The retries of a command. A member has none, so that its status shows each failure.
#[derive(Debug)]
pub(crate) struct Retries {
    report: fn(&io::Error),
    /// Taken for one comparison.
    reported_at: Mutex<Option<Instant>>,
    has_responded: AtomicBool,
}

impl Retries {
    pub(crate) fn new(report: fn(&io::Error)) -> Retries {
        Retries { report, reported_at: Mutex::default(), has_responded: AtomicBool::default() }
    }

    /// Repeats an attempt while it fails for a cause that may pass.
    pub(crate) async fn run<T>(
        &self,
        mut attempt: impl AsyncFnMut() -> io::Result<T>,
    ) -> io::Result<T> {
        let (mut deadline, mut failures) = (None, 0);
        loop {
            let error = match attempt().await {
                Ok(response) => {
                    self.has_responded.store(true, Ordering::Relaxed);
                    return Ok(response);
                }
                Err(error) => error,
            };
            let may_pass = match error.kind() {
                ErrorKind::ResourceBusy => true,
                // Before the first response, a wrong endpoint is more likely than an outage.
                ErrorKind::TimedOut | ErrorKind::NotConnected => {
                    self.has_responded.load(Ordering::Relaxed)
                }
                _ => false,
            };
            if !may_pass
                || Instant::now() >= *deadline.get_or_insert(Instant::now() + RETRY_TIMEOUT)
            {
                return Err(error);
            }
            self.report_rarely(&error);
            sleep(pause_after(failures)).await;
            failures += 1;
        }
    }

    fn report_rarely(&self, error: &io::Error) {
        let mut reported_at = self.reported_at.lock().unwrap_or_else(PoisonError::into_inner);
        if reported_at.is_none_or(|at| at.elapsed() >= TIMEOUT) {
            *reported_at = Some(Instant::now());
            (self.report)(error);
        }
    }
}

/// Returns the pause before a retry, after this many earlier ones.
pub(crate) fn pause_after(retries: u32) -> Duration {
    PAUSE_MAX.min(PAUSE_MIN * 2u32.saturating_pow(retries))
}

/// Waits for a response. The kind of an error tells whether a retry may succeed.
pub(crate) async fn request<T>(
    timeout: Duration,
    response: impl Future<Output = object_store::Result<T>>,
) -> io::Result<T> {
    within(timeout, response).await?.map_err(|error| {
        let kind = match &error {
            object_store::Error::NotFound { .. } => return missing(),
            error if is_unreachable(error) => ErrorKind::NotConnected,
            error if is_transient(error) => ErrorKind::ResourceBusy,
            _ => ErrorKind::Other,
        };
        io::Error::new(kind, with_cause(&error))
    })
}

/// Works on a directory in another thread, because its mount may hang.
pub(crate) async fn on_mount(
    work: impl FnOnce() -> io::Result<()> + Send + 'static,
) -> io::Result<()> {
    within(TIMEOUT, tasks::spawn_blocking(work)).await??.map_err(io::Error::other)
}

async fn within<T>(timeout: Duration, response: impl Future<Output = T>) -> io::Result<T> {
    tokio::time::timeout(timeout, response).await.map_err(|_| {
        io::Error::new(ErrorKind::TimedOut, format!("no response within {} s", timeout.as_secs()))
    })
}

/// Returns one line with the innermost cause, such as a refused connection, which the library omits.
fn with_cause(error: &(dyn std::error::Error + 'static)) -> String {
    let cause = std::iter::successors(Some(error), |error| error.source()).last();
    let (text, cause) = (error.to_string(), cause.map(ToString::to_string).unwrap_or_default());
    let text = if text.contains(&cause) { text } else { format!("{text}: {cause}") };
    // The rest of an S3 error may repeat the request with its session token.
    let text = text.split("</Message>").next().unwrap_or_default();
    text.replace(char::is_control, " ").chars().take(ERROR_CHARS_MAX).collect()
}

/// Adds the place of an error to its text.
pub(crate) fn at(place: &str, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{place}: {error}"))
}
