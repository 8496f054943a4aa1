//! The steps that change the phase, and the generations that order the clusters which claim one place.
//!
//! A generation is about the first revision of a cluster's time as primary. So the state of a release
//! without generations implies one, and a promotion without the source exceeds every earlier one.

use super::steps::Parts;
use super::{
    FENCES_MAX, Fenced, Following, Phase, SKIPPED_REVISIONS, Stage, Standby, Tenure, takeover_skip,
};
use crate::state::feature_level::FeatureLevel;
use crate::state::revisions::{Raise, first_revision};
use raft::Index;
use store::{Address, Store};
use wire::checkpoint::{self as pb, Learned, PartialCopy, Successor};
use wire::log::{Attach, Promote, Start, StepDown};

/// The changes that one entry undoes: a few milliseconds.
const UNDONE_CHANGES_MAX: usize = 4096;

/// Returns the lowest generation of a cluster that was promoted with its source's data up to a
/// revision; 0 if that is 0.
pub(super) fn implied_generation(promoted_at: i64, was_source_lost: bool) -> i64 {
    match promoted_at {
        0 => 0,
        _ if was_source_lost => promoted_at.saturating_add(SKIPPED_REVISIONS),
        _ => promoted_at.saturating_add(1),
    }
}

/// Returns the first revision after a failover. `known` is the highest revision or generation that the
/// cluster knows, and `clock` is 0 for an entry without one.
fn revision_after_failover(known: i64, clock: i64, level: FeatureLevel) -> i64 {
    let least = known.saturating_add(takeover_skip(level));
    first_revision(known, 0, Raise::ToClock(clock)).revision.max(least)
}

impl Following {
    /// Returns the state of a cluster that was restored from a backup of this generation.
    pub fn restored(generation: i64, is_fenced: bool) -> Following {
        let mut following = Following { generation, ..Following::default() };
        if is_fenced {
            following.fence(0);
        }
        following
    }

    /// Returns the generation of the cluster's data; 0 if no promotion is known.
    pub fn generation(&self) -> i64 {
        implied_generation(self.promoted_at(), self.was_source_lost()).max(self.generation)
    }

    /// Returns the id of the cluster at the known URLs: the successor, or else the last source; 0 if
    /// there is none.
    pub fn counterpart(&self) -> u64 {
        self.successor().map_or(self.source, |it| it.cluster)
    }

    /// Returns whether the cluster should follow its successor without an operator: that has fenced
    /// it first, and has all of its revisions.
    pub fn should_follow_successor(&self, revision: i64) -> bool {
        let has_all = |it: Successor| it.is_planned && it.common_revision == revision;
        !self.is_stopped && self.successor().is_some_and(has_all)
    }

    /// Notes the entry that has emptied the store.
    pub(crate) fn note_discarded(&mut self, entry: Index) {
        self.discarded_at = entry.0;
    }

    fn highest_known_generation(&self) -> i64 {
        let of_successor = self.successor().map_or(0, |it| it.generation);
        self.generation().max(of_successor).max(self.abandoned_generation)
    }

    pub(super) fn start(&mut self, start: &Start, parts: &mut Parts<'_>) -> bool {
        let (had_taken_over, first_attempt) = (self.was_source_lost(), self.first_attempt);
        // A standby that began with `--follow` knows its source's generation only by the revisions.
        let discarded = if start.discards { parts.store.revision().0 } else { 0 };
        let (known, ancestry) =
            (self.highest_known_generation().max(discarded), start.ancestry.as_ref());
        match start.attach {
            None if self.counterpart() == 0 => return false,
            None => self.is_stopped = false,
            // A standby's session changes at each connection, and is no reason to refuse.
            Some(_) if !self.follows() && start.session != self.session => return false,
            Some(_) if start.discards && self.is_primary() && self.detached_at() == 0 => {
                return false;
            }
            Some(ref attach) if start.discards => {
                parts.store.clear();
                self.jumps += 1;
                self.follow(attach, first_copy(parts.store));
                parts.adopt(ancestry);
            }
            Some(ref attach) if !self.attach(attach, ancestry, parts) => return false,
            Some(_) => {}
        }
        // A cluster that has never followed has no attempts yet, and the id 0 is that of an operator's fence.
        if had_taken_over && first_attempt != 0 && start.attach.is_some() {
            // As primary it fenced its rivals with the id of the next attempt. Such a fence may still
            // arrive at the new source, and is lifted only if that attempt counts as given up.
            (self.first_attempt, self.attempts) = (first_attempt, self.attempts + 1);
        }
        let kept = if start.attach.is_some() { 0 } else { self.generation };
        self.generation = start.generation.max(kept);
        if start.attach.is_some() && known > start.generation {
            self.abandoned_generation = known;
        }
        self.replace_urls(&start.urls);
        self.relays = if start.relays { Some(true) } else { self.relays };
        true
    }

    pub(super) fn attach(
        &mut self,
        attach: &Attach,
        ancestry: Option<&pb::Ancestry>,
        parts: &mut Parts<'_>,
    ) -> bool {
        let may_keep_data = self.is_fenced() || self.stage() == Some(Stage::Following);
        if attach.revision == 0 && self.is_unused(parts.store.as_view(), parts.auth, parts.level) {
            self.follow(attach, first_copy(parts.store));
            self.began_protected = parts.auth.is_enabled();
        } else if attach.revision == parts.store.revision().0 && may_keep_data {
            self.follow(attach, self.partial());
        } else {
            return false;
        }
        parts.adopt(ancestry);
        true
    }

    /// Begins to follow, and keeps only the state that does not concern an earlier source.
    fn follow(&mut self, attach: &Attach, partial: Option<PartialCopy>) {
        let Following { session, first_attempt, attempts, user_changes, .. } = *self;
        let Following { jumps, relays, discarded_at, began_protected, .. } = *self;
        let keeps_users = self.keeps_users();
        // The cluster may respond only at its learned URLs by now.
        let is_known = attach.source == self.counterpart();
        *self = Following {
            phase: Phase::Standby(Standby { partial, keeps_users, ..Standby::default() }),
            began_protected,
            source: attach.source,
            session: session.wrapping_add(1),
            first_attempt: if attempts == 0 { attach.first_attempt } else { first_attempt },
            attempts,
            user_changes,
            jumps,
            urls: std::mem::take(&mut self.urls),
            learned: if is_known { std::mem::take(&mut self.learned) } else { Learned::default() },
            relays,
            discarded_at,
            ..Following::default()
        };
    }

    pub(super) fn promote(&mut self, promote: &Promote, parts: &mut Parts<'_>) -> bool {
        let revision = parts.store.revision().0;
        let Phase::Standby(standby) = &mut self.phase else { return false };
        if standby.partial.is_some() || standby.difference.is_some() || revision != promote.revision
        {
            return false;
        }
        promote.settings.iter().for_each(|it| standby.update(it, parts));
        self.generation = self.generation.saturating_add(i64::from(self.generation > 0));
        parts.ancestry.fork(revision, false);
        self.begin(Tenure::Promoted { revision, was_source_lost: false });
        true
    }

    pub(super) fn take_over(&mut self, clock: i64, parts: &mut Parts<'_>) -> bool {
        let (store, known) = (&mut *parts.store, self.highest_known_generation());
        let revision = self.whole_revision(store.revision().0);
        let Phase::Standby(standby) = &mut self.phase else { return false };
        if revision == 0 || standby.stage == Stage::Promoting {
            return false;
        }
        standby.stage = Stage::TakingOver;
        if let Some(partial) = &mut standby.partial
            && let Some(next) = store.undo_from(Address(partial.address), UNDONE_CHANGES_MAX)
        {
            partial.address = next.0;
            return true;
        }
        // The copy may be from before the source's own promotion.
        let last = store.revision().0.max(known);
        store.compact_up_to(revision_after_failover(last, clock, parts.level));
        if parts.level >= FeatureLevel::SWITCHOVER {
            self.generation = store.revision().0;
        }
        self.jumps += 1;
        parts.ancestry.fork(revision, false);
        self.begin(Tenure::Promoted { revision, was_source_lost: true });
        true
    }

    pub(super) fn take_back(&mut self, clock: i64, parts: &mut Parts<'_>) -> bool {
        let Phase::Fenced(Fenced { tenure, ref fences, successor }) = self.phase else {
            return false;
        };
        let own = parts.store.revision().0;
        let common = successor.map_or(own, |it| it.common_revision.min(own).max(1));
        let revision = match tenure {
            // An operator has promoted the copy in place of its former source.
            Tenure::Detached { revision } if successor.is_none() && *fences == [0] => {
                parts.ancestry.rejoin();
                revision
            }
            Tenure::Detached { .. } => {
                self.rivals.clear();
                common
            }
            Tenure::Founded | Tenure::Promoted { .. } => common,
        };
        let last = own.max(self.highest_known_generation());
        let level = parts.level.max(FeatureLevel::SWITCHOVER);
        parts.store.compact_up_to(revision_after_failover(last, clock, level));
        (self.source, self.generation) = (self.counterpart(), parts.store.revision().0);
        self.jumps += 1;
        parts.ancestry.fork(own, false);
        self.begin(Tenure::Promoted { revision, was_source_lost: true });
        true
    }

    pub(super) fn withdraw(&mut self, parts: &mut Parts<'_>) -> bool {
        let (known, revision) = (self.highest_known_generation(), self.promoted_at());
        if revision == 0 || self.successor().is_some() || !self.leave(revision, parts) {
            return false;
        }
        // A cluster below this feature level compares only generations, and must not yield either.
        (self.generation, self.abandoned_generation) = (0, known);
        true
    }

    /// Makes the cluster independent of its source, from which it has this revision. Fences stay, and
    /// so do the rivals, which a later promotion in place of the source must watch.
    pub(super) fn leave(&mut self, revision: i64, parts: &mut Parts<'_>) -> bool {
        if parts.level < FeatureLevel::TIMELINES {
            return false;
        }
        let (before, tenure) = (self.phase.clone(), Tenure::Detached { revision });
        self.begin(tenure);
        if let Phase::Fenced(fenced) = before {
            self.phase = Phase::Fenced(Fenced { tenure, ..fenced });
        }
        parts.ancestry.fork(parts.store.revision().0, true);
        true
    }

    fn begin(&mut self, tenure: Tenure) {
        (self.phase, self.session) = (Phase::Primary(tenure), self.session.wrapping_add(1));
        (self.is_stopped, self.obstacle) = (false, None);
    }

    pub(super) fn step_down(&mut self, step: &StepDown) -> bool {
        let (Some(successor), earlier) = (step.successor, self.successor()) else { return false };
        let is_planned = successor.is_planned && self.fences().contains(&step.fence);
        let known = earlier.map_or(self.generation(), |it| it.generation);
        if successor.generation < known && !(is_planned && earlier.is_none()) {
            return false;
        }
        self.fence(step.fence);
        // A repeated step finds the fence that the first one has raised.
        if let Phase::Fenced(fenced) = &mut self.phase
            && earlier.is_none_or(|it| it.generation != successor.generation)
        {
            fenced.successor = Some(Successor { is_planned, ..successor });
            (self.is_stopped, self.obstacle) = (false, None);
        }
        self.replace_urls(&step.urls);
        true
    }

    /// Takes the URLs of a step, if it has any. The learned ones may be those of another cluster.
    fn replace_urls(&mut self, urls: &[String]) {
        if !urls.is_empty() {
            (self.urls, self.learned) = (urls.to_vec(), Learned::default());
        }
    }

    pub(super) fn fence(&mut self, id: u64) -> bool {
        if let Phase::Primary(tenure) = self.phase {
            self.phase = Phase::Fenced(Fenced { tenure, fences: Vec::new(), successor: None });
        }
        let Phase::Fenced(Fenced { fences, .. }) = &mut self.phase else { return false };
        match fences.binary_search(&id) {
            Err(place) if fences.len() < FENCES_MAX => {
                fences.insert(place, id);
                self.was_fenced = true;
                true
            }
            found => found.is_ok(),
        }
    }

    pub(super) fn unfence(&mut self, id: u64) -> bool {
        let Phase::Fenced(fenced) = &mut self.phase else { return false };
        fenced.fences.retain(|fence| *fence != id);
        if fenced.fences.is_empty() && fenced.successor.is_none() {
            self.phase = Phase::Primary(fenced.tenure);
        }
        true
    }
}

fn first_copy(store: &Store) -> Option<PartialCopy> {
    Some(PartialCopy { address: store.as_view().end().0, ..PartialCopy::default() })
}
