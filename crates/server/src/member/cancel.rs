//! Waits of a start, which a signal ends.

use crate::member::start_error::StartError;
use futures_util::future::LocalBoxFuture;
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
    let (work, mut output) = (Box::pin(work), None);
    run_until_cancelled(Box::pin(async { output = Some(work.await) }), cancelled)?;
    output.ok_or(StartError::Cancelled)
}

fn run_until_cancelled(
    work: LocalBoxFuture<'_, ()>,
    cancelled: Cancelled<'_>,
) -> std::io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    tasks::block_on(&runtime, async {
        let stopped = async {
            while !cancelled() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::select! {
            () = work => {}
            () = stopped => {}
        }
    });
    // A lookup may still be in flight, and cannot be cancelled.
    runtime.shutdown_background();
    Ok(())
}
