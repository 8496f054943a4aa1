//! Telling each other when leases were renewed: all members tell a new leader, and then it tells all.

use raft::{Index, Membership, NodeId, Term};
use std::collections::BTreeMap;
use store::LeaseId;

/// Leases in one message: as many as an urgent one may have.
pub(crate) const AGES_MAX: usize = 1500;
/// Ticks after which a request is sent again, for it or its answer may be lost.
const RESEND_TICKS: u64 = 4;

/// The time since a lease was last renewed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseAge {
    /// The lease.
    pub lease: LeaseId,
    /// The time: in milliseconds on the wire, in ticks within a member.
    pub age: u64,
    /// Whether the time is that since the sender applied the grant: it knows of no renewal.
    pub is_of_grant: bool,
}

/// A request for the ages of leases. It is answered by who has applied as much as the sender: so both mean the same
/// lease by an id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseAgesRequest {
    /// The term that the sender is in.
    pub term: Term,
    /// The last entry that the sender has applied.
    pub applied: Index,
    /// The lease before the first that is asked for, if there is one.
    pub after: Option<LeaseId>,
}

/// The answer to [`LeaseAgesRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseAges {
    /// The term of the request.
    pub term: Term,
    /// The lease that the request named.
    pub after: Option<LeaseId>,
    /// The leases after that one, ascending by id.
    pub ages: Vec<LeaseAge>,
    /// Whether there are no others.
    pub is_last: bool,
    /// Whether the sender has forgotten nothing that it ever noted. If not, it tells nothing.
    pub knows_all: bool,
    /// The milliseconds in which the sender had heard no leader when it first heard the one of this term.
    pub leaderless: Option<u64>,
}

/// How far this member knows of the renewals that it and others noted.
#[derive(Debug, Default)]
pub(crate) struct Knowledge {
    /// Whether this member has forgotten nothing that it ever noted: it did not start since, or was told.
    pub(crate) knows_all: bool,
    /// Whether this member leads, and knows of each renewal that ever counted.
    pub(crate) is_ready: bool,
    /// The last entry that was applied when they were first asked. They may not know of later grants.
    pub(crate) asked_after: Option<Index>,
    /// The members that are asked, and how far.
    sources: BTreeMap<NodeId, Source>,
    /// The tick at which they were first asked, or at which one last told something.
    since: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    /// Asked for the leases after this one, last at this tick.
    Asked { after: Option<LeaseId>, sent_at: Option<u64> },
    /// Done: it told everything that it knows.
    Done { knows_all: bool },
}

impl Knowledge {
    /// Begins anew, in another term or with another leader, and asks these members.
    pub(crate) fn ask(&mut self, sources: impl IntoIterator<Item = NodeId>) {
        let asked = Source::Asked { after: None, sent_at: None };
        self.is_ready = false;
        (self.since, self.asked_after) = (None, None);
        self.sources = sources.into_iter().map(|id| (id, asked)).collect();
    }

    /// Returns whom to ask now, and for the leases after which one.
    pub(crate) fn take_asked(&mut self, now: u64) -> Vec<(NodeId, Option<LeaseId>)> {
        let mut asked = Vec::new();
        for (id, source) in &mut self.sources {
            if let Source::Asked { after, sent_at } = source
                && sent_at.is_none_or(|at| now >= at + RESEND_TICKS)
            {
                *sent_at = Some(now);
                self.since = self.since.or(*sent_at);
                asked.push((*id, *after));
            }
        }
        asked
    }

    /// Notes how far a member has told what it knows. Returns whether that is news.
    pub(crate) fn told(&mut self, from: NodeId, ages: &LeaseAges, now: u64) -> bool {
        let Some(source) = self.sources.get_mut(&from) else { return false };
        if !matches!(source, Source::Asked { after, .. } if *after == ages.after) {
            return false;
        }
        self.since = Some(now);
        *source = match ages.ages.last() {
            Some(last) if !ages.is_last => Source::Asked { after: Some(last.lease), sent_at: None },
            _ => Source::Done { knows_all: ages.knows_all },
        };
        true
    }

    /// Returns whether all that were asked have told what they know.
    pub(crate) fn is_told(&self) -> bool {
        self.sources.values().all(|source| matches!(source, Source::Done { .. }))
    }

    /// Returns whether all have told what they know, or nobody has told anything for so many ticks.
    pub(crate) fn is_over(&self, now: u64, ticks_max: u64) -> bool {
        self.is_told() || self.since.is_some_and(|since| now >= since + ticks_max)
    }

    /// Returns whether members that have forgotten nothing are a quorum, this one counted in.
    pub(crate) fn has_quorum(&self, own: NodeId, membership: &Membership) -> bool {
        membership.is_quorum(|id| match self.sources.get(&id) {
            Some(source) => *source == Source::Done { knows_all: true },
            None => id == own && self.knows_all,
        })
    }
}
