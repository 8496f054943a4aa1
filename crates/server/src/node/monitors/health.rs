//! The verdicts on health in words, and their log lines. The replica makes the verdicts.

use crate::base::identity::Id;
use crate::base::limits::{HEALTH_LOG_POLLS, HEALTH_POLL_INTERVAL};
use crate::base::urls::Url;
use crate::node::handle::MemberHandle;
use crate::node::monitors::space::alarm_type;
use raft::{Index, NodeId};
use replica::{Ailment, ClusterHealth, Impairment, ReadState};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tracing::{info, warn};

/// The words for an ailment or an impairment.
pub struct Description {
    /// The name in metrics and responses. Programs match it, so it never changes.
    pub name: &'static str,
    /// A clause about the member. It has no comma, because `member status` separates columns so.
    pub cause: &'static str,
    /// The action for an operator.
    pub advice: &'static str,
}

pub fn describe(ailment: Ailment) -> Description {
    let (name, cause, advice) = match ailment {
        Ailment::Stopping => {
            ("stopping", "it is shutting down", "Start it again, unless it was removed")
        }
        Ailment::DiskFull => ("disk_full", "its disk is full", "Add space"),
        Ailment::DiskStalled => (
            "disk_stalled",
            "its disk completes no writes",
            "If its log says that the data directory is gone, follow that advice. Otherwise check the \
             disk and the file system; a restart does not help",
        ),
        Ailment::NoLeader => (
            "no_leader",
            "it has no leader",
            "Check that a majority of the members runs, and that this one reaches them",
        ),
        Ailment::Repairing => (
            "repairing",
            "it is repairing its data from the other members",
            "Keep the other members running",
        ),
        Ailment::Undersized => {
            ("undersized", "the store does not fit into its limits", "Size it like the others")
        }
        Ailment::CannotCommit => (
            "cannot_commit",
            "the leader has no quorum that can commit writes",
            "Run `raft-kv member status` to find the members that fail",
        ),
        Ailment::Behind => (
            "behind",
            "it is behind the leader",
            "If it does not catch up, check its disk, its link to the leader, and its log for an entry \
             that it cannot apply",
        ),
        Ailment::Unprotected => (
            "unprotected",
            "it serves no client because --root-password is set and authentication is off",
            findings::PASSWORD_REMEDY,
        ),
        Ailment::Unreachable => (
            "unreachable",
            "it does not respond",
            "Start it, or check its machine and its network. If its data is lost, replace it",
        ),
        Ailment::Unconfirmed => (
            "unconfirmed",
            "it has not confirmed a test entry in time",
            "Check its process, its disk and its network",
        ),
        Ailment::Unknown => {
            ("unknown", "it reports a problem that only a newer release knows", "Read its log")
        }
    };
    Description { name, cause, advice }
}

pub fn describe_impairment(impairment: Impairment) -> Description {
    let (name, cause) = match impairment {
        Impairment::DiskSlow => ("disk_slow", "its disk is slow"),
        Impairment::CheckpointsFail => ("checkpoints_fail", "it cannot write a checkpoint"),
        Impairment::ValuesLost => ("values_lost", "it has values that it cannot read"),
        Impairment::EntryBlocked => ("entry_blocked", "it cannot apply its next entry"),
        Impairment::ClockDiffers => ("clock_differs", "its clock differs from the others'"),
        Impairment::RetentionDiffers => (
            "retention_differs",
            "its --backup-retention or --backup-keep is lower than another member's, which applies",
        ),
        Impairment::CompactionDiffers => {
            ("compaction_differs", "its --auto-compaction-* flags differ from the others'")
        }
        Impairment::JoinDiffers => ("join_differs", "its --join leads to another cluster"),
        Impairment::RestoreWaits => ("restore_waits", "the restored cluster lacks planned members"),
        Impairment::HistoryDiffers => {
            ("history_differs", "members of an earlier cluster dial it and know it with other data")
        }
    };
    let advice = match impairment {
        Impairment::DiskSlow => "Move other writers off the disk, or use a faster one",
        Impairment::CheckpointsFail => "Fix the disk error in its log",
        Impairment::ValuesLost => {
            "Start all members. If that does not help, write the keys again, or restore a backup"
        }
        Impairment::EntryBlocked => "Keep the other members running, and read its log",
        Impairment::ClockDiffers => "Synchronize the clocks",
        Impairment::RetentionDiffers | Impairment::CompactionDiffers => {
            "Give all members the same flags"
        }
        Impairment::RestoreWaits => {
            "Start the other members with empty data directories. If their machines are gone, restart \
             the present members once with --planned-members and their number"
        }
        Impairment::HistoryDiffers => {
            "If this member has lost its data, save its new writes, and let it join the others with an \
             empty data directory. Otherwise stop the members that its log names"
        }
        Impairment::JoinDiffers => {
            "Keep one cluster, and let the other members join it with empty data directories"
        }
    };
    Description { name, cause, advice }
}

/// Returns the cause of [`Impairment::RestoreWaits`], with the members that are missing.
pub fn describe_wait(service: &MemberHandle, state: &ReadState) -> String {
    let (planned, voters) = (state.planned_members, state.membership.voter_count());
    let joined = state.known_members.present().filter(|it| state.membership.is_voter(it.id));
    let joined = Vec::from_iter(joined.flat_map(|it| it.peer_urls.iter().chain(&it.client_urls)));
    let urls = service.config.neighbours();
    let missing =
        Vec::from_iter(urls.iter().map(Url::to_string).filter(|it| !joined.contains(&it)));
    // One URL may lead to all members, as that of a Service does.
    let whom = match urls.len() + 1 == planned {
        true => format!("the members at {}", missing.join(" and ")),
        false => "the others".to_owned(),
    };
    let when = if state.lacks_majority() { "until" } else { "unless" };
    format!(
        "it serves no keys {when} {} of the {planned} planned members are voters; it has {voters} and \
         waits for {whom}",
        planned / 2 + 1
    )
}

impl MemberHandle {
    /// Returns the Unix time by the clocks of the majority.
    pub fn agreed_time(&self) -> Duration {
        let own = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let second = own.as_secs().saturating_add_signed(self.published.load().health.clock_offset);
        Duration::new(second, own.subsec_nanos())
    }

    /// Returns this member's verdict on itself.
    pub fn ailment(&self) -> Option<Ailment> {
        self.published.load().health.own.ailment
    }
}

/// Returns the failures that the cluster tolerates; -1 if no quorum works.
pub fn tolerated_failures(health: &ClusterHealth) -> i32 {
    health.tolerated_failures.map_or(-1, |failures| failures as i32)
}

/// Returns the verdict on the cluster in one line, with its causes.
pub fn summary(state: &ReadState, health: &ClusterHealth) -> String {
    let verdict = match health.tolerated_failures {
        None => format!("{} sees no working quorum", name_of(state, state.status.id)),
        Some(0) => "the cluster tolerates no further failure".to_owned(),
        Some(1) => "the cluster tolerates 1 more failure".to_owned(),
        Some(failures) => format!("the cluster tolerates {failures} more failures"),
    };
    let alarms = state.cluster.alarms.iter().map(|it| {
        format!("{} has the alarm {}", name_of(state, it.member), alarm_type(&it).as_str_name())
    });
    let parts = [verdict].into_iter().chain(problems(state, health)).chain(alarms);
    parts.collect::<Vec<_>>().join("; ")
}

fn problems(state: &ReadState, health: &ClusterHealth) -> Vec<String> {
    let mut problems = Vec::new();
    for (id, member) in &health.members {
        let name = name_of(state, *id);
        problems.extend(member.ailment.map(|it| format!("{name}: {}", describe(it).cause)));
        let impairments = Impairment::ALL.into_iter().filter(|it| member.impairments.contains(*it));
        problems.extend(impairments.map(|it| format!("{name}: {}", describe_impairment(it).cause)));
        for other in member.cut_off_from.range(id..) {
            problems.push(format!("{name} and {} do not reach each other", name_of(state, *other)));
        }
    }
    problems
}

fn name_of(state: &ReadState, id: NodeId) -> String {
    let name = state.known_members.get(id).map(|member| &member.name).filter(|it| !it.is_empty());
    name.cloned().unwrap_or_else(|| Id::from(id).to_string())
}

/// Logs the changes of this member's health, and those of the cluster's while it leads.
pub async fn log_changes(member: Arc<MemberHandle>) {
    let (mut ailment, mut is_pacing, mut handover) = (None, false, None);
    let (mut logged, mut pending, mut polls) = (Vec::new(), Vec::new(), 0);
    loop {
        tokio::time::sleep(HEALTH_POLL_INTERVAL).await;
        let state = member.published.load();
        let own = state.health.own.ailment;
        if own == Some(Ailment::Stopping) {
            return;
        }
        if std::mem::replace(&mut ailment, own) != own {
            log_own(own);
        }
        match (std::mem::replace(&mut is_pacing, state.is_pacing), is_pacing) {
            (false, true) => info!("slowing writes, so that a member that is behind can catch up"),
            (true, false) => info!("writes run at full speed again"),
            _ => {}
        }
        if std::mem::replace(&mut handover, state.last_handover) != handover
            && let Some((_, to)) = handover
        {
            info!(
                to = name_of(&state, to),
                "offered the leadership to a member that has a higher --leader-priority, or reaches the source or a working quorum"
            );
        }
        if state.status.leader != Some(state.status.id) {
            logged.clear();
            continue;
        }
        let health = state.cluster_health(Index(0));
        let now = problems(&state, &health);
        polls = if now == pending { polls + 1 } else { 0 };
        pending = now;
        if polls >= HEALTH_LOG_POLLS && pending != logged {
            logged.clone_from(&pending);
            match logged.is_empty() {
                true => info!(state = summary(&state, &health), "all members are healthy again"),
                false => warn!(state = summary(&state, &health), "the cluster is degraded"),
            }
        }
    }
}

fn log_own(ailment: Option<Ailment>) {
    match ailment.map(describe) {
        Some(Description { name, cause, advice }) => {
            warn!(ailment = name, "this member is unhealthy: {cause}. {advice}");
        }
        None => info!("this member is healthy again"),
    }
}
