//! Checks that a plan fits into the quota, and says how to make space without losing the keys.
//!
//! Deleted values count against the quota until a compaction, so undeleting needs their size again.
//! A compaction may discard the only copy of these keys, and of other deleted ones.

use proto::backup::State;
use raft_kv_client::Client;

use super::plan::Plan;
use crate::bulk::{Space, needed_bytes};
use crate::failure::Failure;
use crate::past_keys::backup_in_overview;
use crate::session::Session;
use crate::stdio::print_error;

/// Fails if the writes of the plan would be refused for lack of space.
pub(super) fn check(space: &Space, plan: &Plan) -> Result<(), Failure> {
    let Some(cause) = space.shortage(bytes_of(plan)) else { return Ok(()) };
    Err(failure(space, &format!("{cause}; nothing was changed"), plan))
}

/// Warns if the writes make the leader discard history that no archive has. Returns whether they do.
pub(super) async fn warn_of_lost_history(
    session: &Session,
    client: &Client,
    space: &Space,
    plan: &Plan,
) -> bool {
    let is_running = |it: proto::backup::StatusResponse| it.state() == State::Running;
    if !space.discards_history(bytes_of(plan))
        || backup_in_overview(session, client).await.is_some_and(is_running)
    {
        return false;
    }
    print_error(format_args!(
        "Warning: these writes take the store past nine tenths of its quota, so the leader will \
         discard the oldest history, and no archive has it. Other deleted keys are then gone, and an \
         interrupted run cannot be repeated. To keep a copy, first run `raft-kv snapshot save \
         undelete-{}.db`.",
        plan.revision
    ));
    true
}

/// Returns an error with the steps after which the plan fits.
pub(super) fn failure(space: &Space, cause: &str, plan: &Plan) -> Failure {
    let (revision, quota) = (plan.revision, space.sufficient_quota(bytes_of(plan)));
    let (first, flags) = match plan.is_from_archive {
        true => ("The archive keeps these keys. To make space for them:".to_owned(), ""),
        false => (
            format!(
                "The history at revision {revision} may be the only copy of these keys. Any \
                 compaction can discard it, and the leader compacts a nearly full store.\n\
                 - Keep a copy of the history now: raft-kv snapshot save undelete-{revision}.db"
            ),
            " and --auto-compaction-retention=0",
        ),
    };
    Failure::error(format!(
        "{cause}.\n{first}\n\
         - Restart the members one at a time with --quota-backend-bytes={quota}{flags}. They \
         need the disk space for a store of that size, and a memory limit of 2.3 times its keys and \
         its values below 512 bytes, plus 32 MiB.\n\
         - Run this command again with --at {revision}.\n\
         - Once the keys are back, compact. Return to the old flags if the store then fits."
    ))
}

fn bytes_of(plan: &Plan) -> i64 {
    // A deleted key stays in the index until its history is compacted.
    needed_bytes(&plan.writes, !plan.is_from_archive)
}
