//! The list of members, and the calls about it that run one at a time.

use crate::base::limits::{ACTIVITY_CALLS_MAX, PARTS_AGE_MAX};
use futures_util::future::BoxFuture;
use proto::members::StatusResponse;
use proto::status::MemberPart;
use raft::NodeId;
use replica::Members;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::{Mutex, MutexGuard, Semaphore, SemaphorePermit, oneshot, watch};

/// The parts of the other members. Pending calls share them, because no budget counts them.
type Parts = Arc<Vec<MemberPart>>;

/// This member's view of the others. The locks are held across awaits, by one call at a time.
pub struct Membership {
    known: watch::Sender<Members>,
    /// The members that were removed since the start, oldest first.
    removals: watch::Sender<Vec<NodeId>>,
    change: Mutex<()>,
    /// The last status of all members, and when they were asked.
    status: Mutex<Option<(Instant, StatusResponse)>>,
    /// The last parts of the other members, and when they were complete.
    parts: Arc<Mutex<Option<(Instant, Parts)>>>,
    activity: Semaphore,
}

impl Membership {
    /// Creates it with the members that are known at the start.
    pub fn new(known: Members) -> Membership {
        Membership {
            known: watch::Sender::new(known),
            removals: watch::Sender::default(),
            change: Mutex::default(),
            status: Mutex::default(),
            parts: Arc::default(),
            activity: Semaphore::new(ACTIVITY_CALLS_MAX),
        }
    }

    /// Publishes a newer list of members.
    pub fn publish(&self, known: Members) {
        let removed = Arc::clone(&known.removed);
        let before = self.known.send_replace(known);
        self.removals.send_modify(|all| all.extend(removed.difference(&before.removed)));
    }

    /// Returns the members of a list that are gone. Those removed since the start come last, in order.
    pub fn gone_in_order(&self, known: &Members) -> Vec<NodeId> {
        let mut gone =
            Vec::from_iter(known.removed.iter().copied().filter(|id| known.is_gone(*id)));
        let removals = self.removals.borrow();
        gone.sort_by_cached_key(|id| removals.iter().position(|it| it == id));
        gone
    }

    /// Returns the newest list of members, and each later one.
    pub fn subscribe(&self) -> watch::Receiver<Members> {
        self.known.subscribe()
    }

    /// Waits until no other call at this member changes the members.
    pub async fn turn_to_change(&self) -> MutexGuard<'_, ()> {
        self.change.lock().await
    }

    /// Waits until this call may request the activity of the other members.
    pub async fn turn_for_activity(&self) -> SemaphorePermit<'_> {
        self.activity.acquire().await.expect("it is never closed")
    }

    /// Returns recent parts of the other members. A call waits for one collection at most.
    ///
    /// A collection outlives its call. Otherwise each cancelled call would connect to every peer.
    pub async fn parts(
        &self,
        collect: impl FnOnce() -> BoxFuture<'static, Vec<MemberPart>>,
    ) -> Parts {
        let called = Instant::now();
        let mut last = Arc::clone(&self.parts).lock_owned().await;
        if let Some((_, parts)) = last.as_ref().filter(|(at, _)| *at + PARTS_AGE_MAX >= called) {
            return Arc::clone(parts);
        }
        let (collection, (done, result)) = (collect(), oneshot::channel::<Parts>());
        tasks::spawn(async move {
            let parts = Arc::new(collection.await);
            *last = Some((Instant::now(), Arc::clone(&parts)));
            let _ = done.send(parts);
        });
        result.await.unwrap_or_default()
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

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::future::ready;

    #[test]
    fn collection_of_a_cancelled_call_serves_the_next_call() {
        tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
            let membership = Membership::new(Members::default());
            let cancelled = membership.parts(|| ready(vec![MemberPart::default()]).boxed());
            assert!(cancelled.now_or_never().is_none());
            assert_eq!(membership.parts(|| ready(Vec::new()).boxed()).await.len(), 1);
        });
    }
}
