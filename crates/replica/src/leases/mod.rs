//! How long leases live.
//!
//! That a lease exists, and which keys it has, is in the store of every member. When it was last renewed is not: it is
//! in the members' memory, so a renewal costs no write. The rules:
//!
//! - A member that takes renewals from clients has the leader note them, then itself, then the others. A renewal counts when
//!   the leader and a majority have noted it in one term; then its client is answered. The same answers confirm that the
//!   leader still leads, as those to a heartbeat do for a read ([`Renewals`]).
//!   If too few respond, the leader relays the request to the others, and their responses back.
//! - Only the leader has expired leases revoked, by entries of its own. From the proposal until the entry is applied it
//!   renews no such lease: whoever asks is to ask again. So a leader that was deposed revokes nothing: its entries are
//!   never committed, or they are applied before the next leader takes renewals.
//! - A new leader first asks the others what they noted, until one of each majority has told it everything: then it has heard of
//!   each renewal that ever counted ([`LeaseAges`]). Then the others ask it in turn, so that all know the same.
//!   Expiry and the remaining time wait for this *recovery*. Renewals do not, because their ids supersede all earlier ones.
//! - The leader numbers renewals ([`RenewalId`]). Of all that members tell the last renewal counts, and the first moment at which
//!   anybody noted that. So a member that was late makes no lease longer.
//! - A member that starts has forgotten what it noted ([`Remembers`]). It does not count until a leader has told it all, and
//!   the leader knows what this member had noted: it noted that first. If the last leader and with it a majority are gone or have
//!   forgotten, any lease may have been renewed at their last moment, and each gets its whole time-to-live again.
//! - When the voters change, the majorities of before count, too, until the leader has told all again.
//! - While there is no leader nobody can renew a lease, so that time does not count. Nor does the time in which all
//!   reachable voters are [unprotected](crate::Ailment::Unprotected), because they refuse every client.
//! - No lease expires while the cluster [is restoring](crate::ReadState::is_restoring), and all begin again afterwards.
//!
//! Each member measures time by its own clock ([`LeaseClock`]), and tells others ages: no clocks are compared.

mod ages;
mod clock;
mod protocol;
mod renewals;
mod times;
mod wire;

pub use ages::{LeaseAge, LeaseAges, LeaseAgesRequest, Remembers};
pub use renewals::{Relay, Renew, Renewed};
pub use times::RenewalId;

use ages::{AGES_MAX, Knowledge};
use clock::{LeaseClock, Micros, micros};
use renewals::{Answered, NONE, Recipients, Renewals, UNDECIDED};
use times::{LeaseTimes, Renewal};

use raft::{Index, NodeId, Persist, Term, Ticket};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use store::{LeaseId, Revision};

/// The expired leases that are remembered: more than one round revokes.
const LAST_EXPIRED_MAX: usize = 1 << 13;

/// Everything about leases that a member has in memory alone.
#[derive(Debug)]
pub(crate) struct Leases {
    pub(crate) clock: LeaseClock,
    times: LeaseTimes,
    pub(crate) renewals: Renewals,
    knowledge: Knowledge,
    pub(crate) durable: DurableTerm,
    /// The leader that all this is about, and its term.
    leadership: (Option<NodeId>, Term),
    /// The moment since which that is so.
    led_since: Micros,
    /// The last grant or renewal of this leader, once it has applied an entry of its term.
    last: Option<RenewalId>,
    /// The moment from which this leader has taken renewals, while it recovers the earlier ones.
    recovers_since: Option<Micros>,
    /// Renewals that this leader has yet to answer, by the member that sent them; each once the entry is applied.
    held: BTreeMap<NodeId, (Index, Renew)>,
    /// Members that asked what this one knows, and are yet to be told.
    asked_by: BTreeMap<NodeId, LeaseAgesRequest>,
    /// Leases whose grant this leader has proposed, each with an index at or after that entry.
    granting: BTreeMap<LeaseId, Index>,
    /// At or after the last step of following that this leader has proposed. It may be a fence.
    last_following_step: Index,
    /// Leases whose revocation this leader has proposed, for whomever, with the number of such entries that are not
    /// applied. A grant of the same id may follow each.
    revoking: BTreeMap<LeaseId, usize>,
    /// The leases among them that have expired. While there are any, no others are revoked for that.
    expiring: BTreeSet<LeaseId>,
    /// The expiring leases of an ended leadership, with its term. A successor may commit them.
    expiring_earlier: BTreeSet<(Term, LeaseId)>,
    /// The number of those that have gone so far.
    pub(crate) expired: u64,
    /// The last of them, each with the revision that has deleted its keys, if it had any.
    pub(crate) last_expired: VecDeque<(LeaseId, Option<Revision>)>,
    /// No others are revoked for now: clients want to be served, too.
    pub(crate) is_expiry_paused: bool,
    /// No lease is revoked, because the log has no space for the entry.
    pub(crate) is_log_full: bool,
    /// Whether the cluster was restoring in the last round.
    is_restoring: bool,
    /// The leader that this member last heard, and its term.
    heard: (Option<NodeId>, Term),
    /// The moment at which that was, or at which this member last took renewals as a leader.
    led_at: Option<Micros>,
    /// The time in which no leader was heard before that one.
    leaderless: Option<Duration>,
    /// There is more to do at once.
    pub(crate) more: bool,
}

impl Leases {
    /// Creates the memory of a member that starts in this term, with ticks and an election
    /// timeout of these lengths.
    pub(crate) fn new((tick, election): (Duration, Duration), boot_id: u64, term: Term) -> Leases {
        Leases {
            clock: LeaseClock::new(tick, election),
            times: LeaseTimes::new(tick),
            renewals: Renewals::new(boot_id),
            knowledge: Knowledge::new(boot_id),
            durable: DurableTerm { term, next: None },
            leadership: (None, Term(0)),
            led_since: 0,
            last: None,
            recovers_since: None,
            held: BTreeMap::new(),
            asked_by: BTreeMap::new(),
            granting: BTreeMap::new(),
            last_following_step: Index(0),
            revoking: BTreeMap::new(),
            expiring: BTreeSet::new(),
            expiring_earlier: BTreeSet::new(),
            expired: 0,
            last_expired: VecDeque::new(),
            is_expiry_paused: false,
            is_log_full: false,
            is_restoring: false,
            heard: (None, Term(0)),
            led_at: None,
            leaderless: None,
            more: false,
        }
    }

    /// Renews those of these leases that exist and are not being revoked, if this member leads.
    fn renew(&mut self, leases: &[LeaseId]) {
        let Some(last) = &mut self.last else { return };
        last.sequence += 1;
        let renewal = Renewal { id: *last, at: self.clock.now() };
        for lease in leases.iter().filter(|lease| !self.revoking.contains_key(lease)) {
            self.times.renew(*lease, renewal);
        }
    }

    /// Notes renewals that the leader has taken, at a member that has applied the log up to `applied`.
    fn note(&mut self, renew: &Renew, applied: Index) {
        let at = self.clock.now();
        // They have no id if they came through a release that knows none.
        let note = |lease: &LeaseId| {
            renew.renewal.is_some_and(|id| self.times.note(*lease, Renewal { id, at }, applied))
        };
        if !renew.leases.iter().all(note) {
            self.knowledge.forget();
        }
    }

    /// Notes that this leader has proposed to revoke these leases.
    fn note_revoking(&mut self, leases: impl IntoIterator<Item = LeaseId>) {
        leases.into_iter().for_each(|lease| *self.revoking.entry(lease).or_default() += 1);
    }

    /// Notes that an entry of this term, which revokes a lease, was applied.
    fn note_revoked(&mut self, lease: LeaseId, term: Term, deletion: Option<Revision>) {
        self.times.remove(lease);
        if self.expiring.remove(&lease) || self.expiring_earlier.remove(&(term, lease)) {
            self.expired += 1;
            self.last_expired.drain(..self.last_expired.len().saturating_sub(LAST_EXPIRED_MAX - 1));
            self.last_expired.push_back((lease, deletion));
        }
        self.end_revoking(lease, term);
    }

    /// Notes that an entry of this term, which was to revoke a lease, was applied or denied.
    pub(crate) fn end_revoking(&mut self, lease: LeaseId, term: Term) {
        if term == self.leadership.1
            && let Some(count @ 2..) = self.revoking.remove(&lease)
        {
            self.revoking.insert(lease, count - 1);
        }
    }
}

/// The term that this member would be in after a crash.
///
/// It vouches for renewals only in that one. Back in an earlier term it could be told all by a leader that is deposed, and would
/// believe that it knows what it has noted for the next one.
#[derive(Debug)]
pub(crate) struct DurableTerm {
    term: Term,
    /// A later one, and the write that makes it durable.
    next: Option<(Ticket, Term)>,
}

impl DurableTerm {
    pub(crate) fn note_write(&mut self, persist: &Persist) {
        self.next = persist.hard_state.map(|state| (persist.ticket, state.term)).or(self.next);
    }

    pub(crate) fn note_persisted(&mut self, done: Ticket) {
        if let Some((_, term)) = self.next.take_if(|(ticket, _)| *ticket <= done) {
            self.term = term;
        }
    }
}
