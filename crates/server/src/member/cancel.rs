//! Waits of a start, which a signal ends.

use crate::member::start_error::StartError;
use std::time::Duration;

/// A function that returns whether the member was told to stop.
pub type Cancelled<'a> = &'a dyn Fn() -> bool;

/// Waits for something before the member's threads run.
///
/// # Errors
/// [`StartError::Cancelled`], or that the system provides no runtime.
pub(super) fn unless_cancelled<T>(
    work: impl Future<Output = T>,
    cancelled: Cancelled<'_>,
) -> Result<T, StartError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let done = runtime.block_on(async {
        let stopped = async {
            while !cancelled() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::select! {
            done = work => Ok(done),
            () = stopped => Err(StartError::Cancelled),
        }
    });
    // A lookup may still be in flight, and cannot be cancelled.
    runtime.shutdown_background();
    done
}
