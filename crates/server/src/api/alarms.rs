//! The Alarm method of `etcdserverpb.Maintenance`.

use super::access::authorize;
use super::service::ApiService;
use crate::call::status;
use crate::threads::pending_requests;
use prost::Message as _;
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{self as pb, AlarmType};
use raft::NodeId;
use replica::{Action, Actor, Alarm, AlarmCause, AlarmKind, Input, Reply, RequestKind};
use std::sync::Arc;
use tonic::Status;
use wire::log::AlarmChange;

/// Returns the type of an alarm in the API.
pub fn alarm_type(alarm: &Alarm) -> AlarmType {
    match alarm.cause.kind() {
        AlarmKind::NoSpace => AlarmType::Nospace,
        AlarmKind::Corrupt => AlarmType::Corrupt,
    }
}

/// Returns the cause of an alarm in words, and what to do.
pub fn alarm_advice(cause: AlarmCause) -> &'static str {
    match cause {
        AlarmCause::ManualNoSpace | AlarmCause::ManualCorrupt => {
            "an operator activated it; writes are refused until `raft-kv alarm disarm`"
        }
        AlarmCause::Quota => {
            "the store has reached that member's quota, so puts are refused. Delete keys and \
             compact, or raise the quota; the alarm then clears itself"
        }
        AlarmCause::Disk => {
            "that member's disk is full, so puts are refused. Add space, or delete keys and \
             compact; the alarm then clears itself"
        }
        AlarmCause::Disagreement => {
            "the members' data differs and no majority agrees, so writes are refused. Start all \
             members; if the alarm stays, compare their data and replace the wrong one"
        }
        AlarmCause::Outvoted => {
            "that member's data differed from the majority's, and it is repairing itself. Test \
             its machine's memory"
        }
    }
}

impl ApiService {
    pub(super) async fn alarm(
        self: Arc<Self>,
        actor: Actor,
        request: pb::AlarmRequest,
    ) -> Result<pb::AlarmResponse, Status> {
        if request.action() != AlarmAction::Get {
            self.confirmed(|state| authorize(state, &actor, Action::Administer)).await?;
        }
        let cause = match request.alarm() {
            AlarmType::None => None,
            AlarmType::Nospace => Some(AlarmCause::ManualNoSpace),
            AlarmType::Corrupt => Some(AlarmCause::ManualCorrupt),
        };
        let named = cause.map(|cause| Alarm::new(NodeId(request.member_id), cause));
        let alarms: Vec<Alarm> = match (request.action(), named) {
            (AlarmAction::Get, _) => self.list_alarms(cause.map(AlarmCause::kind)).await?,
            (_, None) => Vec::new(),
            (AlarmAction::Activate, Some(alarm)) => {
                self.change_alarm(&actor, &alarm.raising()).await.map(|_| vec![alarm])?
            }
            (AlarmAction::Deactivate, Some(_))
                if self.check_level(RequestKind::AlarmChange).is_err() =>
            {
                Vec::new()
            }
            (AlarmAction::Deactivate, Some(alarm)) => {
                Vec::from_iter(self.change_alarm(&actor, &alarm.clearing()).await?.then_some(alarm))
            }
        };
        let member = |alarm: &Alarm| pb::AlarmMember {
            member_id: alarm.member.0,
            alarm: alarm_type(alarm).into(),
        };
        let header = Some(self.header_of(&self.published.load()));
        Ok(pb::AlarmResponse { header, alarms: alarms.iter().map(member).collect() })
    }

    /// Lists the alarms. Without a leader, lists those that this member knows: an operator needs
    /// them most when the cluster is in trouble.
    async fn list_alarms(&self, kind: Option<AlarmKind>) -> Result<Vec<Alarm>, Status> {
        if self.published.load().has_quorum {
            self.read_barrier().await?;
        }
        let published = self.published.load();
        let is_wanted = |alarm: &Alarm| kind.is_none_or(|kind| alarm.cause.kind() == kind);
        Ok(published.cluster.alarms.iter().filter(is_wanted).collect())
    }

    /// Returns whether the alarm was active before the change.
    async fn change_alarm(&self, actor: &Actor, change: &AlarmChange) -> Result<bool, Status> {
        let proposal = self.proposal(actor, RequestKind::AlarmChange, &change.encode_to_vec())?;
        match pending_requests::submit_and_wait(|request| Input::Propose { request, proposal })
            .await
        {
            Reply::AlarmChanged { was_active } => Ok(was_active),
            reply => Err(status::failed(&reply, status::Access::Write)),
        }
    }
}
