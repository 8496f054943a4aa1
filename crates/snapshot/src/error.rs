//! The reasons why a snapshot cannot be read.

use std::{fmt, io};

/// The reason why a snapshot cannot be read. The text includes the action to take.
#[derive(Debug)]
pub enum Error {
    /// The file cannot be opened or read.
    Io(io::Error),
    /// The path names a directory, a pipe or a device.
    NotAFile,
    /// Another process has locked the file for writing.
    InUse,
    /// The file is not a bbolt database with etcd's buckets.
    NotASnapshot,
    /// The file is shorter than its header says.
    Truncated {
        /// The length of the file, in bytes.
        len: u64,
        /// The length of the database, in bytes.
        expected: u64,
    },
    /// The file does not end with a SHA-256.
    HashMissing,
    /// The file's SHA-256 is not that of its contents.
    HashMismatch,
    /// A page or a record is invalid; the text describes it without keys or values.
    Corrupt(String),
    /// A newer etcd has written the file, with this storage version.
    TooNew(String),
}

impl Error {
    pub(crate) fn corrupt(what: impl fmt::Display) -> Error {
        Error::Corrupt(what.to_string())
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Error {
        Error::Io(error)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const ACTION: &str = "copy it again, or use another snapshot";
        match self {
            Error::Io(error) => error.fmt(f),
            Error::NotAFile => f.write_str(
                "it is not a regular file; name a saved snapshot, or member/snap/db in the data \
                 directory of a stopped etcd",
            ),
            Error::InUse => f.write_str(
                "the file is locked by another process; stop the etcd that uses it, or run \
                 `raft-kv snapshot save` against that etcd",
            ),
            Error::NotASnapshot => f.write_str(
                "the file is not a snapshot; name one that `snapshot save` has written, and \
                 decompress it first if it is compressed",
            ),
            Error::Truncated { len, expected } => {
                write!(f, "the file is truncated to {len} of {expected} bytes; {ACTION}")
            }
            Error::HashMissing => write!(
                f,
                "the file does not end with a SHA-256; add --skip-hash-check if it is etcd's \
                 member/snap/db, otherwise {ACTION}"
            ),
            Error::HashMismatch => {
                write!(f, "the file is corrupt: its SHA-256 does not match; {ACTION}")
            }
            Error::Corrupt(what) => write!(f, "the file is corrupt: {what}; {ACTION}"),
            Error::TooNew(version) => write!(
                f,
                "the file has etcd's storage version {version:?}, and only versions up to 3.7 are \
                 known; upgrade Raft-KV, or downgrade etcd and save a new snapshot"
            ),
        }
    }
}

impl std::error::Error for Error {}

/// The reason why etcd's data directory cannot be taken over. The text includes the action to take.
#[derive(Debug)]
pub enum TakeoverError {
    /// The log cannot be read.
    Io(io::Error),
    /// A record of the log is invalid, or a segment is missing between two others.
    CorruptLog,
    /// The log does not reach back to the database's last entry.
    LogTooShort,
    /// The log has a change that the database may lack.
    Lagging,
    /// The cluster has this many members.
    SeveralMembers(usize),
    /// etcd has the alarm `CORRUPT`.
    Alarm,
}

impl From<io::Error> for TakeoverError {
    fn from(error: io::Error) -> TakeoverError {
        TakeoverError::Io(error)
    }
}

impl fmt::Display for TakeoverError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const STOP_CLEANLY: &str = "Start etcd again, put any key, stop etcd with SIGTERM (as \
                                    `docker stop` does), wait until it has exited, and retry";
        match self {
            TakeoverError::Io(error) => write!(f, "cannot read etcd's log: {error}"),
            TakeoverError::CorruptLog => f.write_str(
                "etcd's log is corrupt. If etcd still starts, move the data with a snapshot; \
                 otherwise see \"If etcd no longer starts\" in docs/coming-from-etcd.md",
            ),
            TakeoverError::LogTooShort => write!(
                f,
                "etcd's log does not reach back to its database's last entry, so writes may be \
                 missing. {STOP_CLEANLY}"
            ),
            TakeoverError::Lagging => write!(
                f,
                "etcd's log has writes that its database may lack, as after a crash. {STOP_CLEANLY}"
            ),
            TakeoverError::SeveralMembers(count) => write!(
                f,
                "etcd's cluster has {count} members, and only a sole member can be taken over. Move \
                 the data while etcd runs, or with a snapshot: see \
                 docs/coming-from-etcd.md#moving-data"
            ),
            TakeoverError::Alarm => f.write_str(
                "etcd has the alarm CORRUPT: its data is corrupt, or a live move has fenced it. \
                 If the data is right, start etcd and run `etcdctl alarm disarm`",
            ),
        }
    }
}

impl std::error::Error for TakeoverError {}
