//! `planted`: plants known bugs one at a time, and verifies that each one is caught.
//!
//! `tools/sim/planted` holds one patch for each safety or liveness rule; [`bugs`] describes their
//! format. Each patch is applied to a copy of the last commit, so the checkout is never modified.
//! The copy (`tree`), its build and the output of every check (`logs`) are in `target/planted`.

#![allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "runs other programs with a time limit"
)]

mod bugs;
mod process;
mod verdict;
mod working_copy;

use crate::bugs::Bug;
use crate::process::succeed;
use crate::verdict::{Row, Verdict, table};
use crate::working_copy::WorkingCopy;
use clap::Parser;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Instant;

/// Plants known bugs in a copy of the last commit, and fails unless each one is caught.
#[derive(Parser)]
struct Arguments {
    /// Bugs to plant, by a prefix or part of their name [default: all].
    names: Vec<String>,
    /// Maximum number of simulator runs for each bug, starting at seed 1.
    #[arg(long, default_value_t = 2000)]
    runs: u64,
    /// Only check that the patches apply to the checkout.
    #[arg(long)]
    check: bool,
    /// Only check that the crate of each patch still compiles, without running anything.
    #[arg(long, conflicts_with = "check")]
    type_check: bool,
}

/// A result whose error is a message for the user.
type Result<T> = std::result::Result<T, String>;

fn main() -> ExitCode {
    match run(&Arguments::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(why) => {
            eprintln!("{why}");
            ExitCode::from(2)
        }
    }
}

fn run(arguments: &Arguments) -> Result<bool> {
    let root = root()?;
    let bugs = bugs::chosen(&root, &arguments.names)?;
    if arguments.check {
        Ok(all_apply(&root, &bugs))
    } else if arguments.type_check {
        all_compile(&root, &bugs)
    } else {
        all_caught(&root, &bugs, arguments)
    }
}

fn all_apply(root: &Path, bugs: &[Bug]) -> bool {
    let mut applying = 0;
    for bug in bugs {
        let mut git = Command::new("git");
        match succeed(git.current_dir(root).args(["apply", "--check"]).arg(&bug.patch)) {
            Ok(()) => applying += 1,
            Err(why) => eprintln!("{} does not apply: {why}", bug.name),
        }
    }
    println!("{applying} of {} patches apply", bugs.len());
    applying == bugs.len()
}

fn all_compile(root: &Path, bugs: &[Bug]) -> Result<bool> {
    let working_copy = WorkingCopy::prepare(root)?;
    let mut compiling = 0;
    for bug in bugs {
        match working_copy.type_check(bug)? {
            Ok(()) => compiling += 1,
            Err(why) => eprintln!("{} is broken: {why}", bug.name),
        }
    }
    println!("{compiling} of {} patches compile", bugs.len());
    Ok(compiling == bugs.len())
}

fn all_caught(root: &Path, bugs: &[Bug], arguments: &Arguments) -> Result<bool> {
    let start = Instant::now();
    let working_copy = WorkingCopy::prepare(root)?;
    eprintln!("building and checking the unpatched sources");
    working_copy.check_unpatched(bugs)?;
    let mut rows = Vec::new();
    for (number, bug) in bugs.iter().enumerate() {
        let start = Instant::now();
        let verdict = working_copy.examine(bug, arguments.runs)?;
        let row = Row { bug: bug.name.clone(), verdict, elapsed: start.elapsed() };
        eprintln!("{}/{} {row}", number + 1, bugs.len());
        rows.push(row);
    }
    let caught = rows.iter().filter(|row| matches!(row.verdict, Verdict::Caught(_))).count();
    println!("{}", table(&rows));
    println!("{caught} of {} bugs caught in {} s", bugs.len(), start.elapsed().as_secs());
    Ok(caught == bugs.len())
}

/// Returns the root of the workspace.
fn root() -> Result<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    root.canonicalize().map_err(|error| format!("{}: {error}", root.display()))
}
