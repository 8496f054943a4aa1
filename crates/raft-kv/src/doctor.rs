//! Checks a member's data directory for corruption, and reports what a restart would do.

use crate::directory_state::{CHANGED, DirectoryState};
use replica::{Diagnosis, LostEntries, diagnose};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use wal::FileDisk;

/// The arguments of `raft-kv doctor`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  raft-kv doctor /var/lib/raft-kv/m1

Exits with 0 if the data is intact. Exits with 1 if it is corrupt, or if a running member changed
the files during the check. The command is read-only. `raft-kv inspect` shows the contents.")]
pub struct Options {
    /// Data directory of one member
    data_dir: PathBuf,
}

/// Prints one line for each corruption, and one that describes the next start.
pub fn run(options: &Options) -> ExitCode {
    let dir = options.data_dir.display();
    let disk = match FileDisk::open_read_only(&options.data_dir) {
        Ok(disk) => disk,
        Err(error) => return fail(format_args!("{dir}: {error}")),
    };
    let before = DirectoryState::of(&options.data_dir);
    let found = diagnose(&disk).map(|diagnosis| examine(&options.data_dir, diagnosis));
    let has_changed = before != DirectoryState::of(&options.data_dir);
    match found {
        Ok(Examination { damages, outlook }) => {
            let lines = damages.iter().map(|damage| format!("DAMAGED {damage}\n"));
            let _ = cli::print(lines.collect::<String>() + &outlook + "\n");
            if has_changed && !damages.is_empty() {
                return fail(format_args!("{dir}: {CHANGED}"));
            }
            ExitCode::from(u8::from(!damages.is_empty()))
        }
        Err(error) if has_changed => fail(format_args!("{dir}: {error}; {CHANGED}")),
        Err(error) => fail(format_args!("{dir}: the member cannot start: {error}")),
    }
}

/// The state of a data directory, in words.
pub struct Examination {
    /// One line for each corruption.
    pub damages: Vec<String>,
    /// One line on what the next start repairs, and what is lost without the other members.
    pub outlook: String,
}

/// Adds the list of members to the diagnosis of a data directory.
pub fn examine(dir: &Path, mut diagnosis: Diagnosis) -> Examination {
    let cluster = server::read_members(dir).unwrap_or_else(|error| {
        diagnosis
            .damages
            .push(format!("{error}; the next start rebuilds it from the checkpoint and the log"));
        None
    });
    let outlook = outlook(&diagnosis, cluster.map(|cluster| cluster.is_alone()));
    Examination { damages: diagnosis.damages, outlook }
}

/// Describes the next start. `is_alone` is `None` if the directory has no member list.
fn outlook(diagnosis: &Diagnosis, is_alone: Option<bool>) -> String {
    let Diagnosis { damages, starts_after, has, held, needs_others, refusal } = diagnosis;
    let recovers = match LostEntries::between(has.index, held.index) {
        Some(lost) => {
            format!("`raft-kv recover` keeps the log up to entry {has}, and loses {lost}")
        }
        None => format!("`raft-kv recover` keeps the log up to entry {has}"),
    };
    match (needs_others, is_alone) {
        _ if refusal.is_some() => {
            format!("the member will refuse to start; the log is readable up to entry {has}")
        }
        (true, Some(true)) => format!(
            "the member will refuse to start: there is no other member to repair it from. Restore \
             the directory from a copy; without one, {recovers}"
        ),
        (true, None) => format!(
            "the member will resume after entry {starts_after} and needs later entries from the \
             other members. The directory has no member list, so only its flags show whether \
             there are any. Its log is intact up to entry {has}"
        ),
        (true, Some(false)) => format!(
            "the member will resume after entry {starts_after} and fetch later entries from the \
             other members, with no data loss. Until then it takes no part in elections. If the \
             others cannot elect a leader, it waits and keeps the corrupt files. If they are \
             permanently lost, {recovers}"
        ),
        _ if damages.is_empty() => {
            format!("no corruption found; the member will resume after entry {held}")
        }
        _ => format!(
            "the corrupt files are not needed; the member will resume after entry {held} with no \
             data loss"
        ),
    }
}

fn fail(why: impl std::fmt::Display) -> ExitCode {
    cli::print_error(format_args!("raft-kv doctor: {why}"));
    ExitCode::FAILURE
}
