//! The flags for the quota and for automatic compaction.

use crate::base::limits::DISK_RESERVE_BYTES;
use crate::settings::error::ConfigError;
use crate::settings::flags::Flags;
use crate::settings::memory::{MemoryBudgets, mebibytes};
use crate::settings::typed_values::invalid;
use replica::{HistoryRetention, SpaceLimits};
use std::time::Duration;

/// A memory limit with everything that derives from it.
#[derive(Clone, Copy, Debug)]
pub struct Sizes {
    pub memory: MemoryBudgets,
    pub space: SpaceLimits,
    /// The value of `--quota-backend-bytes`, or the maximum without one.
    quota_bytes_max: u64,
}

impl Sizes {
    /// Returns the sizes for another memory limit.
    pub fn with_memory(&self, memory: MemoryBudgets) -> Sizes {
        let quota_bytes = self.quota_bytes_max.min(memory.store);
        // Half the default quota again is the most that is safe.
        let tombstone_bytes_max = Some(memory.store - quota_bytes + memory.store / 2);
        let space =
            SpaceLimits { quota_bytes: Some(quota_bytes), tombstone_bytes_max, ..self.space };
        Sizes { memory, space, ..*self }
    }
}

/// Reads the flags, and lowers a quota that the memory limit cannot hold. A member could otherwise
/// accept a store that it cannot load again.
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
    if quota_bytes > Some(memory.store) {
        warnings.push(format!(
            "--quota-backend-bytes exceeds the {} that fit into the memory limit of {}, so the \
             quota is that size. For a larger store, add memory or raise --memory-limit",
            mebibytes(memory.store),
            mebibytes(memory.limit)
        ));
    }
    let retention = retention(given)?;
    let text = given.value("auto-compaction-retention");
    if matches!(retention, Some(HistoryRetention::Revisions(_))) && text.parse::<i64>().is_err() {
        warnings.push(format!(
            "--auto-compaction-retention={text} is a duration, so --auto-compaction-mode=revision \
             practically never compacts. Set the mode to periodic, or give a number of revisions"
        ));
    }
    let space = SpaceLimits {
        quota_bytes: None,
        tombstone_bytes_max: None,
        reserve_bytes: DISK_RESERVE_BYTES,
        retention,
        is_archived: !given.value("backup-url").is_empty(),
    };
    Ok(Sizes { memory, space, quota_bytes_max: quota_bytes.unwrap_or(u64::MAX) }
        .with_memory(memory))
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
