//! The reasons why a running member cannot continue, and the way in which its threads report them.

use crate::base::urls::Url;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fmt, io};

/// The reason why a member has halted. One line when displayed.
#[derive(Debug)]
pub enum Exit {
    /// Reading or writing the log has failed.
    Disk(io::Error),
    /// The log needs a newer release.
    UnsupportedLog(replica::Unsupported),
    /// A peer's checkpoint needs a newer release.
    UnsupportedCheckpoint(io::Error),
    /// The store does not fit into memory. The text names the sizes.
    OutOfMemory(String),
    /// A peer's checkpoint fits into memory only without the obsolete store.
    ObsoleteStore,
    /// The data in memory is wrong. The text says how that was found.
    WrongData(String),
    /// The log no longer belongs to the cluster. The text says what to do.
    Excluded(String),
    /// The restore that made this member has made another cluster at this URL, which it joins.
    RestoredTwice(Url),
    /// The system provides no random bytes.
    NoTokenKey,
    /// The member has `--follow`, but its cluster has data of its own.
    CannotFollow,
    /// This corruption remains after a stop.
    Unrepaired(String),
}

impl Exit {
    /// Returns whether another start resolves it.
    pub fn wants_restart(&self) -> bool {
        match self {
            Exit::Disk(error) => is_corruption(error),
            exit => {
                matches!(exit, Exit::ObsoleteStore | Exit::WrongData(_) | Exit::RestoredTwice(_))
            }
        }
    }
}

fn is_unsupported(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|cause| cause.is::<replica::Unsupported>())
}

fn is_corruption(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidData && !is_unsupported(error)
}

impl fmt::Display for Exit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Exit::Disk(error) if is_unsupported(error) => write!(f, "cannot read the log: {error}"),
            Exit::Disk(error) if is_corruption(error) => write!(f, "the log is corrupt: {error}"),
            Exit::Disk(error) => write!(
                f,
                "exiting after a disk failure: {error}. Check the disk and its free space, then \
                 restart the member"
            ),
            Exit::UnsupportedLog(unsupported) => write!(f, "cannot apply the log: {unsupported}"),
            Exit::UnsupportedCheckpoint(error) => {
                write!(f, "cannot install the checkpoint of a peer: {error}")
            }
            Exit::ObsoleteStore => f.write_str(
                "received a checkpoint that does not fit into memory beside the obsolete store",
            ),
            Exit::OutOfMemory(text) | Exit::WrongData(text) | Exit::Excluded(text) => {
                f.write_str(text)
            }
            Exit::RestoredTwice(url) => write!(
                f,
                "another member was restored from the same data, at {url}; joining it"
            ),
            Exit::NoTokenKey => f.write_str("cannot generate a key for tokens"),
            Exit::CannotFollow => f.write_str(
                "cannot follow: this cluster already has data. Remove --follow, or start all members \
                 with empty data directories. A switchover needs only the other --follow-* flags",
            ),
            Exit::Unrepaired(damage) => write!(
                f,
                "stopped before the data directory was repaired: {damage}. Run `raft-kv doctor`"
            ),
        }
    }
}

/// Halts a member, and notifies its owner. A halted member acknowledges nothing to a client or a
/// peer, however long the owner takes to end it. Clones are handles of the same member.
#[derive(Clone)]
pub struct Halt {
    is_halted: Arc<AtomicBool>,
    on_exit: Arc<dyn Fn(Exit) + Send + Sync>,
}

impl Halt {
    /// Creates the handle of a member whose owner is notified through `on_exit`.
    pub fn new(on_exit: impl Fn(Exit) + Send + Sync + 'static) -> Halt {
        Halt { is_halted: Arc::default(), on_exit: Arc::new(on_exit) }
    }

    /// Halts the member. The owner is notified on this thread, because any other may hang.
    pub fn report(&self, exit: Exit) {
        self.is_halted.store(true, Ordering::SeqCst);
        (self.on_exit)(exit);
    }

    /// Returns whether an exit was reported.
    pub fn is_halted(&self) -> bool {
        self.is_halted.load(Ordering::SeqCst)
    }
}
