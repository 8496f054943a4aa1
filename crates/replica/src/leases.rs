//! How long leases live.
//!
//! That a lease exists, and which keys it has, is in the store of every member. When it was last renewed is not: it is
//! in the members' memory, so a renewal costs no write. The rules:
//!
//! - A member that takes renewals from clients has the leader note them, then itself, then the others. A renewal counts when
//!   the leader and a majority have noted it in one term; then its client is answered. The same answers confirm that the
//!   leader still leads, as those to a heartbeat do for a read ([`Renewals`]).
//! - Only the leader has expired leases revoked, by entries of its own. From the proposal until the entry is applied it
//!   renews no such lease: whoever asks is to ask again. So a leader that was deposed revokes nothing: its entries are
//!   never committed, or they are applied before the next leader takes renewals.
//! - A new leader first asks the others what they noted, until a majority has told it everything: one of these has noted each
//!   renewal that ever counted ([`LeaseAges`]). Then the others ask it in turn, so that all know the same.
//! - A member that starts has forgotten what it noted. It is no part of such a majority until a leader has told it all, and
//!   the leader knows what this member had noted: it noted that first. If a majority has forgotten, every lease gets its
//!   whole time-to-live again.
//! - When the voters change, nobody is part of such a majority until the leader has told it all again.
//! - While there is no leader nobody can renew a lease, so that time does not count.
//!
//! Time is counted in ticks of each member ([`LeaseTimes`]), and told to others as an age: no clocks are compared.

mod ages;
mod renewals;
mod times;

pub use ages::{LeaseAge, LeaseAges, LeaseAgesRequest};
pub use renewals::{Renew, Renewed};

pub(crate) use ages::{AGES_MAX, Knowledge};
pub(crate) use renewals::{Answered, NONE, REVOKING, Renewals};
pub(crate) use times::LeaseTimes;

use raft::{Index, NodeId, Term};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use store::LeaseId;

/// Everything about leases that a member has in memory alone.
#[derive(Debug)]
pub(crate) struct Leases {
    pub(crate) times: LeaseTimes,
    pub(crate) renewals: Renewals,
    pub(crate) knowledge: Knowledge,
    /// The leader that all this is about, and its term.
    pub(crate) leadership: (Option<NodeId>, Term),
    /// The tick since which that is so.
    pub(crate) led_since: u64,
    /// Renewals that this leader has yet to answer, by the member that sent them; each once the entry is applied.
    pub(crate) held: BTreeMap<NodeId, (Index, Renew)>,
    /// Members that asked what this one knows, and are yet to be told.
    pub(crate) asked_by: BTreeMap<NodeId, LeaseAgesRequest>,
    /// Leases whose revocation this leader has proposed, for whomever, until it is applied.
    pub(crate) revoking: BTreeSet<LeaseId>,
    /// The leases among them that have expired. While there are any, no others are revoked for that.
    pub(crate) expiring: BTreeSet<LeaseId>,
    /// The number of those that have gone so far.
    pub(crate) expired: u64,
    /// No others are revoked for now: clients want to be served, too.
    pub(crate) is_expiry_paused: bool,
    /// The leader that this member last heard, and its term.
    pub(crate) heard: (Option<NodeId>, Term),
    /// The tick at which that was, or at which this member last took renewals as a leader.
    pub(crate) led_at: Option<u64>,
    /// The ticks in which no leader was heard before that one.
    pub(crate) leaderless: Option<u64>,
    /// There is more to do at once.
    pub(crate) more: bool,
    tick: Duration,
}

impl Leases {
    /// Creates the memory of a member that starts, with ticks of this length.
    pub(crate) fn new(tick: Duration, boot_id: u64) -> Leases {
        Leases {
            times: LeaseTimes::default(),
            renewals: Renewals::new(boot_id),
            knowledge: Knowledge::default(),
            leadership: (None, Term(0)),
            led_since: 0,
            held: BTreeMap::new(),
            asked_by: BTreeMap::new(),
            revoking: BTreeSet::new(),
            expiring: BTreeSet::new(),
            expired: 0,
            is_expiry_paused: false,
            heard: (None, Term(0)),
            led_at: None,
            leaderless: None,
            more: false,
            tick,
        }
    }

    /// Returns the least number of ticks that last so many seconds.
    pub(crate) fn ticks(&self, seconds: i64) -> i64 {
        let nanos = i128::from(seconds.max(0)) * 1_000_000_000;
        let tick = i128::try_from(self.tick.as_nanos()).unwrap_or(i128::MAX).max(1);
        i64::try_from((nanos + tick - 1) / tick).unwrap_or(i64::MAX / 4)
    }

    /// Returns the milliseconds of so many ticks.
    pub(crate) fn millis(&self, ticks: i64) -> i64 {
        let nanos = i128::from(ticks) * i128::try_from(self.tick.as_nanos()).unwrap_or(i128::MAX);
        i64::try_from(nanos / 1_000_000).unwrap_or(i64::MAX)
    }

    /// Returns the ticks that lie within so many milliseconds.
    pub(crate) fn ticks_in(&self, millis: u64) -> i64 {
        let tick = self.tick.as_nanos().max(1);
        let ticks = i64::try_from(u128::from(millis) * 1_000_000 / tick).unwrap_or(i64::MAX);
        // A peer may say anything.
        ticks.min(i64::MAX / 4)
    }
}
