//! A new cluster of one member, made of what that has on its disk: the last resort when a quorum is lost for good.
//!
//! The member's whole log is applied, also what it does not know to be committed: that may have been acknowledged. The
//! result is written as a checkpoint of a later term in which nobody else is a member, and the log has another name.
//! The member starts from it as from a checkpoint of a peer. So a crash leaves the old cluster or the new one, and the
//! members of the old one are [excluded](crate::Exclusion::Diverged).

use crate::checkpoint::work::{CheckpointEvent, CheckpointWork};
use crate::disk::diagnosis::diagnose;
use crate::disk::replay_log::replay_log;
use crate::disk::storage::{Restored, Started, Storage, StorageError, entry_id};
use crate::state::cluster::members::{Member, Members, VERSIONS_SKIPPED};
use crate::state::feature_level::FeatureLevel;
use crate::state::frozen::FrozenState;
use crate::state::machine::StateMachine;
use crate::state::revisions::{Fallback, Raise, first_revision};
use crate::state::schedule::Schedule;
use raft::{Index, Lineage, LogBase, Membership, Position, Term};
use std::io;
use std::sync::Arc;
use store::{ReadError, Revision, Unreadable};
use wal::{Disk, Identity, LockedDisk, Options, Wal};

/// The facts by which a new cluster skips revisions that clients may have seen with other changes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Bump {
    /// The operator's number. Without one, the revision rises only if acknowledged writes may be lost.
    pub revisions: Option<u64>,
    /// The [revision of the clock](crate::clock_revision).
    pub clock: i64,
    /// The highest revision in the archive.
    pub archived: i64,
    /// Whether the directory may lack writes of its cluster, whatever its log says.
    pub is_behind: bool,
}

impl Bump {
    /// Raises the revision, and compacts there. A standby's revisions are those of its source.
    fn apply(
        self,
        state: &mut StateMachine,
        own: &Member,
        is_whole: bool,
    ) -> io::Result<Option<Fallback>> {
        let (kept, following) = (state.revision().0, &state.cluster().following);
        let has_voters = state.member_list().present().any(|it| it.id != own.id && !it.is_learner);
        let may_lose = has_voters || self.is_behind || !is_whole || self.archived > kept;
        let may_lose = may_lose || state.cluster().is_revision_due;
        let has_entries = state.feature_level() >= FeatureLevel::CLOCK_REVISIONS;
        let raise = match self.revisions {
            _ if following.standby().is_some() => Raise::By(0),
            Some(revisions) => Raise::By(revisions),
            None if !may_lose => Raise::By(0),
            None if following.is_paired() && !has_entries => Raise::ByStep,
            None => Raise::ToClock(self.clock),
        };
        let first = first_revision(kept, self.archived, raise);
        if first.revision > kept {
            if !state.bump_to(first.revision) {
                return Err(io::Error::other(
                    "the revision would be too large; choose a smaller --bump-revision",
                ));
            }
            state.sweep(i64::MAX, usize::MAX);
        }
        Ok(first.fallback)
    }
}

/// The revisions of a new cluster.
#[derive(Clone, Copy, Debug)]
pub struct Forced {
    /// The last one that it has from the old cluster.
    pub kept: Revision,
    /// The one at which it begins.
    pub first: Revision,
    /// The reason why that is not the clock's.
    pub fallback: Option<Fallback>,
}

/// Makes `own` the only member of a new cluster, durably, and returns the new list and its revisions. `first`
/// are the members with which its log begins, and `draw` is a number that nobody has drawn before. Of a damaged log all
/// is given up that follows the first damage, and with `on_loss` also the entries from the first one
/// that compares the unrecorded order of a lost value;
/// it gets that index. The new cluster begins in `term_min` or later.
///
/// # Errors
/// The disk's, and those of [`Storage::start`].
pub fn force_new_cluster<D: Disk>(
    locked: &LockedDisk<D>,
    (identity, options): (Identity, Options),
    (first, own): (Vec<Member>, &Member),
    draw: u64,
    (term_min, bump): (Term, Bump),
    on_loss: Option<&dyn Fn(Index)>,
) -> io::Result<(Members, Forced)> {
    let disk = locked.disk();
    let start = || Storage::start(locked.clone(), identity, options.clone(), draw);
    let diagnosis = diagnose(disk).map_err(io::Error::other)?;
    let (checkpoint, mut is_whole) = (diagnosis.starts_after, diagnosis.is_whole());
    let (last, reader) = Wal::intact_after(entry_id(checkpoint), disk).map_err(io::Error::other)?;
    let started = match start() {
        // What an older copy has forgotten it has promised to the old cluster.
        Err(error)
            if error.can_be_repaired() || matches!(error, StorageError::OlderCopy { .. }) =>
        {
            is_whole = false;
            Storage::start_over(locked.clone(), identity, options.clone(), draw)
        }
        started => started,
    };
    let Started { storage, mut checkpoints, restored: Restored { log, state, cache, .. }, .. } =
        started.map_err(io::Error::other)?;
    let mut state = state.unwrap_or_else(|| StateMachine::new(first, &cache));
    match (replay_log(&mut state, &reader, last.index, |_| true), on_loss) {
        (Err(error), Some(on_loss)) if is_of_lost_value(&error) => {
            is_whole = false;
            on_loss(state.applied().index.next())
        }
        (replayed, _) => replayed?,
    }
    let term = log.hard_state.term.next().max(term_min);
    let base = LogBase {
        position: Position::new(term, state.applied().index.max(Index(last.index)).next()),
        admitted: [(own.id, log.incarnation)].into(),
        timeline: draw.max(1),
        lineage: Lineage::default(),
        membership: Some(Membership::new([own.id])),
    };
    let members = alone(state.member_list(), own);
    let kept = state.cluster().following.whole_revision(state.revision().0);
    let fallback = bump.apply(&mut state, own, is_whole)?;
    let frozen = freeze_for(&members, &mut state, base, kept);
    // As a repair, which leaves no earlier checkpoint.
    let written = checkpoints
        .carry_out(CheckpointWork::Repair(frozen, String::new(), [].into()), &mut |_| Ok(false))?;
    if !matches!(written, Some(CheckpointEvent::Written(..))) {
        return Err(io::Error::other(
            "data was corrupted in memory; test the machine's memory, then retry",
        ));
    }
    let forced = Forced { kept: Revision(kept), first: state.revision(), fallback };
    drop((storage, state));
    // The log begins anew after it.
    start().map_err(io::Error::other)?;
    Ok((members, forced))
}

/// Returns the first state of the new cluster, without what belongs to the old one. It has
/// the old one's revisions up to `kept`.
fn freeze_for(
    members: &Members,
    state: &mut StateMachine,
    base: LogBase,
    kept: i64,
) -> FrozenState {
    let mut frozen = FrozenState { schedule: Schedule::default(), ..state.freeze_at(base) };
    let cluster = Arc::make_mut(&mut frozen.cluster);
    cluster.members = members.clone();
    cluster.alarms.forget_removed(members);
    cluster.archived = Index(0);
    cluster.is_revision_due = false;
    cluster.ancestry.refound(kept, cluster.ancestry.is_trial());
    if cluster.feature_level >= FeatureLevel::AUTH {
        cluster.auth = Arc::new(cluster.auth.for_new_timeline());
    }
    cluster.feature_level = cluster.feature_level.max(FeatureLevel::MEMBERS);
    if !state.store().as_view().cache().inherited().is_empty() {
        cluster.feature_level = cluster.feature_level.max(FeatureLevel::MISSING_VALUES);
    }
    frozen
}

fn is_of_lost_value(error: &io::Error) -> bool {
    let value = error.get_ref().and_then(|it| it.downcast_ref::<Unreadable>());
    value.is_some_and(|it| it.error == ReadError::Lost)
}

/// Returns the list in which all members but this one are gone.
fn alone(members: &Members, own: &Member) -> Members {
    let ids = members.all.iter().map(|member| member.id).chain(members.removed.iter().copied());
    Members {
        version: members.version + VERSIONS_SKIPPED,
        all: [Member { is_learner: false, ..own.clone() }].into(),
        leaving: Arc::default(),
        removed: Arc::new(ids.filter(|id| *id != own.id).collect()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::cluster::ClusterState;
    use crate::state::cluster::following::{Phase, Standby};
    use raft::NodeId;
    use store::Store;

    fn member(id: u64, is_learner: bool) -> Member {
        let (name, peer_urls, client_urls) = Default::default();
        Member { id: NodeId(id), name, peer_urls, client_urls, is_learner }
    }

    /// Returns the revision at which member 1 begins, if its store is at revision 1.
    fn begins_at(bump: Bump, cluster: ClusterState, is_whole: bool) -> io::Result<i64> {
        let store = Store::with_cache(&Arc::default());
        let mut state =
            StateMachine::restore(Position::ORIGIN, store, cluster, Schedule::default());
        bump.apply(&mut state, &member(1, false), is_whole).map(|_| state.revision().0)
    }

    #[test]
    fn revisions_are_skipped_if_writes_may_be_lost_or_on_request() {
        let (default, clock) = (Bump { clock: 50, ..Bump::default() }, 50);
        let (voter, learner) = (Some(member(2, false)), Some(member(2, true)));
        for (bump, other, is_whole, expected) in [
            (default, None, true, 1),
            (default, learner, true, 1),
            (default, voter.clone(), true, clock),
            (default, None, false, clock),
            (Bump { is_behind: true, ..default }, None, true, clock),
            (Bump { archived: 1, ..default }, None, true, 1),
            (Bump { archived: 2, ..default }, None, true, clock),
            (Bump { archived: 60, ..default }, None, true, 60 + crate::SKIPPED_REVISIONS),
            (Bump { revisions: Some(5), ..default }, None, true, 6),
            (Bump { revisions: Some(5), archived: 20, ..default }, None, true, 6),
            (Bump { revisions: Some(0), archived: 20, ..default }, voter, false, 1),
        ] {
            let members = [member(1, false)].into_iter().chain(other.clone()).collect();
            let first = begins_at(bump, ClusterState::new(members), is_whole).unwrap();
            assert_eq!(first, expected, "{bump:?} beside {other:?}, is_whole: {is_whole}");
        }
    }

    #[test]
    fn primary_of_a_pair_takes_the_clock_only_at_the_level_at_which_its_standby_does() {
        for (level, expected) in [(21, 1 + crate::SKIPPED_REVISIONS), (22, 50)] {
            let mut cluster = ClusterState::new(vec![member(1, false)]);
            cluster.following.standbys.push(Default::default());
            cluster.feature_level = FeatureLevel(level);
            let bump = Bump { clock: 50, ..Bump::default() };
            assert_eq!(begins_at(bump, cluster, false).unwrap(), expected);
        }
    }

    #[test]
    fn standby_keeps_the_revisions_of_its_source() {
        let mut cluster = ClusterState::new(vec![member(1, false), member(2, false)]);
        cluster.following.phase = Phase::Standby(Standby::default());
        assert_eq!(begins_at(Bump::default(), cluster, false).unwrap(), 1);
    }
}
