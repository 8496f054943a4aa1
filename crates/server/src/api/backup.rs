//! The service `raftkv.backup.v1.Backup`: the state of continuous backup, and revisions by time.

use super::service::ApiService;
use crate::call::{Method, decode};
use proto::backup as pb;
use replica::FeatureLevel;
use std::sync::Arc;
use std::time::SystemTime;
use tonic::Status;

/// Finds a method of `raftkv.backup.v1.Backup`.
pub(super) fn method(name: &str) -> Option<Method<ApiService>> {
    Some(match name {
        "Status" => Method::Unary(|service, _, message, call| {
            call.answer(decode(message).map(|_: pb::StatusRequest| service.backup_status()));
        }),
        "RevisionAt" => Method::Unary(|service, _, message, call| {
            call.answer_in_task(message, |request| Arc::clone(service).revision_at(request));
        }),
        _ => return None,
    })
}

impl ApiService {
    /// Returns the state of continuous backup at this member.
    pub fn backup_status(&self) -> pb::StatusResponse {
        let published = self.published.load();
        let (status, revision) = (published.status, published.view.revision());
        let mut response = pb::StatusResponse {
            member_id: status.id.0,
            leader: status.leader.map_or(0, |leader| leader.0),
            revision: revision.0,
            ..pb::StatusResponse::default()
        };
        let Some(backup) = &self.config.backup else { return response };
        response.url = backup.location.to_string();
        let upload = self.upload.borrow().clone().unwrap_or_default();
        let error = if published.cluster.feature_level < FeatureLevel::TIMES {
            Some("backup begins once all members run a release that supports it".to_owned())
        } else {
            upload.error.or(upload.base_error)
        };
        response.set_state(match (status.leader == Some(status.id), &error, upload.has_base) {
            (false, ..) => pb::State::Standby,
            (true, Some(_), _) => pb::State::Failing,
            (true, None, false) => pb::State::Starting,
            (true, None, true) => pb::State::Running,
        });
        let lag = upload.complete_at.filter(|_| upload.revision < revision).map(|at| at.elapsed());
        let (gap_after, gap_before) = upload.gap.unwrap_or_default();
        pb::StatusResponse {
            history: upload.history,
            archived_revision: upload.revision.0,
            lag_milliseconds: lag.unwrap_or_default().as_millis() as u64,
            error: error.unwrap_or_default(),
            gap_after_revision: gap_after.0,
            gap_before_revision: gap_before.0,
            ..response
        }
    }

    async fn revision_at(
        self: Arc<Self>,
        pb::RevisionAtRequest { second }: pb::RevisionAtRequest,
    ) -> Result<pb::RevisionAtResponse, Status> {
        if second > SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() {
            return Err(Status::invalid_argument(
                "the time is in the future of the member's clock",
            ));
        }
        self.read_barrier().await?;
        let times = &self.published.load().cluster.times;
        let sample = times.at(second).ok_or_else(|| {
            Status::out_of_range(match times.iter().map(|sample| sample.second).min() {
                Some(oldest) => format!(
                    "the cluster has recorded times only since {}; use a later time, or a revision",
                    archive::format_time(oldest)
                ),
                None => "the cluster has recorded no time yet; use a revision".to_owned(),
            })
        })?;
        Ok(pb::RevisionAtResponse {
            revision: sample.revision.0,
            second: sample.second,
            is_approximate: sample.second < second && times.may_be_thinned_after(sample),
        })
    }
}
