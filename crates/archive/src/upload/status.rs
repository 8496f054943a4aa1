//! The state of the backup at a member, and the one judgement of its health.

use crate::catalog::{Bound, Gap};
use raft::Index;
use std::collections::BTreeMap;
use std::time::Duration;
use store::Revision;
use tokio::time::Instant;

/// The time by which uploads may exceed their interval before the backup counts as failing.
const DELAY_MAX: Duration = Duration::from_secs(60);

/// The state of the backup at a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UploadStatus {
    /// Whether the member uploads. Otherwise only `errors` has a meaning.
    pub is_leader: bool,
    /// The name of the history; empty until it is known.
    pub history: String,
    /// The last entry in the archive.
    pub index: Index,
    /// The newest revision that is known to be restorable.
    pub revision: Revision,
    /// Whether a base with all its objects, and the entries after it, lead up to `index`.
    pub is_restorable: bool,
    /// Whether that is not so because of a gap or a lost object.
    pub is_broken: bool,
    /// The last moment at which the member's whole state could be restored; at first, the election.
    pub complete_at: Option<Instant>,
    /// The oldest state that can be restored.
    pub oldest: Option<Bound>,
    /// The gaps after it, oldest first.
    pub gaps: Vec<Gap>,
    /// Whether the states before it are lost, or are in another history.
    pub lacks_beginning: bool,
    /// The Unix time at which this leader last read the newest state's objects and found them intact.
    pub verified_second: Option<u64>,
    /// The last full base that an operator asked for.
    pub full_base: Option<Bound>,
    /// The uploaded and the total bytes of the current or last base.
    pub base_bytes: (u64, u64),
    /// The error of each task whose last attempt failed.
    pub errors: BTreeMap<Task, String>,
    /// Whether the error of [`Task::Cleanup`] is that objects cannot be removed.
    pub is_removal_refused: bool,
}

/// A part of a member's work that can fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Task {
    /// Finding the end of the history, and uploading entries.
    Entries,
    /// Uploading a base.
    Bases,
    /// Listing the restorable ranges, and checking that the objects of the newest base exist.
    Survey,
    /// Reading objects back.
    Scrub,
    /// Checking that this member could continue the leader's history.
    Standby,
    /// Merging and removing objects. A failure costs only space.
    Cleanup,
}

/// The verdict on the backup at a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Health {
    /// Another member uploads.
    Standby,
    /// The leader has no base yet, or has not checked it.
    Starting,
    /// The newest state can be restored.
    Running,
    /// The reason why it cannot, or could not if this member led.
    Failing(String),
}

impl UploadStatus {
    /// Judges the backup, given the time between two uploads.
    pub fn health(&self, interval: Duration) -> Health {
        let delay = self.complete_at.map(|at| at.elapsed()).unwrap_or_default();
        if let Some((_, error)) = self.errors.iter().find(|(task, _)| **task != Task::Cleanup) {
            Health::Failing(error.clone())
        } else if !self.is_leader {
            Health::Standby
        } else if self.is_broken {
            Health::Failing(
                "the archive lacks a part of the newest state; the leader is uploading it"
                    .to_owned(),
            )
        } else if !self.is_restorable {
            Health::Starting
        } else if delay > interval + DELAY_MAX {
            Health::Failing(format!(
                "uploads are {} s behind; check the speed of the archive and of the leader's disk",
                delay.as_secs()
            ))
        } else {
            Health::Running
        }
    }
}
