//! The flags for continuous backup.

use crate::base::limits::{
    BACKUP_FINISH_TIMEOUT, BACKUP_INTERVALS, BACKUP_MEMORY_LIMIT_MIN, BACKUP_MERGED_SECONDS,
    BACKUP_REREAD_INTERVAL, BACKUP_SEGMENT_BYTES, CHECKPOINT_BYTES,
};
use crate::settings::error::ConfigError;
use crate::settings::flags::Flags;
use crate::settings::typed_values::{duration, invalid};
use archive::{Location, Schedule};
use std::path::{Path, PathBuf, absolute};
use std::time::Duration;

/// The archive, and when it is written.
#[derive(Clone, Debug)]
pub struct BackupConfig {
    /// The archive.
    pub location: Location,
    /// Whether it is encrypted.
    pub encryption: Encryption,
    /// Whether the backup may begin again in a directory that has been emptied.
    pub begins_again: bool,
    /// The interval and the retention.
    pub schedule: Schedule,
}

/// The reason why a member with [`Encryption::Undecided`] begins no archive.
pub const UNDECIDED: &str = "--backup-url would upload all values and password hashes in clear. \
    Run `raft-kv backup keygen FILE`, keep a copy of that file, and give it to every member with \
    --backup-key-file; or add --backup-unencrypted";

/// The operator's choice about encrypting the archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Encryption {
    /// `--backup-key-file`, which takes precedence.
    KeyFile(PathBuf),
    /// `--backup-unencrypted`.
    Declined,
    /// Neither, which only continues an archive in clear.
    Undecided,
}

impl BackupConfig {
    /// Returns the file with the keys that encrypt the archive.
    pub fn key_file(&self) -> Option<&Path> {
        if let Encryption::KeyFile(path) = &self.encryption { Some(path) } else { None }
    }
}

/// Reads the flags; `None` without `--backup-url`.
///
/// # Errors
/// The first value that cannot be used.
pub fn backup_config(
    given: &Flags,
    (data_dir, memory_limit): (&Path, u64),
    warnings: &mut Vec<String>,
) -> Result<Option<BackupConfig>, ConfigError> {
    let url = given.value("backup-url");
    if url.is_empty() {
        let others = [
            "backup-interval",
            "backup-retention",
            "backup-keep",
            "backup-key-file",
            "backup-verify-interval",
        ]
        .into_iter();
        let unused = others.filter(|flag| given.given(flag).is_some());
        warnings.extend(unused.map(|flag| format!("--{flag} has no effect without --backup-url")));
        return Ok(None);
    }
    // Without the value, which may hold a key.
    let location = Location::parse(url)
        .map_err(|why| ConfigError::Conflict(format!("invalid --backup-url: {why}")))?;
    if location
        .directory()
        .zip(absolute(data_dir).ok())
        .is_some_and(|(it, own)| it.starts_with(own))
    {
        warnings.push(
            "--backup-url is inside --data-dir, and is lost with it; use another disk".to_owned(),
        );
    }
    let encryption = match given.given("backup-key-file") {
        Some(path) => Encryption::KeyFile(path.into()),
        None if given.is_on("backup-unencrypted") => Encryption::Declined,
        None => Encryption::Undecided,
    };
    let segment_bytes_max = (memory_limit / 64).min(BACKUP_SEGMENT_BYTES as u64) as usize;
    let schedule = Schedule { segment_bytes_max, ..schedule(given)? };
    if memory_limit < BACKUP_MEMORY_LIMIT_MIN {
        warnings.push(
            "backup holds whole files in memory, and may exceed a memory limit below 128 MiB; raise it"
                .to_owned(),
        );
    }
    if let Some(short) = schedule.retention.filter(|it| *it < Duration::from_secs(3600)) {
        warnings.push(format!(
            "--backup-retention is only {} s; `m` means minutes, and a month is 30d",
            short.as_secs()
        ));
    }
    let begins_again = given.is_on("backup-begin-again");
    if begins_again {
        warnings.push(
            "--backup-begin-again would hide a missing mount; remove it once the backup runs"
                .to_owned(),
        );
    }
    Ok(Some(BackupConfig { location, encryption, begins_again, schedule }))
}

fn schedule(given: &Flags) -> Result<Schedule, ConfigError> {
    let interval = duration(given, "backup-interval");
    if !BACKUP_INTERVALS.contains(&interval) {
        return Err(invalid(given, "backup-interval", "expected a duration from 10ms to 10m"));
    }
    let verify_interval = duration(given, "backup-verify-interval");
    if verify_interval < Duration::from_secs(1) {
        return Err(invalid(given, "backup-verify-interval", "expected a duration of at least 1s"));
    }
    let bases_min = given.value("backup-keep").parse().ok().filter(|bases| *bases > 0);
    Ok(Schedule {
        interval,
        retention: retention(given)?,
        bases_min: bases_min
            .ok_or_else(|| invalid(given, "backup-keep", "expected a number of at least 1"))?,
        verify_interval,
        reread_interval: match given.given("backup-verify-interval") {
            Some(_) => verify_interval,
            None => BACKUP_REREAD_INTERVAL,
        },
        merged_seconds: BACKUP_MERGED_SECONDS,
        finish_timeout: BACKUP_FINISH_TIMEOUT,
        base_bytes_min: CHECKPOINT_BYTES as u64,
        segment_bytes_max: BACKUP_SEGMENT_BYTES,
    })
}

fn retention(given: &Flags) -> Result<Option<Duration>, ConfigError> {
    match go_values::parse_long_duration(given.value("backup-retention")) {
        Some(Duration::ZERO) => Ok(None),
        Some(retention) if retention >= Duration::from_secs(1) => Ok(Some(retention)),
        _ => Err(invalid(
            given,
            "backup-retention",
            "expected a duration such as 36h or 7d, or 0 to keep everything",
        )),
    }
}
