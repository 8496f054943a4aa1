//! The origin of a call.

use http::{HeaderMap, HeaderName, HeaderValue};
use std::fmt;
use std::net::SocketAddr;

/// The client that makes a call.
///
/// Handlers borrow it, and copy what they need later. Metadata can be a megabyte long, and no budget
/// counts it once the handler has started.
#[derive(Debug, Default)]
pub struct Caller {
    /// The remote address of the connection; `None` on a Unix socket.
    pub address: Option<SocketAddr>,
    /// The request's metadata, which are its HTTP headers.
    pub metadata: HeaderMap,
}

impl Caller {
    /// Returns whether the client wants the call to fail when the member has no leader.
    pub fn requires_leader(&self) -> bool {
        self.metadata.get("hasleader").is_some_and(|value| value == "true")
    }

    /// Estimates the memory that the metadata occupies, in bytes.
    pub(super) fn memory_bytes(&self) -> usize {
        metadata_bytes(&self.metadata)
            + self.metadata.len() * size_of::<(HeaderName, HeaderValue)>()
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.address {
            Some(address) => address.fmt(formatter),
            None => formatter.write_str("local"),
        }
    }
}

/// Returns the total length of all names and values.
pub fn metadata_bytes(metadata: &HeaderMap) -> usize {
    metadata.iter().map(|(name, value)| name.as_str().len() + value.len()).sum()
}
