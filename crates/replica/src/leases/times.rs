//! When each lease was last renewed, in ticks of this member, and which ones have expired.

use super::ages::LeaseAge;
use raft::Index;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use store::LeaseId;

/// Ticks that a lease lives beyond its time-to-live: it may be renewed late in a tick, and the next one may come early.
const SLACK_TICKS: i64 = 2;
/// Ticks after which an expired lease is looked at again, if it still exists.
const RETRY_TICKS: i64 = 2;
/// Leases that are looked at in one round.
const LOOKS_MAX: usize = 2000;
/// Keys and leases of the revocations that are proposed together; the last one may have more. They take a
/// millisecond to apply.
const COST_MAX: u64 = 500;
/// Leases of which a member remembers that they were renewed before it had them. Beyond, any may have been.
const RENEWED_AHEAD_MAX: usize = 100_000;

/// The times of all leases.
#[derive(Debug, Default)]
pub(crate) struct LeaseTimes {
    leases: BTreeMap<LeaseId, Times>,
    /// The leases by the tick at which they are looked at next. A renewal leaves it as it is.
    due: BTreeSet<(i64, LeaseId)>,
    /// Leases that were renewed before this member had applied their grants.
    renewed_ahead: BTreeSet<LeaseId>,
}

#[derive(Clone, Copy, Debug)]
struct Times {
    /// When the lease was renewed or granted, or later. `None` if this member has forgotten; then the lease is not due.
    renewed: Option<i64>,
    /// The entry of the grant, as long as `renewed` says no more than when somebody applied that.
    grant: Option<Index>,
    /// The time-to-live.
    ttl: i64,
    /// When it is looked at next.
    due: i64,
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
    /// Creates the times of leases, ascending by id, of which this member knows only how many ticks each lives.
    pub(crate) fn forgotten(leases: impl Iterator<Item = (LeaseId, i64)>) -> LeaseTimes {
        let times = |(lease, ttl)| (lease, Times { renewed: None, grant: None, ttl, due: 0 });
        LeaseTimes { leases: leases.map(times).collect(), ..LeaseTimes::default() }
    }

    /// Adds a lease that lives for so many ticks, unless it is there. The entry at `grant` was applied at this tick.
    pub(crate) fn add(&mut self, lease: LeaseId, ttl: i64, grant: Index, applied: Option<i64>) {
        let is_renewed =
            self.renewed_ahead.len() >= RENEWED_AHEAD_MAX || self.renewed_ahead.remove(&lease);
        let times =
            self.leases.entry(lease).or_insert(Times { renewed: None, grant: None, ttl, due: 0 });
        match applied {
            Some(at) if is_renewed || times.renewed.is_some() => self.renew(lease, at),
            Some(at) => self.set(lease, at, Some(grant)),
            None => {}
        }
    }

    pub(crate) fn remove(&mut self, lease: LeaseId) {
        if let Some(Times { due, .. }) = self.leases.remove(&lease) {
            self.due.remove(&(due, lease));
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// Notes that a lease was renewed at this tick. One that this member does not have yet counts from its grant here,
    /// which is later.
    pub(crate) fn renew(&mut self, lease: LeaseId, at: i64) {
        match self.leases.get_mut(&lease) {
            Some(Times { renewed: Some(renewed), grant, .. }) => {
                (*renewed, *grant) = (at.max(*renewed), None)
            }
            Some(_) => self.set(lease, at, None),
            None if self.renewed_ahead.len() < RENEWED_AHEAD_MAX => {
                _ = self.renewed_ahead.insert(lease)
            }
            None => {}
        }
    }

    /// Notes the tick that a member tells of a lease, which had applied the log up to `applied` at least. Of renewals the
    /// last one counts. Of a grant the first tick at which anybody applied it does: one who was cut off is late.
    pub(crate) fn merge(&mut self, lease: LeaseId, at: i64, is_of_grant: bool, applied: Index) {
        match self.leases.get(&lease).map(|times| (times.renewed, times.grant)) {
            // Of a later grant the other may not know, and may mean an earlier lease by that id.
            Some((Some(own), Some(grant))) if grant <= applied && is_of_grant => {
                self.set(lease, at.min(own), Some(grant))
            }
            Some((Some(_), Some(grant))) if grant <= applied => self.set(lease, at, None),
            Some((Some(_), _)) | None if is_of_grant => {}
            _ => self.renew(lease, at),
        }
    }

    fn set(&mut self, lease: LeaseId, renewed: i64, grant: Option<Index>) {
        let Some(times) = self.leases.get_mut(&lease) else { return };
        self.due.remove(&(times.due, lease));
        *times = Times {
            renewed: Some(renewed),
            grant,
            due: renewed + times.ttl + SLACK_TICKS,
            ..*times
        };
        self.due.insert((times.due, lease));
    }

    /// Renews all leases that this member has forgotten, and adds so many ticks, which do not count, to the others.
    pub(crate) fn settle(&mut self, now: i64, uncounted: i64) {
        // All at once: there may be a million.
        let mut due = Vec::new();
        for (lease, times) in &mut self.leases {
            if let Some(at) = &mut times.renewed {
                *at = at.saturating_add(uncounted).min(now);
                times.grant.take_if(|_| uncounted > 0);
            } else {
                (times.renewed, times.due) = (Some(now), now + times.ttl + SLACK_TICKS);
                due.push((times.due, *lease));
            }
        }
        self.due.append(&mut due.into_iter().collect());
    }

    /// Returns when a lease was last renewed.
    pub(crate) fn renewed(&self, lease: LeaseId) -> Option<i64> {
        self.leases.get(&lease).and_then(|times| times.renewed)
    }

    /// Returns the ages of the next leases after this one, at most so many.
    pub(crate) fn ages(&self, after: Option<LeaseId>, now: i64, max: usize) -> Vec<LeaseAge> {
        let from = after.map_or(Unbounded, Excluded);
        let age = |(lease, times): (&LeaseId, &Times)| {
            // Members do not tick at the same moments: what is told is rather too young.
            let age = u64::try_from(now - times.renewed? - 1).unwrap_or(0);
            Some(LeaseAge { lease: *lease, age, is_of_grant: times.grant.is_some() })
        };
        self.leases.range((from, Unbounded)).filter_map(age).take(max).collect()
    }

    /// Looks at leases that are due, and returns those that have expired. `keys` tells how many keys one has, or nothing if
    /// it is being revoked.
    pub(crate) fn take_expired(
        &mut self,
        now: i64,
        keys: impl Fn(LeaseId) -> Option<u64>,
    ) -> Expired {
        let mut expired = Expired::default();
        for _ in 0..LOOKS_MAX {
            let is_due = |(due, _): &(i64, LeaseId)| *due <= now;
            let Some((_, lease)) = self.due.first().copied().filter(is_due) else { return expired };
            self.due.pop_first();
            let Some(times) = self.leases.get_mut(&lease) else { continue };
            times.due = times.renewed.unwrap_or(now) + times.ttl + SLACK_TICKS;
            if times.due <= now {
                times.due = now + RETRY_TICKS;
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

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: LeaseId = LeaseId(7);

    fn expired(times: &mut LeaseTimes, now: i64) -> Vec<LeaseId> {
        times.take_expired(now, |_| Some(1)).leases
    }

    #[test]
    fn a_lease_expires_after_its_time_since_the_last_renewal() {
        let mut times = LeaseTimes::default();
        times.add(LEASE, 20, Index(1), Some(0));
        times.renew(LEASE, 15);
        assert_eq!(expired(&mut times, 34), []);
        assert_eq!(expired(&mut times, 36), []);
        assert_eq!(expired(&mut times, 37), [LEASE]);
        assert_eq!(expired(&mut times, 38), [], "its revocation is under way");
        assert_eq!(expired(&mut times, 39), [LEASE], "it may have been lost");
        times.remove(LEASE);
        assert_eq!(expired(&mut times, 100), []);
        assert!(times.due.is_empty());
    }

    #[test]
    fn time_without_a_leader_does_not_count() {
        let mut times = LeaseTimes::default();
        times.add(LEASE, 20, Index(1), Some(0));
        times.add(LeaseId(8), 20, Index(1), None);
        times.settle(50, 45);
        assert_eq!((times.renewed(LEASE), times.renewed(LeaseId(8))), (Some(45), Some(50)));
        assert_eq!(expired(&mut times, 66), []);
        assert_eq!(expired(&mut times, 67), [LEASE]);
        times.settle(70, i64::MAX);
        assert_eq!(times.renewed(LEASE), Some(70), "never later than now");
    }

    #[test]
    fn what_was_forgotten_expires_by_what_others_tell() {
        let mut times = LeaseTimes::default();
        times.add(LEASE, 20, Index(1), None);
        assert_eq!(expired(&mut times, 1000), []);
        assert_eq!(times.ages(None, 1000, 9), []);
        times.renew(LEASE, 970);
        times.renew(LEASE, 960);
        assert_eq!(
            times.ages(None, 1000, 9),
            [LeaseAge { lease: LEASE, age: 29, is_of_grant: false }]
        );
        assert_eq!(expired(&mut times, 1000), [LEASE]);
    }

    #[test]
    fn very_many_expire_a_few_at_a_time() {
        let mut times = LeaseTimes::default();
        (1..=1000).for_each(|id| times.add(LeaseId(id), 20, Index(1), Some(0)));
        let mut rounds = Vec::new();
        loop {
            let expired = times.take_expired(22, |_| Some(1));
            expired.leases.iter().for_each(|lease| times.remove(*lease));
            rounds.push(expired.leases.len());
            if !expired.more {
                break;
            }
        }
        assert_eq!(rounds, [250, 250, 250, 250, 0]);
    }
}
