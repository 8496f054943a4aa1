//! The rates of users: requests beyond them wait.

use crate::base::limits::{RATE_BURST, SHARE_PAUSES};
use arc_swap::ArcSwap;
use bytes::Bytes;
use replica::{Action, Actor, LeaseChecks, Rates, ReadState};
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use store::{Command, Put, Range};
use tokio::time::Instant;

/// The users with rates that have called this member. Locked for a look-up.
#[derive(Default)]
pub struct RateLimits(Mutex<HashMap<Bytes, Arc<RateLimit>>>);

/// The part of one user's rates that is spent.
pub struct RateLimit {
    user: Bytes,
    /// The source of the rates, which may change while requests wait.
    published: Arc<ArcSwap<ReadState>>,
    requests: Meter,
    bytes: Meter,
}

/// The size of a write.
pub(super) struct Written {
    /// The length of its request.
    pub(super) bytes: usize,
    /// The keys whose current values it stores again, because it has `ignore_value`.
    pub(super) kept_values: Vec<Bytes>,
}

/// The time at which everything that has passed is paid for, and the rate by which it is. The request
/// that waits for it holds the lock, and the others wait in order. A request that is cancelled
/// meanwhile costs nothing.
#[derive(Default)]
struct Meter(tokio::sync::Mutex<Option<(Instant, u64)>>);

impl RateLimits {
    /// Returns the limit of a user, if it has one.
    pub fn of(&self, user: &Bytes, published: &Arc<ArcSwap<ReadState>>) -> Option<Arc<RateLimit>> {
        if rates_of(user, &published.load()) == Rates::default() {
            return None;
        }
        let new = || {
            let (user, published, (requests, bytes)) =
                (user.clone(), Arc::clone(published), Default::default());
            Arc::new(RateLimit { user, published, requests, bytes })
        };
        Some(Arc::clone(self.lock().entry(user.clone()).or_insert_with(new)))
    }

    /// Forgets the users that have no rates any more.
    pub fn prune(&self) {
        self.lock().retain(|_, limit| limit.rates() != Rates::default());
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Bytes, Arc<RateLimit>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn rates_of(user: &Bytes, state: &ReadState) -> Rates {
    let auth = &state.cluster.auth;
    auth.user(user).filter(|_| auth.is_enabled()).map(|user| user.rates).unwrap_or_default()
}

impl RateLimit {
    /// Returns whether the bytes of writes are limited.
    pub(super) fn limits_writes(&self) -> bool {
        self.rates().write_bytes > 0
    }

    /// Waits until a request may pass. Returns whether it was delayed.
    pub(super) async fn pass(&self, written: Option<Written>) -> bool {
        let mut has_waited = false;
        if let Some(Written { bytes, kept_values }) = written {
            let cost =
                || bytes + kept_values.iter().map(|key| self.value_bytes(key)).sum::<usize>();
            has_waited = self.bytes.pay(cost, || self.rates().write_bytes).await;
        }
        has_waited | self.requests.pay(|| 1, || self.rates().requests).await
    }

    fn rates(&self) -> Rates {
        rates_of(&self.user, &self.published.load())
    }

    /// Returns the length of a value; 0 if the user may not write it, because a delay reveals it.
    fn value_bytes(&self, key: &Bytes) -> usize {
        let (state, leases) = (self.published.load(), &mut LeaseChecks::default());
        let actor = Actor::User { name: self.user.clone(), revision: u64::MAX };
        let put = Command::Put(Put { key: key.clone(), ..Put::default() });
        if state.cluster.auth.authorize(&actor, Action::Command(&put), &state.view, leases).is_err()
        {
            return 0;
        }
        let range = Range { key: key.clone(), ..Range::default() };
        state.view.first_keys(&range, 1, 0).first().map_or(0, |kv| kv.value.len())
    }
}

impl Meter {
    /// Waits until earlier requests are paid for, and adds the cost that this one has by then. A rate
    /// of 0 is none. Returns whether it has waited.
    async fn pay(&self, cost: impl FnOnce() -> usize, rate: impl Fn() -> u64) -> bool {
        let (mut paid, mut has_waited) = (self.0.lock().await, false);
        loop {
            let (now, rate) = (Instant::now(), rate());
            if rate == 0 {
                *paid = None;
                return has_waited;
            }
            let paid_at = paid.map(|(at, old_rate)| match at > now && old_rate != rate {
                true => now + (at - now).mul_f64(old_rate as f64 / rate as f64),
                false => at,
            });
            let Some(due) = paid_at.filter(|due| *due > now) else {
                let from = now.checked_sub(RATE_BURST).max(paid_at).unwrap_or(now);
                *paid = Some((from + Duration::from_secs_f64(cost() as f64 / rate as f64), rate));
                return has_waited;
            };
            (*paid, has_waited) = (Some((due, rate)), true);
            tokio::time::sleep_until(due.min(now + *SHARE_PAUSES.end())).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn debt_outlasts_a_lower_rate_and_ends_with_a_higher_one_or_none() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let meter = Meter::default();
        runtime.block_on(async {
            let passes = |rate: u64| meter.pay(|| 1_000_000, move || rate).now_or_never().is_some();
            assert_eq!([10, 10, 5, 0, 5, 5].map(passes), [true, false, false, true, true, false]);
            meter.pay(|| 0, || 1 << 40).await;
        });
    }
}
