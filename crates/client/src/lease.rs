use std::time::Duration;

use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, timeout_at};

use crate::{Client, Error};

/// Renewals in each time-to-live.
const RENEWALS: u32 = 3;
/// Pause before a renewal that failed is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A lease that is renewed in the background until this value is dropped. Keys attached to it are
/// deleted when it expires or is revoked.
///
/// Dropping it stops the renewals, so the lease expires after its TTL. [`Lease::revoke`] revokes it
/// immediately.
pub struct Lease {
    client: Client,
    id: i64,
    /// The time until which the lease certainly lives. Its sender is gone when the lease is.
    lives_until: watch::Receiver<Instant>,
    renewals: AbortHandle,
}

/// The fate of a lease whose value is dropped.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnDrop {
    Expire,
    Revoke,
}

impl Lease {
    pub(crate) async fn grant(client: &Client, ttl: i64, on_drop: OnDrop) -> Result<Lease, Error> {
        let sent = Instant::now();
        let granted = client.grant_lease(ttl).await?;
        let (id, ttl) = (granted.id, seconds(granted.ttl));
        let (lives_until, receiver) = watch::channel(sent + ttl);
        let task_client = client.clone();
        let task = tokio::spawn(async move {
            tokio::select! {
                () = renew(&task_client, id, &lives_until) => {}
                () = lives_until.closed() => if on_drop == OnDrop::Revoke {
                    // If this fails the lease expires.
                    let _ = task_client.end_lease(id).await;
                }
            }
        });
        let renewals = task.abort_handle();
        Ok(Lease { client: client.clone(), id, lives_until: receiver, renewals })
    }

    /// Returns the lease ID, for [`Put::lease`](crate::Put::lease).
    pub fn id(&self) -> i64 {
        self.id
    }

    /// Waits until the lease may have expired: the server reports that it is gone, or a full TTL
    /// has passed on the local clock since the last acknowledged renewal was sent.
    pub async fn lost(&self) {
        let mut lives_until = self.lives_until.clone();
        while lives_until.changed().await.is_ok() {}
    }

    /// Returns whether the lease may have expired. It reads the clock, so the result is correct
    /// even after the process was paused.
    pub fn is_lost(&self) -> bool {
        self.lives_until.has_changed().is_err() || *self.lives_until.borrow() <= Instant::now()
    }

    /// Revokes the lease and deletes its keys. If this fails, the lease still expires after its
    /// TTL.
    pub async fn revoke(self) -> Result<(), Error> {
        self.renewals.abort();
        self.client.end_lease(self.id).await
    }
}

/// Renews a lease until it is lost, or may be.
async fn renew(client: &Client, id: i64, lives_until: &watch::Sender<Instant>) {
    loop {
        let expires = *lives_until.borrow();
        let renewal = async {
            // By the time that is left: the last answer may have taken most of the time-to-live.
            sleep(expires.saturating_duration_since(Instant::now()) / RENEWALS).await;
            renew_once(client, id).await
        };
        let Ok(Some((sent, ttl))) = timeout_at(expires, renewal).await else { return };
        // A late answer names less time, and takes none away.
        lives_until.send_replace(expires.max(sent + ttl));
    }
}

/// Renews a lease once, however often that must be tried. Returns when the request was sent, and the time that the lease has from
/// then on; `None` if there is no such lease any more.
async fn renew_once(client: &Client, id: i64) -> Option<(Instant, Duration)> {
    loop {
        let sent = Instant::now();
        match client.renew_lease(id).await {
            Ok(renewed) => return (renewed.ttl > 0).then(|| (sent, seconds(renewed.ttl))),
            Err(_) => sleep(RETRY_PAUSE).await,
        }
    }
}

/// Converts a time-to-live; a century stands for all that is longer.
fn seconds(ttl: i64) -> Duration {
    const CENTURY: u64 = 100 * 365 * 24 * 60 * 60;
    Duration::from_secs(u64::try_from(ttl).unwrap_or(0).min(CENTURY))
}
