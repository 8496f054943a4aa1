//! Repair of a corrupt disk from memory: when to write a checkpoint that needs no corrupt file.
//!
//! The member first ends the current log segment. A checkpoint at or after the last entry of that
//! segment makes all older segments unnecessary, and so completes the repair. That entry may not
//! commit until a peer has received the corrupt data, so after a timeout the member also writes an
//! earlier checkpoint, which the peer can fetch.

use crate::checkpoint::files::names::data_file_in;
use raft::Index;
use std::collections::{BTreeMap, BTreeSet};

/// The repair in progress, if any.
#[derive(Debug, Default)]
pub(super) struct Repair {
    /// The corruption and its place, as one line for the log.
    damage: String,
    stage: Stage,
    /// The data files in which corruption was reported: the digest, and the line.
    files: BTreeMap<u64, String>,
    /// The files that the last attempt has covered.
    attempted: BTreeSet<u64>,
    /// Whether corruption was reported elsewhere than in a data file, so that the log must go.
    suspects_log: bool,
}

/// `last` is the last entry of the segment that was ended. All times are ticks.
#[derive(Clone, Copy, Debug, Default)]
enum Stage {
    /// No corruption is known.
    #[default]
    Idle,
    /// Corruption was reported in this round, and the segment is not yet ended.
    Reported { timeout: u64 },
    /// Waits until `last` is applied, or until `timeout`. `written` is the index of a checkpoint
    /// that came too early to complete the repair; it is not written twice.
    Waiting { last: Index, timeout: u64, written: Option<Index> },
    /// The checkpoint is being written, or failed. The disk may be full, so a retry is delayed.
    Attempted { last: Index, retry_at: u64 },
}

impl Repair {
    /// Starts a repair, unless the one in progress has yet to write its checkpoint and therefore
    /// covers this corruption too.
    pub(super) fn report(&mut self, damage: String, timeout: u64) {
        if self.damage.is_empty() {
            self.damage.clone_from(&damage);
        }
        self.suspects_log |= data_file_in(&damage).is_none();
        self.files.extend(data_file_in(&damage).map(|file| (file, damage.clone())));
        if matches!(self.stage, Stage::Idle | Stage::Waiting { written: Some(_), .. }) {
            (self.damage, self.stage) = (damage, Stage::Reported { timeout });
        }
    }

    /// Starts a repair without new corruption, if none is in progress and it `is_wanted`.
    pub(super) fn begin_if(&mut self, timeout: u64, is_wanted: impl FnOnce() -> bool) {
        if matches!(self.stage, Stage::Idle) && is_wanted() {
            self.damage.clear();
            self.stage = Stage::Reported { timeout };
        }
    }

    /// Returns whether the segment must be ended now, after the entry `last`.
    pub(super) fn end_segment(&mut self, last: Index) -> bool {
        let Stage::Reported { timeout } = self.stage else { return false };
        self.stage = Stage::Waiting { last, timeout, written: None };
        true
    }

    /// Returns whether a checkpoint of the `applied` state should be written now. `log_end` is the
    /// last entry of the log, and `has_queued` whether ordinary checkpoints are queued.
    pub(super) fn is_due(
        &self,
        now: u64,
        applied: Index,
        log_end: Index,
        has_queued: bool,
    ) -> bool {
        match self.stage {
            Stage::Idle | Stage::Reported { .. } => false,
            Stage::Waiting { last, timeout, written } => {
                let completes = last.min(log_end) <= applied && !has_queued;
                completes || timeout <= now && written != Some(applied)
            }
            Stage::Attempted { retry_at, .. } => retry_at <= now,
        }
    }

    /// Returns whether the repair should wait, because it would discard entries after `archived`.
    pub(super) fn waits_for_archive(&self, now: u64, archived: Index) -> bool {
        matches!(self.stage, Stage::Waiting { last, timeout, .. }
            if self.suspects_log && archived < last && now < timeout)
    }

    /// Returns the entry up to which the log must be discarded, if the log is suspected.
    pub(super) fn suspected_end(&self) -> Option<Index> {
        let (Stage::Waiting { last, .. } | Stage::Attempted { last, .. }) = self.stage else {
            return None;
        };
        self.suspects_log.then_some(last)
    }

    /// Returns whether the repair needs a checkpoint that it has not requested yet.
    pub(super) fn is_waiting(&self) -> bool {
        matches!(self.stage, Stage::Reported { .. } | Stage::Waiting { .. })
    }

    /// Notes that the checkpoint is requested, and returns the description of the corruption and
    /// the data files that have some.
    pub(super) fn attempt(&mut self, retry_at: u64) -> (String, BTreeSet<u64>) {
        if let Stage::Waiting { last, .. } | Stage::Attempted { last, .. } = self.stage {
            self.stage = Stage::Attempted { last, retry_at };
        }
        self.attempted = self.files.keys().copied().collect();
        (self.damage.clone(), self.attempted.clone())
    }

    /// Notes that the checkpoint after the entry `at` is on disk. Returns corruption that was reported
    /// too late for it.
    pub(super) fn on_written(&mut self, at: Index, log_end: Index) -> Option<String> {
        self.stage = match self.stage {
            Stage::Waiting { last, timeout, .. } | Stage::Attempted { last, retry_at: timeout }
                if at < last.min(log_end) =>
            {
                Stage::Waiting { last, timeout, written: Some(at) }
            }
            _ => Stage::Idle,
        };
        self.suspects_log &= !matches!(self.stage, Stage::Idle);
        self.files.retain(|file, _| !self.attempted.contains(file));
        self.files.values().next().cloned()
    }

    pub(super) fn assert_invariants(&self) {
        assert!(
            !matches!(self.stage, Stage::Reported { .. }),
            "a repair ends the segment in the round of its report"
        );
        assert!(
            !(self.suspects_log && matches!(self.stage, Stage::Idle)),
            "a suspected log is being repaired"
        );
    }
}
