//! The replicated state of following another cluster.
//!
//! The crate `follow` proposes the steps. Each names the state that it was made for, and is void in
//! any other, so the late entry of a deposed leader changes nothing.

mod copying;
mod invariants;
pub(crate) mod steps;
mod stored;
pub(crate) mod succession;
#[cfg(test)]
mod tests;

use crate::state::auth::Auth;
use crate::state::feature_level::FeatureLevel;
use crate::state::revisions::SKIPPED_REVISIONS;
use wire::checkpoint::{
    KnownStandby, Learned, PartialCopy, RequestSizes, Rival, SourcePosition, Successor,
};

/// Maximum number of fences.
const FENCES_MAX: usize = 256;
/// Maximum number of standbys that a primary lists.
pub const STANDBYS_MAX: usize = 32;

/// Returns the revisions that a promotion without the source skips at least.
///
/// The lost source may have been restored unnoticed, even repeatedly. Without a clock, only a long
/// skip passes those restores. The lowest levels skip no more than one, because release 0.2.0 must
/// apply their entries alike.
pub fn takeover_skip(level: FeatureLevel) -> i64 {
    let is_long = (FeatureLevel::SWITCHOVER..FeatureLevel::CLOCK_REVISIONS).contains(&level);
    SKIPPED_REVISIONS * if is_long { 1000 } else { 1 }
}

/// The relation of the cluster to one that it follows, or that follows it. The fields beside the
/// phase outlast a change of it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Following {
    /// The cluster's role, with the state that only this role has.
    pub phase: Phase,
    /// The cluster id of the last source; 0 if there was none.
    pub source: u64,
    /// The client URLs of the source or the successor, from a command or a switchover.
    pub urls: Vec<String>,
    /// The members and the limits of the cluster at those URLs. New URLs discard them.
    pub learned: Learned,
    /// Counts the connections to the source, and the changes of the role.
    pub session: u64,
    /// The id of the first attempt at a promotion.
    first_attempt: u64,
    /// The number of attempts.
    pub attempts: u64,
    /// Counts the changes of users that were relayed to the source.
    pub user_changes: u64,
    /// Counts the changes of the store that watchers cannot follow.
    pub jumps: u64,
    /// The last entry that has emptied the store. Revisions begin again after it.
    pub discarded_at: u64,
    /// Whether the members relay their clients; `None` if their flags decide.
    pub relays: Option<bool>,
    /// Whether an operator has told the cluster not to contact its source.
    pub is_stopped: bool,
    /// The reason why the work with the other cluster has stopped for now.
    pub obstacle: Option<String>,
    /// The last revision at which the keys were found to be equal, or 0.
    pub verified: i64,
    /// Whether that verification was made in this session.
    pub is_verified: bool,
    /// A recent position of the source, by which a restore of it is recognized.
    pub source_position: Option<SourcePosition>,
    /// Whether the cluster was fenced since it last began to follow.
    pub was_fenced: bool,
    /// Whether it had authentication before it first followed, as after `raft-kv setup`.
    pub began_protected: bool,
    /// The clusters that it watches while it is a promoted primary, beside its source.
    pub rivals: Vec<Rival>,
    /// The clusters that have followed it since it became primary.
    pub standbys: Vec<KnownStandby>,
    /// The cluster's generation, or that of its source; 0 if the last promotion implies it.
    generation: i64,
    /// The highest generation that it knew before it took a lower one.
    abandoned_generation: i64,
}

/// The role of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The cluster accepts writes.
    Primary(Tenure),
    /// The cluster has a copy of its source.
    Standby(Standby),
    /// Another cluster may accept writes, so it serves no client.
    Fenced(Fenced),
}

/// The way in which a cluster has come to decide about its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tenure {
    /// The cluster was founded or restored, and claims nothing.
    Founded,
    /// The cluster claims the place of its source, and of those that its source has replaced.
    Promoted {
        /// The last revision that it has from its source.
        revision: i64,
        /// Whether the source was not fenced first.
        was_source_lost: bool,
    },
    /// The cluster is an independent copy, and claims nothing.
    Detached {
        /// The last revision that it has from its source.
        revision: i64,
    },
}

/// The state of a cluster that has a copy of its source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Standby {
    /// The progress towards a promotion.
    pub stage: Stage,
    /// Present while the store does not equal the source at any revision.
    pub partial: Option<PartialCopy>,
    /// A difference from the source, which has ended following.
    pub difference: Option<String>,
    /// The largest relayed requests that exceeded a member's limits.
    pub relayed: Option<RequestSizes>,
    /// Hashes of keys and leases that have changed at the source, and that no member has relayed.
    pub unexplained: Vec<u64>,
    /// Whether the users are its own, because the source has no authentication.
    pub keeps_users: bool,
}

/// The progress of a standby towards a promotion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stage {
    /// None is in progress.
    #[default]
    Following,
    /// The source may be fenced by the last attempt.
    Promoting,
    /// An incomplete copy is being undone, for a promotion without the source.
    TakingOver,
}

/// The state of a fenced cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fenced {
    /// The tenure before the first fence, which continues after the last one.
    pub tenure: Tenure,
    /// The ids of the fences, ascending; 0 is an operator's.
    pub fences: Vec<u64>,
    /// The newer cluster that accepts writes in its place.
    pub successor: Option<Successor>,
}

impl Default for Phase {
    fn default() -> Phase {
        Phase::Primary(Tenure::Founded)
    }
}

impl Phase {
    /// Returns the word for logs.
    pub fn name(&self) -> &'static str {
        match self {
            Phase::Primary(_) => "primary",
            Phase::Standby(Standby { stage: Stage::Following, .. }) => "following",
            Phase::Standby(Standby { stage: Stage::Promoting, .. }) => "promoting",
            Phase::Standby(Standby { stage: Stage::TakingOver, .. }) => "taking_over",
            Phase::Fenced(_) => "fenced",
        }
    }
}

impl Following {
    /// Returns whether the cluster accepts writes.
    #[inline]
    pub fn is_primary(&self) -> bool {
        matches!(self.phase, Phase::Primary(_))
    }

    /// Returns whether another cluster is known to have, or to have had, a copy of the data.
    pub(crate) fn is_paired(&self) -> bool {
        !self.standbys.is_empty() || self.source != 0 || self.generation() > 0 || self.is_fenced()
    }

    /// Returns whether the cluster serves no client.
    pub fn is_fenced(&self) -> bool {
        matches!(self.phase, Phase::Fenced(_))
    }

    /// Returns whether the cluster copies its source, or would if it did not differ from it.
    pub fn follows(&self) -> bool {
        matches!(self.stage(), Some(Stage::Following | Stage::Promoting))
    }

    /// Returns the state of a standby.
    #[inline]
    pub fn standby(&self) -> Option<&Standby> {
        if let Phase::Standby(standby) = &self.phase { Some(standby) } else { None }
    }

    /// Returns the stage of a standby.
    pub fn stage(&self) -> Option<Stage> {
        self.standby().map(|it| it.stage)
    }

    /// Returns the incomplete copy of a standby.
    #[inline]
    pub fn partial(&self) -> Option<PartialCopy> {
        self.standby()?.partial
    }

    /// Returns the difference of a standby from its source.
    pub fn difference(&self) -> Option<&str> {
        self.standby()?.difference.as_deref()
    }

    /// Returns the last revision of the source that a store at this revision has whole.
    pub fn whole_revision(&self, revision: i64) -> i64 {
        self.partial().map_or(revision, |it| it.whole_revision)
    }

    /// Returns whether the store is being filled from a snapshot.
    pub fn is_copying(&self) -> bool {
        self.partial().is_some_and(|it| it.whole_revision == 0 || it.snapshot_compacted.is_some())
    }

    /// Returns whether the store holds a part of its first copy, and thus no state of the source.
    pub fn is_in_first_copy(&self) -> bool {
        self.partial().is_some_and(|it| it.whole_revision == 0)
    }

    /// Returns the tenure of a cluster that is no standby.
    pub fn tenure(&self) -> Option<Tenure> {
        match self.phase {
            Phase::Primary(tenure) | Phase::Fenced(Fenced { tenure, .. }) => Some(tenure),
            Phase::Standby(_) => None,
        }
    }

    /// Returns the last revision that a promoted cluster has from its source; 0 for any other.
    pub fn promoted_at(&self) -> i64 {
        if let Some(Tenure::Promoted { revision, .. }) = self.tenure() { revision } else { 0 }
    }

    /// Returns the same for a detached cluster.
    pub fn detached_at(&self) -> i64 {
        if let Some(Tenure::Detached { revision }) = self.tenure() { revision } else { 0 }
    }

    /// Returns whether the cluster was promoted without fencing its source first.
    pub fn was_source_lost(&self) -> bool {
        matches!(self.tenure(), Some(Tenure::Promoted { was_source_lost: true, .. }))
    }

    /// Returns the ids of the fences.
    pub fn fences(&self) -> &[u64] {
        if let Phase::Fenced(fenced) = &self.phase { &fenced.fences } else { &[] }
    }

    /// Returns the cluster that has taken this one's place.
    pub fn successor(&self) -> Option<Successor> {
        if let Phase::Fenced(fenced) = &self.phase { fenced.successor } else { None }
    }

    /// Returns whether the cluster may begin to follow: it is new, and no client has written to it.
    /// It may have users, as after `raft-kv setup`, from the level at which it can keep them.
    pub fn is_unused(&self, view: &store::View, auth: &Auth, level: FeatureLevel) -> bool {
        (self.source, self.was_fenced) == (0, false)
            && (view.revision().0, view.compacted(), view.lease_count()) == (1, -1, 0)
            && (auth.revision() == 1 || level >= FeatureLevel::TIMELINES)
    }

    /// Returns whether a member needs no `--follow` to find the source or the successor.
    pub fn has_urls(&self) -> bool {
        !self.urls.is_empty() || !self.learned.urls.is_empty()
    }

    /// Returns whether a standby has its own users instead of those of its source.
    pub fn keeps_users(&self) -> bool {
        self.standby().is_some_and(|it| it.keeps_users)
    }

    /// Returns the id of the next attempt at a promotion.
    pub fn next_attempt(&self) -> u64 {
        self.first_attempt.wrapping_add(self.attempts)
    }

    /// Returns the id of the attempt that is in progress, or that has promoted the cluster.
    pub fn standing_attempt(&self) -> Option<u64> {
        let stands = matches!(
            self.phase,
            Phase::Standby(Standby { stage: Stage::Promoting, .. })
                | Phase::Primary(Tenure::Promoted { was_source_lost: false, .. })
        );
        stands.then(|| self.next_attempt().wrapping_sub(1))
    }

    /// Returns whether a fence is that of an attempt of this cluster. The next one counts, because this
    /// member may not have applied its beginning yet.
    pub fn is_own_fence(&self, id: u64) -> bool {
        self.source != 0 && id.wrapping_sub(self.first_attempt) <= self.attempts
    }

    /// Returns whether an attempt with this id was made, and can no longer make this cluster primary.
    pub fn has_given_up(&self, attempt: u64) -> bool {
        self.follows()
            && attempt.wrapping_sub(self.first_attempt) < self.attempts
            && self.standing_attempt() != Some(attempt)
    }
}
