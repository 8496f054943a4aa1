//! Log lines about space: the limits at the start, a store or disk that fills, and alarms.

use crate::base::cluster::label;
use crate::base::limits::{
    CONNECTION_BYTES, LONG_LIVED_CALL_BYTES, QUOTA_WARNING_INTERVAL, QUOTA_WARNING_PERCENT,
    SPACE_INTERVAL,
};
use crate::node::exit::Exit;
use crate::node::handle::MemberHandle;
use crate::settings::memory::{MemoryBudgets, limit_for_quota, mebibytes};
use crate::settings::space::Sizes;
use go_values::format_duration;
use proto::etcdserverpb::AlarmType;
use replica::{Alarm, AlarmCause, AlarmKind, Alarms, DiskLevel, ReadState};
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};
use store::{Footprint, Revision};
use tracing::{error, info, warn};

const SHORTAGE_WARNING_INTERVAL: Duration = Duration::from_secs(60);
const FITTING_LOG_INTERVAL: Duration = Duration::from_secs(60);
const DISK_SHORTAGE_TIME_MIN: Duration = Duration::from_secs(3);

/// Logs the memory limit, and all that derives from it.
pub fn note_limits(Sizes { memory, space, .. }: &Sizes) {
    let size = |bytes: usize| mebibytes(bytes as u64);
    info!(
        limit = mebibytes(memory.limit),
        source = memory.source,
        disk_quota =
            space.quota_bytes.filter(|it| *it < u64::MAX).map_or("off".to_owned(), mebibytes),
        memory_quota = mebibytes(memory.store),
        responses = size(memory.responses),
        requests = size(memory.requests),
        connections = memory.connections / CONNECTION_BYTES,
        lasting_calls = memory.long_lived_calls / LONG_LIVED_CALL_BYTES,
        writes = size(memory.admitted),
        watchers = size(memory.watchers),
        per_peer = size(memory.inflight),
        "memory budgets"
    );
}

/// Checks that the store fits into memory: at the start, and later with puts that were accepted
/// while this member lagged. Deletes during an alarm are applied, as the way out.
///
/// # Errors
/// The exit, with the memory that the store needs. A learner names the size of the leader's store.
pub fn check_memory(
    memory: &MemoryBudgets,
    before: &ReadState,
    now: &ReadState,
    is_serving: bool,
) -> Result<(), Exit> {
    let (bytes, bytes_max) = (now.stored().memory(), memory.store_max);
    let too_large = |action: &str, bytes| {
        Err(Exit::OutOfMemory(format!("cannot {action}: {}", memory.too_large(bytes))))
    };
    if let Some(shortage) = now.shortage.filter(|it| it.memory_bytes > bytes_max) {
        return too_large("catch up", shortage.memory_bytes);
    }
    let was_bypassed = || {
        bytes > before.stored().memory()
            && now.stored().keys() >= before.stored().keys()
            && !now.cluster.alarms.restrict(AlarmKind::NoSpace)
    };
    if bytes > bytes_max && (!is_serving || was_bypassed()) {
        return too_large("apply the log", bytes);
    }
    Ok(())
}

/// Warns while this member stays a learner for lack of space, and names the space that it needs.
pub async fn warn_of_shortage(member: Arc<MemberHandle>) {
    let mut fit_at = Instant::now();
    loop {
        tokio::time::sleep(SPACE_INTERVAL).await;
        let Some(shortage) = member.published.load().shortage else {
            fit_at = Instant::now();
            continue;
        };
        // A disk may be short only while a checkpoint is written.
        if shortage.quota_bytes.is_none() && fit_at.elapsed() < DISK_SHORTAGE_TIME_MIN {
            continue;
        }
        let (sizes, mut needs) = (member.setup.sizes.load_full(), Vec::new());
        // With a margin, because the store grows until the member is restarted.
        if let Some(quota) = shortage.quota_bytes.map(|it| it.saturating_add(it / 8)) {
            let in_memory = u128::from(quota) * u128::from(shortage.memory_bytes)
                / u128::from(shortage.store_bytes.max(1));
            let in_memory = u64::try_from(in_memory).unwrap_or(quota);
            if in_memory > sizes.memory.store {
                needs.push(format!(
                    "a --memory-limit of {} MiB",
                    limit_for_quota(in_memory).div_ceil(1 << 20)
                ));
            }
            let follows_memory = sizes.quota_flag.is_none() && in_memory == quota;
            if sizes.space.quota_bytes < Some(quota) && !follows_memory {
                needs.push(format!("a --quota-backend-bytes of {quota}"));
            }
        }
        needs.extend(
            shortage.disk_bytes.map(|it| format!("{} MiB more on its disk", it.div_ceil(1 << 20))),
        );
        warn!(
            "this member stays a learner, because the cluster's store of {} does not fit. To vote it \
             needs at least {}; size it like the other members. It votes as soon as it fits, so run \
             `raft-kv member can-stop` before you stop it",
            mebibytes(shortage.store_bytes),
            needs.join(" and ")
        );
        tokio::time::sleep(SHORTAGE_WARNING_INTERVAL).await;
    }
}

/// Logs the alarms that have changed since an earlier state, or all of them.
pub fn note_alarms(before: Option<&ReadState>, now: &ReadState) {
    if before.is_some_and(|before| Arc::ptr_eq(&before.cluster, &now.cluster)) {
        return;
    }
    let none = Alarms::default();
    let (old, new) = (before.map_or(&none, |it| &it.cluster.alarms), &now.cluster.alarms);
    for alarm in old.iter().filter(|it| new.get(it.member, it.cause.kind()).is_none()) {
        let member = label(&before.unwrap_or(now).known_members, alarm.member);
        info!(member, alarm = alarm_type(&alarm).as_str_name(), "alarm cleared");
    }
    for alarm in new.iter().filter(|it| old.get(it.member, it.cause.kind()) != Some(*it)) {
        let member = label(&now.known_members, alarm.member);
        warn!(
            member,
            alarm = alarm_type(&alarm).as_str_name(),
            "alarm raised: {}",
            alarm_advice(alarm.cause)
        );
    }
}

/// Logs a change of the disk's level, if it is serious: a busy member alternates between the others.
pub fn note_disk(before: DiskLevel, now: DiskLevel) {
    match now {
        _ if now == before => {}
        DiskLevel::Exhausted => error!(
            "the disk and its reserve are full; this member serves reads only. Add space, but \
             delete no file in the data directory"
        ),
        DiskLevel::Full => warn!("the disk is full; refusing puts, and serving reads and deletes"),
        _ if before >= DiskLevel::Full => info!("the disk has space again"),
        _ => {}
    }
}

/// Returns the history that the store has, in revisions and in seconds.
pub fn kept_history(state: &ReadState) -> (i64, u64) {
    let (view, now) = (&state.view, UNIX_EPOCH.elapsed().unwrap_or_default().as_secs());
    let since = state.cluster.times.second_of(Revision(view.compacted())).map_or(now, |it| it.0);
    // The compacted revision itself can still be read.
    (view.revision().0 - view.compacted() + 1, now.saturating_sub(since))
}

/// Logs the last compaction, if this member leads and it was for space. Returns whether it has.
fn note_fitting(member: &MemberHandle, state: &ReadState) -> bool {
    let revision = state.view.compacted();
    if !state.history.is_fitted || state.status.leader != Some(state.status.id) {
        return false;
    }
    let (revisions, seconds) = kept_history(state);
    let period = format_duration(Duration::from_secs(seconds));
    if member.config.sizes.space.retention.is_some() {
        warn!(
            revision,
            revisions,
            period,
            "compacted the oldest history, because --auto-compaction-retention does not fit into \
             the quota; only this much fits. Raise the quota to keep more"
        );
    } else {
        info!(
            revision,
            revisions, period, "compacted the oldest history; this much fits into the quota"
        );
    }
    true
}

/// Warns when the live keys near the quota or the disk is low, and again each hour while that lasts.
/// Logs the compactions for the sake of the quota, at most one a minute.
pub async fn warn_early(member: Arc<MemberHandle>) {
    let (mut store_warned, mut disk_warned, mut fitted) = (None, None, None);
    let is_due =
        |warned: Option<Instant>| warned.is_none_or(|at| at.elapsed() >= QUOTA_WARNING_INTERVAL);
    loop {
        let published = member.published.load_full();
        let compacted = published.view.compacted();
        let is_new =
            |(it, at): (i64, Instant)| it != compacted && at.elapsed() >= FITTING_LOG_INTERVAL;
        if fitted.is_none_or(is_new) && note_fitting(&member, &published) {
            fitted = Some((compacted, Instant::now()));
        }
        if matches!(published.disk, DiskLevel::Low | DiskLevel::Short) && is_due(disk_warned) {
            disk_warned = Some(Instant::now());
            warn!("disk space is low; keeping only one checkpoint and little log. Add space");
        }
        let sizes = member.setup.sizes.load_full();
        let percent = (100.0 * sizes.lasting_ratio(&published)) as u64;
        if percent >= QUOTA_WARNING_PERCENT && published.shortage.is_none() && is_due(store_warned)
        {
            store_warned = Some(Instant::now());
            note_store(&sizes, &published, percent);
        }
        store_warned = store_warned.filter(|_| percent >= QUOTA_WARNING_PERCENT / 2);
        drop(published);
        tokio::time::sleep(SPACE_INTERVAL).await;
    }
}

fn note_store(sizes: &Sizes, state: &ReadState, percent: u64) {
    let (Footprint { size, memory }, history) = (sizes.lasting(state), state.view.history_size());
    let quota = sizes.space.quota_for(size, memory);
    let advice = if state.history.is_kept_whole && 4 * history.size > size {
        "Compact unless you need the history, or remove --auto-compaction-retention=0"
    } else if 2 * state.view.lease_count() as u64 * store::LEASE_OVERHEAD > size {
        "Most of it is leases: revoke some, or find the client that grants them"
    } else if sizes.space.quota_bytes > Some(quota) || size == memory && quota == sizes.memory.store
    {
        "Delete keys, or add memory and raise --memory-limit"
    } else if sizes.quota_flag.is_some() {
        "Delete keys, or raise --quota-backend-bytes"
    } else {
        "Delete keys, or enlarge the volume"
    };
    let counted = if state.history.is_kept_whole { "with" } else { "without" };
    warn!(
        size = mebibytes(size),
        history = mebibytes(history.size),
        quota = mebibytes(quota),
        "the store uses {percent} % of its quota {counted} its history; puts are refused when it is \
         full. {advice}"
    );
}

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
            "the store has reached that member's quota, so puts are refused. Unless a retention \
             is 0, the leader discards old history if that helps. If the alarm stays, delete keys \
             or raise the quota; it then clears itself"
        }
        AlarmCause::Disk => {
            "that member's disk is full, so puts are refused. Add space, or delete keys and \
             compact once you no longer need their history; the alarm then clears itself"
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
