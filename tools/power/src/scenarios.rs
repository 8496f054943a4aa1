//! The table of scenarios. Each runs once on new disks, and returns the check for its cuts.

mod clusters;
mod commands;
mod sole;

use crate::shell::Result;
use crate::site::Site;

/// Runs on the disks that a cut has left.
pub type Check = Box<dyn Fn(&Site<'_>) -> Result>;

pub struct Scenario {
    pub name: &'static str,
    pub disks: usize,
    pub mebibytes: u64,
    /// The cuts of one recording.
    pub cuts: usize,
    /// Returns `None` if there is nothing to cut afterwards.
    pub record: fn(&mut Site<'_>) -> Result<Option<Check>>,
}

/// The size of most disks. XFS needs 300 MiB.
const SMALL: u64 = 320;
/// A disk on which segments have their full length.
const LARGE: u64 = 1280;

pub const SCENARIOS: [Scenario; 16] = [
    row("first-start", (1, SMALL), 40, sole::first_start),
    row("batches", (1, LARGE), 40, sole::batches),
    row("checkpoints", (1, SMALL), 40, sole::checkpoints),
    row("segment-reuse", (1, LARGE), 20, sole::segment_reuse),
    row("full-disk", (1, SMALL), 20, sole::full_disk),
    row("archive", (2, SMALL), 15, sole::archive),
    row("join", (2, SMALL), 12, clusters::join),
    row("one-of-three", (3, SMALL), 0, clusters::one_of_three),
    row("all-three", (3, SMALL), 15, clusters::all_three),
    row("recover", (1, SMALL), 12, clusters::recover),
    row("force-new-cluster", (1, SMALL), 12, clusters::force_new_cluster),
    row("snapshot-restore", (1, SMALL), 15, commands::snapshot_restore),
    row("backup-restore", (1, SMALL), 15, commands::backup_restore),
    row("files", (1, SMALL), 30, commands::files),
    row("setup", (1, SMALL), 8, commands::setup),
    row("renewal", (1, SMALL), 25, commands::renewal),
];

const fn row(
    name: &'static str,
    (disks, mebibytes): (usize, u64),
    cuts: usize,
    record: fn(&mut Site<'_>) -> Result<Option<Check>>,
) -> Scenario {
    Scenario { name, disks, mebibytes, cuts, record }
}

fn check(check: impl Fn(&Site<'_>) -> Result + 'static) -> Result<Option<Check>> {
    Ok(Some(Box::new(check)))
}
