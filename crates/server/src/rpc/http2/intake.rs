//! Bounds the bytes that connections have read, and that no call has charged yet.
//!
//! A call charges its bytes when its own task runs, which is after the tasks of all connections that
//! were ready. Each of those could read a whole receive window until then. A window cannot be taken
//! back from a client, so the reading is bounded instead, and the rest waits in the kernel.

use crate::base::limits::{INTAKE_BYTES_MAX, INTAKE_BYTES_MIN};
use crate::net::connections::budget::ConnectionBudget;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The reading of one connection. A *round* is one run of the connection's task.
pub(super) struct Intake {
    permits: Arc<Semaphore>,
    /// Locked only by the connection's task.
    round: Mutex<Round>,
}

#[derive(Default)]
struct Round {
    bytes: usize,
    /// Allows more than [`INTAKE_BYTES_MIN`]. It lasts until the next round, and thus until the calls
    /// have run.
    permit: Option<OwnedSemaphorePermit>,
}

impl Intake {
    pub(super) fn new(budget: &ConnectionBudget) -> Arc<Intake> {
        Arc::new(Intake { permits: Arc::clone(&budget.shared.intakes), round: Mutex::default() })
    }

    /// Runs the future that reads the connection, with a new round for each poll.
    pub(super) async fn run(&self, mut reading: Pin<&mut impl Future<Output = ()>>) {
        poll_fn(|context| {
            *self.round() = Round::default();
            let polled = reading.as_mut().poll(context);
            if self.round().bytes >= INTAKE_BYTES_MIN {
                // This queues the task behind the calls that the bytes have woken.
                context.waker().wake_by_ref();
            }
            polled
        })
        .await;
    }

    /// Returns whether this round may read more. If not, [`Intake::run`] schedules the next one.
    pub(super) fn may_read(&self) -> bool {
        let mut round = self.round();
        if round.bytes < INTAKE_BYTES_MIN {
            return true;
        }
        if round.permit.is_none() {
            round.permit = Arc::clone(&self.permits).try_acquire_owned().ok();
        }
        round.permit.is_some() && round.bytes < INTAKE_BYTES_MAX
    }

    /// Counts bytes that were passed to the HTTP/2 library.
    pub(super) fn note_read(&self, bytes: usize) {
        self.round().bytes += bytes;
    }

    fn round(&self) -> MutexGuard<'_, Round> {
        self.round.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
