//! Rules that hold after every step of following, in release builds too. Each is about the change
//! that a step makes, so that no stored state can break one.

use super::{Following, Tenure};
use crate::state::cluster::ancestry::Ancestry;
use wire::log::follow_change::Step;

/// The facts before a step that the rules speak of.
pub(super) struct Outline {
    tenure: Option<Tenure>,
    is_fenced: bool,
    has_successor: bool,
    generation: i64,
    session: u64,
    timeline: u64,
}

impl Outline {
    pub(super) fn of(following: &Following, ancestry: &Ancestry) -> Outline {
        Outline {
            tenure: following.tenure(),
            is_fenced: following.is_fenced(),
            has_successor: following.successor().is_some(),
            generation: following.generation(),
            session: following.session,
            timeline: ancestry.id(),
        }
    }
}

impl Following {
    /// # Panics
    /// When a rule is violated: the member must not go on.
    pub(super) fn assert_invariants(&self, before: &Outline, step: &Step, ancestry: &Ancestry) {
        let is_new_tenure = self.tenure() != before.tenure;
        assert!(!is_new_tenure || self.session != before.session, "a new role voids late steps");
        if before.is_fenced && self.is_primary() {
            let is_lifted = matches!(step, Step::Unfence(_)) && !before.has_successor;
            assert!(is_lifted || Following::is_failover(step), "no other step unfences");
        }
        let Some(tenure) = self.tenure() else { return };
        if !is_new_tenure {
            let is_same = ancestry.id() == before.timeline;
            assert!(is_same || Following::is_failover(step), "a tenure has one timeline");
            return;
        }
        assert!(ancestry.id() == 0, "a new tenure begins a timeline");
        match tenure {
            Tenure::Founded => unreachable!("no step founds a cluster"),
            Tenure::Promoted { .. } => assert!(
                matches!(step, Step::Promote(_)) || Following::is_failover(step),
                "only a promotion makes a claim"
            ),
            Tenure::Detached { .. } => {
                assert!(self.generation() <= before.generation, "a detachment outranks no cluster");
            }
        }
    }
}
