//! The first start of a member that is new in a running cluster: it asks another one who it is.

use crate::base::cluster::{Cluster, Join};
use crate::base::identity::Id;
use crate::base::limits::{DIAL_BACKOFF_MAX, JOIN_TIMEOUT, PEER_HANDSHAKE_TIMEOUT};
use crate::base::logging::warnings::warn_rate_limited;
use crate::base::urls::Url;
use crate::datadir::restore_record::RestoreRecord;
use crate::net::dialer::Dialer;
use crate::node::peers::calls;
use crate::rpc::call::status;
use proto::members::{JoinRequest, JoinResponse};
use raft::NodeId;
use replica::{AuthRefusal, Member, Members};
use std::sync::Arc;
use std::time::Instant;
use tonic::{Code, Status};

/// Asks members in turn, until one describes the cluster, and the restore with which it began.
///
/// # Errors
/// Why one refuses, or why none has responded within [`JOIN_TIMEOUT`].
pub async fn ask_members(
    dialer: &Dialer,
    Join { urls, request }: &Join,
) -> Result<(Cluster, Option<RestoreRecord>), String> {
    let began = Instant::now();
    loop {
        let mut failures = Vec::new();
        for url in urls {
            match ask(dialer, url, request).await {
                Ok(told) => return Ok(told),
                Err(status) if lacks_permission(&status) => {
                    let why = format!(
                        "{url} is a client port with authentication ({}); name peer URLs in --join",
                        status.message()
                    );
                    if urls.last() == Some(url) {
                        return Err(why);
                    }
                    // A later URL may be such a peer URL.
                    failures.push(why);
                }
                Err(status)
                    if matches!(
                        status.code(),
                        Code::FailedPrecondition | Code::InvalidArgument
                    ) =>
                {
                    return Err(status.message().to_owned());
                }
                Err(status) => failures.push(format!("{url}: {}", status.message())),
            }
        }
        let why = failures.join("; ");
        if began.elapsed() >= JOIN_TIMEOUT {
            return Err(format!(
                "{why}. Check that these members are running and that the cluster has a quorum"
            ));
        }
        warn_rate_limited(format!("cannot join the cluster yet: {why}"));
        tokio::time::sleep(DIAL_BACKOFF_MAX).await;
    }
}

fn lacks_permission(status: &Status) -> bool {
    let refusals = [AuthRefusal::UserEmpty, AuthRefusal::UserNotFound, AuthRefusal::Denied];
    refusals.into_iter().any(|refusal| status::denied(refusal).message() == status.message())
}

/// Sends the request to one member, and returns the cluster that it describes.
pub(super) async fn ask(
    dialer: &Dialer,
    url: &Url,
    request: &JoinRequest,
) -> Result<(Cluster, Option<RestoreRecord>), Status> {
    let (mut client, _) = calls::connect(dialer, url, 2 * PEER_HANDSHAKE_TIMEOUT)
        .await
        .map_err(Status::unavailable)?;
    let response = tokio::time::timeout(JOIN_TIMEOUT, client.join(request.clone())).await;
    let response =
        response.map_err(|_| Status::unavailable("timed out waiting for a response"))??;
    let JoinResponse { cluster_id, member_id, first, version, members, leaving, removed, restore } =
        response.into_inner();
    let known = Members {
        version,
        all: members.iter().map(Member::from).collect(),
        leaving: leaving.iter().map(Member::from).collect(),
        removed: Arc::new(removed.into_iter().map(NodeId).collect()),
    };
    let first = first.iter().map(Member::from).collect();
    let cluster = Cluster { id: Id(cluster_id), own: Id(member_id), first, known };
    cluster
        .is_valid()
        .then_some((cluster, restore.map(RestoreRecord::decode)))
        .ok_or_else(|| Status::unknown("the response does not list this member"))
}
