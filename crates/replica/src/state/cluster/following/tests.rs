mod transitions;

use super::steps::Parts;
use super::*;
use crate::state::cluster::ancestry::{Ancestry, Kinship};
use prost::Message as _;
use std::sync::Arc;
use store::Store;
use wire::checkpoint as pb;
use wire::log::follow_change::Step;
use wire::log::{Attach, BeginPromotion, FollowChange, Promote, SetRivals, Start, StepDown};

struct Cluster {
    following: Following,
    store: Store,
    ancestry: Ancestry,
    level: FeatureLevel,
    entries: u64,
}

impl Cluster {
    fn new(following: Following) -> Cluster {
        let (mut ancestry, level) = (Ancestry::default(), FeatureLevel::LATEST);
        ancestry.draw(b"source");
        Cluster { following, store: Store::new(), ancestry, level, entries: 0 }
    }

    /// Returns a standby whose source has generation 7, and one lost predecessor.
    fn standby() -> Cluster {
        let rivals = vec![Rival { cluster: 9, urls: vec!["lost".into()], common_revision: 1 }];
        let phase = Phase::Standby(Standby::default());
        Cluster::new(Following { phase, source: 1, generation: 7, rivals, ..Following::default() })
    }

    fn apply(&mut self, step: Step) -> bool {
        let (level, store, ancestry) = (self.level, &mut self.store, &mut self.ancestry);
        let parts = &mut Parts { level, store, auth: &mut Arc::default(), ancestry };
        let is_applied = self.following.apply(&step, parts);
        self.entries += 1;
        self.ancestry.draw(&self.entries.to_le_bytes());
        is_applied
    }

    fn withdraw(&mut self) -> bool {
        self.apply(Step::Withdraw(self.following.session))
    }

    fn kinship_with_source(&self) -> Kinship {
        Cluster::standby().ancestry.kinship(&self.ancestry)
    }

    fn start(&self, discards: bool, generation: i64) -> Step {
        let attach =
            Some(Attach { source: 1, revision: self.store.revision().0, first_attempt: 20 });
        let session = self.following.session;
        Step::Start(Start { session, attach, generation, discards, ..Start::default() })
    }
}

#[test]
fn detached_copy_accepts_writes_without_a_claim_and_restarts_without_a_fence() {
    let mut copy = Cluster::standby();
    assert!(copy.apply(Step::Detach(true)));
    assert_eq!(copy.following.phase, Phase::Primary(Tenure::Detached { revision: 1 }));
    assert_eq!((copy.following.generation(), copy.store.revision().0), (7, 1));
    assert_eq!(copy.kinship_with_source(), Kinship::Apart);
    assert!(!copy.apply(copy.start(false, 7)));
    assert!(copy.apply(copy.start(true, 7)));
    assert!(copy.following.is_in_first_copy() && !copy.apply(Step::Detach(true)));
}

#[test]
fn detachment_waits_for_its_feature_level() {
    let mut standby = Cluster { level: FeatureLevel(19), ..Cluster::standby() };
    assert!(!standby.apply(Step::Detach(true)));
}

#[test]
fn only_a_withdrawal_ends_a_claim_and_it_never_unfences() {
    let mut promoted = Cluster::standby();
    assert!(promoted.apply(Step::TakeOver(true)));
    let (generation, late) = (promoted.following.generation(), promoted.following.session);
    assert!(promoted.apply(Step::Stop(true)) && promoted.apply(Step::Fence(0)));
    assert!(!promoted.apply(Step::Withdraw(late)) && !promoted.apply(Step::Detach(true)));
    assert_eq!(promoted.kinship_with_source(), Kinship::Related);
    assert_eq!(promoted.following.generation(), generation);
    assert!(promoted.withdraw());
    assert_eq!(promoted.kinship_with_source(), Kinship::Apart);
    assert_eq!((promoted.following.generation(), promoted.following.fences()), (0, &[0][..]));
}

#[test]
fn detached_copy_that_is_promoted_claims_its_former_source() {
    for (fence, kinship) in [(0, Kinship::Related), (5, Kinship::Apart)] {
        let mut copy = Cluster::standby();
        assert!(copy.apply(Step::Detach(true)) && copy.apply(Step::Fence(fence)));
        assert!(copy.apply(Step::TakeBack(copy.following.session)));
        assert_eq!(copy.kinship_with_source(), kinship, "fence {fence}");
        assert_eq!(copy.following.rivals.len(), usize::from(kinship == Kinship::Related));
    }
}

#[test]
fn takeover_exceeds_a_generation_from_before_the_source_was_restored() {
    let known = 5 * takeover_skip(FeatureLevel::LATEST);
    for (generation, revision) in [(known, 2), (0, known)] {
        let mut standby = Cluster::new(Following { generation, ..Cluster::standby().following });
        standby.store.compact_up_to(revision);
        for generation in [9, 7] {
            assert!(standby.apply(standby.start(true, generation)));
            assert_eq!(standby.following.generation(), generation);
        }
        standby.following.phase = Phase::Standby(Standby::default());
        assert!(standby.apply(Step::TakeOver(true)));
        assert!(standby.following.generation() > known);
    }
}

#[test]
fn failover_takes_a_usable_clock_and_passes_every_known_generation_by_a_billion() {
    const STEP: i64 = SKIPPED_REVISIONS;
    for (clock, expected) in
        [(9 * STEP, 9 * STEP), (5 * STEP + 1, 6 * STEP), (0, 6 * STEP), (100_000 * STEP, 6 * STEP)]
    {
        let mut cluster =
            Cluster::new(Following { generation: 5 * STEP, ..Cluster::standby().following });
        let step = |session| Following::failover(FeatureLevel::LATEST, clock, session);
        assert!(
            !cluster.apply(step(Some(cluster.following.session))),
            "it is for a fenced cluster"
        );
        assert!(cluster.apply(step(None)));
        assert_eq!([cluster.following.generation(), cluster.store.revision().0], [expected; 2]);
        assert!(cluster.apply(Step::Fence(0)) && !cluster.apply(step(None)));
        assert!(cluster.apply(step(Some(cluster.following.session))));
        assert_eq!(cluster.store.revision().0, expected + STEP);
    }
}

#[test]
fn failover_below_the_level_of_clocks_keeps_its_steps() {
    let steps = [None, Some(7)].map(|it| Following::failover(FeatureLevel(21), 9, it));
    assert_eq!(steps, [Step::TakeOver(true), Step::TakeBack(7)]);
    let skips = [16, 17, 21].map(|it| takeover_skip(FeatureLevel(it)) / SKIPPED_REVISIONS);
    assert_eq!(skips, [1, 1000, 1000]);
}

#[test]
fn late_list_of_rivals_restores_no_dropped_url() {
    let urls = vec!["a".to_owned(), "b".to_owned()];
    let rivals = vec![Rival { urls: urls.clone(), ..Default::default() }];
    let mut primary = Cluster::new(Following { urls, ..Default::default() });
    let applied = [vec![], vec!["a".to_owned()], vec![]].map(|dropped_urls| {
        primary.apply(Step::SetRivals(SetRivals {
            session: 0,
            rivals: rivals.clone(),
            dropped_urls,
        }))
    });
    assert_eq!(applied, [true, true, false]);
    assert_eq!([&primary.following.urls, &primary.following.rivals[0].urls], [&["b"]; 2]);
}

#[test]
fn following_after_a_takeover_gives_up_its_fence_but_never_the_operators() {
    for (first_attempt, given_up) in [(0, vec![]), (7, vec![7])] {
        let tenure = Tenure::Promoted { revision: 1, was_source_lost: true };
        let phase = Phase::Fenced(Fenced { tenure, fences: vec![0], successor: None });
        let mut old = Cluster::new(Following { phase, first_attempt, ..Default::default() });
        assert!(old.apply(old.start(false, 0)));
        assert_eq!(Vec::from_iter((0..30).filter(|id| old.following.has_given_up(*id))), given_up);
    }
}

/// Applies all sequences of four steps, which also runs the invariants.
#[test]
fn every_reachable_state_survives_its_encoding() {
    let steps: [fn(&Cluster) -> Step; 13] = [
        |it| it.start(false, 3),
        |it| it.start(true, 0),
        |it| Step::Begin(BeginPromotion { attempt: it.following.next_attempt(), user_changes: 0 }),
        |it| {
            let attempt = it.following.standing_attempt().unwrap_or(0);
            Step::Promote(Promote { attempt, revision: it.store.revision().0, settings: None })
        },
        |_| Step::TakeOver(true),
        |it| Step::TakeBack(it.following.session),
        |_| Step::Detach(true),
        |it| Step::Withdraw(it.following.session),
        |_| Step::Fence(0),
        |_| Step::Unfence(0),
        |_| Step::Stop(true),
        |_| Step::NoteStandby(KnownStandby { cluster: 4, urls: vec!["d".into()] }),
        |it| {
            let successor =
                Some(Successor { cluster: 2, generation: 1 << 50, ..Default::default() });
            Step::StepDown(StepDown {
                session: it.following.session,
                successor,
                ..Default::default()
            })
        },
    ];
    for sequence in 0..steps.len().pow(4) {
        let (mut cluster, mut applied) = (Cluster::standby(), Vec::new());
        for place in 0..4 {
            let step = steps[sequence / steps.len().pow(place) % steps.len()](&cluster);
            applied.push(FollowChange { step: Some(step.clone()) });
            cluster.apply(step);
        }
        let stored = pb::Following::from(&cluster.following).encode_to_vec();
        let read = Following::from(pb::Following::decode(&stored[..]).unwrap());
        assert_eq!(read, cluster.following, "{applied:?}");
    }
}
