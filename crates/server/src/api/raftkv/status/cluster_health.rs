//! The service `raftkv.members.v1.ClusterHealth`.

use crate::api::raftkv::status::stop_reservation;
use crate::api::routing::access::authorize;
use crate::api::routing::rpc_table::{Rpc, Rule};
use crate::base::limits::{VERIFY_POLL_INTERVAL, VERIFY_TIMEOUT};
use crate::node::client;
use crate::node::handle::MemberHandle;
use crate::node::monitors::health::{
    describe, describe_impairment, describe_wait, summary, tolerated_failures,
};
use crate::node::monitors::space::alarm_type;
use crate::node::standby;
use proto::etcdserverpb::AlarmType;
use proto::members::{HealthReport, HealthRequest, MemberHealth};
use proto::status::Fault;
use raft::{Index, NodeId};
use replica::{Action, Actor, Ailment, Alarm, AlarmCause, Impairment, ReadState, Reply};
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::time::{Instant, timeout_at};
use tonic::Status;
use wire::log::MemberChange;
use wire::log::member_change::Change;

/// The RPCs of `raftkv.members.v1.ClusterHealth`.
pub const RPCS: &[Rpc] = &[Rpc::unary(
    "Report",
    Rule::User,
    &["raftkv/members/health"],
    |service, caller, message, call| {
        let (service, actor) = (Arc::clone(service), caller.known_actor());
        call.respond_in_task(message, move |it| health_report(service, actor, it));
    },
)];

async fn health_report(
    service: Arc<MemberHandle>,
    actor: Option<Actor>,
    request: HealthRequest,
) -> Result<HealthReport, Status> {
    let (since, reserved) = match (request.verify, actor, request.reserves) {
        (false, ..) => (Index(0), None),
        (true, None, _) => {
            return Err(Status::permission_denied(
                "raft-kv: on the peer port, a test entry needs a certificate that identifies a \
                 member; use a client URL with a client's credentials",
            ));
        }
        (true, Some(_), 0) => (test_cluster(&service, None).await, None),
        (true, Some(actor), member) => {
            authorize(&service.published.load(), &actor, Action::Administer)?;
            stop_reservation::reserve(Arc::clone(&service), NodeId(member)).await
        }
    };
    let state = service.published.load();
    let mut report = report(&service, &state, since);
    report.reserved = reserved.map_or(0, |member| member.0);
    Ok(report)
}

/// Returns whether the voters after a change seem to be a working quorum, but fail a test entry.
/// The leader judges by health reports, which do not show a fault that has just begun in an idle
/// cluster.
pub async fn fails_test(service: &MemberHandle, change: &MemberChange) -> bool {
    let mut voters: BTreeSet<NodeId> = service.published.load().membership.voters().collect();
    let id = NodeId(change.member_id);
    let leaving = match change.change {
        Some(Change::Remove(_)) if voters.remove(&id) => Some(id),
        Some(Change::Promote(_)) if voters.insert(id) => None,
        _ => return false,
    };
    // This member cannot commit a test entry, which says nothing about the others.
    if service.ailment() == Some(Ailment::DiskFull) {
        return false;
    }
    let since = test_cluster(service, leaving).await;
    let state = service.published.load();
    let works = |since| state.cluster_health(since).has_quorum_of(&voters, |_| true);
    works(Index(0)) && !works(since)
}

/// Commits a test entry, and waits until the members have reported it to each other. Returns an
/// index that is not below the entry's, or one that no member reaches if it was not committed.
/// It does not wait for a member that is `leaving`.
pub async fn test_cluster(service: &MemberHandle, leaving: Option<NodeId>) -> Index {
    // The last space of a full disk is kept for elections.
    if service.ailment() == Some(Ailment::DiskFull) {
        return Index(u64::MAX);
    }
    let deadline = Instant::now() + VERIFY_TIMEOUT;
    // Publishing the same attributes again changes nothing, and no alarm refuses it.
    let proposal = service.own_attributes();
    let write = client::propose(proposal);
    if timeout_at(deadline, write).await != Ok(Reply::Recorded) {
        return Index(u64::MAX);
    }
    let since = service.published.load().status.applied;
    let findings = |state: &ReadState, since| {
        let staying =
            state.cluster_health(since).members.into_iter().filter(|(id, _)| Some(*id) != leaving);
        Vec::from_iter(staying.map(|(_, mut member)| {
            member.cut_off_from.retain(|id| Some(*id) != leaving);
            (member.ailment, member.cut_off_from)
        }))
    };
    let is_confirmed = |state: &ReadState| findings(state, since) == findings(state, Index(0));
    while !is_confirmed(&service.published.load()) && Instant::now() < deadline {
        tokio::time::sleep(VERIFY_POLL_INTERVAL).await;
    }
    since
}

/// Describes the health of all members.
pub fn report(service: &MemberHandle, state: &ReadState, since: Index) -> HealthReport {
    // A promotion clears this at once, whereas the members' health reports change a little later.
    let follows = service.mode(state).needs_source();
    let health = state.cluster_health(since);
    let mut report = HealthReport {
        member_id: state.status.id.0,
        leader: state.status.leader.map_or(0, |leader| leader.0),
        tolerated_failures: tolerated_failures(&health),
        ..HealthReport::default()
    };
    (report.identity, report.history_number) =
        (state.cluster.ancestry.founding(), state.logs.timeline);
    report.term = state.status.term.0;
    report.restore = service.setup.restore.map(|it| it.encode(state.planned_members));
    report.lacks_majority = state.lacks_majority();
    report.summary = summary(state, &health);
    for (id, verdict) in health.members {
        let mut member = MemberHealth {
            id: id.0,
            name: state.known_members.get(id).map(|it| it.name.clone()).unwrap_or_default(),
            ..MemberHealth::default()
        };
        if let Some(description) = verdict.ailment.map(describe) {
            (member.ailment, member.cause) = (description.name.into(), description.cause.into());
        } else if follows && state.health.following_of(state.status.id, id).refuses_clients {
            member.ailment = "refuses_clients".into();
            member.cause = "it serves no clients; see `raft-kv follow status`".into();
        }
        member.cut_off_from = verdict.cut_off_from.iter().map(|id| id.0).collect();
        member.can_stop = verdict.can_stop && since > Index(0);
        report.members.push(member);
    }
    report
}

/// Returns the faults of all members, with the alarms that refuse relayed writes.
pub fn faults(service: &MemberHandle, state: &ReadState, since: Index) -> Vec<Fault> {
    let mut faults = Vec::new();
    for (id, member) in state.cluster_health(since).members {
        let impairments = Impairment::ALL.into_iter().filter(|it| member.impairments.contains(*it));
        let ailment = member.ailment.map(|it| (describe(it), false));
        let impairments =
            impairments.map(|it| (describe_impairment(it), it == Impairment::RestoreWaits));
        for (words, is_wait) in ailment.into_iter().chain(impairments) {
            let mut fault = Fault::default();
            (fault.member_id, fault.name) = (id.0, words.name.to_owned());
            (fault.cause, fault.remedy) = (words.cause.to_owned(), words.advice.to_owned());
            if is_wait && state.planned_members > 0 {
                fault.cause = describe_wait(service, state);
            }
            faults.push(fault);
        }
    }
    for alarm in standby::source_alarms(service) {
        let mut fault = Fault::default();
        (fault.member_id, fault.name) = (state.status.id.0, "alarm".to_owned());
        fault.cause = format!("its source has the alarm {}", alarm.alarm().as_str_name());
        fault.remedy = "Remove its cause at the source".to_owned();
        faults.push(fault);
    }
    faults
}

/// Finds an alarm that concerns this member, or the source to which it relays. Another member's
/// self-repair does not.
pub fn find_alarm(
    service: &MemberHandle,
    is_wanted: impl Fn(&AlarmType) -> bool,
) -> Option<AlarmType> {
    let published = service.published.load();
    let concerns =
        |alarm: &Alarm| alarm.cause != AlarmCause::Outvoted || alarm.member == published.status.id;
    let own = published.cluster.alarms.iter().filter(concerns).map(|alarm| alarm_type(&alarm));
    own.chain(standby::source_alarms(service).iter().map(|it| it.alarm())).find(is_wanted)
}
