//! The rates of users: requests beyond them wait.

use crate::base::limits::{RATE_BURST, SHARE_PAUSES};
use bytes::Bytes;
use replica::{Auth, Rates};
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// The users with rates that have called this member. Locked for a look-up.
#[derive(Default)]
pub struct RateLimits(Mutex<HashMap<Bytes, Arc<RateLimit>>>);

/// The rates of one user, and the part of them that is spent.
pub struct RateLimit {
    rates: Rates,
    /// For requests and for bytes: the time at which everything that has passed is paid for. The
    /// request that waits for it holds the lock, and the others wait in order. A request that is
    /// cancelled meanwhile costs nothing.
    paid_at: [tokio::sync::Mutex<Option<Instant>>; 2],
    /// Whether the user has other rates by now.
    is_replaced: AtomicBool,
}

impl RateLimits {
    /// Returns the limit of a user, if it has one.
    pub fn of(&self, user: &Bytes, auth: &Auth) -> Option<Arc<RateLimit>> {
        let rates = Some(auth.user(user)?.rates).filter(|rates| *rates != Rates::default())?;
        let mut users = self.lock();
        if let Some(known) = users.get(user).filter(|known| known.rates == rates) {
            return Some(Arc::clone(known));
        }
        let (paid_at, is_replaced) = Default::default();
        let limit = Arc::new(RateLimit { rates, paid_at, is_replaced });
        users.insert(user.clone(), Arc::clone(&limit)).inspect(|old| old.replace());
        Some(limit)
    }

    /// Forgets the limits that have changed, and lets their waiting requests pass.
    pub fn follow(&self, auth: &Auth) {
        let holds = |name: &Bytes, limit: &RateLimit| {
            auth.is_enabled() && auth.user(name).is_some_and(|user| user.rates == limit.rates)
        };
        self.lock()
            .extract_if(|name, limit| !holds(name, limit))
            .for_each(|(_, old)| old.replace());
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Bytes, Arc<RateLimit>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RateLimit {
    /// Returns whether the bytes of writes are limited.
    pub(super) fn limits_writes(&self) -> bool {
        self.rates.write_bytes > 0
    }

    /// Waits until a request that writes so many bytes may pass. Returns whether it was delayed.
    pub(super) async fn pass(&self, write_bytes: usize) -> bool {
        let [requests, bytes] = &self.paid_at;
        self.pay(bytes, write_bytes as u64, self.rates.write_bytes).await
            | self.pay(requests, 1, self.rates.requests).await
    }

    async fn pay(
        &self,
        paid_at: &tokio::sync::Mutex<Option<Instant>>,
        cost: u64,
        rate: u64,
    ) -> bool {
        if cost == 0 || rate == 0 {
            return false;
        }
        let (mut paid_at, mut has_waited) = (paid_at.lock().await, false);
        while let Some(due) = paid_at.filter(|due| *due > Instant::now())
            && !self.is_replaced.load(Ordering::Relaxed)
        {
            has_waited = true;
            tokio::time::sleep_until(due.min(Instant::now() + *SHARE_PAUSES.end())).await;
        }
        let now = Instant::now();
        let from = now.checked_sub(RATE_BURST).max(*paid_at).unwrap_or(now);
        *paid_at = Some(from + Duration::from_secs_f64(cost as f64 / rate as f64));
        has_waited
    }

    fn replace(&self) {
        self.is_replaced.store(true, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn spent_bytes_delay_writes_but_not_reads_until_the_limit_is_replaced() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let (paid_at, is_replaced) = Default::default();
        let limit =
            RateLimit { rates: Rates { requests: 1000, write_bytes: 1 }, paid_at, is_replaced };
        runtime.block_on(async {
            let passes = |bytes| limit.pass(bytes).now_or_never().is_some();
            assert_eq!([1_000_000, 1, 0].map(passes), [true, false, true]);
            let (has_waited, ()) = tokio::join!(limit.pass(1), async { limit.replace() });
            assert!(has_waited);
        });
    }
}
