//! Detects a client that has stopped reading its responses.

use crate::base::limits::CONNECTION_STALL_TIMEOUT;
use crate::net::connections::budget::ConnectionBudget;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use tokio::time::Sleep;
use tracing::debug;

/// Notices a client that has answers to take, and takes none.
pub struct Stall {
    /// Bytes that the socket has taken: the counter, and its value at the last look.
    taken: Arc<AtomicU64>,
    before: u64,
    /// Time of the next look; none while there is nothing to take.
    due: Option<Pin<Box<Sleep>>>,
}

impl Stall {
    /// Watches a socket by its counter of bytes taken.
    pub fn new(taken: Arc<AtomicU64>) -> Stall {
        Stall { taken, before: 0, due: None }
    }

    /// Ready when the client has stalled.
    pub fn poll_stalled(
        &mut self,
        budget: &ConnectionBudget,
        context: &mut Context<'_>,
    ) -> Poll<()> {
        loop {
            let Some(due) = &mut self.due else {
                if budget.unsent() == 0 {
                    return Poll::Pending;
                }
                self.before = self.taken.load(Ordering::Relaxed);
                self.due = Some(Box::pin(tokio::time::sleep(CONNECTION_STALL_TIMEOUT)));
                continue;
            };
            ready!(due.as_mut().poll(context));
            self.due = None;
            if budget.unsent() > 0 && self.taken.load(Ordering::Relaxed) == self.before {
                debug!("closing a client connection that reads no responses");
                return Poll::Ready(());
            }
        }
    }
}
