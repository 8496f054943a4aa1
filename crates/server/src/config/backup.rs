//! The flags for continuous backup.

use crate::config::error::ConfigError;
use crate::config::flags::Flags;
use crate::config::typed_values::{duration, invalid};
use crate::limits::{BACKUP_INTERVALS, BACKUP_SEGMENT_BYTES, CHECKPOINT_BYTES};
use archive::{Location, Schedule};
use std::time::Duration;

/// The archive, and when it is written.
#[derive(Clone, Debug)]
pub struct BackupConfig {
    /// The archive.
    pub location: Location,
    /// The interval and the retention.
    pub schedule: Schedule,
}

/// Reads the flags; `None` without `--backup-url`.
///
/// # Errors
/// The first value that cannot be used.
pub fn backup_config(
    given: &Flags,
    warnings: &mut Vec<String>,
) -> Result<Option<BackupConfig>, ConfigError> {
    let url = given.value("backup-url");
    if url.is_empty() {
        let others = ["backup-interval", "backup-retention"].into_iter();
        let unused = others.filter(|flag| given.given(flag).is_some());
        warnings.extend(unused.map(|flag| format!("--{flag} has no effect without --backup-url")));
        return Ok(None);
    }
    // Without the value, which may hold a key.
    let location = Location::parse(url)
        .map_err(|why| ConfigError::Conflict(format!("invalid --backup-url: {why}")))?;
    let interval = duration(given, "backup-interval");
    if !BACKUP_INTERVALS.contains(&interval) {
        return Err(invalid(given, "backup-interval", "expected a duration from 10ms to 10m"));
    }
    let schedule = Schedule {
        interval,
        retention: retention(given)?,
        base_bytes_min: CHECKPOINT_BYTES as u64,
        segment_bytes_max: BACKUP_SEGMENT_BYTES,
    };
    Ok(Some(BackupConfig { location, schedule }))
}

/// Reads one of Go's durations, or whole days.
fn retention(given: &Flags) -> Result<Option<Duration>, ConfigError> {
    let text = given.value("backup-retention");
    let retention = match text.strip_suffix('d').map(str::parse::<u32>) {
        Some(days) => days.ok().map(|days| days * Duration::from_secs(24 * 3600)),
        None => go_values::parse_duration(text)
            .and_then(|nanos| u64::try_from(nanos).ok())
            .map(Duration::from_nanos),
    };
    match retention {
        Some(Duration::ZERO) => Ok(None),
        Some(retention) if retention >= Duration::from_secs(1) => Ok(Some(retention)),
        _ => Err(invalid(
            given,
            "backup-retention",
            "expected a duration such as 36h or 7d, or 0 to keep everything",
        )),
    }
}
