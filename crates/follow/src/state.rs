//! The replicated state of this cluster, and the way to change it.

use crate::error::Error;
use bytes::Bytes;
use prost::Message as _;
use replica::{ClusterState, FeatureLevel, Following, RequestKind};
use std::sync::Arc;
use store::View;
use tonic::Status;
use wire::log::follow_change::Step;
use wire::log::follow_report::Finding;
use wire::log::{FollowChange, FollowReport};

/// The replicated state, as far as a member has applied it.
#[derive(Clone, Debug)]
pub struct State {
    /// Everything outside the store.
    pub cluster: Arc<ClusterState>,
    /// The store, with its partial copy if it holds one.
    pub store: View,
}

/// A member of the following cluster.
pub trait Member {
    /// Returns its state.
    fn state(&self) -> State;

    /// Returns the [revision of its clock](replica::clock_revision).
    fn clock_revision(&self) -> i64;

    /// Waits for a state in which the condition holds.
    async fn until(&self, holds: impl Fn(&State) -> bool) -> State;

    /// Waits until its state has every entry that was committed before the call.
    async fn catch_up(&self) -> Result<(), Status>;

    /// Commits a request of the member itself, and waits until its state shows that. Returns false if
    /// the entry was void. After an error it may still be committed.
    async fn propose(&self, kind: RequestKind, request: Bytes) -> Result<bool, Status>;
}

/// Takes the current step of long work, and its bytes done and in all; both 0 if it has no size.
pub type Progress<'a> = &'a dyn Fn(&'static str, u64, u64);

impl State {
    /// Returns the state of following.
    pub fn following(&self) -> &Following {
        &self.cluster.following
    }

    /// Returns whether the cluster is new, and may begin to follow.
    pub fn is_unused(&self) -> bool {
        self.following().is_unused(&self.store, &self.cluster.auth, self.cluster.feature_level)
    }

    /// Returns whether the users need no copy from a source with this auth revision and switch.
    pub(crate) fn has_users_of(&self, version: (u64, bool)) -> bool {
        version == self.cluster.auth.version() || self.following().keeps_users() && !version.1
    }

    /// Returns whether the store equals the source at this revision or a later one.
    pub fn has_reached(&self, revision: i64) -> bool {
        self.following().partial().is_none() && self.store.revision().0 >= revision
    }

    /// Returns whether the feature level is too low for following. It rises once all members are
    /// connected, and never falls.
    pub(crate) fn is_paused(&self) -> bool {
        self.cluster.feature_level < FeatureLevel::TIMELINES
    }

    /// Returns the last revision that the store has whole; 0 during the first copy.
    pub(crate) fn whole_revision(&self) -> i64 {
        self.following().whole_revision(self.store.revision().0)
    }

    /// Returns the client URLs that this cluster's members advertise.
    pub(crate) fn client_urls(&self) -> Vec<String> {
        self.cluster.members.all.iter().flat_map(|it| it.client_urls.iter().cloned()).collect()
    }
}

/// Returns the state with every entry that was committed before the call.
pub(crate) async fn current(member: &impl Member) -> Result<State, Error> {
    member.catch_up().await.map_err(Error::of_own)?;
    Ok(member.state())
}

/// Returns the step of [`Following::failover`] for this moment.
pub(crate) fn failover(member: &impl Member, session: Option<u64>) -> Step {
    Following::failover(member.state().cluster.feature_level, member.clock_revision(), session)
}

/// Commits a step. Returns false if it was void.
pub(crate) async fn propose(member: &impl Member, step: Step) -> Result<bool, Status> {
    let kind = Following::kind_of(&step);
    member.propose(kind, FollowChange { step: Some(step) }.encode_to_vec().into()).await
}

/// Commits a step, which must not be void.
pub(crate) async fn commit(member: &impl Member, step: Step) -> Result<(), Error> {
    let is_applied = propose(member, step).await.map_err(Error::of_own)?;
    if is_applied { Ok(()) } else { Err(Error::Superseded) }
}

/// Commits a finding of a session.
pub(crate) async fn report(member: &impl Member, session: u64, it: Finding) -> Result<(), Error> {
    commit(member, Step::Report(FollowReport { session, finding: Some(it) })).await
}
