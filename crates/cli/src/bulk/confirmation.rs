//! Asks the user before keys are written, or a cluster is promoted.

use std::io::{IsTerminal as _, stdin};

use super::{Write, count};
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

/// Fails if `--prune` would cover all keys. A script with an unset variable passes such a prefix.
pub(crate) fn refuse_pruning_all(prefix: &[u8]) -> Result<(), Failure> {
    if prefix.iter().any(|byte| *byte != b'/') {
        return Ok(());
    }
    Err(Failure::arguments(format!(
        "--prune refuses the prefix {}, because it would delete the keys of all applications; name \
         a folder such as /shop/config/",
        go_values::quote(prefix)
    )))
}

/// Fails unless the user agrees to the writes, and to the consequence that ends the question.
pub(crate) fn confirm(writes: &[Write], consequence: &str) -> Result<(), Failure> {
    let deleted = writes.iter().filter(|write| write.value.is_none()).count();
    let deletions =
        if deleted > 0 { format!(" and delete {}", count(deleted)) } else { String::new() };
    ask(&format!("Write {}{deletions}{consequence}?", count(writes.len() - deleted)))
}

/// Fails unless the user answers a question with yes.
pub(crate) fn ask(question: &str) -> Result<(), Failure> {
    print_prompt(&format!("{question} [y/N] "));
    let mut line = String::new();
    let agrees = stdin().read_line(&mut line).is_ok()
        && matches!(line.trim().to_lowercase().as_str(), "y" | "yes");
    if agrees { Ok(()) } else { Err(Failure::error("not confirmed; nothing was changed")) }
}
