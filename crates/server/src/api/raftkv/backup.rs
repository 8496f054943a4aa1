//! The services of `raftkv.backup.v1`: the state of continuous backup, and revisions by time.

use crate::api::raftkv::follow::copy_fault;
use crate::api::routing::access::authorize;
use crate::api::routing::rpc_table::{Rpc, Rule};
use crate::node::client;
use crate::node::handle::MemberHandle;
use crate::rpc::call::decode;
use archive::{Bound, Health, Task, UploadStatus, format_time};
use proto::backup as pb;
use replica::{Action, Actor, FeatureLevel, TimeSample};
use std::sync::Arc;
use tonic::Status;

/// The candidates for a time that an error names. Clients limit the length of its text.
const CANDIDATES_MAX: usize = 32;

/// The RPCs of `raftkv.backup.v1.Backup`.
pub const RPCS: &[Rpc] = &[
    Rpc::unary("Status", Rule::Admin, &["raftkv/backup/status"], |service, _, message, call| {
        call.respond(
            decode(message)
                .map(|_: pb::StatusRequest| backup_status(service, &upload_status(service))),
        );
    }),
    Rpc::unary(
        "RevisionAt",
        Rule::User,
        &["raftkv/backup/revisionat"],
        |service, _, message, call| {
            call.respond_in_task(message, |request| revision_at(Arc::clone(service), request));
        },
    ),
];

/// The RPCs of `raftkv.backup.v1.Archive`.
pub const ARCHIVE_RPCS: &[Rpc] = &[
    Rpc::unary(
        "Coverage",
        Rule::User,
        &["raftkv/backup/coverage"],
        |service, caller, message, call| {
            call.respond(
                decode(message).map(|_: pb::CoverageRequest| coverage_for(service, &caller.actor)),
            );
        },
    ),
    Rpc::unary(
        "TakeBase",
        Rule::Admin,
        &["raftkv/backup/takebase"],
        |service, _, message, call| {
            call.respond_in_task(message, |request| take_base(Arc::clone(service), request));
        },
    ),
];

/// Returns the state of continuous backup at this member, and the states that can be restored.
pub fn coverage(service: &MemberHandle) -> pb::CoverageResponse {
    let (upload, mut response) = (upload_status(service), pb::CoverageResponse::default());
    let status = backup_status(service, &upload);
    let second = service
        .agreed_time()
        .as_secs()
        .saturating_sub(upload.complete_at.map_or(0, |at| at.elapsed().as_secs()));
    response.newest = (upload.revision.0 > 0)
        .then(|| archived(Bound { index: upload.index, revision: upload.revision, second }));
    (response.status, response.oldest) = (Some(status), upload.oldest.map(archived));
    (response.gaps, response.verified_second) =
        (gaps(&upload), upload.verified_second.unwrap_or(0));
    if let Some(backup) = &service.config.backup {
        response.key_id =
            service.setup.keys.backup.current_id().map(|id| id.to_string()).unwrap_or_default();
        // Without a retention, an operator may forbid deletes on purpose.
        let matters = backup.schedule.retention.is_some() || !upload.is_removal_refused;
        let error = upload.errors.get(&Task::Cleanup).filter(|_| matters);
        response.cleanup_error = error.cloned().unwrap_or_default();
    }
    response
}

/// Leaves out the texts that name the archive, unless the actor may administer the cluster.
pub fn coverage_for(service: &MemberHandle, actor: &Actor) -> pb::CoverageResponse {
    let mut response = coverage(service);
    if let Some(status) = &mut response.status
        && authorize(&service.published.load(), actor, Action::Administer).is_err()
    {
        (status.url, status.error, response.cleanup_error) = Default::default();
    }
    response
}

/// Returns the uploader's status, or an empty one while it is still that of the previous role.
fn upload_status(service: &MemberHandle) -> UploadStatus {
    let (status, upload) = (service.published.load().status, service.backup.upload());
    let is_leader = status.leader == Some(status.id);
    if upload.is_leader == is_leader {
        upload
    } else {
        UploadStatus { is_leader, ..UploadStatus::default() }
    }
}

fn backup_status(service: &MemberHandle, upload: &UploadStatus) -> pb::StatusResponse {
    let published = service.published.load();
    let (status, revision) = (published.status, published.view.revision());
    let response = pb::StatusResponse {
        member_id: status.id.0,
        leader: status.leader.map_or(0, |leader| leader.0),
        revision: revision.0,
        ..pb::StatusResponse::default()
    };
    let Some(backup) = &service.config.backup else { return response };
    let (state, error) = match upload.health(backup.schedule.interval) {
        Health::Starting if published.cluster.feature_level < FeatureLevel::TIMES => (
            pb::State::Failing,
            "backup begins once all members run a release that supports it".to_owned(),
        ),
        Health::Failing(error) => (pb::State::Failing, error),
        Health::Standby => (pb::State::Standby, String::new()),
        health @ (Health::Starting | Health::Running) => match copy_fault(service) {
            Some(fault) => {
                (pb::State::Failing, format!("the archived copy is not current: {fault}"))
            }
            None if health == Health::Starting => (pb::State::Starting, String::new()),
            None => (pb::State::Running, String::new()),
        },
    };
    let is_behind = upload.revision < revision && !published.cluster.following.is_in_first_copy();
    let lag = upload.complete_at.filter(|_| is_behind).map(|at| at.elapsed());
    let gap = gaps(upload).pop().unwrap_or_default();
    pb::StatusResponse {
        state: state.into(),
        url: backup.location.to_string(),
        history: upload.history.clone(),
        archived_revision: upload.revision.0,
        lag_milliseconds: lag.unwrap_or_default().as_millis() as u64,
        error,
        gap_after_revision: gap.after.unwrap_or_default().revision,
        gap_before_revision: gap.before.unwrap_or_default().revision,
        ..response
    }
}

/// A ticket is the index of an entry that the base must follow.
async fn take_base(
    service: Arc<MemberHandle>,
    request: pb::TakeBaseRequest,
) -> Result<pb::TakeBaseResponse, Status> {
    client::read_barrier().await?;
    let (upload, applied) = (upload_status(&service), service.published.load().status.applied.0);
    if service.config.backup.is_none() || !upload.is_leader {
        return Err(Status::failed_precondition("only a leader with --backup-url uploads a base"));
    }
    if service.published.load().is_restoring() {
        return Err(Status::failed_precondition(proto::texts::RESTORING));
    }
    if request.ticket > applied {
        return Err(Status::invalid_argument("the ticket is not of this cluster; begin with 0"));
    }
    let mut response = pb::TakeBaseResponse {
        ticket: if request.ticket == 0 { applied } else { request.ticket },
        ..pb::TakeBaseResponse::default()
    };
    response.base = upload.full_base.filter(|base| base.index.0 > response.ticket).map(archived);
    (response.uploaded_bytes, response.total_bytes) = upload.base_bytes;
    service.backup.request_base(raft::Index(response.ticket));
    Ok(response)
}

async fn revision_at(
    service: Arc<MemberHandle>,
    pb::RevisionAtRequest { second }: pb::RevisionAtRequest,
) -> Result<pb::RevisionAtResponse, Status> {
    if second > service.agreed_time().as_secs() {
        return Err(Status::invalid_argument("the time is in the future of the member's clock"));
    }
    client::read_barrier().await?;
    let cluster = &service.published.load().cluster;
    let times = &cluster.times;
    let candidates = cluster.samples_at(second, service.agreed_time().as_secs());
    // The second candidate has only a later time, because its leader stopped before recording it.
    let has_undated_writes = matches!(candidates[..], [known, undated] if known.second < second && (second + 1..=service.agreed_time().as_secs()).contains(&undated.second));
    if candidates.len() > 1 && !has_undated_writes {
        let describe =
            |it: &TimeSample| format!("revision {} ({})", it.revision, format_time(it.second));
        return Err(Status::failed_precondition(format!(
            "the time is ambiguous, because the clock of a leader was wrong, or a leader \
             stopped before it had recorded the time of its last writes: it may be {}. Choose a revision",
            candidates.iter().take(CANDIDATES_MAX).map(describe).collect::<Vec<_>>().join(", or ")
        )));
    }
    let sample = *candidates.first().ok_or_else(|| {
        Status::out_of_range(match times.iter().map(|sample| sample.second).min() {
            Some(oldest) => format!(
                "the cluster has recorded times only since {}; use a later time, or a revision",
                format_time(oldest)
            ),
            None => "the cluster has recorded no time yet; use a revision".to_owned(),
        })
    })?;
    Ok(pb::RevisionAtResponse {
        revision: sample.revision.0,
        second: sample.second,
        is_approximate: has_undated_writes
            || sample.second < second && times.may_be_thinned_after(sample),
    })
}

fn gaps(upload: &UploadStatus) -> Vec<pb::ArchiveGap> {
    let gap = |after: Option<Bound>, before: Option<Bound>, cause: String| {
        let mut gap = pb::ArchiveGap::default();
        (gap.after, gap.before, gap.cause) = (after.map(archived), before.map(archived), cause);
        gap
    };
    let replaced = "their objects are lost, or the cluster has left an earlier history";
    let first = upload.lacks_beginning.then(|| gap(None, upload.oldest, replaced.to_owned()));
    first
        .into_iter()
        .chain(upload.gaps.iter().map(|it| gap(Some(it.after), it.before, it.cause.to_string())))
        .collect()
}

fn archived(bound: Bound) -> pb::ArchivedState {
    let mut state = pb::ArchivedState::default();
    (state.revision, state.second) = (bound.revision.0, bound.second);
    state
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::tests::{with_flags, with_member};
    use archive::{Cause, Gap};
    use std::time::Duration;
    use store::Revision;
    use tokio::time::Instant;

    #[test]
    fn status_has_the_history_the_lag_and_the_last_gap() {
        let archive = tempfile::tempdir().unwrap();
        let url = format!("--backup-url=file://{}", archive.path().display());
        with_flags(&[&url, "--backup-unencrypted"], async |member| {
            let at = |it| Bound { index: raft::Index(1), revision: Revision(it), second: 0 };
            let upload = UploadStatus {
                history: "first".to_owned(),
                complete_at: Instant::now().checked_sub(Duration::from_secs(5)),
                gaps: vec![Gap { after: at(3), before: Some(at(7)), cause: Cause::NotUploaded }],
                ..UploadStatus::default()
            };
            let status = backup_status(&member.0, &upload);
            assert_eq!((status.revision, &*status.history), (1, "first"));
            assert_eq!((status.gap_after_revision, status.gap_before_revision), (3, 7));
            assert!(status.lag_milliseconds >= 5000);
        });
    }

    #[test]
    fn upload_status_of_the_previous_role_is_ignored() {
        // Without an archive, no uploader overwrites the reports.
        with_member(async |member| {
            for (was_leader, is_leader, expected) in [
                (true, true, Health::Running),
                (false, true, Health::Starting),
                (true, false, Health::Standby),
            ] {
                member.0.backup.report(UploadStatus {
                    is_leader: was_leader,
                    is_restorable: true,
                    ..UploadStatus::default()
                });
                let found = member.in_state(
                    |state| state.status.leader = is_leader.then_some(state.status.id),
                    || upload_status(&member.0),
                );
                assert_eq!(found.health(Duration::ZERO), expected);
            }
        });
    }
}
