//! The flags for the quota and for automatic compaction.

use crate::base::limits::{DISK_RESERVE_BYTES, VOLUME_QUOTA_PART};
use crate::settings::error::ConfigError;
use crate::settings::flags::Flags;
use crate::settings::memory::MemoryBudgets;
use crate::settings::typed_values::invalid;
use replica::{HistoryRetention, ReadState, SpaceLimits};
use std::time::Duration;
use store::Footprint;

/// A memory limit with everything that derives from it.
#[derive(Clone, Copy, Debug)]
pub struct Sizes {
    pub memory: MemoryBudgets,
    pub space: SpaceLimits,
    /// The value of `--quota-backend-bytes`, if it is given.
    pub quota_flag: Option<u64>,
    /// The size of the data directory's file system; 0 until it is known.
    pub volume_bytes: u64,
}

impl Sizes {
    /// Returns the sizes for another memory limit and volume.
    pub fn with(&self, memory: MemoryBudgets, volume_bytes: u64) -> Sizes {
        let volume_share = volume_bytes / VOLUME_QUOTA_PART;
        let quota_bytes = self.quota_flag.unwrap_or(memory.store.max(volume_share));
        // Half the default quota again is the most that is safe.
        let tombstone_bytes_max = Some(memory.store.saturating_sub(quota_bytes) + memory.store / 2);
        let space = SpaceLimits {
            quota_bytes: Some(quota_bytes),
            memory_bytes: Some(memory.store),
            cache_bytes: Some(memory.store),
            tombstone_bytes_max,
            volume_share_bytes: Some(volume_share).filter(|it| *it > 0),
            ..self.space
        };
        Sizes { memory, space, volume_bytes, ..*self }
    }

    /// Returns the size at which this store is full, by the quota or by the memory limit.
    pub fn quota_for(&self, view: &store::View) -> u64 {
        self.space.quota_for(view.size(), view.memory())
    }

    /// Returns the part of the store that no automatic compaction frees. Only that needs an operator.
    pub fn lasting(&self, state: &ReadState) -> Footprint {
        let used = state.view.charged(self.space.tombstone_bytes_max);
        if state.history.is_kept_whole { used } else { used - state.view.history_size() }
    }

    /// Returns the share of the fuller quota that this part takes.
    pub fn lasting_ratio(&self, state: &ReadState) -> f64 {
        let Footprint { size, memory } = self.lasting(state);
        size as f64 / self.space.quota_for(size, memory).max(1) as f64
    }
}

/// Reads the flags.
///
/// # Errors
/// The first value that cannot be used.
pub fn sizes(
    given: &Flags,
    memory: MemoryBudgets,
    warnings: &mut Vec<String>,
) -> Result<Sizes, ConfigError> {
    let quota_bytes = match go_values::parse_integer(given.value("quota-backend-bytes")) {
        Some(0) => None,
        Some(bytes) => Some(u64::try_from(bytes).unwrap_or(u64::MAX)),
        None => return Err(invalid(given, "quota-backend-bytes", "expected a number of bytes")),
    };
    let retention = retention(given)?;
    let text = given.value("auto-compaction-retention");
    if matches!(retention, Some(HistoryRetention::Revisions(_))) && text.parse::<i64>().is_err() {
        warnings.push(format!(
            "--auto-compaction-retention={text} is a duration, so --auto-compaction-mode=revision \
             practically never compacts. Set the mode to periodic, or give a number of revisions"
        ));
    }
    let space = SpaceLimits {
        reserve_bytes: DISK_RESERVE_BYTES,
        retention,
        keeps_all_history: retention.is_none() && !text.is_empty(),
        is_quota_chosen: quota_bytes.is_some(),
        is_archived: !given.value("backup-url").is_empty(),
        ..SpaceLimits::default()
    };
    Ok(Sizes { memory, space, quota_flag: quota_bytes, volume_bytes: 0 }.with(memory, 0))
}

/// Reads the retention as etcd does: a plain number counts hours or revisions, depending on the mode.
fn retention(given: &Flags) -> Result<Option<HistoryRetention>, ConfigError> {
    const FLAG: &str = "auto-compaction-retention";
    let text = given.value(FLAG);
    let by_revision = given.value("auto-compaction-mode") == "revision";
    let period = |period| Ok(Some(HistoryRetention::Period(period)));
    match (text.parse::<i64>(), go_values::parse_duration(text)) {
        _ if text.is_empty() => Ok(None),
        (Ok(0), _) | (_, Some(0)) => Ok(None),
        (Ok(count @ 1..), _) if by_revision => Ok(Some(HistoryRetention::Revisions(count))),
        (Ok(hours @ 1..), _) => {
            period(Duration::from_secs(hours.unsigned_abs().saturating_mul(3600)))
        }
        // etcd lacks these units, so no existing setting relies on the next rule for them.
        _ if by_revision && text.contains(['d', 'w']) => {
            Err(invalid(given, FLAG, "expected a number of revisions, or the mode periodic"))
        }
        // etcd keeps as many revisions as the duration has nanoseconds.
        (_, Some(nanos @ 1..)) if by_revision => Ok(Some(HistoryRetention::Revisions(nanos))),
        (_, Some(nanos @ 1..)) => period(Duration::from_nanos(nanos.unsigned_abs())),
        _ if by_revision => Err(invalid(given, FLAG, "expected a number of revisions")),
        _ => Err(invalid(
            given,
            FLAG,
            "expected a number of hours, or a duration such as 30m or 72h",
        )),
    }
}
