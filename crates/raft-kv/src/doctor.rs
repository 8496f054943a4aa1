//! Says what a start would repair in a member's data directory, and what it would lack.

use crate::directory_state::{CHANGED, DirectoryState};
use replica::{Diagnosis, diagnose};
use std::fmt::Write as _;
use std::path::PathBuf;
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
    let found = diagnose(&disk);
    let has_changed = before != DirectoryState::of(&options.data_dir);
    match found {
        Ok(diagnosis) => {
            let _ = cli::print(text(&diagnosis).as_bytes());
            if has_changed && !diagnosis.damages.is_empty() {
                return fail(format_args!("{dir}: {CHANGED}"));
            }
            ExitCode::from(u8::from(!diagnosis.damages.is_empty()))
        }
        Err(error) if has_changed => fail(format_args!("{dir}: {error}; {CHANGED}")),
        Err(error) => fail(format_args!("{dir}: the member cannot start: {error}")),
    }
}

fn text(Diagnosis { damages, starts_after, held, needs_others, .. }: &Diagnosis) -> String {
    let mut text = String::new();
    for damage in damages {
        let _ = writeln!(text, "DAMAGED {damage}");
    }
    let _ = if *needs_others {
        writeln!(
            text,
            "a start goes on after entry {starts_after}, and gets what followed, up to {held}, from the other \
             members, if there are any; until then it takes no part in elections. If a majority of the others cannot elect a \
             leader, it waits, and the damaged files stay"
        )
    } else if damages.is_empty() {
        writeln!(text, "nothing is damaged: a start goes on after entry {held}")
    } else {
        writeln!(
            text,
            "a start does without what is damaged, and lacks nothing: it goes on after entry {held}"
        )
    };
    text
}

fn fail(why: impl std::fmt::Display) -> ExitCode {
    cli::print_error(format_args!("raft-kv doctor: {why}"));
    ExitCode::FAILURE
}
