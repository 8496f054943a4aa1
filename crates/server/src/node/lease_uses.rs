//! The connection that has last granted or renewed each lease at this member.
//!
//! A lock is a key with a lease in every client library, so this leads from a lock to its process.
//! An entry outlives its connection, because some clients open one for each request.

use crate::base::limits::{LEASE_USE_BYTES, LEASE_USES_PART};
use crate::node::handle::MemberHandle;
use crate::rpc::call::Origin;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::RangeInclusive;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use store::{LeaseId, View};

/// A grant is noted before it is applied, so its entry stays this long without a lease.
const GRANT_TIME: Duration = Duration::from_secs(2);
/// The entries that are checked for ended leases before each new one, so that those cannot pile up.
const CHECKED_PER_ENTRY: usize = 3;
/// The entries that a reader copies under the lock at a time.
const COPIED_MAX: usize = 512;

/// The last use of each lease. Locked for one change, or to copy some entries.
#[derive(Default)]
pub struct LeaseUses(Mutex<Table>);

struct Table {
    uses: BTreeMap<i64, LeaseUse>,
    /// The last id that was checked for an ended lease.
    checked: i64,
    /// The member's start, or the last renewal for which the table had no capacity.
    complete_since: Instant,
}

impl Default for Table {
    fn default() -> Table {
        Table { uses: BTreeMap::new(), checked: 0, complete_since: Instant::now() }
    }
}

/// A grant or a renewal.
#[derive(Clone)]
pub struct LeaseUse {
    /// The number of the connection.
    pub connection: u64,
    pub address: Option<SocketAddr>,
    pub user: Bytes,
    pub at: Instant,
    pub is_renewal: bool,
}

/// Notes that a call grants a lease.
pub fn note_grant(service: &MemberHandle, origin: Option<&Origin>, lease: LeaseId) {
    note(service, origin, lease, false);
}

/// Notes that a call has renewed a lease.
pub fn note_renewal(service: &MemberHandle, origin: Option<&Origin>, lease: LeaseId) {
    note(service, origin, lease, true);
}

fn note(service: &MemberHandle, origin: Option<&Origin>, lease: LeaseId, is_renewal: bool) {
    let Some(Origin { client, user, .. }) = origin else { return };
    let (connection, address, user) =
        (client.number, client.address, client.user_or_common_name(user));
    let used = LeaseUse { connection, address, user, at: Instant::now(), is_renewal };
    let entries_max = (service.setup.memory().limit / LEASE_USES_PART) as usize / LEASE_USE_BYTES;
    let exists = |id| service.published.load().view.lease(LeaseId(id)).is_some();
    service.lease_uses.table().insert((lease.0, used), entries_max, exists);
}

impl LeaseUses {
    /// Visits the entries of the leases that exist in a view and have these ids, in ascending order.
    pub fn for_each(
        &self,
        view: &View,
        ids: RangeInclusive<i64>,
        mut visit: impl FnMut(i64, &LeaseUse),
    ) {
        let mut start = Included(*ids.start());
        loop {
            let table = self.table();
            let next = table.uses.range((start, Unbounded)).take_while(|it| it.0 <= ids.end());
            let copied = Vec::from_iter(next.take(COPIED_MAX).map(|(id, it)| (*id, it.clone())));
            drop(table);
            let Some((last, _)) = copied.last() else { return };
            start = Excluded(*last);
            let existing = copied.iter().filter(|(id, _)| view.lease(LeaseId(*id)).is_some());
            existing.for_each(|(id, used)| visit(*id, used));
        }
    }

    /// Returns the time since which every renewal at this member has been recorded.
    pub fn complete_since(&self) -> Instant {
        self.table().complete_since
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Table {
    fn insert(
        &mut self,
        (id, used): (i64, LeaseUse),
        entries_max: usize,
        exists: impl Fn(i64) -> bool,
    ) {
        if let Some(entry) = self.uses.get_mut(&id) {
            *entry = used;
            return;
        }
        for _ in 0..CHECKED_PER_ENTRY {
            let next = self.uses.range((Excluded(self.checked), Unbounded)).next();
            let Some((&id, entry)) = next.or(self.uses.first_key_value()) else { break };
            self.checked = id;
            if used.at.duration_since(entry.at) > GRANT_TIME && !exists(id) {
                self.uses.remove(&id);
            }
        }
        // Grants get only half, so that leaked leases do not hide the holders of locks.
        if self.uses.len() < if used.is_renewal { entries_max } else { entries_max / 2 } {
            self.uses.insert(id, used);
        } else if used.is_renewal {
            self.complete_since = self.complete_since.max(used.at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn used(at: Instant, is_renewal: bool) -> LeaseUse {
        LeaseUse { connection: 1, address: None, user: Bytes::new(), at, is_renewal }
    }

    #[test]
    fn table_that_is_full_of_grants_still_takes_renewals_up_to_its_bound() {
        let (mut table, now) = (Table::default(), Instant::now());
        (1..1000).for_each(|id| table.insert((id, used(now, false)), 100, |_| true));
        assert_eq!(table.uses.len(), 50);
        (1000..2000).for_each(|id| table.insert((id, used(now, true)), 100, |_| true));
        assert_eq!(table.uses.len(), 100);
    }

    #[test]
    fn entries_of_ended_leases_make_room_for_new_ones() {
        let (mut table, start) = (Table::default(), Instant::now());
        for id in 1..1000 {
            let at = start + Duration::from_secs(id as u64);
            table.insert((id, used(at, false)), 100, |other| other == 1 || other > id - 10);
            assert!(table.uses.contains_key(&id) && table.uses.contains_key(&1), "{id}");
        }
    }
}
