//! Log lines about space: the limits at the start, a store or disk that fills, and alarms.

use crate::base::cluster::label;
use crate::base::limits::{QUOTA_WARNING_INTERVAL, QUOTA_WARNING_PERCENT, SPACE_INTERVAL};
use crate::base::os::exit::fatal;
use crate::base::readers::Length;
use crate::node::shared::Shared;
use crate::settings::Config;
use crate::settings::memory::mebibytes;
use proto::etcdserverpb::AlarmType;
use replica::{Alarm, AlarmCause, AlarmKind, Alarms, DiskLevel, ReadState};
use std::sync::Arc;
use std::time::Instant;
use tracing::{error, info, warn};

/// Logs the memory limit, and all that derives from it.
pub fn note_limits(config: &Config) {
    let (memory, size) = (&config.memory, |bytes: usize| mebibytes(bytes as u64));
    info!(
        limit = mebibytes(memory.limit),
        source = memory.source,
        quota = config.space.quota_bytes.map_or("off".to_owned(), mebibytes),
        responses = size(memory.unsent),
        requests = size(memory.requests),
        lasting_calls = memory.lasting_calls,
        writes = size(memory.admitted),
        watchers = size(memory.watchers),
        per_peer = size(memory.inflight),
        "memory budgets"
    );
}

/// Exits if the log builds a store that cannot fit: at the start, or later with puts that were
/// accepted while this member lagged. Deletes during an alarm are applied, as the way out.
pub fn check_memory(config: &Config, (before, now): (&ReadState, &ReadState), is_serving: bool) {
    let (bytes, bytes_max) = (now.view.memory(), config.memory.store_max);
    let was_bypassed = || {
        config.space.quota_bytes.is_some_and(|quota| quota < bytes_max)
            && bytes > before.view.memory()
            && now.view.keys() >= before.view.keys()
            && !now.cluster.alarms.restrict(AlarmKind::NoSpace)
    };
    if bytes > bytes_max && (!is_serving || was_bypassed()) {
        fatal(&format!("cannot apply the log: {}", config.memory.too_large(bytes)));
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

/// Warns when the store nears its quota or the disk is low, and again each hour while that lasts.
pub async fn warn_early(member: Arc<Shared>) {
    let quota = member.config.space.quota_bytes.unwrap_or(u64::MAX);
    let (mut store_warned, mut disk_warned) = (None, None);
    let is_due =
        |warned: Option<Instant>| warned.is_none_or(|at| at.elapsed() >= QUOTA_WARNING_INTERVAL);
    loop {
        let published = member.published.load_full();
        if matches!(published.disk, DiskLevel::Low | DiskLevel::Short) && is_due(disk_warned) {
            disk_warned = Some(Instant::now());
            warn!("disk space is low; keeping only one checkpoint and little log. Add space");
        }
        let percent = published.view.memory().saturating_mul(100) / quota.max(1);
        if percent >= QUOTA_WARNING_PERCENT && is_due(store_warned) {
            store_warned = Some(Instant::now());
            let config = Arc::clone(&member.config);
            let note = move |_: &dyn Fn() -> bool| note_store(&config, &published, quota);
            member.resources.readers.run(Length::Long, note).await;
        } else {
            drop(published);
            store_warned = store_warned.filter(|_| percent >= QUOTA_WARNING_PERCENT / 2);
        }
        tokio::time::sleep(SPACE_INTERVAL).await;
    }
}

fn note_store(config: &Config, state: &ReadState, quota: u64) {
    let (size, history) = (state.view.memory(), state.view.history_memory());
    let advice = match config.space.retention {
        None if 4 * history > size => "Compact, or set --auto-compaction-retention",
        Some(_) if 4 * history > size => "Compact, or lower --auto-compaction-retention",
        _ if quota < config.memory.store => {
            "Delete keys and compact, or raise --quota-backend-bytes"
        }
        _ => "Delete keys and compact, or add memory and raise --memory-limit",
    };
    warn!(
        size = mebibytes(size),
        history = mebibytes(history),
        quota = mebibytes(quota),
        "the store uses {} % of its quota; puts are refused when it is full. {advice}",
        size.saturating_mul(100) / quota.max(1)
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
