//! The service `raftkv.follow.v1.Follow`: the state of following, fences, and operations.

use crate::api::execution::audit_subjects::{add_id, add_number, read, url_list};
use crate::api::routing::access;
use crate::api::routing::root_password;
use crate::api::routing::rpc_table::{Rpc, Rule};
use crate::base::limits::FOLLOW_RESPONSE_INTERVAL;
use crate::net::budget::account::Priority;
use crate::node::client;
use crate::node::handle::{MemberHandle, Needs};
use crate::node::standby::thread::Job;
use crate::rpc::call::audit::{Kind, Subject};
use crate::rpc::call::{Requests, Responses, decode, status};
use bytes::Bytes;
use proto::follow as pb;
use raft_kv_client::transport::refuse_credentials;
use std::sync::Arc;
use tokio::sync::{oneshot, watch};
use tonic::Status;

/// The RPCs of `raftkv.follow.v1.Follow`.
pub const RPCS: &[Rpc] = &[
    Rpc::unary("Status", Rule::Admin, &["raftkv/follow/status"], |service, _, message, call| {
        let service = Arc::clone(service);
        call.respond_in_task(message, move |request: pb::StatusRequest| async move {
            if request.with_marks {
                return follow_status_with_marks(&service).await;
            }
            // A follower relies on the fences that this shows. Without a quorum no write is served.
            access::catch_up(&service).await;
            Ok(follow_status(&service))
        });
    })
    .about(Kind::Other, |_, _| ()),
    Rpc::unary("Fence", Rule::Admin, &[], |service, caller, message, call| {
        let (service, is_follower) = (Arc::clone(service), caller.is_follower());
        call.respond_in_task(message, move |request: pb::FenceRequest| async move {
            request.successor.iter().try_for_each(|it| check_urls(&it.client_urls))?;
            let served = follow::serve_fence(&service.follow_host(), request, is_follower).await;
            served.map(|()| pb::FenceResponse::default())
        });
    })
    .about(Kind::Administration, describe_fence),
    Rpc::streaming("Run", Rule::Admin, &[], |service, _, requests, responses| {
        let share = (Arc::clone(&responses.budget), Priority::Normal);
        let run = run_operation(Arc::clone(&service), requests, responses);
        Box::pin(service.serve_long_lived(share, Needs::NOTHING, run))
    })
    .about(Kind::Administration, describe_operation),
];

/// The RPCs of `raftkv.follow.v1.Standbys`.
pub const STANDBY_RPCS: &[Rpc] =
    &[Rpc::unary("Report", Rule::Admin, &[], |service, _, message, call| {
        let service = Arc::clone(service);
        call.respond_in_task(message, move |report: pb::StandbyReport| async move {
            check_urls(&report.client_urls)?;
            // Release 0.4.0 reports a detachment, which does not show that the standby follows.
            if !report.has_left {
                let listed = Arc::clone(&service.published.load().cluster);
                service.standby.standbys().note(report.cluster_id, &listed.following.standbys);
            }
            let served = follow::serve_report(&service.follow_host(), report).await;
            served.map(|()| pb::StandbyReportResponse::default())
        });
    })
    .about(Kind::Other, |_, _| ())];

/// Refuses URLs with a password, which would be stored, logged and shown.
fn check_urls(urls: &[String]) -> Result<(), Status> {
    refuse_credentials(&urls.join(","))
        .map_err(|it| Status::invalid_argument(format!("raft-kv: {it}")))
}

/// Describes the state of following at this member.
pub fn follow_status(service: &MemberHandle) -> pb::StatusResponse {
    follow::status(&service.follow_host())
}

/// The marks of a member that lags would look like those of another timeline.
async fn follow_status_with_marks(service: &MemberHandle) -> Result<pb::StatusResponse, Status> {
    client::read_barrier().await?;
    let (mut status, state) = (follow_status(service), service.published.load());
    status.committed_index = state.status.commit.0;
    for (index, number) in state.logs.lineage.up_to(state.status.commit).marks() {
        let mut mark = pb::Mark::default();
        (mark.index, mark.number) = (index.0, number.0.get());
        status.marks.push(mark);
    }
    Ok(status)
}

/// Returns the reason why a cluster that follows another lacks recent writes, if there is one.
pub fn copy_fault(service: &MemberHandle) -> Option<String> {
    let status =
        service.mode(&service.published.load()).needs_source().then(|| follow_status(service))?;
    let copying = status.state() == pb::State::Copying;
    let copying = copying.then(|| "the source is being copied".to_owned());
    status.obstacles.into_iter().next().or(copying)
}

async fn run_operation(
    service: Arc<MemberHandle>,
    requests: Requests,
    mut responses: Responses,
) -> Result<(), Status> {
    let request: pb::RunRequest = decode(requests.only().await?)?;
    if pb::Operation::try_from(request.operation).is_err() {
        return Err(Status::invalid_argument("raft-kv: this release lacks that operation"));
    }
    check_urls(&request.urls)?;
    let state = service.published.load_full();
    let would_be_open = service.mode(&state).needs_source() && !state.cluster.auth.is_enabled();
    if request.operation() == pb::Operation::Promote && would_be_open {
        let alternative = ", or enable authentication at the source";
        root_password::check_no_root_password(
            &service,
            "promote a cluster without authentication",
            alternative,
        )?;
    }
    drop(state);
    // These stay allowed, because the source may be lost.
    let ends_following =
        matches!(request.operation(), pb::Operation::PromoteWithoutSource | pb::Operation::Detach);
    let ((progress, mut steps), (result, mut outcome)) =
        (watch::channel(pb::RunResponse::default()), oneshot::channel());
    service.standby.submit(Job { request, progress, result })?;
    let mut text = loop {
        if let Ok(outcome) = tokio::time::timeout(FOLLOW_RESPONSE_INTERVAL, &mut outcome).await {
            let outcome = outcome.map_err(|_| status::stopped())?;
            break outcome.map_err(|error| Status::failed_precondition(error.to_string()))?;
        }
        let step = steps.borrow_and_update().clone();
        responses.send(&step).await?;
    };
    if ends_following && let Some(warning) = root_password::password_warning(&service) {
        text = format!("{text}\n{warning}");
    }
    let mut last = pb::RunResponse::default();
    (last.text, last.is_result) = (text, true);
    responses.send(&last).await
}

fn describe_fence(request: Bytes, subject: &mut Subject) {
    let request: pb::FenceRequest = read(request);
    add_id(subject, "fence", request.id);
    add_number(subject, "lifts", request.lifts);
}

fn describe_operation(request: Bytes, subject: &mut Subject) {
    let request: pb::RunRequest = read(request);
    subject.details.push(("operation", request.operation().as_str_name().into()));
    add_number(subject, "dry_run", request.is_dry_run);
    if request.is_forced {
        add_number(subject, "force", request.is_forced);
    }
    if !request.urls.is_empty() {
        subject.details.push(("urls", url_list(&request.urls).into()));
    }
}
