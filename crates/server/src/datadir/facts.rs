//! Everything that a start needs to know of its data directory, read once and under the lock.

use crate::base::cluster::Cluster;
use crate::datadir::exclusion;
use crate::datadir::foreign_files::{self, Foreign};
use crate::datadir::layout::DataDir;
use crate::datadir::rebuild::{Rebuilt, rebuild};
use crate::datadir::text_files::{FORCED, RESTORED, read_members};
use replica::{Exclusion, Member};
use std::io;
use wal::{FileDisk, LockedDisk};

/// The contents of a data directory.
#[derive(Clone)]
pub enum DirectoryFacts {
    /// No data of a member or of another store. There may be unrelated files.
    Empty,
    /// No log, but files that prevent a first start.
    Foreign(Foreign),
    /// A member's log.
    Log(Box<LogFacts>),
}

/// The facts about a directory with a log.
#[derive(Clone)]
pub struct LogFacts {
    pub members: StoredMembers,
    /// The reason and the message, if the cluster has excluded this log.
    pub exclusion: Option<(Exclusion, String)>,
    /// The event since which every start has had `--force-new-cluster`.
    pub forced_since: Option<ForcedSince>,
}

/// An event after which `--force-new-cluster` may have been forgotten in the flags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForcedSince {
    /// The flag has acted, or an earlier release has restored the directory.
    EarlierStart,
    /// The directory was restored as one of several members.
    Restore,
}

/// The cluster that a directory describes. `fault` says what is wrong with the file `MEMBERS`.
#[derive(Clone)]
pub enum StoredMembers {
    /// From `MEMBERS`.
    Intact(Cluster),
    /// From the checkpoint and the log.
    Rebuilt { fault: String, rebuilt: Rebuilt },
    /// The checkpoint or the log cannot be read either.
    Unreadable { fault: String, error: String },
}

impl DirectoryFacts {
    /// Reads a directory without a log. It is not locked, because it may be another program's.
    ///
    /// # Errors
    /// When it cannot be read.
    pub fn without_log(dir: &DataDir) -> io::Result<DirectoryFacts> {
        Ok(foreign_files::find(dir)?.map_or(DirectoryFacts::Empty, DirectoryFacts::Foreign))
    }

    /// Reads a directory with a log. The founders `from_flags` help to rebuild a lost `MEMBERS`.
    pub fn with_log(
        dir: &DataDir,
        locked: &LockedDisk<FileDisk>,
        from_flags: &[Member],
    ) -> DirectoryFacts {
        let path = locked.disk().path();
        let rebuilt = |fault| match rebuild(path, from_flags) {
            Ok(rebuilt) => StoredMembers::Rebuilt { fault, rebuilt },
            Err(error) => StoredMembers::Unreadable { fault, error: error.to_string() },
        };
        let members = match read_members(path) {
            Ok(Some(cluster)) => StoredMembers::Intact(cluster),
            Ok(None) => rebuilt("MEMBERS is missing".to_owned()),
            Err(error) => rebuilt(error.to_string()),
        };
        let forced_since = match std::fs::read(path.join(FORCED)) {
            Ok(text) if text == RESTORED.as_bytes() => Some(ForcedSince::Restore),
            _ => path.join(FORCED).exists().then_some(ForcedSince::EarlierStart),
        };
        DirectoryFacts::Log(Box::new(LogFacts {
            members,
            exclusion: exclusion::read(dir),
            forced_since,
        }))
    }
}
