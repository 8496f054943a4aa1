//! The service `raftkv.upgrade.v1.Upgrade`.

use crate::api::execution::writes;
use crate::api::routing::rpc_table::{Rpc, Rule};
use crate::base::cluster::label;
use crate::node::client;
use crate::node::handle::MemberHandle;
use crate::rpc::call::status;
use proto::upgrade as pb;
use replica::{FeatureLevel, Members, Reply, Upgrade, UpgradeStage};
use std::sync::Arc;
use tonic::Status;

/// The RPCs of `raftkv.upgrade.v1.Upgrade`.
pub const RPCS: &[Rpc] = &[
    Rpc::unary("Status", Rule::User, &[], |service, _, _, call| {
        call.respond(Ok(upgrade_status(service)));
    }),
    Rpc::unary("Finish", Rule::Admin, &[], |service, _, message, call| {
        call.respond_in_task(message, |_: pb::FinishRequest| finish_upgrade(Arc::clone(service)));
    }),
];

/// The features that the previous release lacks, with their levels.
const FEATURES: &[(FeatureLevel, &str)] = &[
    (FeatureLevel::SAFE_DEFAULTS, "a standby that learns its primary's members and limits"),
    (FeatureLevel::SMALL_UPDATES, "small updates beyond the quota of a prefix"),
];

pub fn upgrade_status(service: &MemberHandle) -> pb::StatusResponse {
    let state = service.published.load();
    let (upgrade, members) = (state.upgrade(), &state.cluster.members);
    let mut response = pb::StatusResponse::default();
    response.set_state(match upgrade.stage() {
        UpgradeStage::Waiting => pb::State::Waiting,
        UpgradeStage::Held => pb::State::Held,
        UpgradeStage::Rising => pb::State::Rising,
        UpgradeStage::Finished => pb::State::Finished,
    });
    (response.feature_level, response.target_level) = (upgrade.level.0, upgrade.target.0);
    response.summary = summary(&upgrade, members);
    let waiting = FEATURES.iter().filter(|(level, _)| *level > upgrade.level);
    response.waiting_features = waiting.map(|(_, text)| (*text).to_owned()).collect();
    for (id, support) in upgrade.members {
        let mut member = pb::Member {
            id: id.0,
            name: members.get(id).map(|it| it.name.clone()).unwrap_or_default(),
            ..pb::Member::default()
        };
        if let Some(support) = support {
            let is_own = id == state.status.id;
            member.release =
                if is_own { service.setup.build.release() } else { service.releases.of(id) };
            (member.supported_level, member.holds_upgrade) = (support.level.0, support.holds);
        }
        response.members.push(member);
    }
    response
}

async fn finish_upgrade(service: Arc<MemberHandle>) -> Result<pb::StatusResponse, Status> {
    // Another member may have finished the upgrade, or changed the members.
    let barrier = client::read_barrier().await;
    let upgrade = service.published.load().upgrade();
    match upgrade.stage() {
        UpgradeStage::Waiting => {
            let cause = summary(&upgrade, &service.published.load().cluster.members);
            return Err(Status::failed_precondition(format!("raft-kv: {cause}")));
        }
        UpgradeStage::Finished => return barrier.map(|()| upgrade_status(&service)),
        UpgradeStage::Held | UpgradeStage::Rising => barrier?,
    }
    let proposal = upgrade.finish();
    let reply = writes::commit(&service, proposal).await;
    if reply != Reply::Recorded {
        return Err(status::failed(&reply, status::Access::Write));
    }
    if service.published.load().cluster.feature_level < upgrade.target {
        return Err(Status::unavailable(
            "raft-kv: the leader has not raised the feature level, because the members are \
             changing or it cannot reach one; check `raft-kv member status`, and retry",
        ));
    }
    Ok(upgrade_status(&service))
}

/// Describes the stage, with the operator's next step.
fn summary(upgrade: &Upgrade, members: &Members) -> String {
    match upgrade.stage() {
        UpgradeStage::Waiting => {
            let causes = upgrade.missing().map(|(id, support)| {
                let cause = match support {
                    Some(_) => "runs an older release, so upgrade it",
                    None => "is not connected, so start or remove it",
                };
                format!("{} {cause}", label(members, id))
            });
            format!("the upgrade cannot finish yet: {}", Vec::from_iter(causes).join("; "))
        }
        UpgradeStage::Held => "the upgrade is held; members can return to the previous release \
                               until you run `raft-kv upgrade finish`"
            .to_owned(),
        UpgradeStage::Rising => "the leader is about to raise the feature level".to_owned(),
        UpgradeStage::Finished => "no upgrade is pending".to_owned(),
    }
}
