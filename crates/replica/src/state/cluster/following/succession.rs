//! Generations, which order the clusters that have accepted writes, and the steps that change which
//! cluster is the source.
//!
//! A generation is about the first revision of a cluster's time as primary. So the state of a release
//! without generations implies one, and a promotion without the source exceeds every earlier one.

use super::{Following, SKIPPED_REVISIONS, takeover_skip};
use crate::state::auth::Auth;
use crate::state::feature_level::FeatureLevel;
use raft::Index;
use store::Store;
use wire::checkpoint::following::Phase;
use wire::checkpoint::{self as pb, PartialCopy, Successor};
use wire::log::{Start, StepDown};

/// Returns the lowest generation of a cluster that was promoted with its source's data up to a
/// revision; 0 if that is 0.
pub fn implied_generation(promoted_at: i64, was_source_lost: bool) -> i64 {
    match promoted_at {
        0 => 0,
        _ if was_source_lost => promoted_at.saturating_add(SKIPPED_REVISIONS),
        _ => promoted_at.saturating_add(1),
    }
}

impl Following {
    /// Returns the state of a cluster that was restored from a backup of this generation.
    pub fn restored(generation: i64) -> Following {
        Following(pb::Following { generation, ..pb::Following::default() })
    }

    /// Returns the generation of the cluster's data; 0 if no promotion is known.
    pub fn generation(&self) -> i64 {
        implied_generation(self.promoted_at, self.was_source_lost).max(self.0.generation)
    }

    pub(super) fn highest_known_generation(&self) -> i64 {
        let of_successor = self.successor.map_or(0, |it| it.generation);
        self.generation().max(of_successor).max(self.abandoned_generation)
    }

    /// Returns the id of the cluster at the known URLs: the successor, or else the last source; 0 if
    /// there is none.
    pub fn counterpart(&self) -> u64 {
        self.successor.map_or(self.source, |it| it.cluster)
    }

    /// Returns whether the cluster should follow its successor without an operator: that has fenced
    /// it first, and has all of its revisions.
    pub fn should_follow_successor(&self, revision: i64) -> bool {
        let has_all = |it: Successor| it.is_planned && it.common_revision == revision;
        !self.is_stopped && self.successor.is_some_and(has_all)
    }

    /// Notes the entry that has emptied the store.
    pub(crate) fn note_discarded(&mut self, entry: Index) {
        self.0.discarded_at = entry.0;
    }

    pub(super) fn start(&mut self, start: &Start, store: &mut Store, auth: &Auth) -> bool {
        let is_changing = matches!(self.phase(), Phase::Promoting | Phase::TakingOver);
        let (had_taken_over, first_attempt) = (self.was_source_lost, self.first_attempt);
        // A standby that began with `--follow` knows its source's generation only by the revisions.
        let discarded = if start.discards { store.revision().0 } else { 0 };
        let known = self.highest_known_generation().max(discarded);
        match start.attach {
            _ if is_changing => return false,
            None if self.counterpart() == 0 => return false,
            None => self.0.is_stopped = false,
            // A standby's session changes at each connection, and is no reason to refuse.
            Some(_) if !self.follows() && start.session != self.session => return false,
            Some(_) if start.discards && self.is_primary() => return false,
            Some(ref attach) if start.discards => {
                store.clear();
                let address = store.as_view().end().0;
                self.0.partial = Some(PartialCopy { address, ..Default::default() });
                self.0.jumps += 1;
                self.follow(attach);
            }
            Some(ref attach) if !self.attach(attach, store, auth) => return false,
            Some(_) => {}
        }
        // A cluster that has never followed has no attempts yet, and the id 0 is that of an operator's fence.
        if had_taken_over && first_attempt != 0 && start.attach.is_some() {
            // As primary it fenced its rivals with the id of the next attempt. Such a fence may still
            // arrive at the new source, and is lifted only if that attempt counts as given up.
            (self.0.first_attempt, self.0.attempts) = (first_attempt, self.attempts + 1);
        }
        let kept = if start.attach.is_some() { 0 } else { self.0.generation };
        self.0.generation = start.generation.max(kept);
        if start.attach.is_some() && known > start.generation {
            self.0.abandoned_generation = known;
        }
        if !start.urls.is_empty() {
            self.0.urls.clone_from(&start.urls);
        }
        self.0.relays = if start.relays { Some(true) } else { self.relays };
        true
    }

    pub(super) fn step_down(&mut self, step: &StepDown) -> bool {
        let Some(successor) = step.successor else { return false };
        let is_planned = successor.is_planned && self.fences.contains(&step.fence);
        let known = self.successor.map_or(self.generation(), |it| it.generation);
        if step.session != self.session
            || !matches!(self.phase(), Phase::Primary | Phase::Fenced)
            || successor.generation < known && !(is_planned && self.successor.is_none())
        {
            return false;
        }
        // A repeated step finds the fence that the first one has raised.
        if self.successor.is_none_or(|it| it.generation != successor.generation) {
            self.0.successor = Some(Successor { is_planned, ..successor });
            self.0.is_stopped = false;
            self.0.obstacle.clear();
        }
        if !step.urls.is_empty() {
            self.0.urls.clone_from(&step.urls);
        }
        self.fence(step.fence);
        true
    }

    pub(super) fn take_back(&mut self, session: u64, store: &mut Store) -> bool {
        if session != self.session || self.phase() != Phase::Fenced {
            return false;
        }
        let known = self.highest_known_generation();
        let (own, successor) = (store.revision().0, self.0.successor.take());
        let skip = takeover_skip(FeatureLevel::SWITCHOVER);
        store.compact_up_to(own.max(known).saturating_add(skip));
        self.0.source = successor.map_or(self.source, |it| it.cluster);
        self.0.promoted_at = successor.map_or(own, |it| it.common_revision.min(own).max(1));
        (self.0.generation, self.0.was_source_lost) = (store.revision().0, true);
        self.0.fences.clear();
        self.0.jumps += 1;
        self.become_primary();
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wire::log::Attach;

    #[test]
    fn takeover_exceeds_a_generation_from_before_the_source_was_restored() {
        let (known, phase) = (5 * takeover_skip(FeatureLevel::LATEST), Phase::Following.into());
        for (generation, revision) in [(known, 2), (0, known)] {
            let mut following =
                Following(pb::Following { phase, generation, ..Default::default() });
            let mut store = Store::new();
            store.compact_up_to(revision);
            for generation in [9, 7] {
                let attach = Some(Attach { source: 1, revision: 1, first_attempt: 20 });
                let start = Start { attach, generation, discards: true, ..Start::default() };
                assert!(following.start(&start, &mut store, &Auth::default()));
                assert_eq!(following.generation(), generation);
            }
            following.0.partial = None;
            assert!(following.take_over(FeatureLevel::LATEST, &mut store));
            assert!(following.generation() > known);
        }
    }

    #[test]
    fn late_list_of_rivals_restores_no_dropped_url() {
        use wire::log::{SetRivals, follow_change::Step};
        let urls = vec!["a".to_owned(), "b".to_owned()];
        let rivals = vec![pb::Rival { urls: urls.clone(), ..Default::default() }];
        let mut following = Following(pb::Following { urls, ..Default::default() });
        let applied = [vec![], vec!["a".to_owned()], vec![]].map(|dropped_urls| {
            let step = SetRivals { session: 0, rivals: rivals.clone(), dropped_urls };
            following.apply_switchover(&Step::SetRivals(step), &mut Store::new(), &Auth::default())
        });
        assert_eq!(applied, [true, true, false]);
        assert_eq!([&following.urls, &following.rivals[0].urls], [&["b"]; 2]);
    }

    #[test]
    fn following_after_a_takeover_gives_up_its_fence_but_never_the_operators() {
        for (first_attempt, given_up) in [(0, vec![]), (7, vec![7])] {
            let (phase, mut store) = (Phase::Fenced.into(), Store::new());
            let state =
                pb::Following { phase, first_attempt, was_source_lost: true, ..Default::default() };
            let attach =
                Some(Attach { source: 1, revision: store.revision().0, first_attempt: 20 });
            let (mut following, start) = (Following(state), Start { attach, ..Start::default() });
            assert!(following.start(&start, &mut store, &Auth::default()));
            assert_eq!(Vec::from_iter((0..30).filter(|id| following.has_given_up(*id))), given_up);
        }
    }
}
