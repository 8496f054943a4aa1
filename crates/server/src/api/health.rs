//! gRPC's health service. Only the server as a whole has a state.

use super::row::{Rpc, Rule};
use crate::base::limits::HEALTH_POLL_INTERVAL;
use crate::node::shared::Shared;
use crate::rpc::call::{Requests, Responses, decode};
use proto::health as pb;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tonic::Status;

/// The RPCs of `grpc.health.v1.Health`.
pub(super) const RPCS: &[Rpc] = &[
    Rpc::unary("Check", Rule::Open, &[], |service, _, message, call| {
        call.answer_in_task(message, |request| Arc::clone(service).health_check(request));
    }),
    Rpc::unary("List", Rule::Open, &[], |service, _, message, call| {
        let mut response = pb::HealthListResponse::default();
        response.statuses.insert(String::new(), service.serving());
        call.answer(decode(message).map(|_: pb::HealthListRequest| response));
    }),
    Rpc::streaming("Watch", Rule::Open, &[], |service, _, requests, responses| {
        Box::pin(service.health_watch(requests, responses))
    }),
];

impl Shared {
    fn serving(&self) -> pb::HealthCheckResponse {
        use pb::health_check_response::ServingStatus;
        let status = if self.stopping.load(Ordering::Relaxed) {
            ServingStatus::NotServing
        } else {
            ServingStatus::Serving
        };
        pb::HealthCheckResponse { status: status.into() }
    }

    async fn health_check(
        self: Arc<Self>,
        request: pb::HealthCheckRequest,
    ) -> Result<pb::HealthCheckResponse, Status> {
        if request.service.is_empty() {
            Ok(self.serving())
        } else {
            Err(Status::not_found("unknown service"))
        }
    }

    /// Sends the current state, and each later one.
    async fn health_watch(
        self: Arc<Self>,
        requests: Requests,
        mut responses: Responses,
    ) -> Result<(), Status> {
        use pb::health_check_response::ServingStatus;
        let request: pb::HealthCheckRequest = decode(requests.only().await?)?;
        let mut sent = None;
        loop {
            let mut now = self.serving();
            if !request.service.is_empty() {
                now.set_status(ServingStatus::ServiceUnknown);
            }
            if sent.as_ref() != Some(&now) {
                responses.send(&now).await?;
                sent = Some(now);
            }
            tokio::time::sleep(HEALTH_POLL_INTERVAL).await;
        }
    }
}
