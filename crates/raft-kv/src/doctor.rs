//! Says what a start would repair in a member's data directory, and what it would lack.

use crate::directory_state::{CHANGED, DirectoryState};
use replica::{Diagnosis, LostEntries, diagnose};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use wal::FileDisk;

/// The arguments of `raft-kv doctor`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  raft-kv doctor /var/lib/raft-kv/m1

Exits with 0 if nothing is damaged, with 1 if something is, or if a running member changes the files
so that it cannot tell. It only reads; `raft-kv inspect` shows the contents.")]
pub struct Options {
    /// The data directory of one member
    data_dir: PathBuf,
}

/// Prints a line for each damage, and one that says what a start makes of it.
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
    /// One line for everything that is damaged.
    pub damages: Vec<String>,
    /// One line that says what a start heals, and what is lost if the other members cannot help.
    pub outlook: String,
}

/// Adds the list of members to the diagnosis of a data directory.
pub fn examine(dir: &Path, mut diagnosis: Diagnosis) -> Examination {
    let cluster = server::read_members(dir).unwrap_or_else(|error| {
        diagnosis.damages.push(format!("{error}; a start goes by its flags, and writes it anew"));
        None
    });
    let outlook = outlook(&diagnosis, cluster.map(|cluster| cluster.is_alone()));
    Examination { damages: diagnosis.damages, outlook }
}

/// Says what a start does. Without a list of members it is not known whether this one `is_alone`.
fn outlook(diagnosis: &Diagnosis, is_alone: Option<bool>) -> String {
    let Diagnosis { damages, starts_after, has, held, needs_others, refusal } = diagnosis;
    let recovers = match LostEntries::between(has.index, held.index) {
        Some(lost) => format!("`raft-kv recover` keeps all up to entry {has}, and loses {lost}"),
        None => format!("`raft-kv recover` keeps all up to entry {has}"),
    };
    match (needs_others, is_alone) {
        _ if refusal.is_some() => {
            format!("a start is refused. The log can be read up to entry {has}")
        }
        (true, Some(true)) => format!(
            "a start is refused: there is no other member to get it from. Put the directory back from a copy; \
             without one, {recovers}"
        ),
        (true, None) => format!(
            "a start goes on after entry {starts_after}, and needs what followed from the other members. Whether there \
             are any only its flags say, for it has no list of members. It has all up to entry {has}"
        ),
        (true, Some(false)) => format!(
            "a start goes on after entry {starts_after}, and gets what followed from the other members: nothing is \
             lost. Until then it takes no part in elections; while the others cannot elect a leader it waits, and the \
             damaged files stay. If they are gone for good, {recovers}"
        ),
        _ if damages.is_empty() => {
            format!("nothing is damaged: a start goes on after entry {held}")
        }
        _ => format!(
            "a start does without what is damaged, and lacks nothing: it goes on after entry {held}"
        ),
    }
}

fn fail(why: impl std::fmt::Display) -> ExitCode {
    cli::print_error(format_args!("raft-kv doctor: {why}"));
    ExitCode::FAILURE
}
