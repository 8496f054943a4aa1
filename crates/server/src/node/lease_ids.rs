//! Ids of leases whose clients choose none.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

/// Draws ids that no member draws twice: 16 bits of the member's id, then the milliseconds at which it started and a count
/// in 48 bits, as etcd makes them.
pub struct LeaseIds {
    member: u64,
    next: AtomicU64,
}

impl LeaseIds {
    /// Creates the ids of a member that starts now.
    pub fn new(member: u64) -> LeaseIds {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        LeaseIds { member: member << 48, next: AtomicU64::new((now.as_millis() as u64) << 8) }
    }

    /// Returns the next id, which is positive.
    pub fn next(&self) -> i64 {
        let count = self.next.fetch_add(1, Ordering::Relaxed) & (u64::MAX >> 16);
        ((self.member | count) & (u64::MAX >> 1)).max(1).cast_signed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_positive_and_ascend() {
        for member in [0, 1, u64::MAX] {
            let ids = LeaseIds::new(member);
            let drawn: Vec<i64> = (0..1000).map(|_| ids.next()).collect();
            assert!(drawn[0] > 0 && drawn.is_sorted_by(|one, next| one < next));
        }
    }
}
