//! Checks that a plan fits into the quota, and says how to make space without losing the keys.
//!
//! Deleted values count against the quota until a compaction, so undeleting needs their size again.
//! Compaction is the usual response to NOSPACE, but here it may discard the only copy of the keys.

use raft_kv_client::{Client, Error};

use super::members::call_each;
use super::plan::Plan;
use super::writer::BATCH_KEYS_MAX;
use crate::failure::Failure;
use crate::session::Session;
use crate::table::size;

/// The bytes of `dbSize` beside keys and values, for each version and for each key.
const VERSION_OVERHEAD_BYTES: usize = 16;
const KEY_OVERHEAD_BYTES: usize = 20;
/// The bytes that must be free for each put of a request, beside its key and value.
const PUT_QUOTA_BYTES: usize = 256;

/// The space of a cluster, as far as its members report it.
pub(super) struct Space {
    used_bytes: i64,
    /// The smallest quota of any member. etcd before 3.6 does not report it.
    quota_bytes: Option<i64>,
    has_alarm: bool,
}

impl Space {
    pub(super) async fn read(session: &Session, client: &Client, cluster_id: u64) -> Space {
        let mut all = call_each(session, client, |it| async move { it.status().await }).await;
        all.retain(|status| status.header.is_some_and(|header| header.cluster_id == cluster_id));
        // A lagging member may not have applied a compaction, or the end of an alarm.
        let newest = all.iter().max_by_key(|status| status.raft_applied_index);
        Space {
            used_bytes: newest.map_or(0, |status| status.db_size_in_use),
            quota_bytes: all.iter().map(|it| it.db_size_quota).filter(|bytes| *bytes > 0).min(),
            has_alarm: newest.is_some_and(|it| it.errors.iter().any(|it| it.contains("NOSPACE"))),
        }
    }

    /// Fails if the writes of the plan would be refused for lack of space.
    pub(super) fn check(&self, plan: &Plan) -> Result<(), Failure> {
        let needed = needed_bytes(plan);
        let cause = match self.quota_bytes {
            Some(quota) if self.used_bytes.saturating_add(needed) >= quota => format!(
                "the keys need {}, but only {} of the quota of {} are free",
                size(needed),
                size(quota.saturating_sub(self.used_bytes)),
                size(quota)
            ),
            _ if self.has_alarm => "the alarm NOSPACE is active".to_owned(),
            _ => return Ok(()),
        };
        Err(self.failure(&format!("{cause}; nothing was changed"), plan))
    }

    /// Returns an error with the steps after which the plan fits.
    pub(super) fn failure(&self, cause: &str, plan: &Plan) -> Failure {
        let revision = plan.revision;
        let full = self.used_bytes.saturating_add(needed_bytes(plan));
        // The margin lets an alarm clear, and leaves space for other clients.
        let quota = (full.max(self.quota_bytes.unwrap_or(0)) / 4).saturating_mul(5);
        let (first, flags) = match plan.is_from_archive {
            true => (
                "The archive keeps these keys, so a compaction is safe for them. If it frees too \
                 little:"
                    .to_owned(),
                "",
            ),
            false => (
                format!(
                    "Do not compact yet: the history at revision {revision} may be the only copy \
                     of these keys.\n\
                     - Keep a copy of the history: raft-kv snapshot save undelete-{revision}.db"
                ),
                " and without automatic compaction",
            ),
        };
        Failure::error(format!(
            "{cause}.\n{first}\n\
             - Restart the members one at a time with --quota-backend-bytes={quota}{flags}. They \
             need the disk space for a store of that size, and a memory limit of 2.3 times that size \
             plus 32 MiB.\n\
             - If `raft-kv alarm list` still shows NOSPACE, run `raft-kv alarm disarm`.\n\
             - Run this command again with --at {revision}.\n\
             - Once the keys are back, compact. Return to the old flags if the store then fits."
        ))
    }
}

pub(super) fn is_exceeded(error: &Error) -> bool {
    error.message().ends_with("database space exceeded")
}

/// Returns the free quota that the writes of a plan need.
fn needed_bytes(plan: &Plan) -> i64 {
    let writes = &plan.writes;
    let stored = writes.iter().map(|write| {
        // A deleted key stays in the index until its history is compacted.
        let is_new = plan.is_from_archive && write.seen_revision == 0;
        let index = if is_new { KEY_OVERHEAD_BYTES } else { 0 };
        write.key.len() + write.value.len() + VERSION_OVERHEAD_BYTES + index
    });
    (stored.sum::<usize>() + PUT_QUOTA_BYTES * writes.len().min(BATCH_KEYS_MAX)) as i64
}
