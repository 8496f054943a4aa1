//! Disks that a machine had, and has again.

use crate::node::expected_log::{ExpectedLog, Write};
use raft::Incarnation;
use std::collections::BTreeMap;
use wal::MemoryDisk;

/// A disk as it once was.
pub struct DiskCopy {
    pub(crate) disk: MemoryDisk,
    pub(crate) expected_log: ExpectedLog,
    /// The incarnation of the log on it.
    pub(crate) incarnation: Incarnation,
}

/// The disk that a machine had before it got another one, and what is known of it.
pub struct LostDisk {
    pub(crate) disk: MemoryDisk,
    pub(crate) expected_log: ExpectedLog,
    pub(crate) interrupted: Vec<Write>,
    pub(crate) tainted: BTreeMap<String, Option<usize>>,
    pub(crate) scarred: bool,
}
