//! The list of members, and the calls about it that run one at a time.

use proto::members::StatusResponse;
use replica::Members;
use std::time::Instant;
use tokio::sync::{Mutex, MutexGuard, watch};

/// This member's view of the others. Both locks are held across awaits, by one call at a time.
pub struct Membership {
    known: watch::Sender<Members>,
    change: Mutex<()>,
    /// The last status of all members, and when they were asked.
    status: Mutex<Option<(Instant, StatusResponse)>>,
}

impl Membership {
    /// Creates it with the members that are known at the start.
    pub fn new(known: Members) -> Membership {
        Membership {
            known: watch::Sender::new(known),
            change: Mutex::default(),
            status: Mutex::default(),
        }
    }

    /// Publishes a newer list of members.
    pub fn publish(&self, known: Members) {
        self.known.send_replace(known);
    }

    /// Returns the newest list of members, and each later one.
    pub fn subscribe(&self) -> watch::Receiver<Members> {
        self.known.subscribe()
    }

    /// Waits until no other call at this member changes the members.
    pub async fn turn_to_change(&self) -> MutexGuard<'_, ()> {
        self.change.lock().await
    }

    /// Returns a status whose collection began after this call. All calls that have waited share one.
    pub async fn status(&self, collect: impl Future<Output = StatusResponse>) -> StatusResponse {
        let called = Instant::now();
        let mut last = self.status.lock().await;
        if let Some((_, status)) = last.as_ref().filter(|(began, _)| *began >= called) {
            return status.clone();
        }
        last.insert((Instant::now(), collect.await)).1.clone()
    }
}
