//! Asks the user before keys are written, or a cluster is promoted.

use std::io::{IsTerminal as _, stdin};

use super::count;
use crate::failure::Failure;
use crate::stdio::print_prompt;

/// Fails if [`confirm`] could not ask, so that a command fails before its slow steps.
pub(crate) fn require_terminal() -> Result<(), Failure> {
    if stdin().is_terminal() {
        return Ok(());
    }
    Err(Failure::arguments(
        "cannot ask for confirmation, because standard input is not a terminal; check the changes \
         with --dry-run, then add --yes",
    ))
}

/// Fails unless the user agrees.
pub(crate) fn confirm(keys: usize) -> Result<(), Failure> {
    ask(&format!("Write {}?", count(keys)))
}

/// Fails unless the user answers a question with yes.
pub(crate) fn ask(question: &str) -> Result<(), Failure> {
    print_prompt(&format!("{question} [y/N] "));
    let mut line = String::new();
    let agrees = stdin().read_line(&mut line).is_ok()
        && matches!(line.trim().to_lowercase().as_str(), "y" | "yes");
    if agrees { Ok(()) } else { Err(Failure::error("not confirmed; nothing was changed")) }
}
