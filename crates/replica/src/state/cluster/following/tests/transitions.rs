//! The conditions and effects of single changes of the phase.

use super::*;
use crate::state::cluster::following::succession::implied_generation;

fn successor(generation: i64, is_planned: bool) -> Successor {
    Successor { cluster: 2, generation, common_revision: 1, is_planned }
}

impl Cluster {
    fn step_down(&mut self, fence: u64, successor: Successor, url: &str) -> bool {
        let (session, urls) = (self.following.session, url.split_whitespace().map(Into::into));
        let (successor, urls) = (Some(successor), urls.collect());
        self.apply(Step::StepDown(StepDown { session, fence, successor, urls }))
    }

    fn promote(&mut self, revision: i64) -> bool {
        let attempt = self.following.next_attempt();
        assert!(self.apply(Step::Begin(BeginPromotion { attempt, user_changes: 0 })));
        self.apply(Step::Promote(Promote { attempt, revision, settings: None }))
    }
}

#[test]
fn promotion_implies_a_generation_above_the_revisions_of_its_source() {
    let implied = [(0, true), (5, false), (5, true)].map(|(at, lost)| implied_generation(at, lost));
    assert_eq!(implied, [0, 6, 5 + SKIPPED_REVISIONS]);
}

#[test]
fn promotion_needs_the_whole_copy_at_its_revision_and_raises_a_known_generation() {
    for (standby, revision) in [
        (Standby { partial: Some(PartialCopy::default()), ..Standby::default() }, 1),
        (Standby { difference: Some("key".into()), ..Standby::default() }, 1),
        (Standby::default(), 2),
    ] {
        let mut cluster = Cluster::standby();
        cluster.following.phase = Phase::Standby(standby);
        assert!(!cluster.promote(revision), "{:?}", cluster.following.phase);
    }
    for (before, after) in [(0, 0), (7, 8)] {
        let mut cluster = Cluster::standby();
        cluster.following.generation = before;
        assert!(cluster.promote(1));
        assert_eq!((cluster.following.promoted_at(), cluster.following.generation), (1, after));
    }
}

#[test]
fn each_raised_revision_and_discard_is_a_jump() {
    let mut cluster = Cluster::standby();
    assert!(cluster.apply(Step::TakeOver(true)) && cluster.apply(Step::Fence(0)));
    assert!(cluster.apply(Step::TakeBack(cluster.following.session)));
    assert!(cluster.apply(Step::Fence(0)) && cluster.apply(cluster.start(true, 0)));
    assert_eq!(cluster.following.jumps, 3);
    cluster.following.note_discarded(raft::Index(9));
    assert_eq!(cluster.following.discarded_at, 9);
}

#[test]
fn only_a_planned_fence_lets_a_lower_generation_replace_the_cluster() {
    for (generation, is_planned, fence, expected) in [
        (7, false, 4, Some(false)),
        (8, true, 4, Some(false)),
        (6, false, 5, None),
        (6, true, 4, None),
        (6, true, 5, Some(true)),
    ] {
        let mut cluster = Cluster::new(Following::restored(7, false));
        assert!(cluster.apply(Step::Fence(5)));
        let is_applied = cluster.step_down(fence, successor(generation, is_planned), "");
        let found = cluster.following.successor().map(|it| it.is_planned);
        assert_eq!((is_applied, found), (expected.is_some(), expected), "{generation}, {fence}");
        assert_eq!(cluster.following.should_follow_successor(1), expected == Some(true));
        assert!(!cluster.following.should_follow_successor(2));
    }
}

#[test]
fn repeated_step_down_keeps_the_successor_and_only_a_newer_one_replaces_it() {
    let mut cluster = Cluster::new(Following::default());
    assert!(cluster.step_down(5, successor(7, true), "b"));
    assert!(cluster.step_down(5, successor(7, true), ""));
    assert!(!cluster.step_down(5, successor(6, true), "c"));
    assert_eq!(cluster.following.successor(), Some(successor(7, false)));
    assert_eq!(
        (cluster.following.counterpart(), &cluster.following.urls[..]),
        (2, &["b".into()][..])
    );
    assert!(cluster.step_down(5, successor(8, true), ""));
    assert!(cluster.following.should_follow_successor(1));
    assert!(cluster.apply(Step::Stop(true)) && !cluster.following.should_follow_successor(1));
}

#[test]
fn learned_urls_last_until_other_urls_or_another_source_replace_them() {
    let learned = Learned { urls: vec!["a2".into()], limits: Some(RequestSizes::default()) };
    let learn = |session| Step::Learn(wire::log::Learn { session, learned: Some(learned.clone()) });
    let keeps = |change: &dyn Fn(&mut Cluster) -> bool| {
        let mut cluster = Cluster::standby();
        assert!(!cluster.apply(learn(1)) && cluster.apply(learn(0)) && change(&mut cluster));
        Following::from(pb::Following::from(&cluster.following)).has_urls()
            && cluster.following.learned == learned
    };
    assert!(keeps(&|it| it.apply(Step::Detach(true)) && it.apply(it.start(true, 7))));
    assert!(keeps(&|it| it.promote(1) && it.step_down(5, successor(9, false), "")));
    assert!(!keeps(&|it| it.promote(1) && it.step_down(5, successor(9, false), "c")));
    assert!(!keeps(
        &|it| it.apply(Step::Start(Start { urls: vec!["c".into()], ..Start::default() }))
    ));
    assert!(!keeps(&|it| it.apply(Step::Attach(Attach {
        source: 3,
        revision: 1,
        first_attempt: 20
    }))));
    let dropped = SetRivals { session: 1, rivals: Vec::new(), dropped_urls: learned.urls.clone() };
    assert!(!keeps(&|it| it.promote(1) && it.apply(Step::SetRivals(dropped.clone()))));
}

#[test]
fn fences_are_bounded_and_lifted_one_by_one() {
    let (mut cluster, ids) = (Cluster::new(Following::default()), 0..FENCES_MAX as u64);
    assert!(ids.clone().all(|id| cluster.apply(Step::Fence(id))));
    assert!(!cluster.apply(Step::Fence(ids.end)) && cluster.apply(Step::Fence(0)));
    for id in ids {
        assert!(cluster.following.is_fenced() && cluster.apply(Step::Unfence(id)));
    }
    assert!(cluster.following.is_primary());
}

#[test]
fn start_needs_a_known_source_and_the_session_and_discards_no_primary() {
    let resume = || Step::Start(Start { urls: vec!["b".into()], ..Start::default() });
    let (mut primary, mut standby) = (Cluster::new(Following::default()), Cluster::standby());
    assert!(!primary.apply(resume()) && !primary.apply(primary.start(true, 0)));
    assert!(standby.apply(resume()) && standby.following.urls == ["b"]);
    assert_eq!(standby.following.abandoned_generation, 0);
    assert!(primary.apply(Step::Fence(0)));
    for (cluster, is_applied) in [(&mut primary, false), (&mut standby, true)] {
        let late = cluster.start(true, 7);
        cluster.following.session += 1;
        assert_eq!((cluster.apply(late), cluster.following.abandoned_generation), (is_applied, 0));
    }
}

#[test]
fn only_an_unused_cluster_attaches_at_revision_0() {
    let attach = |revision| Step::Attach(Attach { source: 3, revision, first_attempt: 20 });
    let mut cluster = Cluster::new(Following::default());
    assert!(!cluster.apply(attach(1)) && cluster.apply(attach(0)));
    assert_eq!((cluster.following.source, cluster.following.first_attempt), (3, 20));
    assert!(!Cluster::standby().apply(attach(0)));
}

#[test]
fn new_source_keeps_the_state_that_concerns_no_earlier_one() {
    let phase = Phase::Standby(Standby { keeps_users: true, ..Standby::default() });
    let mut kept = Following { phase, source: 1, urls: vec!["b".into()], ..Following::default() };
    (kept.first_attempt, kept.attempts, kept.user_changes) = (4, 5, 6);
    (kept.jumps, kept.discarded_at, kept.relays, kept.began_protected) = (7, 8, Some(false), true);
    let mut cluster = Cluster::new(Following { source: 9, verified: 1, ..kept.clone() });
    assert!(cluster.apply(cluster.start(false, 0)));
    assert_eq!(cluster.following, Following { session: 1, ..kept });
}
