//! The holdings of one connection and of its user, and the calls that it may lose to smaller holders.

use crate::base::fair_queue::Holder;
use crate::base::limits::{
    FIRST_CALL_TIME, NEWCOMER_THREAD_TURNS, NEWCOMER_TIME, RESERVED_CALLS_PART,
    REVOCATION_INTERVAL, REVOKED_PART, SHARE_BYTES_MIN,
};
use crate::net::connections::shares::{Amounts, Resource, Shares};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Instant;
use tokio::runtime::Handle;
use tokio::sync::{Notify, oneshot};

/// The part of the reserves that a call may use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Priority {
    /// Lease renewals and probes, which may use most of them.
    Reserved,
    #[default]
    Normal,
}

/// The harm of closing a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Activity {
    Idle,
    Calls,
    /// A stream renews leases, so the client may hold a lock.
    Renewals,
}

/// The holdings of all connections of one user. Clients with neither a login nor a certificate are one user.
#[derive(Default)]
pub(super) struct User {
    name: Bytes,
    pub(super) held: Amounts,
    /// The bytes for which its calls wait.
    wanted: Amounts,
    /// Whether it has a rate. Its requests may then hold their memory for long.
    has_rate: AtomicBool,
    turn: tokio::sync::Mutex<()>,
}

/// The holdings of a connection. They count for the user who was last identified on it.
pub struct Account {
    pub shares: Arc<Shares>,
    pub(super) id: u64,
    client: Option<SocketAddr>,
    opened: Instant,
    /// Whether its threads have had the turns that a login takes.
    has_had_turns: AtomicBool,
    /// Whether it counts among [`Shares::connections_before_a_response`].
    is_before_response: AtomicBool,
    /// Changed under the lock of `state`, so that the user's sums stay right.
    held: Amounts,
    /// Taken for a few instructions.
    state: Mutex<State>,
    turn: tokio::sync::Mutex<()>,
    /// Notified when the connection is to close, because its user has too many.
    pub closing: Notify,
}

/// The order in which calls are revoked, from the last: by resource, priority and age.
type Rank = (usize, Priority, u64);

struct State {
    user: Arc<User>,
    revocable: BTreeMap<Rank, oneshot::Sender<()>>,
    next_call: u64,
    revoked_at: Option<Instant>,
}

impl Account {
    /// Opens the account of a connection that has no user yet.
    pub fn open(shares: &Arc<Shares>, client: Option<SocketAddr>) -> Arc<Account> {
        let user = find_user(shares, b"");
        let state = State { user, revocable: BTreeMap::new(), next_call: 0, revoked_at: None };
        let (held, turn, closing, has_had_turns, is_before_response) = Default::default();
        let mut holders = shares.holders();
        holders.next_id += 1;
        let (shares, id, state) = (Arc::clone(shares), holders.next_id, Mutex::new(state));
        let opened = Instant::now();
        let account = Arc::new(Account {
            shares,
            id,
            client,
            opened,
            has_had_turns,
            is_before_response,
            held,
            state,
            turn,
            closing,
        });
        holders.accounts.insert(id, Arc::downgrade(&account));
        account
    }

    /// Moves all holdings to the user of a call. Returns false, and has the connection closed, if
    /// that user has its share of the connections already.
    #[inline]
    pub fn identify(&self, name: &[u8]) -> bool {
        self.state().user.name == name || self.admit_user(name)
    }

    /// Notes that the connection has had no response, or that this has ended.
    #[inline]
    pub fn set_before_response(&self, is_before: bool) {
        if self.is_before_response.load(Relaxed) != is_before
            && self.is_before_response.swap(is_before, Relaxed) != is_before
        {
            let count = &self.shares.before_a_response;
            _ = if is_before { count.fetch_add(1, Relaxed) } else { count.fetch_sub(1, Relaxed) };
        }
    }

    /// Stops keeping memory for a first response once the connection has no call that waits for it.
    pub async fn expect_first_call(&self) -> Infallible {
        tokio::time::sleep(FIRST_CALL_TIME).await;
        while self.is_before_response.load(Relaxed) && self.held(Resource::Requests) > 0 {
            tokio::time::sleep(FIRST_CALL_TIME).await;
        }
        self.set_before_response(false);
        std::future::pending().await
    }

    /// Notes whether the connection's user has a rate.
    pub fn note_rate(&self, has_rate: bool) {
        self.state().user.has_rate.store(has_rate, Relaxed);
    }

    #[cold]
    fn admit_user(&self, name: &[u8]) -> bool {
        self.change_user(name);
        let resource = Resource::Connections;
        let fits = self.fits(resource, 0, Priority::Normal)
            || self.revoke_from_larger(resource, 0)
            || self.shares.close_idle(Some(name), Some(self));
        if !fits {
            self.change_user(b"");
            self.closing.notify_one();
        }
        fits
    }

    fn change_user(&self, name: &[u8]) {
        let user = find_user(&self.shares, name);
        let mut state = self.state();
        for (place, held) in self.held.iter().enumerate() {
            state.user.held[place].fetch_sub(held.load(Relaxed), Relaxed);
            user.held[place].fetch_add(held.load(Relaxed), Relaxed);
        }
        let before = std::mem::replace(&mut state.user, user);
        drop(state);
        forget_if_last(&self.shares, &before);
    }

    /// Returns the user and the address of the connection.
    pub fn holder(&self) -> Holder {
        Holder { user: self.state().user.name.clone(), client: self.client }
    }

    /// Returns whether the connection has had no time yet to name its user. A pending call may be its login.
    pub(super) fn is_newcomer(&self) -> bool {
        let is_anonymous = self.state().user.name.is_empty();
        let time = if self.held(Resource::Requests) > 0 { FIRST_CALL_TIME } else { NEWCOMER_TIME };
        is_anonymous && (self.opened.elapsed() < time || !self.has_had_turns.load(Relaxed))
    }

    /// Waits for the turns that a newcomer gets on the thread of TLS handshakes, if it needs one, and
    /// then on this one. Nothing is closed while the budget is ample, so then it needs none.
    pub async fn count_first_turns(self: Arc<Self>, handshakes: Option<Handle>) {
        let turns = async || {
            for _ in 0..NEWCOMER_THREAD_TURNS {
                tokio::task::yield_now().await;
            }
        };
        if !self.shares.level(Resource::Connections).is_ample_for(0) {
            if let Some(thread) = handshakes {
                let _ = thread.spawn(async move { turns().await }).await;
            }
            turns().await;
        }
        self.has_had_turns.store(true, Relaxed);
    }

    /// Returns the bytes that the connection holds.
    #[inline]
    pub fn held(&self, resource: Resource) -> usize {
        self.held[resource as usize].load(SeqCst)
    }

    /// Returns the bytes that the user holds, and those that the connection does.
    pub(super) fn holdings(&self, resource: Resource) -> (usize, usize) {
        (self.state().user.held[resource as usize].load(Relaxed), self.held(resource))
    }

    /// Returns the harm of ending some of a resource; `None` if nothing of it can be ended any more.
    pub(super) fn activity(&self, resource: Resource) -> Option<Activity> {
        let state = self.state();
        let has = |resource: Resource, last: Priority| {
            let place = resource as usize;
            let ranks = (place, Priority::Reserved, 0)..=(place, last, u64::MAX);
            state.revocable.range(ranks).next().is_some()
        };
        let has_calls = [Resource::LastingCalls, Resource::Requests, Resource::Responses];
        has(resource, Priority::Normal).then(|| match () {
            () if has(Resource::LastingCalls, Priority::Reserved) => Activity::Renewals,
            () if has_calls.iter().any(|it| self.held(*it) > 0) => Activity::Calls,
            () => Activity::Idle,
        })
    }

    /// Changes a holding, whether the budget has room or not.
    #[inline]
    pub(super) fn change(&self, resource: Resource, before: usize, after: usize) {
        if matches!(resource, Resource::Responses | Resource::LastingCalls) {
            self.set_before_response(false);
        }
        let (place, more, state) = (resource as usize, after.wrapping_sub(before), self.state());
        self.held[place].fetch_add(more, SeqCst);
        state.user.held[place].fetch_add(more, Relaxed);
        self.shares.used[place].fetch_add(more, Relaxed);
    }

    /// Returns whether the connection may take so many more bytes. More than half of the budget
    /// count as half, so that any item fits some time.
    pub fn fits(&self, resource: Resource, bytes: usize, priority: Priority) -> bool {
        use Resource::{Events, LargeRequests, Requests, Responses, Results};
        let has_minimum = matches!(resource, Requests | Responses | Events | Results);
        if has_minimum && self.held(resource).saturating_add(bytes) <= SHARE_BYTES_MIN {
            return true;
        }
        let level = self.shares.level(resource);
        if level.is_ample_for(bytes) || self.is_within_user_minimum(resource, bytes) {
            return true;
        }
        let (bytes, (user, own)) = (bytes.min(level.size() / 2), self.holdings(resource));
        // A rate empties a backlog slowly, so its user leaves as much free as it holds.
        let is_backlog = matches!(resource, Requests | LargeRequests)
            && self.state().user.has_rate.load(Relaxed);
        let of_user = if is_backlog { user } else { 0 }.max(level.reserve(user + bytes));
        let reserves = of_user + level.reserve(own + bytes);
        let part = if priority == Priority::Reserved { RESERVED_CALLS_PART } else { 1 };
        let fits = bytes + reserves / part < level.free;
        if !fits {
            self.shares.note_contention(resource);
        }
        fits
    }

    /// Returns whether the user may have so many more bytes in spite of a shortage. That can shrink a
    /// budget to the holding of another user, whose calls may not release it for long.
    pub fn is_within_user_minimum(&self, resource: Resource, bytes: usize) -> bool {
        let (user, _) = self.holdings(resource);
        resource != Resource::Connections
            && user.saturating_add(bytes) <= self.shares.user_minimum(resource)
            && self.shares.has_minimums_left(resource, bytes)
    }

    /// Returns whether so many more bytes fit, and no smaller user waits for the same budget. That one's
    /// item may be large, and would never fit if each freed byte were taken at once.
    pub(super) fn may_take(&self, resource: Resource, bytes: usize) -> bool {
        let place = resource as usize;
        let is_smaller_user_waiting = || {
            let (own, _) = self.holdings(resource);
            self.shares.holders().users.values().filter_map(Weak::upgrade).any(|user| {
                let wanted = user.wanted[place].load(Relaxed);
                wanted > 0 && user.held[place].load(Relaxed) + wanted < own
            })
        };
        self.fits(resource, bytes, Priority::Normal)
            && (self.held(resource).saturating_add(bytes) <= SHARE_BYTES_MIN
                || self.shares.level(resource).is_ample_for(bytes)
                || !is_smaller_user_waiting())
    }

    /// Notes that a call waits for so many bytes, until the result is dropped.
    pub(super) fn want(&self, resource: Resource, bytes: usize) -> impl Sized + use<> {
        let user = Arc::clone(&self.state().user);
        user.wanted[resource as usize].fetch_add(bytes, Relaxed);
        Want(user, resource, bytes)
    }

    /// Waits until so many bytes fit, for which calls of much larger holders are revoked. Returns
    /// false if there is no such holder. This is for memory that is not released by itself.
    pub async fn make_room(&self, resource: Resource, bytes: usize, priority: Priority) -> bool {
        while !self.fits(resource, bytes, priority) {
            if !self.revoke_from_larger(resource, bytes) {
                return false;
            }
            tokio::time::sleep(REVOCATION_INTERVAL).await;
        }
        true
    }

    /// Revokes calls of a holder that has twice as much as this one would with so many more bytes.
    fn revoke_from_larger(&self, resource: Resource, bytes: usize) -> bool {
        let (user, own) = self.holdings(resource);
        let among_users = self.shares.largest(resource, None);
        let larger =
            among_users.filter(|(it, _)| it.user_amount > 2 * (user + bytes)).or_else(|| {
                let of_user = self.shares.largest(resource, Some(&self.holder().user));
                of_user.filter(|(it, _)| it.client_amount > 2 * (own + bytes))
            });
        // A newcomer may belong to any user, and will soon count for that one or be closed.
        larger.is_some_and(|(_, account)| {
            resource == Resource::Connections && account.is_newcomer()
                || account.revoke_some(resource)
        })
    }

    /// Revokes the newest calls, unless that has just been done. Returns false if there are none.
    pub fn revoke_some(&self, resource: Resource) -> bool {
        let mut state = self.state();
        if state.revoked_at.is_some_and(|at| at.elapsed() < REVOCATION_INTERVAL) {
            return true;
        }
        let place = resource as usize;
        let calls = state
            .revocable
            .range((place, Priority::Reserved, 0)..(place + 1, Priority::Reserved, 0));
        let count = calls.clone().count().div_ceil(REVOKED_PART);
        let newest: Vec<Rank> = calls.rev().take(count).map(|(rank, _)| *rank).collect();
        newest.iter().for_each(|rank| drop(state.revocable.remove(rank)));
        state.revoked_at = (count > 0).then(Instant::now);
        count > 0
    }

    /// Registers a call that holds some of a resource. The future is ready when the call must end.
    pub fn revocation(
        self: &Arc<Self>,
        resource: Resource,
        priority: Priority,
    ) -> impl Future<Output = ()> + Send + use<> {
        let ((sender, revoked), mut state) = (oneshot::channel(), self.state());
        state.next_call += 1;
        let rank = (resource as usize, priority, state.next_call);
        state.revocable.insert(rank, sender);
        let registration = Registration(Arc::clone(self), rank);
        async move {
            let _ = revoked.await;
            drop(registration);
        }
    }

    /// Waits in a queue that serves in the order of arrival. Each user has only one place in it,
    /// which its connections take in turn.
    pub async fn in_turn<T>(&self, wait: impl Future<Output = T>) -> T {
        let (_own, user) = (self.turn.lock().await, Arc::clone(&self.state().user));
        let _user = user.turn.lock().await;
        wait.await
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.set_before_response(false);
        self.shares.holders().accounts.remove(&self.id);
        forget_if_last(&self.shares, &self.state().user);
    }
}

struct Want(Arc<User>, Resource, usize);

impl Drop for Want {
    fn drop(&mut self) {
        self.0.wanted[self.1 as usize].fetch_sub(self.2, Relaxed);
    }
}

struct Registration(Arc<Account>, Rank);

impl Drop for Registration {
    fn drop(&mut self) {
        self.0.state().revocable.remove(&self.1);
    }
}

fn find_user(shares: &Shares, name: &[u8]) -> Arc<User> {
    let users = &mut shares.holders().users;
    users.get(name).and_then(Weak::upgrade).unwrap_or_else(|| {
        let user = Arc::new(User { name: Bytes::copy_from_slice(name), ..User::default() });
        users.insert(user.name.clone(), Arc::downgrade(&user));
        user
    })
}

fn forget_if_last(shares: &Shares, user: &Arc<User>) {
    let users = &mut shares.holders().users;
    if Arc::strong_count(user) == 1 {
        users.remove(&user.name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::limits::USER_BYTES_MIN;
    use crate::settings::memory::MemoryBudgets;
    use futures_util::FutureExt;

    const MIB: usize = 1 << 20;
    const STEP: usize = 16 << 10;

    fn accounts<const N: usize>(users: [&str; N]) -> [Arc<Account>; N] {
        let shares = Shares::new(&MemoryBudgets::new(512 << 20, MIB));
        users.map(|user| {
            let account = Account::open(&shares, None);
            account.identify(user.as_bytes());
            account
        })
    }

    /// Lets the accounts take steps in turn, until none fits. Returns the percent that each holds.
    fn fill<const N: usize>(accounts: [&Arc<Account>; N], resource: Resource) -> [usize; N] {
        let take = |it: &&&Arc<Account>| {
            it.fits(resource, STEP, Priority::Normal)
                .then(|| it.change(resource, 0, STEP))
                .is_some()
        };
        while accounts.iter().filter(take).count() > 0 {}
        accounts.map(|it| 100 * it.held(resource) / it.shares.max(resource))
    }

    #[test]
    fn lone_client_gets_most_and_leaves_room_for_its_renewals_and_for_others() {
        for resource in Resource::ALL {
            let [lone, same_user, other] = accounts(["a", "a", "b"]);
            let [percent] = fill([&lone], resource);
            assert!((85..95).contains(&percent), "{resource:?}: {percent}");
            assert!(lone.fits(resource, STEP, Priority::Reserved));
            assert!(same_user.fits(resource, 512 << 10, Priority::Normal), "{resource:?}");
            fill([&same_user], resource);
            assert!(other.fits(resource, 512 << 10, Priority::Normal), "{resource:?}");
        }
    }

    #[test]
    fn more_connections_give_a_user_no_more_than_it_leaves_to_others() {
        let [other, many @ ..] =
            accounts::<41>(std::array::from_fn(|n| if n == 0 { "b" } else { "a" }));
        fill(many.each_ref(), Resource::Requests);
        assert!(other.fits(Resource::Requests, MIB, Priority::Normal));
        let (largest, _) = other.shares.largest(Resource::Requests, None).unwrap();
        assert_eq!(largest.holder.user, "a");
    }

    #[test]
    fn shedding_closes_the_newest_idle_connections_of_the_largest_user() {
        const KEPT: usize = crate::base::limits::CONNECTIONS_KEPT;
        let all = accounts::<{ KEPT + 3 }>(std::array::from_fn(|n| if n == 0 { "b" } else { "a" }));
        let closings = all.each_ref().map(|account| {
            account.change(Resource::Connections, 0, STEP);
            account.revocation(Resource::Connections, Priority::Normal)
        });
        let _renewals = all[KEPT + 2].revocation(Resource::LastingCalls, Priority::Reserved);
        assert_eq!(all[0].shares.shed_connections(10), Some(("a".into(), 2)));
        assert_eq!(all[0].shares.shed_connections(10), None);
        let closed =
            closings.into_iter().zip(0..).filter_map(|(it, n)| it.now_or_never().map(|()| n));
        assert_eq!(Vec::from_iter(closed), [KEPT, KEPT + 1]);
    }

    #[test]
    fn minimums_share_half_of_a_budget_that_several_users_have_overdrawn() {
        let [first, second, small, others @ ..] =
            accounts(["a", "b", "c", "d", "e", "f", "g", "h", "i"]);
        let (resource, shares) = (Resource::Results, &first.shares);
        let max = shares.max(resource);
        first.change(resource, 0, max);
        second.change(resource, 0, max);
        fill([&small], resource);
        assert_eq!(small.held(resource), USER_BYTES_MIN);
        assert!(!first.may_take(resource, STEP) && others[0].may_take(resource, MIB));
        fill(others.each_ref(), resource);
        assert_eq!(shares.level(resource).used, 2 * (max - USER_BYTES_MIN) + max / 2);
    }

    #[test]
    fn user_with_a_rate_leaves_half_of_the_requests_to_others() {
        let [rated, other] = accounts(["a", "b"]);
        rated.note_rate(true);
        assert_eq!(fill([&rated], Resource::Requests), [50]);
        assert!(fill([&other], Resource::Requests) > [40]);
    }

    #[test]
    fn larger_user_takes_no_freed_bytes_while_a_smaller_one_waits() {
        let (resource, [large, small]) = (Resource::LargeRequests, accounts(["a", "b"]));
        fill([&large], resource);
        let want = small.want(resource, 10 * MIB);
        while !small.may_take(resource, 10 * MIB) {
            large.change(resource, MIB, 0);
            assert!(!large.may_take(resource, STEP));
        }
        drop(want);
        assert!(large.may_take(resource, STEP));
    }

    #[test]
    fn all_budgets_together_stop_at_half_of_the_free_memory() {
        let [account] = accounts([""]);
        account.shares.set_free_memory(64 << 20);
        let percents = [Resource::Requests, Resource::Responses].map(|it| fill([&account], it));
        assert_eq!(percents, [[44], [5]]);
    }

    #[test]
    fn small_holder_still_fits_when_memory_becomes_short_beside_a_large_one() {
        let [large, small] = accounts(["a", "b"]);
        large.change(Resource::Requests, 0, 20 * MIB);
        [1, -1, -1].into_iter().for_each(|bytes| large.shares.set_free_memory(bytes));
        assert!(fill([&large], Resource::Requests) < [37]);
        assert!(small.fits(Resource::Requests, MIB, Priority::Normal));
    }

    #[test]
    fn small_user_fits_when_a_budget_has_shrunk_to_the_holding_of_another() {
        for resource in Resource::ALL.into_iter().filter(|it| *it != Resource::Connections) {
            let [large, small] = accounts(["a", "b"]);
            large.shares.set_free_memory(-1);
            large.change(resource, 0, 5 * MIB);
            assert_eq!(large.shares.level(resource).free, 0);
            fill([&large, &small], resource);
            assert_eq!([large, small].map(|it| it.held(resource)), [5 * MIB, USER_BYTES_MIN]);
        }
    }

    #[test]
    fn memory_is_kept_for_a_connection_while_its_first_call_waits() {
        let [account] = accounts([""]);
        account.set_before_response(true);
        for (resource, count) in [(Resource::Requests, 1), (Resource::Responses, 0)] {
            account.change(resource, 0, STEP);
            assert_eq!(account.shares.connections_before_a_response(), count);
        }
    }

    #[test]
    fn holdings_follow_a_login_and_holders_are_forgotten() {
        let [account] = accounts([""]);
        account.change(Resource::Watchers, 0, 7);
        account.identify(b"a");
        assert_eq!(account.holdings(Resource::Watchers), (7, 7));
        account.change(Resource::Watchers, 7, 0);
        let shares = Arc::clone(&account.shares);
        drop(account);
        let holders = shares.holders();
        assert!(holders.users.is_empty() && holders.accounts.is_empty());
    }

    #[test]
    fn only_a_much_larger_holder_loses_calls_and_its_renewals_last() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let (resource, [large, small]) = (Resource::LastingCalls, accounts(["a", "b"]));
        let [older, newer, renewal] = [Priority::Normal, Priority::Normal, Priority::Reserved]
            .map(|priority| Box::pin(large.revocation(resource, priority)));
        fill([&large], resource);
        fill([&small], resource);
        assert!(!runtime.block_on(large.make_room(resource, STEP, Priority::Normal)));
        let (has_room, kept) = runtime.block_on(async {
            tokio::join!(small.make_room(resource, STEP, Priority::Normal), async {
                newer.await;
                large.change(resource, MIB, 0);
                [older, renewal].map(|call| call.now_or_never().is_none())
            })
        });
        assert!(has_room && kept == [true; 2]);
    }
}
