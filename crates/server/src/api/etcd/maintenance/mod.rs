//! The service `etcdserverpb.Maintenance`: state and leadership of this member.

pub mod alarms;
mod downgrade;
pub mod snapshot;

use crate::api::execution::audit_subjects;
use crate::api::routing::rpc_table::{Rpc, Rule, Scope};
use crate::base::fair_queue::Holder;
use crate::base::version::{API_VERSION, CLUSTER_VERSION};
use crate::base::workers::Length;
use crate::node::client;
use crate::node::handle::MemberHandle;
use crate::node::monitors::space::alarm_type;
use crate::rpc::call::audit::Kind;
use crate::rpc::call::status;
use proto::etcdserverpb as pb;
use raft::NodeId;
use replica::{KvHash, Reply};
use std::sync::Arc;
use store::View;
use tonic::Status;

/// The RPCs of `etcdserverpb.Maintenance`.
pub const RPCS: &[Rpc] = &[
    Rpc::unary("Status", Rule::User, &["maintenance/status"], |service, _, message, call| {
        call.respond_in_task(message, |request| status(Arc::clone(service), request));
    })
    .scope(Scope::Source),
    Rpc::unary("Alarm", Rule::User, &["maintenance/alarm"], |service, caller, message, call| {
        let (service, actor) = (Arc::clone(service), caller.actor.clone());
        call.respond_in_task(message, |request| alarms::alarm(service, actor, request));
    })
    .about(Kind::Administration, audit_subjects::alarm),
    Rpc::unary(
        "MoveLeader",
        Rule::Admin,
        &["maintenance/transfer-leadership"],
        |service, _, message, call| {
            call.respond_in_task(message, |request| move_leader(Arc::clone(service), request));
        },
    )
    .about(Kind::Administration, audit_subjects::member),
    Rpc::unary(
        "Downgrade",
        Rule::Admin,
        &["maintenance/downgrade"],
        |service, _, message, call| {
            call.respond_in_task(message, |request| {
                downgrade::downgrade(Arc::clone(service), request)
            });
        },
    ),
    Rpc::unary("HashKV", Rule::Admin, &["maintenance/hashkv"], |service, _, message, call| {
        call.respond_in_task(message, |request| hash_kv(Arc::clone(service), request));
    })
    .scope(Scope::Store),
    Rpc::unary("Hash", Rule::Admin, &["maintenance/hash"], |service, _, message, call| {
        call.respond_in_task(message, |request| hash(Arc::clone(service), request));
    })
    .scope(Scope::Store),
    Rpc::unary("Defragment", Rule::Admin, &["maintenance/defragment"], |_, _, message, call| {
        call.respond_in_task(message, defragment);
    }),
    Rpc::streaming(
        "Snapshot",
        Rule::Admin,
        &["maintenance/snapshot"],
        |service, caller, requests, responses| {
            Box::pin(snapshot::snapshot(service, caller.actor.clone(), requests, responses))
        },
    )
    .scope(Scope::Store),
];

async fn status(
    service: Arc<MemberHandle>,
    _: pb::StatusRequest,
) -> Result<pb::StatusResponse, Status> {
    let published = service.published.load_full();
    let status = published.status;
    // The same twice: no defragmentation could free any of it.
    let bytes = i64::try_from(published.view.size()).unwrap_or(i64::MAX);
    let mut errors = Vec::new();
    if status.leader.is_none() {
        errors.push("etcdserver: no leader".to_owned());
    }
    errors.extend(published.cluster.alarms.iter().map(|alarm| {
        format!("memberID:{} alarm:{}", alarm.member.0, alarm_type(&alarm).as_str_name())
    }));
    Ok(pb::StatusResponse {
        header: Some(service.header(published.view.revision())),
        version: API_VERSION.to_owned(),
        db_size: bytes,
        leader: status.leader.map_or(0, |leader| leader.0),
        raft_index: status.commit.0,
        raft_term: status.term.0,
        raft_applied_index: status.applied.0,
        errors,
        db_size_in_use: bytes,
        is_learner: !published.membership.is_voter(status.id),
        storage_version: CLUSTER_VERSION.to_owned(),
        db_size_quota: i64::try_from(service.setup.quota_for(&published.view)).unwrap_or(i64::MAX),
        downgrade_info: Some(pb::DowngradeInfo::default()),
    })
}

async fn move_leader(
    service: Arc<MemberHandle>,
    request: pb::MoveLeaderRequest,
) -> Result<pb::MoveLeaderResponse, Status> {
    let to = Some(NodeId(request.target_id));
    let status = service.published.load().status;
    if status.leader == Some(status.id) && to == status.leader {
        return Ok(pb::MoveLeaderResponse { header: None });
    }
    match client::transfer_leadership(to).await {
        Reply::Transferred(_) => Ok(pb::MoveLeaderResponse { header: None }),
        Reply::TimedOut => {
            Err(Status::unknown("etcdserver: request timed out, leader transfer took too long"))
        }
        reply => Err(status::failed(&reply, status::Access::Read)),
    }
}

async fn hash_kv(
    service: Arc<MemberHandle>,
    pb::HashKvRequest { revision }: pb::HashKvRequest,
) -> Result<pb::HashKvResponse, Status> {
    // Loaded first: every compaction that this state shows is recorded by then.
    let published = service.published.load_full();
    let (header, view) = (service.header_of(&published), published.view.clone());
    drop(published);
    if let Some(found) = service.compaction_hashes.at(revision).await {
        return Ok(pb::HashKvResponse {
            header: Some(header),
            hash: found.hash,
            compact_revision: found.compacted_before,
            hash_revision: revision,
        });
    }
    let hash = move |is_wanted: &dyn Fn() -> bool| hash_of(header, &view, revision, is_wanted);
    service.resources.executors.readers.run(Holder::default(), Length::Long, hash).await
}

/// Responds with the hash of all that `HashKV` covers: there is no database file to hash.
async fn hash(service: Arc<MemberHandle>, _: pb::HashRequest) -> Result<pb::HashResponse, Status> {
    let found = hash_kv(service, pb::HashKvRequest { revision: 0 }).await?;
    Ok(pb::HashResponse { header: found.header, hash: found.hash })
}

/// Frees the disk space that this member does not need. It serves reads and writes meanwhile.
pub async fn defragment(_: pb::DefragmentRequest) -> Result<pb::DefragmentResponse, Status> {
    match client::defragment().await {
        Reply::Defragmented => Ok(pb::DefragmentResponse { header: None }),
        Reply::Alarmed(_) => Err(Status::resource_exhausted(
            "cannot write a checkpoint: the disk is full or failing; see the member's log",
        )),
        reply => Err(status::failed(&reply, status::Access::Read)),
    }
}

fn hash_of(
    header: pb::ResponseHeader,
    view: &View,
    revision: i64,
    is_wanted: &dyn Fn() -> bool,
) -> Result<pb::HashKvResponse, Status> {
    let hash = KvHash::of_view(view, revision, is_wanted).map_err(|it| status::refused(&it))?;
    Ok(pb::HashKvResponse {
        header: Some(header),
        hash: hash.ok_or_else(status::deadline)?,
        compact_revision: view.compacted(),
        hash_revision: if revision == 0 { view.revision().0 } else { revision },
    })
}
