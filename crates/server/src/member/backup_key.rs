//! Keeps a member from beginning an archive in clear, unless `--backup-unencrypted` asks for that.
//!
//! The data directory decides, because the archive may be unreachable. Its file `NEEDS_KEY` says that
//! the member has no archive in clear. A directory without it may be from an earlier release, a
//! join or a restore of their data, and must continue its cluster's archive. Its uploader writes to no
//! empty archive.

use crate::datadir::text_files::{needs_key, set_needs_key};
use crate::member::start_error::StartError;
use crate::node::handle::MemberHandle;
use crate::node::threads::backup::has_had_no_archive;
use crate::settings::backup::{Encryption, UNDECIDED};
use crate::settings::{Config, ConfigError};
use std::path::Path;

/// Refuses a backup with neither of the two flags, for a member that has no archive in clear.
pub(super) fn require_choice(config: &Config) -> Result<(), StartError> {
    if !config.backup.as_ref().is_some_and(|it| it.encryption == Encryption::Undecided) {
        return Ok(());
    }
    Err(StartError::Config(ConfigError::Conflict(UNDECIDED.to_owned())))
}

/// Records the choice in the flags of a member with a log, before it uploads.
pub(super) fn note_choice(config: &Config, files: &Path) {
    let has_key = match config.backup.as_ref().map(|it| &it.encryption) {
        Some(Encryption::KeyFile(_)) => true,
        Some(Encryption::Declined) => false,
        Some(Encryption::Undecided) | None => return,
    };
    record(files, has_key);
}

/// Records that a member which has caught up has no archive at all.
pub(super) fn note_no_archive(service: &MemberHandle) {
    if service.config.backup.is_none() && has_had_no_archive(&service.published.load()) {
        record(&service.setup.dir.files, true);
    }
}

fn record(files: &Path, is_needed: bool) {
    if needs_key(files) != is_needed {
        // A full disk must not prevent the start. The next one retries.
        let _ = set_needs_key(files, is_needed);
    }
}
