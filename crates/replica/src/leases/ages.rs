//! Telling each other when leases were renewed: all members tell a new leader, and then it tells all.

use super::times::RenewalId;
use raft::{Index, Membership, NodeId, Term};
use std::collections::BTreeMap;
use std::time::Duration;
use store::LeaseId;

/// Leases in one message: as many as an urgent one may have.
pub(crate) const AGES_MAX: usize = 720;
/// Changes of voters that a member keeps in mind until a leader tells it all again.
pub(crate) const CHANGES_MAX: usize = 4;
/// Ticks after which a request is sent again, for it or its answer may be lost.
const RESEND_TICKS: u64 = 4;

/// The time since a lease was last renewed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseAge {
    /// The lease.
    pub lease: LeaseId,
    /// The last renewal that the sender knows of, or the grant.
    pub renewal: RenewalId,
    /// The time since then, at least.
    pub age: Duration,
}

/// A request for the ages of leases. It is answered by who has applied as much as the sender: so both mean the same
/// lease by an id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseAgesRequest {
    /// The term that the sender is in.
    pub term: Term,
    /// Names the sender's pass over all leases: an answer to an earlier one may lack renewals.
    pub round: u64,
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
    /// The round of the request.
    pub round: u64,
    /// The lease that the request named.
    pub after: Option<LeaseId>,
    /// The leases after that one, ascending by id.
    pub ages: Vec<LeaseAge>,
    /// Whether there are no others.
    pub is_last: bool,
    /// The renewals that the sender is sure to know of.
    pub remembers: Remembers,
    /// The time in which the sender had heard no leader when it first heard the one of this term.
    pub leaderless: Option<Duration>,
}

/// The grants and renewals that a member is sure to know of.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Remembers {
    /// None: it has started, and no leader has told it.
    #[default]
    Nothing,
    /// The renewals that it has noted itself. It has skipped entries, which may be grants or changes of voters.
    Own,
    /// The same, all grants, and all renewals from before a leader last told it. These changes of voters began since.
    Told(Vec<Membership>),
    /// All: it led in this term, and no leader after it has taken a renewal.
    All(Term),
}

impl Remembers {
    /// Notes that the member has applied the first entry after those of this term.
    pub(crate) fn end_term(&mut self, term: Term) {
        if matches!(self, Remembers::All(led) if *led != term) {
            *self = Remembers::Told(Vec::new());
        }
    }

    /// Notes that the member has applied an entry with this joint membership.
    pub(crate) fn note_change(&mut self, joint: &Membership) {
        match self {
            Remembers::Nothing | Remembers::Own => {}
            Remembers::Told(changes) if changes.len() == CHANGES_MAX => *self = Remembers::Own,
            Remembers::Told(changes) => changes.push(joint.clone()),
            Remembers::All(_) => *self = Remembers::Told(vec![joint.clone()]),
        }
    }
}

/// How far this member knows of the renewals that it and others noted.
#[derive(Debug, Default)]
pub(crate) struct Knowledge {
    pub(crate) remembers: Remembers,
    /// The number of the pass in which members are asked.
    pub(crate) round: u64,
    /// The members when the leader was elected.
    pub(crate) membership: Membership,
    /// The members that are asked, and how far.
    sources: BTreeMap<NodeId, Source>,
    /// The tick at which they were first asked, or at which one last told something.
    since: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Source {
    /// Asked for the leases after this one, last at this tick.
    Asked { after: Option<LeaseId>, sent_at: Option<u64> },
    /// Done: it told everything that it knows.
    Done(Remembers),
}

impl Knowledge {
    /// Creates the knowledge of a process that this random number names: answers to an earlier one may still come.
    pub(crate) fn new(boot_id: u64) -> Knowledge {
        Knowledge { round: boot_id << 32, ..Knowledge::default() }
    }

    /// Begins anew to ask, and asks these members.
    pub(crate) fn ask(&mut self, sources: impl IntoIterator<Item = NodeId>) {
        let asked = |id| (id, Source::Asked { after: None, sent_at: None });
        (self.since, self.round) = (None, self.round.wrapping_add(1));
        self.sources = sources.into_iter().map(asked).collect();
    }

    /// Notes that this member could not keep a renewal. What it is being told may lack that.
    pub(crate) fn forget(&mut self) {
        self.remembers = Remembers::Nothing;
        self.ask(None);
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
        let Source::Asked { after, .. } = source else { return false };
        // That is what a release seems to remember which names neither renewals nor rounds.
        let tells = ages.remembers != Remembers::Nothing;
        if tells && (ages.round, ages.after) != (self.round, *after) {
            return false;
        }
        self.since = Some(now);
        *source = match ages.ages.last() {
            Some(last) if !ages.is_last => Source::Asked { after: Some(last.lease), sent_at: None },
            _ => Source::Done(ages.remembers.clone()),
        };
        true
    }

    /// Returns whether all that were asked have told what they know.
    pub(crate) fn is_told(&self) -> bool {
        self.sources.values().all(|source| matches!(source, Source::Done(_)))
    }

    /// Returns whether nothing more is to be learned: all have told what they know, or a quorum has, and nobody else for
    /// so many ticks. A leader that is cut off must not take that for a majority that has forgotten.
    pub(crate) fn is_over(&self, membership: &Membership, now: u64, ticks_max: u64) -> bool {
        let has_told = |id| !matches!(self.sources.get(&id), Some(Source::Asked { .. }));
        let is_late = self.since.is_some_and(|since| now >= since + ticks_max);
        self.is_told() || is_late && membership.is_quorum(has_told)
    }

    /// Returns whether this new leader, `own`, has heard of each renewal that ever counted: one member knows those up to
    /// some moment, and of each quorum since then one member has told what it noted.
    pub(crate) fn is_complete(&self, own: NodeId) -> bool {
        let told_by = |id| match self.sources.get(&id) {
            Some(Source::Done(remembers)) => remembers,
            None if id == own => &self.remembers,
            _ => &Remembers::Nothing,
        };
        let is_covered = |voters: &Membership| {
            voters.meets_every_majority(|id| *told_by(id) != Remembers::Nothing)
        };
        self.sources.keys().chain([&own]).any(|id| match told_by(*id) {
            Remembers::Nothing | Remembers::Own => false,
            Remembers::Told(changes) => changes.iter().chain([&self.membership]).all(is_covered),
            Remembers::All(_) => true,
        })
    }
}
