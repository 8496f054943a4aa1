//! Open files: how many the system allows this process, and how many of them may be connections.
//!
//! A connection is an open file like any other, and a member that cannot open its next segment has to
//! end. So connections are counted, and beyond what the member itself may need none is kept.

use crate::base::limits::{
    CLIENT_CONNECTIONS_MIN, DESCRIPTOR_TABLE_LEN, HTTP_CONNECTIONS_MAX, REJECTED_CONNECTIONS_MAX,
    UNKNOWN_PEER_CONNECTIONS_MAX,
};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Files that are kept free for what the member opens while it serves: the next segment, checkpoints
/// and files of the log (at most two handles each), and all connections but those of clients.
const RESERVED_FILES: usize =
    48 + UNKNOWN_PEER_CONNECTIONS_MAX + HTTP_CONNECTIONS_MAX + REJECTED_CONNECTIONS_MAX;
/// Files of a thread that has a runtime: its poll, its waker, its share of the signals' pipe.
const FILES_PER_RUNTIME: usize = 4;
/// Runtimes beside those of the network threads: the main thread's, the node's, the signals'.
const OTHER_RUNTIMES: usize = 3;
/// Files of an open data directory: four copies of META, lock, directory, two segments.
const DATA_FILES: usize = 36;
/// `OPEN_MAX` of Apple systems.
const APPLE_OPEN_MAX: u64 = 10_240;

/// Raises the limit of open files as far as the system lets this process.
pub fn raise_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    // macOS reports no hard limit, but may reject a soft limit above `OPEN_MAX`.
    let wanted = maximum.or(cfg!(target_vendor = "apple").then_some(APPLE_OPEN_MAX));
    if current.unwrap_or(u64::MAX) < wanted.unwrap_or(u64::MAX) {
        // A limit that cannot be raised is used as it is, or found too low.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: wanted, maximum });
    }
}

/// Enlarges the kernel's table of descriptors, and must be called before any thread starts.
///
/// Linux doubles the table at 64 descriptors, 128, and so on. In a process with threads it then waits
/// for an RCU grace period, which stalls every thread that opens a file or accepts a connection.
pub fn enlarge_table() {
    let len = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX).min(DESCRIPTOR_TABLE_LEN);
    // After a failure, the table grows later.
    let _ = rustix::io::fcntl_dupfd_cloexec(std::io::stderr(), len as i32 - 1);
}

/// The purpose of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConnectionKind {
    /// Clients: as many as the limit of open files leaves room for.
    Clients,
    /// HTTP pages alone: a fixed number.
    Pages,
    /// Members, and strangers on the peer port: a fixed number.
    Peers,
}

/// The files that this process may open, shared out to connections.
#[derive(Clone)]
pub struct FileBudget {
    clients: ConnectionLimit,
    pages: ConnectionLimit,
    peers: ConnectionLimit,
    /// Connections that are being told that there are too many.
    pub rejected: ConnectionLimit,
}

/// The limit of open files is too low for a member.
#[derive(Debug)]
pub struct TooFewFiles {
    /// The limit of the system.
    pub limit: u64,
    /// The files that this member needs to serve a few clients.
    pub needed: usize,
}

impl FileBudget {
    /// Shares out what the system allows, for a member with so many network threads in a cluster
    /// of so many members. Files that are open now stay open.
    ///
    /// # Errors
    /// When that is not enough for a few clients.
    pub fn new(network_threads: usize, members: usize) -> Result<FileBudget, TooFewFiles> {
        let own = open_now()
            + FILES_PER_RUNTIME * (network_threads + OTHER_RUNTIMES)
            + DATA_FILES
            + 2 * members;
        let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let needed = own + RESERVED_FILES + CLIENT_CONNECTIONS_MIN;
        let allowed = usize::try_from(limit).unwrap_or(usize::MAX);
        if allowed < needed {
            return Err(TooFewFiles { limit, needed });
        }
        Ok(FileBudget {
            clients: ConnectionLimit::new(allowed - own - RESERVED_FILES),
            pages: ConnectionLimit::new(HTTP_CONNECTIONS_MAX),
            peers: ConnectionLimit::new(2 * members + UNKNOWN_PEER_CONNECTIONS_MAX),
            rejected: ConnectionLimit::new(REJECTED_CONNECTIONS_MAX),
        })
    }

    /// Returns the limit on connections of this kind.
    pub fn limit(&self, kind: ConnectionKind) -> &ConnectionLimit {
        match kind {
            ConnectionKind::Clients => &self.clients,
            ConnectionKind::Pages => &self.pages,
            ConnectionKind::Peers => &self.peers,
        }
    }
}

/// Counts the files that this process has open; guesses where the system does not say.
pub(super) fn open_now() -> usize {
    std::fs::read_dir("/dev/fd").map_or(16, Iterator::count)
}

/// Bounds the connections of one kind. A clone counts together with the original.
#[derive(Clone)]
pub struct ConnectionLimit {
    free: Arc<Semaphore>,
    /// How many there may be.
    pub max: usize,
}

/// One connection within its limit; free again when dropped.
pub type ConnectionPermit = OwnedSemaphorePermit;

impl ConnectionLimit {
    /// Allows at most `max` connections at the same time.
    pub fn new(max: usize) -> ConnectionLimit {
        let max = max.min(Semaphore::MAX_PERMITS);
        ConnectionLimit { free: Arc::new(Semaphore::new(max)), max }
    }

    /// Counts one connection more, unless there are as many as there may be.
    pub fn acquire(&self) -> Option<ConnectionPermit> {
        Arc::clone(&self.free).try_acquire_owned().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_are_counted_and_come_back() {
        let limit = ConnectionLimit::new(2);
        let (first, second) = (limit.acquire(), limit.acquire());
        assert!(first.is_some() && second.is_some() && limit.acquire().is_none());
        drop(first);
        assert!(limit.acquire().is_some());
    }

    #[test]
    fn clients_get_what_the_member_does_not_need() {
        let files = FileBudget::new(1, 3).unwrap_or_else(|few| panic!("{few:?}"));
        let limit = getrlimit(Resource::Nofile).current.unwrap();
        assert!(files.clients.max as u64 + RESERVED_FILES as u64 + 40 < limit);
    }
}
