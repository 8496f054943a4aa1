//! The state of each member, and how far it is behind. Each is asked itself, twice: so no leader is needed, and a cluster
//! that nobody looks at spends nothing on it.

use crate::base::limits::LAG_SAMPLE_TIME;
use crate::node::client;
use crate::node::handle::MemberHandle;
use crate::node::peers::calls::progress_of;
use proto::members::{
    Lag, MemberState, MemberStatus, ProgressRequest, ProgressResponse, StatusRequest,
    StatusResponse,
};
use raft::{Index, NodeId};
use replica::{Member, Members, ReadState};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tasks::join_few;
use tonic::Status;

/// One look at a member.
#[derive(Clone, Copy)]
struct Sample {
    commit: u64,
    applied: u64,
    missing_bytes: u64,
}

pub async fn progress(
    service: Arc<MemberHandle>,
    _: ProgressRequest,
) -> Result<ProgressResponse, Status> {
    Ok(own_progress(&service))
}

pub async fn member_status(
    service: Arc<MemberHandle>,
    _: StatusRequest,
) -> Result<StatusResponse, Status> {
    Ok(service.membership.status(collect_status(&service)).await)
}

async fn collect_status(service: &MemberHandle) -> StatusResponse {
    let known = service.published.load().known_members.clone();
    let looks = look_twice(service, &known).await;
    let state = service.published.load();
    let health = state.cluster_health(Index(0));
    let lags = known.present().zip(lags(&looks)).map(|(member, lag)| {
        let mut lag = lag?;
        // A time of 0 is what tools wait for before they stop the next member.
        let is_healthy = health.tolerated_failures.is_some()
            && health.members.get(&member.id).is_some_and(|it| it.ailment.is_none());
        lag.milliseconds = lag.milliseconds.filter(|time| *time > 0 || is_healthy);
        Some(lag)
    });
    let status = |id: NodeId, lag| MemberStatus {
        id: id.0,
        name: known.get(id).map(|member| member.name.clone()).unwrap_or_default(),
        state: state_of(&state, id).into(),
        is_unseen: !state.logs.admitted.contains_key(&id),
        lag,
    };
    let present = known.present().zip(lags).map(|(member, lag)| status(member.id, lag));
    let gone = service.membership.gone_in_order(&known).into_iter().map(|id| status(id, None));
    let leader = state.status.leader.map_or(0, |leader| leader.0);
    StatusResponse { members: present.chain(gone).collect(), leader }
}

fn own_progress(service: &MemberHandle) -> ProgressResponse {
    client::probe_disk();
    let status = service.published.load().status;
    ProgressResponse {
        member_id: status.id.0,
        leader: status.leader.map_or(0, |leader| leader.0),
        commit: status.commit.0,
        applied: status.applied.0,
        missing_bytes: service.missing_bytes.load(Ordering::Relaxed),
    }
}

/// Returns two samples of each member, and the time between them. All first samples precede all
/// second ones, because each member is measured against the others' commit indexes.
async fn look_twice(
    service: &MemberHandle,
    members: &Members,
) -> Vec<Option<(Sample, Sample, Duration)>> {
    let first = |member| async move { Some((sample(service, member).await?, Instant::now())) };
    let firsts = join_few(members.present().map(first)).await;
    tokio::time::sleep(LAG_SAMPLE_TIME).await;
    let second = |(member, first): (_, Option<(Sample, Instant)>)| async move {
        let (before, since) = first?;
        Some((before, sample(service, member).await?, since.elapsed()))
    };
    join_few(members.present().zip(firsts).map(second)).await
}

async fn sample(service: &MemberHandle, member: &Member) -> Option<Sample> {
    let ProgressResponse { commit, applied, missing_bytes, .. } =
        if service.setup.cluster.own.0 == member.id.0 {
            own_progress(service)
        } else {
            progress_of(member, &service.setup.addresses).await?
        };
    Some(Sample { commit, applied, missing_bytes })
}

fn state_of(state: &ReadState, id: NodeId) -> MemberState {
    match state.known_members.get(id) {
        None => MemberState::Gone,
        Some(_) if state.known_members.removed.contains(&id) => MemberState::Leaving,
        Some(member) if member.is_learner => MemberState::Learner,
        Some(_) if state.membership.is_voter(id) => MemberState::Voter,
        Some(_) => MemberState::Joining,
    }
}

/// Returns the lag of each member that has responded.
fn lags(looks: &[Option<(Sample, Sample, Duration)>]) -> impl Iterator<Item = Option<Lag>> {
    // A member that is behind receives the commit index late too, so all are held to the highest.
    let commits = looks.iter().flatten().map(|(before, now, _)| (before.commit, now.commit));
    let commits = commits.fold((0, 0), |max, it| (it.0.max(max.0), it.1.max(max.1)));
    looks.iter().map(move |look| {
        let (before, now, between) = (*look)?;
        let before = Sample { commit: commits.0, ..before };
        Some(lag(before, Sample { commit: commits.1, ..now }, between))
    })
}

/// Tells from two looks how far a member is behind, and when it will have caught up.
fn lag(before: Sample, now: Sample, between: Duration) -> Lag {
    let millis = (between.as_millis() as u64).max(1);
    let per_second = |done: u64| done.saturating_mul(1000) / millis;
    let time_for = |left: u64, gained: u64| left.saturating_mul(millis).checked_div(gained);
    let behind = |sample: Sample| sample.commit.saturating_sub(sample.applied);
    let received = before.missing_bytes.saturating_sub(now.missing_bytes);
    let milliseconds = if now.applied >= before.commit {
        // Under load everybody lacks the last few.
        Some(0)
    } else if now.missing_bytes > 0 {
        time_for(now.missing_bytes, received).map(|time| time.max(1))
    } else {
        time_for(behind(now), behind(before).saturating_sub(behind(now))).map(|time| time.max(1))
    };
    Lag {
        entries: behind(now),
        entries_per_second: per_second(now.applied.saturating_sub(before.applied)),
        bytes: now.missing_bytes,
        bytes_per_second: per_second(received),
        milliseconds,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::tests::with_member;

    #[test]
    fn member_is_a_voter_only_while_both_the_list_and_consensus_have_it() {
        with_member(async |member| {
            let mut state = (**member.0.published.load()).clone();
            let (id, membership) = (state.status.id, Arc::clone(&state.membership));
            assert_eq!(state_of(&state, id), MemberState::Voter);
            state.membership = Arc::new(raft::Membership::new([NodeId(!id.0)]));
            assert_eq!(state_of(&state, id), MemberState::Joining);
            state.membership = membership;
            state.known_members.leaving = std::mem::take(&mut state.known_members.all);
            state.known_members.removed = Arc::new([id].into());
            assert_eq!(state_of(&state, id), MemberState::Leaving);
        });
    }

    #[test]
    fn the_time_to_catch_up_follows_from_how_fast_the_gap_closes() {
        let sample = |(commit, applied, missing_bytes)| Sample { commit, applied, missing_bytes };
        let time =
            |before, now| lag(sample(before), sample(now), Duration::from_secs(1)).milliseconds;
        assert_eq!(time((100, 98, 0), (200, 195, 0)), Some(0));
        assert_eq!(time((1000, 0, 0), (1100, 300, 0)), Some(4000));
        assert_eq!(time((1000, 0, 0), (1400, 300, 0)), None);
        assert_eq!(time((1000, 0, 900), (1400, 0, 600)), Some(2000));
        assert_eq!(time((1000, 0, 900), (1000, 0, 900)), None);
    }

    #[test]
    fn rates_are_per_second() {
        let at = |applied, missing_bytes| Sample { commit: 1000, applied, missing_bytes };
        let found = lag(at(100, 900), at(150, 600), Duration::from_millis(500));
        assert_eq!((found.entries_per_second, found.bytes_per_second), (100, 600));
    }

    #[test]
    fn member_that_has_applied_all_that_it_knows_lags_behind_the_highest_commit() {
        let at = |index| Sample { commit: index, applied: index, missing_bytes: 0 };
        let look = |before, now| Some((at(before), at(now), Duration::from_secs(1)));
        let looks = [look(100, 300), None, look(1000, 1100)];
        let found = lags(&looks).map(|lag| lag.map(|it| (it.entries, it.milliseconds)));
        assert_eq!(Vec::from_iter(found), [Some((800, Some(8000))), None, Some((0, Some(0)))]);
    }
}
