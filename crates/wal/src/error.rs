//! Why a log cannot be created or opened.

use std::fmt;
use std::io;

/// Reason why a log cannot be created or opened. Nothing was changed, apart from what a crash while
/// opening may leave: copies of META made equal, a torn tail cleared.
///
/// `Display` is one line: what is wrong, where, and what to do.
#[derive(Debug)]
pub enum WalError {
    /// The disk refused an operation.
    Io {
        /// The operation, with the name of the file.
        what: String,
        /// The system's answer.
        source: io::Error,
    },
    /// Another process holds the directory's lock.
    Locked,
    /// The directory to create a log in holds one already.
    Exists,
    /// There is no log in the directory.
    Missing,
    /// A newer release wrote this file.
    Version {
        /// The file.
        file: String,
        /// The version of its format.
        version: u32,
        /// The newest version that this release reads.
        known: u32,
    },
    /// [`Options::check_entry`](crate::Options::check_entry) has refused an entry.
    Refused {
        /// The entry's index.
        index: u64,
        /// The cause and the action.
        why: String,
    },
    /// No copy of META can be read, or those that can contradict each other: term, vote and
    /// identity are unknown.
    MetaLost {
        /// The state of the copies.
        detail: String,
    },
    /// A file of another log, or of another place in this one.
    Foreign {
        /// The file.
        file: String,
        /// The format that the file names.
        detail: String,
    },
    /// A segment that must exist does not.
    SegmentMissing {
        /// The file's name.
        file: String,
        /// The last index of the log before the gap.
        after: u64,
    },
    /// A batch that had been acknowledged, or may have been, can no longer be read.
    Damaged {
        /// The file.
        file: String,
        /// Offset in the file, in bytes.
        offset: u64,
        /// First index affected.
        first: u64,
        /// Last index affected, if any intact copy of the ids says so.
        last: Option<u64>,
        /// Whether it is certain that the batch had been synced. If not, the damage may also be
        /// a last write cut short by a power failure on a disk that tears sectors.
        synced: bool,
        /// Description of the damage.
        detail: String,
    },
    /// The log ends before a batch that META knows to have been synced.
    TailLost {
        /// The file the log ends in.
        file: String,
        /// Offset in the file, in bytes.
        offset: u64,
        /// The last index found.
        last: u64,
        /// The last index META knows of.
        expected: u64,
    },
}

/// Advice about a log that nobody can repair.
const REPLACE: &str = "nothing was changed; keep this directory, and start the member with an \
                       empty --data-dir and --join";

impl WalError {
    /// Returns whether entries of the log cannot be read any more, while its META can: who gets the entries
    /// elsewhere may begin the log anew ([`Wal::start_over`](crate::Wal::start_over)).
    pub fn is_damage(&self) -> bool {
        matches!(
            self,
            WalError::SegmentMissing { .. } | WalError::Damaged { .. } | WalError::TailLost { .. }
        )
    }
}

impl fmt::Display for WalError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            WalError::Io { what, source } => write!(f, "{what}: {source}"),
            WalError::Refused { index, why } => write!(f, "log entry {index}: {why}"),
            WalError::Locked => write!(
                f,
                "the data directory is locked by another process (file LOCK); stop that process \
                 or choose another directory"
            ),
            WalError::Exists => write!(
                f,
                "the data directory already holds a log; open it, or choose an empty directory"
            ),
            WalError::Missing => write!(f, "the data directory holds no log; check the path"),
            WalError::Version { file, version, known } => write!(
                f,
                "{file} has format version {version}, but this release reads versions up to \
                 {known}; start the newer release that wrote it"
            ),
            WalError::MetaLost { detail } => write!(
                f,
                "cannot read META.0 to META.3: {detail}; without its term and vote this member \
                 could vote twice; {REPLACE}"
            ),
            WalError::Foreign { file, detail } => write!(
                f,
                "{file} {detail}; files were renamed or copied into this data directory; restore \
                 the original files under their original names"
            ),
            WalError::SegmentMissing { file, after } => {
                write!(
                    f,
                    "{file} is missing; entries after index {after} are lost on this \
                     disk"
                )
            }
            WalError::Damaged { file, offset, first, last, synced, detail } => {
                let what = if *synced {
                    "a synced batch is corrupt"
                } else {
                    "the last batch is corrupt and may have been acknowledged"
                };
                write!(f, "{file} at offset {offset}, index {first}")?;
                match last {
                    Some(last) if last > first => write!(f, " to {last}")?,
                    Some(_) => {}
                    None => write!(f, " and after")?,
                }
                write!(f, ": {what} ({detail})")
            }
            WalError::TailLost { file, offset, last, expected } => write!(
                f,
                "{file} at offset {offset}: the log ends at index {last}, but had been synced up \
                 to index {expected}: the disk lost a synced write"
            ),
        }
    }
}

impl std::error::Error for WalError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            WalError::Io { source, .. } => Some(source),
            _ => None,
        }
    }
}

/// Returns whether the error of a read says that the file is bad, and should be replaced.
///
/// Devices and file systems report that with many codes, such as EIO, ENODATA, EBADMSG and EUCLEAN.
/// So every error of the system counts, except those that describe the process or the whole volume.
pub fn is_damage(error: &io::Error) -> bool {
    use rustix::io::Errno;
    const OTHER: [Errno; 10] = [
        Errno::NOENT,
        Errno::INTR,
        Errno::AGAIN,
        Errno::MFILE,
        Errno::NFILE,
        Errno::NOMEM,
        Errno::NOBUFS,
        Errno::NOSPC,
        Errno::DQUOT,
        Errno::ROFS,
    ];
    error.kind() == io::ErrorKind::InvalidData
        || is_inaccessible(error)
        || Errno::from_io_error(error).is_some_and(|errno| !OTHER.contains(&errno))
}

/// Returns whether a file hangs or may not be read, so that its bytes may well be intact.
pub fn is_inaccessible(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::TimedOut | io::ErrorKind::PermissionDenied)
}

/// Returns whether an error says that the file system, or the user's share of it, is full.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Adds the operation to an error of the disk.
pub(crate) fn io_context<T>(
    what: impl FnOnce() -> String,
    result: io::Result<T>,
) -> Result<T, WalError> {
    result.map_err(|source| WalError::Io { what: what(), source })
}
