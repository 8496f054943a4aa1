//! The service `raftkv.follow.v1.Follow`: the state of following, fences, and operations.

use super::row::{Rpc, Rule};
use crate::base::limits::FOLLOW_RESPONSE_INTERVAL;
use crate::net::connections::account::Priority;
use crate::node::shared::{Needs, Shared};
use crate::node::threads::following::Job;
use crate::rpc::call::audit::Kind;
use crate::rpc::call::{Requests, Responses, decode, status};
use prost::Message as _;
use proto::follow as pb;
use replica::RequestKind;
use std::sync::Arc;
use tokio::sync::{oneshot, watch};
use tonic::Status;
use tracing::info;
use wire::checkpoint::following::Phase;
use wire::log::FollowChange;
use wire::log::follow_change::Step;

const NO_FLAG: &str = "this member has no --follow; give all members the same";
const LEADER_LACKS_SOURCE: &str = "the leader does not reach the source, so nothing is copied; give all members the same --follow";
const FENCED_SOURCE: &str = "the source is fenced, so it gets no writes. If an operator fenced it, \
    promote this cluster. Otherwise put its successor into --follow, and run `raft-kv follow resume`";

/// The RPCs of `raftkv.follow.v1.Follow`.
pub(super) const RPCS: &[Rpc] = &[
    Rpc::unary("Status", Rule::Admin, &["raftkv/follow/status"], |service, _, message, call| {
        let service = Arc::clone(service);
        call.answer_in_task(message, |_: pb::StatusRequest| async move {
            // A follower relies on the fences that this shows. Without a quorum no write is served.
            service.catch_up().await;
            Ok(service.follow_status())
        });
    })
    .about(Kind::Other, |_, _| ()),
    Rpc::unary("Fence", Rule::Admin, &[], |service, _, message, call| {
        call.answer_in_task(message, |request| Arc::clone(service).fence(request));
    })
    .about(Kind::Administration, super::subjects::fence),
    Rpc::streaming("Run", Rule::Admin, &[], |service, _, requests, responses| {
        let share = (Arc::clone(&responses.budget), Priority::Normal);
        let run = Arc::clone(&service).run_operation(requests, responses);
        Box::pin(service.serve_lasting(share, Needs::NOTHING, run))
    })
    .about(Kind::Administration, super::subjects::follow_operation),
];

impl Shared {
    /// Describes the state of following at this member.
    pub(super) fn follow_status(&self) -> pb::StatusResponse {
        let (state, config) = (self.published.load(), self.config.follow.as_ref());
        let (following, needs_source) = (&state.cluster.following, self.needs_source(&state));
        let mut status = pb::StatusResponse::default();
        status.set_state(match following.phase() {
            Phase::Primary if needs_source => pb::State::Copying,
            Phase::Primary if following.source == 0 => pb::State::Primary,
            Phase::Primary => pb::State::Promoted,
            Phase::Following if !following.difference.is_empty() => pb::State::Broken,
            Phase::Following if following.is_copying() => pb::State::Copying,
            Phase::Following => pb::State::Following,
            Phase::Promoting | Phase::TakingOver => pb::State::Promoting,
            Phase::Fenced => pb::State::Fenced,
        });
        (status.cluster_id, status.source_cluster_id) = (self.setup.cluster.id.0, following.source);
        status.source_urls = config.map(|it| it.urls.clone()).unwrap_or_default();
        status.is_relaying = self.relays(&state);
        status.revision = following.partial.map_or(state.view.revision().0, |it| it.whole_revision);
        if needs_source && following.source == 0 {
            status.revision = 0;
        }
        (status.verified_revision, status.fences) = (following.verified, following.fences.clone());
        (status.promoted_revision, status.was_source_lost) =
            (following.promoted_at, following.was_source_lost);
        if !following.difference.is_empty() {
            status.obstacles.push(format!(
                "this cluster differs from its source: {}. Check whether the source was restored or is \
                 corrupt, then follow it with empty data directories",
                following.difference
            ));
        }
        // Nothing clears the finding about an old source, but the removal of the flag.
        let is_current =
            (config.is_some() || following.follows()) && following.difference.is_empty();
        status
            .obstacles
            .extend(Some(following.obstacle.clone()).filter(|it| is_current && !it.is_empty()));
        if needs_source {
            let lag = self.link.lag(self);
            (status.source_revision, status.lag_milliseconds) =
                (lag.source_revision, lag.time.as_millis() as u64);
            status.obstacles.extend(lag.failure.filter(|it| *it != following.obstacle));
            status.obstacles.extend(lag.is_source_fenced.then(|| FENCED_SOURCE.to_owned()));
            status.obstacles.extend(config.is_none().then(|| NO_FLAG.to_owned()));
            let lacks_source = |id| state.health.following_of(state.status.id, id).lacks_source;
            if status.obstacles.is_empty() && state.status.leader.is_some_and(lacks_source) {
                status.obstacles.push(LEADER_LACKS_SOURCE.to_owned());
            }
            if !state.has_quorum {
                status.obstacles.push("this member has no leader; start a majority".to_owned());
            }
        }
        status
    }

    /// Returns the reason why a cluster that follows another lacks recent writes, if there is one.
    pub(super) fn copy_fault(&self) -> Option<String> {
        let status = self.needs_source(&self.published.load()).then(|| self.follow_status())?;
        let copying = status.state() == pb::State::Copying;
        let copying = copying.then(|| "the source is being copied".to_owned());
        status.obstacles.into_iter().next().or(copying)
    }

    async fn fence(
        self: Arc<Self>,
        request: pb::FenceRequest,
    ) -> Result<pb::FenceResponse, Status> {
        let step = if request.lifts { Step::Unfence(request.id) } else { Step::Fence(request.id) };
        let change = FollowChange { step: Some(step) }.encode_to_vec();
        let follows = || {
            Status::failed_precondition(
                "raft-kv: this cluster follows another, so it cannot be fenced",
            )
        };
        self.read_barrier().await?;
        if !request.lifts && self.needs_source(&self.published.load()) {
            return Err(follows());
        }
        match self.propose_following(RequestKind::Follow, &change).await? {
            true => info!(
                id = request.id,
                lifted = request.lifts,
                "a fence of this cluster has changed"
            ),
            false if request.lifts => {}
            false if self.needs_source(&self.published.load()) => return Err(follows()),
            false => {
                return Err(Status::failed_precondition(
                    "raft-kv: this cluster is being promoted, or has too many fences",
                ));
            }
        }
        Ok(pb::FenceResponse::default())
    }

    async fn run_operation(
        self: Arc<Self>,
        requests: Requests,
        mut responses: Responses,
    ) -> Result<(), Status> {
        let request: pb::RunRequest = decode(requests.only().await?)?;
        if pb::Operation::try_from(request.operation).is_err() {
            return Err(Status::invalid_argument("raft-kv: this release lacks that operation"));
        }
        let jobs = self.follow_jobs.get().ok_or_else(|| Status::failed_precondition(NO_FLAG))?;
        let ((progress, mut steps), (result, mut outcome)) =
            (watch::channel(pb::RunResponse::default()), oneshot::channel());
        jobs.try_send(Job { request, progress, result }).map_err(|_| status::busy())?;
        let text = loop {
            if let Ok(outcome) = tokio::time::timeout(FOLLOW_RESPONSE_INTERVAL, &mut outcome).await
            {
                let outcome = outcome.map_err(|_| status::stopped())?;
                break outcome.map_err(|error| Status::failed_precondition(error.to_string()))?;
            }
            let step = steps.borrow_and_update().clone();
            responses.send(&step).await?;
        };
        let mut last = pb::RunResponse::default();
        (last.text, last.is_result) = (text, true);
        responses.send(&last).await
    }
}
