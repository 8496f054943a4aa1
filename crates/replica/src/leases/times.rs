//! When each lease was last renewed, by the clock of this member, and which ones have expired.

use super::clock::{Micros, micros};
use raft::Index;
use std::cmp::{Reverse, max_by_key};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;
use store::LeaseId;

/// Leases that are looked at in one round.
const LOOKS_MAX: usize = 2000;
/// Keys and leases of the revocations that are proposed together; the last one may have more. They take a
/// millisecond to apply.
const COST_MAX: u64 = 500;
/// Leases of which a member remembers that they were renewed before it had them.
const AHEAD_MAX: usize = 100_000;

/// Names a grant, or renewals that a leader took together. The derived order is the one in which they happened, across
/// leaders, and across leases that had the same id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RenewalId {
    /// The entry of a grant. Of a renewal, an entry of its leader's term, after which that had applied no grant.
    pub index: Index,
    /// 0 of a grant; a leader counts its renewals from 1.
    pub sequence: u64,
}

/// A grant or a renewal, and a moment that is not before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Renewal {
    pub(crate) id: RenewalId,
    pub(crate) at: Micros,
}

impl Renewal {
    /// Returns the later one of two renewals, or the earlier one of two moments for the same: whoever was cut off, stood
    /// still or was behind has noted it late.
    fn merge(self, other: Renewal) -> Renewal {
        max_by_key(self, other, |renewal| (renewal.id, Reverse(renewal.at)))
    }
}

/// The times of all leases.
#[derive(Debug)]
pub(crate) struct LeaseTimes {
    leases: BTreeMap<LeaseId, Times>,
    /// The leases by the moment at which they are looked at next. A renewal leaves it as it is.
    due: BTreeSet<(Micros, LeaseId)>,
    ahead: Ahead,
    /// A lease lives so much longer than its time-to-live, for a renewal is answered after it was noted.
    tick: Micros,
}

#[derive(Clone, Copy, Debug)]
struct Times {
    last: Renewal,
    /// The time-to-live.
    ttl: Micros,
    /// When the lease is looked at next. One of a checkpoint is not, until something is known of it.
    due: Micros,
}

/// Renewals that may be of leases whose grants this member has yet to apply.
#[derive(Debug, Default)]
struct Ahead {
    leases: BTreeMap<LeaseId, Renewal>,
    /// The latest of them.
    latest: RenewalId,
}

impl Ahead {
    /// Returns the last renewal of a lease, which is `known` if none is here.
    fn last(&self, lease: LeaseId, known: Renewal) -> Renewal {
        self.leases.get(&lease).map_or(known, |ahead| ahead.merge(known))
    }
}

/// Expired leases that are to be revoked together.
#[derive(Debug, Default)]
pub(crate) struct Expired {
    pub(crate) leases: Vec<LeaseId>,
    /// The number of the leases and of their keys.
    pub(crate) cost: u64,
    /// Others are to be looked at.
    pub(crate) more: bool,
}

impl LeaseTimes {
    pub(crate) fn new(tick: Duration) -> LeaseTimes {
        let (leases, due, ahead) = Default::default();
        LeaseTimes { leases, due, ahead, tick: micros(tick) }
    }

    /// Takes the leases of a checkpoint in the place of all, each with its time-to-live in seconds. Renewals that were noted
    /// stay.
    pub(crate) fn restore(&mut self, leases: impl Iterator<Item = (LeaseId, i64)>, now: Micros) {
        let unknown = Renewal { id: RenewalId::default(), at: now };
        let times = |(lease, ttl)| {
            let known = self.leases.get(&lease).map_or(unknown, |times| times.last);
            let last = self.ahead.last(lease, known);
            (lease, Times { last, ttl: seconds(ttl), due: Micros::MAX })
        };
        self.leases = leases.map(times).collect();
        self.due.clear();
    }

    /// Adds a lease that lives for so many seconds.
    pub(crate) fn add(&mut self, lease: LeaseId, ttl: i64, grant: Renewal) {
        self.leases.insert(lease, Times { last: grant, ttl: seconds(ttl), due: Micros::MAX });
        self.renew(lease, self.ahead.last(lease, grant));
    }

    pub(crate) fn remove(&mut self, lease: LeaseId) {
        if let Some(Times { due, .. }) = self.leases.remove(&lease) {
            self.due.remove(&(due, lease));
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// Notes a renewal, if the lease exists.
    pub(crate) fn renew(&mut self, lease: LeaseId, renewal: Renewal) {
        let Some(times) = self.leases.get_mut(&lease) else { return };
        times.last = times.last.merge(renewal);
        let due = times.last.at + times.ttl + self.tick;
        if due < times.due {
            self.due.remove(&(times.due, lease));
            self.due.insert((due, lease));
            times.due = due;
        }
    }

    /// Notes a renewal that another member tells, which may have applied more than this one has.
    /// Returns whether it could: if too many wait for their grants, all those are forgotten.
    #[must_use]
    pub(crate) fn note(&mut self, lease: LeaseId, renewal: Renewal, applied: Index) -> bool {
        self.renew(lease, renewal);
        if renewal.id.index <= applied {
            return true;
        }
        self.ahead.latest = renewal.id.max(self.ahead.latest);
        self.ahead.leases.insert(lease, self.ahead.last(lease, renewal));
        let has_room = self.ahead.leases.len() <= AHEAD_MAX;
        if !has_room {
            self.ahead = Ahead::default();
        }
        has_room
    }

    /// Frees what waited for grants up to this entry.
    pub(crate) fn note_applied(&mut self, applied: Index) {
        if (Index(1)..=applied).contains(&self.ahead.latest.index) {
            self.ahead = Ahead::default();
        }
    }

    /// Gives all leases so much more time, though no more than `renewal` would. Its id lets the new times replace those
    /// that others have noted.
    pub(crate) fn extend_all(&mut self, by: Micros, renewal: Renewal) {
        // All at once: there may be a million.
        let mut due = Vec::new();
        for (lease, times) in &mut self.leases {
            times.last = Renewal { at: renewal.at.min(times.last.at + by), ..renewal };
            if times.due == Micros::MAX {
                times.due = times.last.at + times.ttl + self.tick;
                due.push((times.due, *lease));
            }
        }
        self.due.append(&mut due.into_iter().collect());
        self.ahead = Ahead::default();
    }

    /// Returns the time that a lease has left, if it exists.
    pub(crate) fn remaining(&self, lease: LeaseId, now: Micros) -> Option<Micros> {
        self.leases.get(&lease).map(|times| (times.last.at + times.ttl - now).max(0))
    }

    /// Yields the leases after this one, each with its last renewal.
    pub(crate) fn after(&self, after: Option<LeaseId>) -> impl Iterator<Item = (LeaseId, Renewal)> {
        let from = after.map_or(Unbounded, Excluded);
        self.leases.range((from, Unbounded)).map(|(lease, times)| (*lease, times.last))
    }

    /// Looks at leases that are due, and returns those that have expired. `keys` tells how many keys one has, or nothing if
    /// it is being revoked.
    pub(crate) fn take_expired(
        &mut self,
        now: Micros,
        keys: impl Fn(LeaseId) -> Option<u64>,
    ) -> Expired {
        let mut expired = Expired::default();
        for _ in 0..LOOKS_MAX {
            let is_due = |(due, _): &(Micros, LeaseId)| *due <= now;
            let Some((_, lease)) = self.due.first().copied().filter(is_due) else { return expired };
            self.due.pop_first();
            let Some(times) = self.leases.get_mut(&lease) else { continue };
            times.due = times.last.at + times.ttl + self.tick;
            if times.due <= now {
                // Its revocation may be lost.
                times.due = now + 2 * self.tick;
                if let Some(keys) = keys(lease) {
                    expired.leases.push(lease);
                    expired.cost += 1 + keys;
                }
            }
            self.due.insert((times.due, lease));
            if expired.cost >= COST_MAX {
                break;
            }
        }
        expired.more = true;
        expired
    }
}

fn seconds(ttl: i64) -> Micros {
    micros(Duration::from_secs(u64::try_from(ttl).unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: LeaseId = LeaseId(7);
    const SECOND: Micros = 1_000_000;

    fn renewal(index: u64, sequence: u64, second: i64) -> Renewal {
        Renewal { id: RenewalId { index: Index(index), sequence }, at: second * SECOND }
    }

    /// Returns times with a lease of 20 seconds, which the first entry granted at second 0.
    fn with_lease() -> LeaseTimes {
        let mut times = LeaseTimes::new(Duration::from_secs(1));
        times.add(LEASE, 20, renewal(1, 0, 0));
        times
    }

    fn expired(times: &mut LeaseTimes, second: i64) -> Vec<LeaseId> {
        times.take_expired(second * SECOND, |_| Some(1)).leases
    }

    #[test]
    fn a_lease_expires_after_its_time_since_the_last_renewal() {
        let mut times = with_lease();
        times.renew(LEASE, renewal(1, 1, 15));
        assert_eq!(expired(&mut times, 35), []);
        assert_eq!(expired(&mut times, 36), [LEASE]);
        assert_eq!(expired(&mut times, 37), [], "its revocation is under way");
        assert_eq!(expired(&mut times, 38), [LEASE], "it may have been lost");
        times.remove(LEASE);
        assert_eq!(expired(&mut times, 100), []);
        assert!(times.due.is_empty());
    }

    #[test]
    fn time_without_a_leader_does_not_count() {
        let mut times = with_lease();
        times.extend_all(45 * SECOND, renewal(2, 1, 50));
        assert_eq!(expired(&mut times, 65), []);
        assert_eq!(expired(&mut times, 66), [LEASE]);
        times.extend_all(micros(Duration::MAX), renewal(3, 1, 70));
        assert_eq!(times.remaining(LEASE, 70 * SECOND), Some(20 * SECOND), "never more than all");
    }

    #[test]
    fn the_first_moment_of_the_last_renewal_counts() {
        let mut times = with_lease();
        times.restore([(LEASE, 20)].into_iter(), 100 * SECOND);
        assert_eq!(expired(&mut times, 1000), [], "the checkpoint may have a later grant");
        for told in [renewal(5, 2, 90), renewal(5, 2, 70), renewal(5, 1, 95), renewal(4, 9, 99)] {
            times.renew(LEASE, told);
        }
        assert_eq!(expired(&mut times, 90), []);
        assert_eq!(expired(&mut times, 91), [LEASE]);
    }

    #[test]
    fn renewals_ahead_of_their_grants_take_bounded_memory() {
        let mut times = with_lease();
        let mut note = |lease| times.note(LeaseId(lease), renewal(9, 1, 30), Index(1));
        assert_eq!((10..).position(|lease| !note(lease)), Some(AHEAD_MAX));
        assert!(note(10));
        times.add(LeaseId(10), 20, renewal(2, 0, 40));
        assert_eq!(times.remaining(LeaseId(10), 40 * SECOND), Some(10 * SECOND));
        times.note_applied(Index(9));
        assert!(times.ahead.leases.is_empty());
    }

    #[test]
    fn very_many_expire_a_few_at_a_time() {
        let mut times = with_lease();
        (11..1010).for_each(|id| times.add(LeaseId(id), 20, renewal(2, 0, 0)));
        let mut rounds = Vec::new();
        loop {
            let expired = times.take_expired(22 * SECOND, |_| Some(1));
            expired.leases.iter().for_each(|lease| times.remove(*lease));
            rounds.push(expired.leases.len());
            if !expired.more {
                break;
            }
        }
        assert_eq!(rounds, [250, 250, 250, 250, 0]);
    }
}
